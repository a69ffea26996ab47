//! Notices when files change.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// The state of a file: its inode, size, and time of modification. Kubernetes replaces a whole directory by changing a symbolic link, which
/// changes the inode.
type FileChangeStamp = Option<(u64, u64, i64, i64)>;

/// Detects changes of a set of files.
#[derive(Debug, Clone)]
pub struct FileChangeDetector {
    files: Vec<(PathBuf, FileChangeStamp)>,
}

impl FileChangeDetector {
    /// Remembers the present state of these files.
    pub fn new(paths: impl IntoIterator<Item = PathBuf>) -> Self {
        let files = paths.into_iter().map(|path| {
            let stamp = stamp(&path);
            (path, stamp)
        });
        Self {
            files: files.collect(),
        }
    }

    /// Whether a file has changed, appeared or vanished since the last call.
    pub fn check(&mut self) -> bool {
        let mut is_changed = false;
        for (path, known) in &mut self.files {
            let now = stamp(path);
            is_changed |= now != *known;
            *known = now;
        }
        is_changed
    }
}

fn stamp(path: &Path) -> FileChangeStamp {
    let file = fs::metadata(path).ok()?;
    Some((file.ino(), file.size(), file.mtime(), file.mtime_nsec()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replaced_files_are_noticed_through_links() {
        let directory = tempfile::tempdir().unwrap();
        let [first, second, link] = ["a", "b", "link"].map(|name| directory.path().join(name));
        fs::write(&first, "1").unwrap();
        let mut changes = FileChangeDetector::new([link.clone()]);
        assert!(!changes.check());
        std::os::unix::fs::symlink(&first, &link).unwrap();
        assert!(changes.check() && !changes.check(), "it appeared");
        fs::write(&second, "1").unwrap();
        fs::remove_file(&link).unwrap();
        std::os::unix::fs::symlink(&second, &link).unwrap();
        assert!(changes.check() && !changes.check(), "it leads to another file");
        fs::remove_file(&second).unwrap();
        assert!(changes.check() && !changes.check(), "it vanished");
    }
}
