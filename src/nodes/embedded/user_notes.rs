//! Notes in the user's state directory that a gateway has used Redis. They stand in for the file
//! `on-redis` if `data_dir` does not exist, so that a gateway on Redis need not create it.

use std::cmp::Reverse;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf, absolute};

use ring::digest::{SHA256, digest};

use crate::util::files::state_directory;

/// The maximum number of notes. A test suite may start each gateway in a new directory.
const MAX_NOTES: usize = 256;

/// A directory with one note for each `data_dir`.
pub(super) struct UserNotes(PathBuf);

impl UserNotes {
    /// Returns the notes of this process's user, or `None` if the user has no home.
    pub(super) fn of_user() -> Option<Self> {
        Some(Self(state_directory()?.join("on-redis")))
    }

    /// Returns the path of the note for `data_dir`. Its name is a hash of the absolute path, which
    /// may be too long for a file name.
    pub(super) fn path(&self, data_dir: &Path) -> io::Result<PathBuf> {
        let data_dir: PathBuf = absolute(data_dir)?.components().collect();
        let hash = digest(&SHA256, data_dir.as_os_str().as_bytes());
        let name = hash.as_ref()[..8]
            .iter()
            .fold(0_u64, |name, byte| (name << 8) | u64::from(*byte));
        Ok(self.0.join(format!("{name:016x}")))
    }

    /// Writes the note for `data_dir`, and removes the oldest notes beyond [`MAX_NOTES`].
    pub(super) fn write(&self, data_dir: &Path) -> io::Result<()> {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.0)?;
        let path = self.path(data_dir)?;
        let mut note = File::create(&path)?;
        writeln!(
            note,
            "A gateway with the data_dir {:?} has used Redis nodes.",
            absolute(data_dir)?
        )?;
        note.sync_all()?;
        let notes = fs::read_dir(&self.0)?.flatten().map(|entry| entry.path());
        let mut others: Vec<_> = notes.filter(|other| *other != path).collect();
        others.sort_by_cached_key(|other| {
            Reverse(other.metadata().and_then(|file| file.modified()).ok())
        });
        for old in others.iter().skip(MAX_NOTES - 1) {
            // Another gateway may have removed it.
            let _ = fs::remove_file(old);
        }
        File::open(&self.0)?.sync_all()
    }
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    #[test]
    fn a_note_belongs_to_the_absolute_data_dir() {
        let notes = UserNotes("/notes".into());
        let path = |data_dir: &Path| notes.path(data_dir).unwrap();
        let here = std::env::current_dir().unwrap();
        assert_eq!(path(Path::new("./data/")), path(&here.join("data")));
        assert_ne!(path(Path::new("data")), path(&here.join("other/data")));
    }

    #[test]
    fn the_oldest_note_makes_room_for_a_new_one() {
        let directory = tempfile::tempdir().unwrap();
        let notes = UserNotes(directory.path().to_owned());
        for number in 1..MAX_NOTES {
            File::create(notes.0.join(number.to_string())).unwrap();
        }
        let oldest = notes.0.join("oldest");
        File::create(&oldest)
            .unwrap()
            .set_modified(UNIX_EPOCH)
            .unwrap();
        notes.write(Path::new("data")).unwrap();
        assert!(notes.path(Path::new("data")).unwrap().exists());
        assert!(!oldest.exists());
        assert_eq!(fs::read_dir(&notes.0).unwrap().count(), MAX_NOTES);
    }
}
