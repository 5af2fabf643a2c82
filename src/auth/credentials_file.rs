//! Loads the credentials from the file in `tokens_file`, or from the string in `tokens`.

use std::fs::{File, OpenOptions};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};

use prometheus::IntGauge;

use super::{Authenticator, Credentials, ParseError};
use crate::util::files::{self, FileError};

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

    /// Updates `authenticator` whenever the file changes. `stale` is 1 while the file has an error.
    pub(crate) async fn reload(self, authenticator: Authenticator, stale: IntGauge) {
        let Self::File(path) = self else { return };
        let name = format!("the tokens file {}", path.display());
        files::reload(&name, vec![path.clone()], stale, |contents| {
            authenticator.replace_credentials(parse(&path, &contents[0])?);
            Ok::<_, FileError>(())
        })
        .await;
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
