//! Keeps other users of the host out of a new data directory.

use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::Path;

/// The mode of a directory that only its owner can use.
pub const PRIVATE_DIRECTORY_MODE: u32 = 0o700;
/// The bits that give the group and other users access.
const SHARED_BITS: u32 = 0o077;
/// Marks a directory for all users, such as `/tmp`.
const STICKY_BIT: u32 = 0o1000;
/// What a new file system or a new volume of an image has.
const PLACEHOLDERS: [&str; 2] = ["lost+found", ".keep"];

/// Creates a directory for its owner alone, and its parents as the umask says.
///
/// A directory that exists and is empty is new too. It is closed if this process owns it, so a mount point that a platform shares through
/// its group stays as it is. So does a directory with files, whose owner may have opened it for a backup.
pub fn create_private_directory(directory: &Path) -> io::Result<()> {
    // This drops a `.` at the end.
    let directory = directory.components().as_path();
    if let Some(parent) = directory.parent() {
        fs::create_dir_all(parent)?;
    }
    let mut builder = DirBuilder::new();
    builder.recursive(true).mode(PRIVATE_DIRECTORY_MODE);
    builder.create(directory)?;
    // Some file systems have no modes, and their directories are usable all the same.
    let _ = close_if_new(directory);
    Ok(())
}

fn close_if_new(directory: &Path) -> io::Result<()> {
    let found = fs::metadata(directory)?;
    let is_own = found.uid() == rustix::process::geteuid().as_raw();
    if !is_own || found.mode() & SHARED_BITS == 0 || found.mode() & STICKY_BIT != 0 {
        return Ok(());
    }
    for entry in fs::read_dir(directory)? {
        let name = entry?.file_name();
        if !PLACEHOLDERS.iter().any(|placeholder| name == *placeholder) {
            return Ok(());
        }
    }
    fs::set_permissions(directory, Permissions::from_mode(found.mode() & !SHARED_BITS))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().mode() & 0o7777
    }

    #[test]
    fn a_new_directory_is_private_and_its_parents_are_not() {
        let root = tempfile::tempdir().unwrap();
        let [usual, parent] = ["usual", "parent"].map(|name| root.path().join(name));
        fs::create_dir(&usual).unwrap();
        for name in ["a", "b/", "c/."] {
            create_private_directory(&parent.join(name)).unwrap();
            assert_eq!(mode(&parent.join(name)) & 0o777, 0o700, "{name}");
        }
        assert_eq!(mode(&parent), mode(&usual));
    }

    #[test]
    fn a_directory_that_exists_is_closed_only_if_it_is_unused() {
        for (file, before, after) in [
            (None, 0o755, 0o700),
            (Some("lost+found"), 0o775, 0o700),
            (Some("identity"), 0o750, 0o750),
            (None, 0o1777, 0o1777),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path();
            if let Some(name) = file {
                fs::write(path.join(name), "").unwrap();
            }
            fs::set_permissions(path, Permissions::from_mode(before)).unwrap();
            create_private_directory(path).unwrap();
            assert_eq!(mode(path), after, "{file:?} {before:o}");
        }
    }
}
