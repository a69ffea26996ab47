//! Preallocates the space of a file.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;

use bytes::Bytes;
use rustix::fs::{FallocateFlags, fallocate};

/// Zeros are written in pieces of this many bytes.
const PIECE_BYTES: usize = 256 * 1024;

/// Makes ranges of files read as zeros, and reserves their space.
#[derive(Debug, Clone)]
pub(super) struct FilePreallocator {
    piece: Bytes,
}

impl FilePreallocator {
    pub(super) fn new() -> Self {
        Self {
            piece: vec![0; PIECE_BYTES].into(),
        }
    }

    /// With `allocates`, space after the end of the file is allocated, not written.
    pub(super) fn fill(&self, file: &File, from: u64, to: u64, allocates: bool) -> io::Result<()> {
        // An allocation keeps existing data. If it fails, writing either succeeds or reports the reason.
        if allocates
            && (file.metadata()?.len()..to).contains(&from)
            && fallocate(file, FallocateFlags::empty(), from, to - from).is_ok()
        {
            return Ok(());
        }
        for at in (from..to).step_by(PIECE_BYTES) {
            let length = usize::try_from(to - at).unwrap_or(usize::MAX).min(PIECE_BYTES);
            file.write_all_at(&self.piece.slice(..length), at)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn range_reads_as_zeros_whether_or_not_it_had_data() {
        for (allocates, from) in [(false, 512), (true, 512), (true, 1_024)] {
            let file = tempfile::NamedTempFile::new().unwrap();
            file.as_file().write_all_at(&[7; 1_024], 0).unwrap();
            FilePreallocator::new()
                .fill(file.as_file(), from as u64, 300_000, allocates)
                .unwrap();
            let expected = [vec![7; from], vec![0; 300_000 - from]].concat();
            assert!(
                std::fs::read(file.path()).unwrap() == expected,
                "{allocates} {from}"
            );
        }
    }
}
