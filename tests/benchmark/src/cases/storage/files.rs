//! The files of a system under test.

use std::{
    collections::BTreeMap,
    fs::{File, Metadata},
    ops::RangeInclusive,
    os::unix::fs::MetadataExt as _,
    path::Path,
};

use anyhow::Result;
use walkdir::{DirEntry, WalkDir};

use crate::statistics::real;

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

/// The chunks of one member at some moment, by their first and last index.
pub(super) struct Chunks(BTreeMap<(u64, u64), Metadata>);

impl Chunks {
    pub(super) fn below(directory: &Path) -> Self {
        let chunks = below(directory).filter_map(|file| {
            let name = file.file_name().to_str()?;
            let (first, last) = name.strip_prefix("chunk-")?.split_once('-')?;
            let [first, last] = [first, last].map(|digits| u64::from_str_radix(digits, 16).ok());
            Some(((first?, last?), file.metadata().ok()?))
        });
        Self(chunks.collect())
    }

    /// Those that were written again by a later moment.
    pub(super) fn replaced_in(mut self, later: &Self) -> Self {
        self.0.retain(|range, old| {
            let new = later.0.get(range);
            new.is_some_and(|new| new.modified().ok() != old.modified().ok())
        });
        self
    }

    pub(super) fn overlapping(mut self, indexes: &RangeInclusive<u64>) -> Self {
        self.0
            .retain(|(first, last), _| first <= indexes.end() && last >= indexes.start());
        self
    }

    pub(super) fn count(&self) -> f64 {
        real(self.0.len() as u64)
    }

    pub(super) fn bytes(&self) -> u64 {
        self.0.values().map(Metadata::len).sum()
    }
}
