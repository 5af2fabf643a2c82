//! Loads the credentials from the file in `tokens_file`, or from the string in `tokens`.

use std::fs::{File, OpenOptions};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};

use prometheus::IntGauge;
use tracing::error;

use super::{Authenticator, Credentials, ParseError};
use crate::util::files::{self, FileError};
use crate::util::warning::Warning;

/// Whom a valid file admits.
enum Admitted {
    Callers,
    Nobody,
}

#[derive(Clone)]
pub(crate) enum CredentialsSource {
    /// A file, which is reloaded when it changes.
    File(PathBuf),
    Text(String),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CredentialsError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Text(ParseError),
}

impl CredentialsSource {
    pub(crate) fn read(&self) -> Result<Credentials, CredentialsError> {
        match self {
            Self::File(path) => Ok(parse(path, &files::read(path)?)?),
            Self::Text(text) => Credentials::parse(text).map_err(CredentialsError::Text),
        }
    }

    /// Updates `authenticator` whenever the file changes. `stale` is 1 while the file has an error,
    /// is deleted, or admits no caller.
    pub(crate) async fn reload(self, authenticator: Authenticator, stale: IntGauge) {
        let Self::File(path) = self else { return };
        let name = format!("the tokens file {}", path.display());
        let admits_no_caller =
            |text: &str| Credentials::parse(text).is_ok_and(|file| !file.admits_callers());
        let apply = |text: &str| -> Result<Admitted, FileError> {
            let credentials = parse(&path, text)?;
            let admitted = if credentials.admits_callers() {
                Admitted::Callers
            } else {
                Admitted::Nobody
            };
            authenticator.replace_credentials(credentials);
            Ok(admitted)
        };
        let report = |outcome: Result<Admitted, FileError>| {
            let warning = match &outcome {
                Ok(Admitted::Callers) => None,
                Ok(Admitted::Nobody) => Some(no_callers(&path)),
                Err(error) => Some(stale_tokens(error)),
            };
            stale.set(warning.is_some().into());
            authenticator.set_file_warning(warning);
            match outcome {
                Ok(Admitted::Nobody) => {
                    error!(
                        "{name} is deleted or admits no caller, so its callers are refused. {NO_CALLERS_ADVICE}"
                    )
                }
                outcome => files::log_outcome(&name, outcome.map(|_| ())),
            }
        };
        files::watch_credentials(&path, admits_no_caller, report, apply).await;
    }
}

const NO_CALLERS_ADVICE: &str = "Restore the file, add a caller, or unset tokens_file if all callers use jwks. If a program writes the file, let it write another file and rename that.";

fn no_callers(path: &Path) -> Warning {
    Warning {
        code: "no_callers",
        problem: format!(
            "The tokens file {} is deleted or admits no caller",
            path.display()
        ),
        why: "All callers that it has named are refused. A gateway cannot start without the file, nor with an empty one unless it has jwks.",
        advice: NO_CALLERS_ADVICE,
    }
}

fn stale_tokens(error: &FileError) -> Warning {
    Warning {
        code: "stale_tokens",
        problem: format!("The tokens file cannot be loaded: {error}"),
        why: "Its previous version stays in use, so removed tokens still work. A gateway cannot start with this file.",
        advice: "Fix the file. The gateway reloads it by itself.",
    }
}

fn parse(path: &Path, text: &str) -> Result<Credentials, FileError> {
    Credentials::parse(text).map_err(|error| FileError::new(path, error))
}

/// Appends an entry to a tokens file, and creates the file if it does not exist. Fails without
/// changing the file if the result would be invalid.
pub(crate) fn add_to_file(path: &Path, entry: &str) -> Result<(), FileError> {
    // Replace the target of a symbolic link, not the link.
    let path = &path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let new_path = path.with_added_extension("new");
    // The temporary file also serves as a lock. It is created before the old file is read, so that
    // two processes cannot add entries at the same time.
    let mut options = OpenOptions::new();
    let new = options.write(true).create_new(true).mode(0o600);
    let new = new.open(&new_path).map_err(|error| match error.kind() {
        ErrorKind::AlreadyExists => FileError::new(&new_path, BUSY),
        _ => FileError::new(&new_path, error),
    })?;
    let written = with_entry(path, entry).and_then(|text| {
        replace(path, &new, &new_path, &text).map_err(|error| FileError::new(&new_path, error))
    });
    written.inspect_err(|_| {
        // Ignore a failure to clean up, and report the original error.
        let _ = std::fs::remove_file(&new_path);
    })
}

