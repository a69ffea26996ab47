//! Holds the space of the reserve segment on a file system that cannot preallocate.
//!
//! ZFS ignores `fallocate`, compresses zeros away, and writes every change to new blocks. So only random bytes hold space there, and only
//! freeing them makes it usable. They have a file of their own, because recovery would take them for corrupt batches in a segment.

use std::fs::{self, File, Metadata};
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

const FILE: &str = "reserve-ballast";
/// Random bytes are written in pieces of this length.
const PIECE_BYTES: usize = 128 << 10;
/// A release frees this much more than a write needs, for whole blocks and metadata. The rest stays out of reach of other programs.
const RELEASE_BYTES: u64 = 2 << 20;
/// The file grows only if this much stays free, so that it does not take what the other process on the volume has just released.
const FREE_BYTES_MIN: u64 = 2 * RELEASE_BYTES;
/// The unit of `st_blocks`.
const STAT_BLOCK_BYTES: u64 = 512;

/// The file `reserve-ballast` of a directory. It exists only where preallocation has proved to hold no space.
#[derive(Debug)]
pub(super) struct DiskReserveFile {
    path: PathBuf,
    is_released: bool,
}

impl DiskReserveFile {
    pub(super) fn of(directory: &Path) -> Self {
        Self {
            path: directory.join(FILE),
            is_released: false,
        }
    }

    /// Its length; `None` if the file does not exist.
    pub(super) fn bytes(&self) -> Option<u64> {
        self.path.metadata().ok().map(|file| file.len())
    }

    /// Whether a part was released since it was last filled.
    pub(super) fn is_released(&self) -> bool {
        self.is_released
    }

    /// The space that is really held for a reserve segment.
    pub(super) fn held_for(&self, reserve: &Metadata) -> u64 {
        if is_sparse(reserve) {
            reserve.len().min(self.bytes().unwrap_or(0))
        } else {
            reserve.len()
        }
    }

    /// Makes it at least this long.
    pub(super) fn fill(&mut self, length: u64) -> io::Result<()> {
        let mut file = File::options().append(true).create(true).open(&self.path)?;
        let missing = length.saturating_sub(file.metadata()?.len());
        let volume = rustix::fs::fstatvfs(&file)?;
        if volume.f_bavail.saturating_mul(volume.f_frsize) < missing + FREE_BYTES_MIN {
            return Err(io::ErrorKind::StorageFull.into());
        }
        write_random(&mut file, missing)?;
        self.is_released = false;
        Ok(())
    }

    /// Removes its file, if it has one.
    pub(super) fn remove(&self) -> io::Result<()> {
        match fs::remove_file(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    /// Frees space for a write of this length. Returns whether there was any.
    pub(super) fn release(&mut self, write_bytes: u64) -> bool {
        let Some(length @ 1..) = self.bytes() else {
            return false;
        };
        self.is_released = true;
        let rest = length.saturating_sub(write_bytes + RELEASE_BYTES);
        let file = File::options().write(true).open(&self.path);
        file.and_then(|file| file.set_len(rest)).is_ok()
    }
}

/// Whether most of a file takes no space.
pub(super) fn is_sparse(file: &Metadata) -> bool {
    let allocated = file.blocks().saturating_mul(STAT_BLOCK_BYTES);
    allocated < file.len().saturating_sub(allocated)
}

/// Writes at least this many bytes that can be neither compressed nor deduplicated.
pub(super) fn write_random(file: &mut File, bytes: u64) -> io::Result<()> {
    let mut piece = vec![0_u8; PIECE_BYTES];
    for _ in (0..bytes).step_by(PIECE_BYTES) {
        rand::fill(piece.as_mut_slice());
        file.write_all(&piece)?;
    }
    // Some file systems allocate the space only at the fsync, and may fail then.
    file.sync_all()
}
