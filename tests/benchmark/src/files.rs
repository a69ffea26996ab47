//! The files of a system under test.

use std::{
    collections::BTreeMap,
    fs::{File, Metadata},
    io,
    ops::RangeInclusive,
    os::unix::fs::MetadataExt as _,
    path::Path,
    time::Duration,
};

use anyhow::{Result, ensure};
use walkdir::{DirEntry, WalkDir};

use crate::{
    server::{BenchServers, flush_disks},
    statistics::to_f64,
};

/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;

/// The files below a directory. A server may remove files meanwhile, so errors are ignored.
pub(crate) fn files_below(directory: &Path) -> impl Iterator<Item = DirEntry> {
    WalkDir::new(directory)
        .into_iter()
        .flatten()
        .filter(|entry| entry.file_type().is_file())
}

/// The disk space of the files below a directory whose names begin with `prefix`.
pub(crate) fn bytes(directory: &Path, prefix: &str) -> u64 {
    let chosen = files_below(directory).filter(|file| file.file_name().to_string_lossy().starts_with(prefix));
    chosen
        .filter_map(|file| file.path().metadata().ok())
        .map(|file| file.blocks() * BLOCK_BYTES)
        .sum()
}

/// The mean disk space of a member's data directories. The files next to them, with the messages of the servers, do not count.
pub(crate) fn bytes_per_member(servers: &BenchServers) -> Result<f64> {
    let mut total = 0;
    for entry in servers.directory().read_dir()? {
        let path = entry?.path();
        if path.is_dir() {
            total += bytes(&path, "");
        }
    }
    Ok(to_f64(total) / to_f64(servers.members().count() as u64))
}

/// Waits until the size of the files has stayed the same for a second, so that work in the background has ended.
pub(crate) async fn wait_until_quiet(servers: &mut BenchServers) -> Result<()> {
    let is_quiet = async |servers: &BenchServers| {
        let before = bytes(servers.directory(), "");
        tokio::time::sleep(Duration::from_secs(1)).await;
        ensure!(bytes(servers.directory(), "") == before, "they still change");
        Ok(())
    };
    servers.wait_for("the files to stay the same", is_quiet).await?;
    flush_disks().await;
    Ok(())
}

/// Removes the files below a directory from the page cache, as far as they are written.
pub(crate) fn evict(directory: &Path) -> Result<()> {
    for file in files_below(directory).filter_map(|file| File::open(file.path()).ok()) {
        rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed)?;
    }
    Ok(())
}

/// Reads the files below a directory into the page cache.
pub(crate) fn read_all(directory: &Path) {
    for mut file in files_below(directory).filter_map(|file| File::open(file.path()).ok()) {
        // A server may truncate or remove it.
        let _ = io::copy(&mut file, &mut io::sink());
    }
}

/// The chunks of one member at some moment, by their first and last index.
pub(crate) struct ChunkFileListing(BTreeMap<(u64, u64), Metadata>);

impl ChunkFileListing {
    pub(crate) fn below(directory: &Path) -> Self {
        Self::named(directory, "chunk-")
    }

    /// Lists the files of the index instead, whose names have the same form.
    pub(crate) fn of_index(directory: &Path) -> Self {
        Self::named(directory, "subjects-")
    }

    fn named(directory: &Path, prefix: &str) -> Self {
        let chunks = files_below(directory).filter_map(|file| {
            let name = file.file_name().to_str()?;
            let (first, last) = name.strip_prefix(prefix)?.split_once('-')?;
            let [first, last] = [first, last].map(|digits| u64::from_str_radix(digits, 16).ok());
            Some(((first?, last?), file.path().metadata().ok()?))
        });
        Self(chunks.collect())
    }

    /// Keeps the chunks that were rewritten between this listing and `later`.
    pub(crate) fn replaced_in(mut self, later: &Self) -> Self {
        self.0.retain(|range, old| {
            let new = later.0.get(range);
            new.is_some_and(|new| new.modified().ok() != old.modified().ok())
        });
        self
    }

    pub(crate) fn overlapping(mut self, indexes: &RangeInclusive<u64>) -> Self {
        self.0
            .retain(|(first, last), _| first <= indexes.end() && last >= indexes.start());
        self
    }

    pub(crate) fn last_index(&self) -> Option<u64> {
        self.0.keys().map(|(_, last)| *last).max()
    }

    pub(crate) fn count(&self) -> f64 {
        to_f64(self.0.len() as u64)
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.0.values().map(Metadata::len).sum()
    }
}
