//! Sets `VERSION_WITH_COMMIT`, the string that `redlockd --version` prints: `0.2.0 (abc1234)`, or
//! only the version if the commit is unknown.
//!
//! The names of both variables avoid the prefix `REDLOCKD_`, which the program reads as settings.

use std::env;
use std::path::Path;
use std::process::Command;

/// Names the commit for a build without a repository, such as that of the image.
const COMMIT_VARIABLE: &str = "BUILD_REDLOCKD_COMMIT";

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let mut version = env!("CARGO_PKG_VERSION").to_owned();
    // Other builds leave the commit out, so that a new commit does not recompile the crate.
    if is_release()
        && let Some(commit) = commit_from_environment().or_else(commit_from_git)
    {
        version = format!("{version} ({commit:.7})");
    }
    println!("cargo::rustc-env=VERSION_WITH_COMMIT={version}");
}

fn is_release() -> bool {
    env::var("PROFILE").is_ok_and(|profile| profile == "release")
        && env::var_os("CARGO_CFG_DEBUG_ASSERTIONS").is_none()
}

fn commit_from_environment() -> Option<String> {
    println!("cargo::rerun-if-env-changed={COMMIT_VARIABLE}");
    let commit = env::var(COMMIT_VARIABLE).ok().filter(|c| !c.is_empty())?;
    assert!(
        commit.chars().all(|c| c.is_ascii_hexdigit()),
        "{COMMIT_VARIABLE} must be a commit hash, but is {commit:?}"
    );
    Some(commit)
}

/// Returns the commit of the work tree, unless this package is a copy inside another repository.
fn commit_from_git() -> Option<String> {
    // Cargo runs this script in the directory of the package.
    let is_top_level = git(&["rev-parse", "--show-prefix"])?.is_empty();
    if !is_top_level {
        return None;
    }
    watch("HEAD");
    // A packed branch has no file until its next commit, and with reftable it never has one.
    if let Some(branch) = git(&["symbolic-ref", "--quiet", "HEAD"])
        && !watch(&branch)
    {
        watch("refs/heads");
    }
    watch("reftable");
    git(&["rev-parse", "--verify", "HEAD"])
}

/// Reruns this script when a path in the git directory changes. Returns false for a missing path,
/// which would make cargo rerun the script for every build.
fn watch(name: &str) -> bool {
    let path = git(&["rev-parse", "--git-path", name]).filter(|path| Path::new(path).exists());
    if let Some(path) = &path {
        println!("cargo::rerun-if-changed={path}");
    }
    path.is_some()
}

/// Returns the output of a git command, or `None` if git is missing or fails.
fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git")
        .args(arguments)
        // In a git hook, these may name another repository.
        .env_remove("GIT_DIR")
        .env_remove("GIT_WORK_TREE")
        .output()
        .ok()?;
    let stdout = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| stdout.trim().to_owned())
}
