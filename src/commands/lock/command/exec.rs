//! Executes the command's program after a fork.
//!
//! With a `pre_exec` hook, as the watchdog needs, the standard library calls `execvp`. That runs
//! any file that the kernel refuses as a shell script, so a damaged binary can even exit with 0.

use std::collections::BTreeMap;
use std::env;
use std::ffi::{CString, OsStr, OsString, c_char};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::ptr;
use std::sync::atomic::AtomicPtr;

use nix::errno::Errno;
use nix::libc;

/// The directories that are searched if `PATH` is not set.
const DEFAULT_PATH: &str = "/bin:/usr/bin";
/// After these errors, the search goes on in the next directory. A network mount that has failed
/// gives the last three.
const TRY_NEXT: [Errno; 6] = [
    Errno::ENOENT,
    Errno::ENOTDIR,
    Errno::EACCES,
    Errno::ESTALE,
    Errno::ENODEV,
    Errno::ETIMEDOUT,
];

/// Returns a command that runs the program with its arguments, and exactly this environment. Only
/// the hooks that `add_hooks` adds run before the program.
#[allow(unsafe_code, reason = "pre_exec and execve have no safe wrapper")]
pub(super) fn command(
    words: &[OsString],
    environment: &BTreeMap<OsString, OsString>,
    add_hooks: impl FnOnce(&mut Command),
) -> io::Result<Command> {
    // The shell gets a file that the kernel refuses. It runs a script without `#!`, but no binary.
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", r#"exec "$0" "$@""#]).args(words);
    shell.env_clear().envs(environment);
    add_hooks(&mut shell);

    let paths = Strings::new(search_paths(&words[0]).into_iter().map(OsString::from))?;
    let arguments = Strings::new(words.iter().cloned())?;
    let pairs = environment
        .iter()
        .map(|(name, value)| [name.as_os_str(), value]);
    let variables = Strings::new(pairs.map(|pair| pair.join(OsStr::new("="))))?;
    let execute = move || {
        let mut error = Errno::ENOENT;
        for path in &paths.strings {
            // SAFETY: All strings and both lists are terminated.
            unsafe { libc::execve(path.as_ptr(), arguments.as_ptr(), variables.as_ptr()) };
            match Errno::last() {
                Errno::ENOEXEC => return Ok(()),
                other if !TRY_NEXT.contains(&other) => return Err(other.into()),
                // A file that is not executable says more than those that are missing.
                _ if error == Errno::EACCES => {}
                next => error = next,
            }
        }
        Err(error.into())
    };
    // SAFETY: The closure calls only execve, and does not allocate.
    unsafe { shell.pre_exec(execute) };
    Ok(shell)
}

/// Explains why a script that exists cannot be found: its first line may end with a carriage
/// return.
pub(crate) fn missing_interpreter(program: &OsStr) -> Option<String> {
    let script = search_paths(program)
        .into_iter()
        .find(|path| path.is_file())?;
    let mut line = Vec::new();
    let script = BufReader::new(File::open(script).ok()?);
    script.take(256).read_until(b'\n', &mut line).ok()?;
    let line = String::from_utf8(line).ok()?;
    let interpreter = line.strip_prefix("#!")?.trim_matches([' ', '\n']);
    let interpreter = interpreter.split(' ').next()?;
    let is_missing = !Path::new(interpreter).exists();
    is_missing.then(|| format!("its first line names {interpreter:?}, which does not exist"))
}

/// Returns the paths at which the program is tried, in order.
fn search_paths(program: &OsStr) -> Vec<PathBuf> {
    if program.is_empty() || program.as_bytes().contains(&b'/') {
        return vec![program.into()];
    }
    let path = env::var_os("PATH").unwrap_or_else(|| DEFAULT_PATH.into());
    let directories = env::split_paths(&path);
    directories
        .map(|directory| directory.join(program))
        .collect()
}

/// A list of strings, as `execve` takes it.
struct Strings {
    strings: Vec<CString>,
    /// Ends with a null pointer. Atomic only because a hook must be `Send` and `Sync`.
    pointers: Vec<AtomicPtr<c_char>>,
}

impl Strings {
    fn new(strings: impl Iterator<Item = OsString>) -> io::Result<Self> {
        let strings = strings.map(|string| CString::new(string.into_vec()));
        let strings: Vec<CString> = strings.collect::<Result<_, _>>()?;
        let pointers = strings.iter().map(|string| string.as_ptr().cast_mut());
        let pointers = pointers
            .chain([ptr::null_mut()])
            .map(AtomicPtr::new)
            .collect();
        Ok(Self { strings, pointers })
    }

    fn as_ptr(&self) -> *const *const c_char {
        self.pointers.as_ptr().cast()
    }
}