const BUSY: &str =
    "another redlockd token new is writing this file; if none runs, remove it and try again";

/// Returns the contents of the file with `entry` appended. Fails if the result is invalid.
fn with_entry(path: &Path, entry: &str) -> Result<String, FileError> {
    let mut text = String::new();
    if path.exists() {
        text = files::read(path)?;
    }
    if !text.is_empty() {
        text.truncate(text.trim_end().len());
        text += "\n\n";
    }
    text += entry;
    parse(path, &text)?;
    Ok(text)
}

/// Replaces `path` atomically: writes `text` to the file `new` and renames that file, so that a
/// gateway never reads a partial file. Preserves the owner and the mode.
fn replace(path: &Path, mut new: &File, new_path: &Path, text: &str) -> std::io::Result<()> {
    if let Ok(old) = path.metadata() {
        fchown(new, Some(old.uid()), Some(old.gid()))?;
        new.set_permissions(old.permissions())?;
    }
    new.write_all(text.as_bytes())?;
    new.sync_all()?;
    std::fs::rename(new_path, path)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::sleep;

    use super::*;

    const ENTRY: &str = "[[certificate]]\nname = 'a'\nsan = 'a'\nallow = ['*:']";

    /// Starts with [`ENTRY`], and leaves each version in the file for its number of seconds.
    /// Returns whether callers are admitted then, and the code of the warning.
    async fn after(versions: &[(&str, u64)]) -> (bool, Option<&'static str>) {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("tokens.toml");
        std::fs::write(&path, ENTRY).unwrap();
        let source = CredentialsSource::File(path.clone());
        let authenticator = Authenticator::required(source.read().unwrap(), None).await;
        let stale = IntGauge::new("stale", "stale").unwrap();
        let changing = async {
            // Changes fall between two reads.
            sleep(Duration::from_millis(2500)).await;
            for (text, seconds) in versions {
                std::fs::write(&path, text).unwrap();
                sleep(Duration::from_secs(*seconds)).await;
            }
        };
        tokio::select! {
            () = source.reload(authenticator.clone(), stale.clone()) => unreachable!(),
            () = changing => {}
        }
        let code = authenticator.file_warning().map(|warning| warning.code);
        assert_eq!(stale.get(), i64::from(code.is_some()));
        assert!(authenticator.is_ready());
        let Authenticator::Required { credentials, .. } = &authenticator else {
            unreachable!()
        };
        let admits_callers = credentials.borrow().admits_callers();
        (admits_callers, code)
    }

    #[tokio::test(start_paused = true)]
    async fn a_file_that_admits_nobody_takes_effect_after_ten_seconds() {
        let without_permission = ENTRY.replace("'*:'", "");
        for text in ["", "# nobody", without_permission.as_str()] {
            assert_eq!(after(&[(text, 10)]).await, (true, None));
            assert_eq!(after(&[(text, 12)]).await, (false, Some("no_callers")));
        }
        let rewritten = [("# 1", 4), ("# 2", 4), ("# 3", 4)];
        assert_eq!(after(&rewritten).await, (false, Some("no_callers")));
        assert_eq!(after(&[("", 12), (ENTRY, 3)]).await, (true, None));
    }

    #[tokio::test(start_paused = true)]
    async fn a_file_that_is_often_empty_for_a_moment_withdraws_nothing() {
        assert_eq!(after(&[("", 9), (ENTRY, 1), ("", 9)]).await, (true, None));
    }

    #[tokio::test(start_paused = true)]
    async fn a_typo_keeps_the_previous_file_in_use() {
        let typo = [("", 5), ("[[tokens]]", 60)];
        assert_eq!(after(&typo).await, (true, Some("stale_tokens")));
    }
}
