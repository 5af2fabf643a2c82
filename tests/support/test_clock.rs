//! Controls the clocks of another process, through `LD_PRELOAD`.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::compile_library;

/// A wall clock that is frozen until it is set again, or runs at an offset from the real time. The
/// server's timers are not affected.
pub struct TestClock {
    shown_us: AtomicU64,
    file: File,
    directory: tempfile::TempDir,
}

impl TestClock {
    /// Returns a clock that is frozen at this time, in microseconds since 1970.
    pub fn frozen_at(micros: u64) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let file = File::create(directory.path().join("now")).unwrap();
        let clock = Self {
            shown_us: AtomicU64::new(micros),
            file,
            directory,
        };
        clock.set(micros);
        clock.set_slept(Duration::ZERO);
        clock
    }

    /// Returns a clock that shows the real time until it is set.
    pub fn real() -> Self {
        let clock = Self::frozen_at(0);
        clock.set_ahead(0);
        clock
    }

    /// Makes the clock run this many microseconds ahead of the real time, or behind it.
    pub fn set_ahead(&self, micros: i64) {
        self.file.write_all_at(&micros.to_ne_bytes(), 0).unwrap();
    }

    /// Sets how long the machine appears to have been suspended.
    pub fn set_slept(&self, slept: Duration) {
        let micros = slept.as_micros() as i64;
        self.file.write_all_at(&micros.to_ne_bytes(), 8).unwrap();
    }

    /// Returns the time that was set, in microseconds since 1970.
    pub fn now_us(&self) -> u64 {
        self.shown_us.load(Ordering::SeqCst)
    }

    /// Sets the time for the next command of the server. It may go back.
    pub fn set(&self, micros: u64) {
        self.file.write_all_at(&micros.to_ne_bytes(), 0).unwrap();
        self.shown_us.store(micros, Ordering::SeqCst);
    }

    /// Returns the environment for a server with this clock.
    pub fn environment(&self) -> [(String, String); 2] {
        let text = |path: &Path| path.to_str().expect("temporary paths are UTF-8").to_owned();
        [
            ("LD_PRELOAD".into(), text(library())),
            (
                "TEST_CLOCK".into(),
                text(&self.directory.path().join("now")),
            ),
        ]
    }
}

/// Returns the library for LD_PRELOAD. It is compiled once per test run.
fn library() -> &'static Path {
    static LIBRARY: OnceLock<PathBuf> = OnceLock::new();
    LIBRARY.get_or_init(|| compile_library("tests/support/test_clock.c"))
}
