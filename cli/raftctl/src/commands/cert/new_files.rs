//! Creates several files, or none of them.

use std::{
    fs::{self, DirBuilder},
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
};

use anyhow::anyhow;

use crate::settings::certificates::write_file;

/// Only the owner may enter a directory with keys.
const DIRECTORY_MODE: u32 = 0o700;

/// The files and directories that a command has created. They are removed again unless it keeps them.
#[derive(Default)]
pub(super) struct NewFiles(Vec<PathBuf>);

impl NewFiles {
    /// Creates a directory that does not exist, and its missing parents.
    pub(super) fn directory(&mut self, path: &Path) -> anyhow::Result<()> {
        let is_missing = |parent: &&Path| parent.file_name().is_some() && !parent.exists();
        if let Some(parent) = path.parent().filter(is_missing) {
            self.directory(parent)?;
        }
        let created = DirBuilder::new().mode(DIRECTORY_MODE).create(path);
        created.map_err(|error| {
            anyhow!(
                "cannot create {}: {error}; choose another --folder",
                path.display()
            )
        })?;
        self.0.push(path.to_owned());
        Ok(())
    }

    /// Creates a file that does not exist.
    pub(super) fn file(&mut self, path: &Path, contents: &[u8]) -> anyhow::Result<()> {
        write_file(path, contents, false)?;
        self.0.push(path.to_owned());
        Ok(())
    }

    pub(super) fn keep(mut self) {
        self.0.clear();
    }
}

impl Drop for NewFiles {
    fn drop(&mut self) {
        for path in self.0.iter().rev() {
            // The command reports the error that has ended it.
            let _ = fs::remove_file(path).or_else(|_| fs::remove_dir(path));
        }
    }
}
