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
    is_reserved: bool,
}

impl Reserve {
    /// Finds the reserve of a directory, which may not have one yet.
    pub(super) fn of(directory: &Path) -> Self {
        let file = directory.join(FILE);
        let is_reserved = file.metadata().is_ok_and(|found| found.len() >= BYTES as u64);
        Self { file, is_reserved }
    }

    /// Reserves the space if the volume has it.
    pub(super) fn fill(&mut self) {
        if self.is_reserved {
            return;
        }
        self.is_reserved = write(&self.file).is_ok();
        if !self.is_reserved {
            // An incomplete reserve is useless, and would only take space from other files.
            let _ = fs::remove_file(&self.file);
        }
    }

    /// Frees the space. Returns whether there was any.
    pub(super) fn release(&mut self) -> bool {
        let was_reserved = std::mem::take(&mut self.is_reserved);
        was_reserved && fs::remove_file(&self.file).is_ok()
    }
}

fn write(file: &Path) -> io::Result<()> {
    let mut file = File::create(file)?;
    file.write_all(&vec![0; BYTES])?;
    // Some file systems allocate the space only at the fsync, and may fail then.
    file.sync_all()
}
