//! Some space for small files on a full volume.
//!
//! The log can only drop segments after `log-start` was replaced, which needs a new file. Without a reserve, a full
//! volume would keep the log from freeing space.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

/// The name of the file that holds the space.
const FILE: &str = "reserve";
/// Its length: more than the longest `log-start`.
const BYTES: usize = 128 << 10;

/// The reserve of a directory.
#[derive(Debug)]
pub(super) struct Reserve {
    file: PathBuf,
    is_full: bool,
}

impl Reserve {
    /// Finds the reserve of a directory, which may not have one yet.
    pub(super) fn of(directory: &Path) -> Self {
        let file = directory.join(FILE);
        let is_full = file.metadata().is_ok_and(|found| found.len() >= BYTES as u64);
        Self { file, is_full }
    }

    /// Reserves the space if the volume has it.
    pub(super) fn fill(&mut self) {
        if self.is_full {
            return;
        }
        self.is_full = write(&self.file).is_ok();
        if !self.is_full {
            // A part of a reserve only takes space from others.
            let _ = fs::remove_file(&self.file);
        }
    }

    /// Frees the space. Returns whether there was any.
    pub(super) fn release(&mut self) -> bool {
        std::mem::take(&mut self.is_full) && fs::remove_file(&self.file).is_ok()
    }
}

fn write(file: &Path) -> io::Result<()> {
    let mut file = File::create(file)?;
    file.write_all(&vec![0; BYTES])?;
    // Some file systems only look for space now.
    file.sync_all()
}
