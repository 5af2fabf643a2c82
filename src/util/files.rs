//! Reads small text files and reloads them when they change, so that the gateway need not restart.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io::Read;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus::IntGauge;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};
use tracing::{error, info, warn};

/// A file that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{path}: {problem}", path = path.display())]
pub struct FileError {
    pub(crate) path: PathBuf,
    pub(crate) problem: String,
}

impl FileError {
    pub(crate) fn new(path: &Path, problem: impl Display) -> Self {
        Self {
            path: path.to_owned(),
            problem: problem.to_string(),
        }
    }
}

/// The maximum file size. It is enough for the largest tokens file and for any certificate chain.
const MAX_BYTES: u64 = 4 * 1024 * 1024;
/// How often files are checked. Polling works with every way to replace a file, including mounted
/// Kubernetes secrets.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long a file must admit no caller before it takes effect. `generate >FILE` leaves the file
/// empty while it runs, and some editors delete it first. That must not cost the holders their locks.
const NO_CALLERS_DELAY: Duration = Duration::from_secs(10);

/// Reads a text file of limited size.
pub(crate) fn read(path: &Path) -> Result<String, FileError> {
    let error = |error: std::io::Error| FileError::new(path, error);
    // Opening a named pipe would block until another process writes to it.
    if !std::fs::metadata(path).map_err(error)?.is_file() {
        return Err(FileError::new(path, "it is not a file"));
    }
    read_any(path)
}

pub(crate) fn is_pipe(path: &Path) -> bool {
    std::fs::metadata(path).is_ok_and(|file| file.file_type().is_fifo())
}

/// Works like [`read`] for a file that is not reloaded. It may be a pipe, such as `<(command)`.
pub(crate) fn read_once(path: &Path) -> Result<String, FileError> {
    // Settings are checked more than once, and a pipe is empty the second time.
    static PIPES: Mutex<BTreeMap<PathBuf, Result<String, FileError>>> = Mutex::new(BTreeMap::new());
    if !is_pipe(path) {
        return read(path);
    }
    let mut pipes = PIPES.lock();
    pipes
        .entry(path.to_owned())
        .or_insert_with(|| read_any(path))
        .clone()
}

fn read_any(path: &Path) -> Result<String, FileError> {
    let error = |error: std::io::Error| FileError::new(path, error);
    let file = std::fs::File::open(path).map_err(error)?;
    let mut bytes = Vec::new();
    let length = file.take(MAX_BYTES + 1).read_to_end(&mut bytes);
    if length.map_err(error)? as u64 > MAX_BYTES {
        let problem = format!("it is longer than the limit of {MAX_BYTES} bytes");
        return Err(FileError::new(path, problem));
    }
    decode(&bytes).map_err(|problem| FileError::new(path, problem))
}

