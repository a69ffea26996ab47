//! The files of a system under test.

use std::{fs::File, os::unix::fs::MetadataExt as _, path::Path};

use anyhow::Result;
use walkdir::{DirEntry, WalkDir};

/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;

/// A server may remove files meanwhile, so errors are passed over.
fn below(directory: &Path) -> impl Iterator<Item = DirEntry> {
    WalkDir::new(directory)
        .into_iter()
        .flatten()
        .filter(|entry| entry.file_type().is_file())
}

/// The disk space of the files below a directory whose names begin with `prefix`.
pub(super) fn bytes(directory: &Path, prefix: &str) -> u64 {
    let chosen = below(directory).filter(|file| file.file_name().to_string_lossy().starts_with(prefix));
    chosen
        .filter_map(|file| file.metadata().ok())
        .map(|file| file.blocks() * BLOCK_BYTES)
        .sum()
}

/// Removes the files below a directory from the page cache, as far as they are written.
pub(super) fn evict(directory: &Path) -> Result<()> {
    for file in below(directory).filter_map(|file| File::open(file.path()).ok()) {
        rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed)?;
    }
    Ok(())
}
