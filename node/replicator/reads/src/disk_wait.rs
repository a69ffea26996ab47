//! Reads of files that may not wait for the disk.
//!
//! A change of thread costs more than a read from the page cache. So a reader first tries on the thread that it runs on, and moves to a
//! thread of its own only if it would have to wait.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;

/// Whether the current thread may wait for the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DiskWait {
    Allowed,
    /// Whatever is not in the page cache fails with [`io::ErrorKind::WouldBlock`].
    Forbidden,
}

impl DiskWait {
    /// Fills the whole buffer.
    pub(crate) fn read(self, file: &File, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        match self {
            Self::Allowed => file.read_exact_at(buffer, offset),
            Self::Forbidden if read_cached(file, offset, buffer) => Ok(()),
            // A read that may wait finds out the cause.
            Self::Forbidden => Err(io::ErrorKind::WouldBlock.into()),
        }
    }
}

#[cfg(target_os = "linux")]
fn read_cached(file: &File, offset: u64, buffer: &mut [u8]) -> bool {
    let length = buffer.len();
    let buffers = &mut [io::IoSliceMut::new(buffer)];
    rustix::io::preadv2(file, buffers, offset, rustix::io::ReadWriteFlags::NOWAIT) == Ok(length)
}

#[cfg(not(target_os = "linux"))]
fn read_cached(_: &File, _: u64, _: &mut [u8]) -> bool {
    false
}