/// Decodes UTF-8, or UTF-16 if a byte-order mark says so. The error says why the bytes are not text.
pub(crate) fn decode(bytes: &[u8]) -> Result<String, String> {
    /// The first bytes of a certificate or key in DER format.
    const DER: &[u8] = b"\x30\x82";
    let (text, encoding, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    // The text around a certificate can be in any encoding, and does not matter.
    if !is_malformed || text.contains("-----BEGIN ") {
        return Ok(text.into_owned());
    }
    if bytes.starts_with(DER) {
        let advice = "convert it: openssl x509 -inform der -in FILE -out FILE.pem";
        return Err(format!("it is in DER format; {advice}"));
    }
    let valid = text
        .lines()
        .take_while(|line| !line.contains(char::REPLACEMENT_CHARACTER));
    let line = valid.count() + 1;
    Err(format!("line {line} is not {}", encoding.name()))
}

/// Passes the contents of `paths` to `apply`, first after two seconds and then after every change.
/// Never returns.
///
/// `name` is for the log. The gauge `stale` is 1 while the last version could not be applied.
pub(crate) async fn reload<E: Display + From<FileError>>(
    name: &str,
    paths: Vec<PathBuf>,
    stale: IntGauge,
    apply: impl FnMut(&[String]) -> Result<(), E>,
) {
    let report = |outcome: Result<(), E>| report(name, &stale, outcome);
    watch(paths, report, apply).await;
}

/// Works like [`reload`], but passes each success and each new error to `report`.
pub(crate) async fn watch<T, E: Display + From<FileError>>(
    paths: Vec<PathBuf>,
    report: impl Fn(Result<T, E>),
    apply: impl FnMut(&[String]) -> Result<T, E>,
) {
    poll(paths, read, |_| None, report, apply).await;
}

/// Works like [`watch`] for a file that admits callers. A deleted file counts as empty. A version
/// that `admits_no_caller` is applied only after [`NO_CALLERS_DELAY`].
pub(crate) async fn watch_credentials<T, E: Display + From<FileError>>(
    path: &Path,
    admits_no_caller: impl Fn(&str) -> bool,
    report: impl Fn(Result<T, E>),
    mut apply: impl FnMut(&str) -> Result<T, E>,
) {
    let read = |path: &Path| match path.try_exists() {
        Ok(false) => Ok(String::new()),
        Ok(true) | Err(_) => read(path),
    };
    let delay = |contents: &[String]| {
        admits_no_caller(&contents[0]).then(|| {
            let path = path.display();
            warn!("{path} is deleted or admits no caller, and takes effect if it stays so for {NO_CALLERS_DELAY:?}");
            NO_CALLERS_DELAY
        })
    };
    let apply = |contents: &[String]| apply(&contents[0]);
    poll(vec![path.to_owned()], read, delay, report, apply).await;
}

/// Applies each version of the files. If `delay` returns a time for a new version, that version is
/// applied only after that time. Consecutive versions with a delay share one, so that rewriting a
/// file cannot postpone it forever.
async fn poll<T, E: Display + From<FileError>>(
    paths: Vec<PathBuf>,
    read: fn(&Path) -> Result<String, FileError>,
    delay: impl Fn(&[String]) -> Option<Duration>,
    report: impl Fn(Result<T, E>),
    mut apply: impl FnMut(&[String]) -> Result<T, E>,
) {
    let paths: Arc<[PathBuf]> = paths.into();
    let mut latest = None;
    let mut is_applied = false;
    let mut last_error = None;
    let mut due: Option<Instant> = None;
    loop {
        sleep(INTERVAL).await;
        let paths = Arc::clone(&paths);
        let read_all = move || -> Result<Vec<String>, FileError> {
            paths.iter().map(|path| read(path)).collect()
        };
        let Ok(contents) = spawn_blocking(read_all).await else {
            continue;
        };
        if latest.as_ref() != Some(&contents) {
            let wait = contents.as_ref().ok().and_then(|texts| delay(texts));
            due = wait.map(|wait| due.unwrap_or_else(|| Instant::now() + wait));
            // The file may be partly written. It is applied once two consecutive reads return the
            // same contents.
            latest = Some(contents);
            is_applied = false;
            last_error = None;
        } else if !is_applied && due.is_none_or(|due| due <= Instant::now()) {
            let outcome = contents.map_err(E::from);
            let outcome = outcome.and_then(|contents| apply(&contents));
            is_applied = outcome.is_ok();
            // Failures are retried, because a certificate may not be valid yet. Only new errors are
            // reported.
            let error = outcome.as_ref().err().map(ToString::to_string);
            if is_applied || error != last_error {
                report(outcome);
            }
            last_error = error;
        }
    }
}

/// Logs whether a new version of `name` was loaded, and sets the gauge `stale` to 1 if not.
pub(crate) fn report<E: Display>(name: &str, stale: &IntGauge, outcome: Result<(), E>) {
    stale.set(outcome.is_err().into());
    log_outcome(name, outcome);
}

/// Logs whether a new version of `name` was loaded.
pub(crate) fn log_outcome<E: Display>(name: &str, outcome: Result<(), E>) {
    match outcome {
        Ok(()) => info!("loaded {name}"),
        Err(error) => {
            error!("cannot load {name}, so the previous version, if any, stays in use: {error}")
        }
    }
}

/// Returns the directory in which this user's gateways remember their earlier starts.
pub(crate) fn state_directory() -> Option<PathBuf> {
    let given = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from);
    let usual = || Some(std::env::home_dir()?.join(".local/state"));
    let base = given.filter(|path| path.is_absolute()).or_else(usual)?;
    Some(base.join("redlockd"))
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn every_version_is_applied_once_and_an_error_is_reported() {
        let folder = tempfile::tempdir().unwrap();
        let paths = ["one", "two"].map(|name| folder.path().join(name));
        std::fs::write(&paths[0], "1").unwrap();
        let stale = IntGauge::new("stale", "stale").unwrap();
        let applied = Mutex::new(Vec::new());
        let reloading = reload("files", paths.to_vec(), stale.clone(), |contents| {
            applied.lock().unwrap().push(contents.concat());
            Ok::<_, FileError>(())
        });
        let changing = async {
            let reload = Duration::from_secs(5);
            sleep(reload).await;
            assert_eq!(stale.get(), 1, "one file is missing");
            std::fs::write(&paths[1], "2").unwrap();
            sleep(reload).await;
            assert_eq!(stale.get(), 0);
            std::fs::write(&paths[0], "3").unwrap();
            sleep(reload).await;
        };
        tokio::select! {
            () = reloading => unreachable!(),
            () = changing => {}
        }
        assert_eq!(*applied.lock().unwrap(), ["12", "32"]);
    }

    #[test]
    fn texts_are_decoded_as_editors_save_them() {
        let decoded = |bytes: &[u8]| decode(bytes);
        assert_eq!(decoded(b"\xef\xbb\xbfa\r\n").unwrap(), "a\r\n");
        assert_eq!(decoded(b"\xff\xfea\0").unwrap(), "a");
        assert_eq!(decoded(b"\xfe\xff\0a").unwrap(), "a");
        assert!(decoded(b"Gr\xfc\xdfe\n-----BEGIN CERTIFICATE-----").is_ok());
        for (bytes, problem) in [
            (&b"\xff\xfea\0b"[..], "line 1 is not UTF-16LE"),
            (b"a\nb\xfc", "line 2 is not UTF-8"),
            (
                b"\x30\x82\x01\xff",
                "it is in DER format; convert it: openssl x509 -inform der -in FILE -out FILE.pem",
            ),
        ] {
            assert_eq!(decoded(bytes), Err(problem.into()));
        }
    }

    #[test]
    fn a_pipe_or_a_directory_is_refused_without_waiting() {
        let folder = tempfile::tempdir().unwrap();
        let pipe = folder.path().join("pipe");
        let mkfifo = std::process::Command::new("mkfifo").arg(&pipe).status();
        assert!(mkfifo.unwrap().success());
        for path in [&pipe, folder.path()] {
            assert_eq!(read(path).unwrap_err().problem, "it is not a file");
        }
    }

    #[test]
    fn a_file_that_is_too_long_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("large");
        std::fs::write(&path, vec![b'x'; MAX_BYTES as usize + 1]).unwrap();
        let error = read(&path).unwrap_err().to_string();
        assert!(error.ends_with("large: it is longer than the limit of 4194304 bytes"));
    }
}
