//! Libraries for `LD_PRELOAD`.

use std::path::{Path, PathBuf};
use std::process::Command;

/// Compiles a C file of the repository, and returns the library. Call it once for each file.
pub fn compile_library(source: &str) -> PathBuf {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join(source);
    let library = Path::new(env!("CARGO_TARGET_TMPDIR"))
        .join(source.file_name().unwrap())
        .with_extension("so");
    // The library is renamed into place, because another test run may use the old one.
    let fresh = library.with_extension(std::process::id().to_string());
    let mut compiler = Command::new("cc");
    compiler
        .args(["-O2", "-Wall", "-Werror", "-shared", "-fPIC", "-o"])
        .arg(&fresh)
        .arg(&source);
    let compiled = super::deadline::output(&mut compiler)
        .expect("these tests need a C compiler; install one (apt-get install gcc)");
    assert!(compiled.status.success(), "{compiled:?}");
    std::fs::rename(&fresh, &library).unwrap();
    library
}
