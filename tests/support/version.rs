//! The program under test, and the older versions that it must interoperate with.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::{program, redlockd};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Debug)]
pub enum Version {
    /// Stores format 1.
    Preview,
    /// Stores format 2, with folded names. It does not follow addresses that move.
    V0_1_0,
    /// Stores format 3, with seals, and with retired and moved nodes.
    V0_2_0,
    /// Stores format 4, with the marker that an early gateway has replaced.
    V0_3_0,
    /// Stores format 4 too, and serves waiters in order over all gateways.
    V0_4_0,
    /// Stores format 4 too, and distrusts a server that failed to replay its append-only file.
    V0_5_0,
    /// Stores format 4 too, and quarantines a server that starts from an old disk.
    V0_6_0,
    Current,
}

impl Version {
    pub const RELEASED: [Self; 7] = [
        Self::Preview,
        Self::V0_1_0,
        Self::V0_2_0,
        Self::V0_3_0,
        Self::V0_4_0,
        Self::V0_5_0,
        Self::V0_6_0,
    ];

    /// Returns this version of the program, to run in `directory`.
    pub fn redlockd(self, directory: &Path) -> Command {
        match self {
            Self::Current => redlockd(directory),
            _ => program(self.sources().join("redlockd"), directory),
        }
    }

    /// Returns the contents of a file in the sources of this version.
    pub fn read(self, path: &str) -> String {
        std::fs::read_to_string(self.sources().join(path)).unwrap()
    }

    /// Returns the directory with the sources. That of a released version also has its program.
    fn sources(self) -> PathBuf {
        let variable = match self {
            Self::Preview => "TEST_PREVIEW",
            Self::V0_1_0 => "TEST_0_1_0",
            Self::V0_2_0 => "TEST_0_2_0",
            Self::V0_3_0 => "TEST_0_3_0",
            Self::V0_4_0 => "TEST_0_4_0",
            Self::V0_5_0 => "TEST_0_5_0",
            Self::V0_6_0 => "TEST_0_6_0",
            Self::Current => return env!("CARGO_MANIFEST_DIR").into(),
        };
        let directory = std::env::var_os(variable).map(PathBuf::from);
        directory.unwrap_or_else(|| panic!("{variable} is not set; use tests/released/run"))
    }
}
