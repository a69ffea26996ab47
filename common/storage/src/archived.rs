//! Remembers which archives have the operations of a member, so that an erasure is not taken for complete without them.
//!
//! | file | content |
//! | --- | --- |
//! | `archived` | the name of the archive from which the member was restored; empty if it only shows that an archiver has called |
//! | `archived-CRC` | the name of an archive whose archiver has called, which has this checksum |
//! | `archived-others` | nothing; it stands for the archives that got no such file |
//!
//! A name ends with a line feed. An empty file needs no space, so even a full disk records that there is an archive.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

use crate::DiskIoOp;
use crate::disk::DataFileName;

/// The first record, with which the names of all others begin.
const FIRST: &str = "archived";
const OTHERS: &str = "archived-others";
const ARCHIVES_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 2048;
/// Stands for all archives whose names were not stored.
pub const UNNAMED: &str = "";

/// The names of the archives, or `None` if the member knows of none. An archiver of the last release adds no name.
pub fn read(directory: &Path) -> io::Result<Option<BTreeSet<String>>> {
    let mut known = None::<BTreeSet<String>>;
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let file = entry.file_name();
        if !file.to_string_lossy().starts_with(FIRST) {
            continue;
        }
        let names = known.get_or_insert_default();
        let content = fs::read(entry.path())?;
        if file != FIRST || !content.is_empty() {
            let content = String::from_utf8_lossy(&content);
            names.insert(content.strip_suffix('\n').unwrap_or(UNNAMED).to_owned());
        }
    }
    Ok(known)
}

/// Records the call of an archiver. The name is empty if it has told none.
pub fn remember(directory: &Path, name: &str) -> io::Result<()> {
    if name.is_empty() {
        return write(directory, FIRST, "");
    }
    let file = format!("{FIRST}-{:08x}", crc32fast::hash(name.as_bytes()));
    let line = format!("{name}\n");
    let fits = match fs::read(directory.join(&file)) {
        // The file may be incomplete, or belong to another name with this checksum.
        Ok(content) => line.as_bytes().starts_with(&content) || !content.ends_with(b"\n"),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            read(directory)?.unwrap_or_default().len() < ARCHIVES_MAX
        }
        Err(error) => return Err(error),
    };
    if fits && name.len() <= NAME_BYTES_MAX {
        write(directory, &file, &line)
    } else {
        write(directory, OTHERS, "")
    }
}

/// The operation that records the archive from which a new directory is restored.
pub fn store_origin(name: &str) -> DiskIoOp {
    DiskIoOp::Replace {
        file: DataFileName::named(FIRST),
        data: format!("{name}\n").into(),
    }
}

/// Lets the file begin with this content. It never shortens the file, so two calls may write at once.
fn write(directory: &Path, file: &str, content: &str) -> io::Result<()> {
    let path = directory.join(file);
    if fs::read(&path).is_ok_and(|found| found.starts_with(content.as_bytes())) {
        return Ok(());
    }
    let mut file = File::options()
        .write(true)
        .create(true)
        .truncate(false)
        .open(path)?;
    File::open(directory)?.sync_all()?;
    file.write_all(content.as_bytes())?;
    file.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(directory: &Path) -> Vec<String> {
        read(directory).unwrap().unwrap().into_iter().collect()
    }

    #[test]
    fn each_archive_is_remembered_once() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        assert_eq!(read(directory).unwrap(), None);
        remember(directory, "").unwrap();
        assert!(names(directory).is_empty());
        for name in ["file:///a", "file:///b\nc", "", "file:///a"] {
            remember(directory, name).unwrap();
        }
        assert_eq!(names(directory), ["file:///a", "file:///b\nc"]);
    }

    #[test]
    fn incomplete_name_is_an_unnamed_archive_until_the_next_call() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        remember(directory, "file:///ab").unwrap();
        let file = fs::read_dir(directory).unwrap().next().unwrap().unwrap().path();
        for written in ["", "file:///a", "\0\0"] {
            fs::write(&file, written).unwrap();
            assert_eq!(names(directory), [UNNAMED]);
            remember(directory, "file:///ab").unwrap();
            assert_eq!(names(directory), ["file:///ab"]);
        }
    }

    #[test]
    fn archives_beyond_the_limits_are_unnamed() {
        let many = (0..ARCHIVES_MAX + 2).map(|number| format!("file:///{number}"));
        // These two have the same CRC-32.
        let colliding = ["plumless", "buckeroo"].map(String::from);
        for (called, named) in [
            (many.collect(), ARCHIVES_MAX),
            (vec!["a".repeat(NAME_BYTES_MAX + 1)], 0),
            (colliding.to_vec(), 1),
        ] {
            let directory = tempfile::tempdir().unwrap();
            for name in &called {
                remember(directory.path(), name).unwrap();
            }
            let names = names(directory.path());
            assert_eq!((names[0].as_str(), names.len()), (UNNAMED, named + 1));
        }
    }
}
