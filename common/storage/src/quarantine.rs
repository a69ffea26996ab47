//! Moves the data of a directory aside when they are no longer used: the member was removed, or the cluster continued
//! without the member. After that, the directory can be used like an empty directory.
//!
//! The files move one by one into a subdirectory, whose temporary name shows that the move is incomplete. After the last
//! file, the subdirectory gets its final name. If a crash interrupts the move, the next start completes it before it reads
//! the remaining files. Both directories remember `--retain-all`, because a process may start in either.

use std::fmt::Display;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use crate::{LOCK_FILE, retain_all};

const INCOMPLETE: &str = "removing-";
const COMPLETE: &str = "removed-";

/// Moves all files of the data directory into a subdirectory with the identity in its name, and returns the path of the
/// subdirectory. The directory must be locked, and none of its files may be open.
pub fn move_aside(directory: &Path, identity: &impl Display) -> io::Result<PathBuf> {
    complete(directory, &begin(directory, identity)?)
}

/// Marks the directory so that [`resume`] moves all files at the next start. Files may still be open.
pub fn begin(directory: &Path, identity: &impl Display) -> io::Result<PathBuf> {
    let incomplete = directory.join(format!("{INCOMPLETE}{identity}"));
    fs::create_dir_all(&incomplete)?;
    fsync(directory)?;
    Ok(incomplete)
}

/// Completes a move that was begun, if any, and returns the path of the subdirectory. The directory must be locked, and none
/// of its files may be open.
pub fn resume(directory: &Path) -> io::Result<Option<PathBuf>> {
    let mut moved = None;
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name();
        if entry.file_type()?.is_dir() && name.to_string_lossy().starts_with(INCOMPLETE) {
            moved = Some(complete(directory, &entry.path())?);
        }
    }
    Ok(moved)
}

/// Whether the directory contains a subdirectory with the data of a removed member.
pub fn holds_removed(directory: &Path) -> io::Result<bool> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() && entry.file_name().to_string_lossy().starts_with(COMPLETE) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Why a directory may have data that no erasure reaches.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the texts describe the variants")]
pub enum QuarantinedDataCheckError {
    #[error("{}/{COMPLETE}* has files from before a removal or recovery: delete that directory, if you can lose what only it has", .0.display())]
    Found(PathBuf),
    #[error("cannot list {}: {}; check the volume", .0.display(), .1)]
    Unknown(PathBuf, io::Error),
}

/// Checks that no files were moved aside in this directory.
pub fn check_none(directory: &Path) -> Result<(), QuarantinedDataCheckError> {
    match holds_removed(directory) {
        Ok(false) => Ok(()),
        Ok(true) => Err(QuarantinedDataCheckError::Found(directory.to_owned())),
        Err(error) => Err(QuarantinedDataCheckError::Unknown(directory.to_owned(), error)),
    }
}

fn complete(directory: &Path, incomplete: &Path) -> io::Result<PathBuf> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name();
        if name == retain_all::FILE.to_string().as_str() {
            File::create(incomplete.join(name))?;
        } else if entry.file_type()?.is_file() && name != LOCK_FILE {
            fs::rename(entry.path(), incomplete.join(name))?;
        }
    }
    fsync(incomplete)?;
    fsync(directory)?;
    let name = incomplete.file_name().unwrap_or_default().to_string_lossy();
    let target = directory.join(name.replacen(INCOMPLETE, COMPLETE, 1));
    fs::rename(incomplete, &target)?;
    fsync(directory)?;
    Ok(target)
}

fn fsync(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

#[cfg(test)]
mod tests {
    use raftlog_model::ids::MemberId;

    use super::*;

    fn names(directory: &Path) -> Vec<String> {
        let entries = fs::read_dir(directory).unwrap();
        let mut names: Vec<String> = entries
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect();
        names.sort();
        names
    }

    #[test]
    fn all_files_except_the_lock_and_the_retention_are_moved_even_after_an_interruption() {
        let member = MemberId::new(0xab).unwrap();
        let aside = "removed-00000000000000ab";
        for interrupted in [false, true] {
            let temporary = tempfile::tempdir().unwrap();
            let directory = temporary.path();
            for name in [LOCK_FILE, "identity", "log-1", "retain-all"] {
                fs::write(directory.join(name), name).unwrap();
            }
            fs::create_dir(directory.join("lost+found")).unwrap();
            assert!(!holds_removed(directory).unwrap());
            if interrupted {
                let incomplete = directory.join("removing-00000000000000ab");
                fs::create_dir(&incomplete).unwrap();
                fs::rename(directory.join("identity"), incomplete.join("identity")).unwrap();
                assert_eq!(resume(directory).unwrap(), Some(directory.join(aside)));
            } else {
                assert_eq!(resume(directory).unwrap(), None);
                assert_eq!(move_aside(directory, &member).unwrap(), directory.join(aside));
            }
            assert!(holds_removed(directory).unwrap());
            assert_eq!(names(directory), [LOCK_FILE, "lost+found", aside, "retain-all"]);
            assert_eq!(names(&directory.join(aside)), ["identity", "log-1", "retain-all"]);
        }
    }
}
