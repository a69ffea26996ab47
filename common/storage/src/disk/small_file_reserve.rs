//! Some space for small files on a full volume.
//!
//! The log can only drop segments after `log-start` was replaced, which needs a new file. Without a reserve, a full
//! volume would keep the log from freeing space.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use super::reserve_file::{is_sparse, write_random};

/// The name of the file that holds the space.
const FILE: &str = "reserve";
/// Its length: more than the longest `log-start`.
const BYTES: u64 = 128 << 10;

/// The reserve of a directory.
#[derive(Debug)]
pub(super) struct SmallFileSpaceReserve {
    file: PathBuf,
    is_reserved: bool,
}

impl SmallFileSpaceReserve {
    /// Finds the reserve of a directory, which may not have one yet.
    pub(super) fn of(directory: &Path) -> Self {
        let file = directory.join(FILE);
        let is_reserved = file
            .metadata()
            .is_ok_and(|found| found.len() >= BYTES && !is_sparse(&found));
        Self { file, is_reserved }
    }

    /// Reserves the space if the volume has it.
    pub(super) fn fill(&mut self) {
        if self.is_reserved {
            return;
        }
        let written = File::create(&self.file).and_then(|mut file| write_random(&mut file, BYTES));
        self.is_reserved = written.is_ok();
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
