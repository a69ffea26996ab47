//! Writes a snapshot to standard output, with the same bytes as its file would have.

use std::io::{self, Stdout, Write};

use anyhow::anyhow;
use raftlog_storage::{
    DiskBackend, DiskError, DiskErrorKind, DiskIoOp, DiskOpOutcome,
    snapshots::{SnapshotLengthMode, SnapshotStore, StoredSnapshotManifest},
};

/// A snapshot that is being written.
pub(super) struct SnapshotStdoutWriter<W = Stdout> {
    snapshots: SnapshotStore,
    pipe: PipeDiskAdapter<W>,
}

impl SnapshotStdoutWriter {
    pub(super) fn begin(manifest: &StoredSnapshotManifest) -> anyhow::Result<Self> {
        Self::to(io::stdout(), manifest)
    }
}

impl<W: Write> SnapshotStdoutWriter<W> {
    fn to(output: W, manifest: &StoredSnapshotManifest) -> anyhow::Result<Self> {
        let mut pipe = PipeDiskAdapter { output, written: 0 };
        let (mut snapshots, _) = SnapshotStore::open(&mut pipe).map_err(incomplete)?;
        // The header contains the announced length and CRC, so that it needs no change at the end.
        snapshots
            .begin(manifest.clone(), SnapshotLengthMode::Announced)
            .map_err(incomplete)?;
        Ok(Self { snapshots, pipe })
    }

    /// Takes the next data, in order and without gaps.
    pub(super) fn receive(&mut self, offset: u64, data: &[u8]) -> anyhow::Result<()> {
        self.snapshots.receive(offset, data).map_err(incomplete)?;
        self.snapshots.write_now(&mut self.pipe).map_err(incomplete)
    }

    /// Checks and writes the end, after all data were received.
    pub(super) fn finish(mut self) -> anyhow::Result<()> {
        self.snapshots.finish().map_err(incomplete)?;
        self.snapshots.write_now(&mut self.pipe).map_err(incomplete)
    }
}

fn incomplete(error: impl std::fmt::Display) -> anyhow::Error {
    anyhow!("cannot write the snapshot to standard output: {error}; delete the incomplete output")
}

/// A disk with a single file that can only grow.
struct PipeDiskAdapter<W> {
    output: W,
    written: u64,
}

impl<W: Write> PipeDiskAdapter<W> {
    fn write(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        if offset != self.written {
            return Err(io::ErrorKind::NotSeekable.into());
        }
        self.output.write_all(bytes)?;
        self.written += bytes.len() as u64;
        Ok(())
    }
}

impl<W: Write> DiskBackend for PipeDiskAdapter<W> {
    fn execute(&mut self, op: &DiskIoOp) -> Result<DiskOpOutcome, DiskError> {
        let done = match op {
            DiskIoOp::List => return Ok(DiskOpOutcome::Files(Vec::new())),
            DiskIoOp::Create { head, length, .. } if *length == head.len() as u64 => self.write(0, head),
            DiskIoOp::Write { offset, data, .. } => {
                let mut pieces = data.iter().scan(*offset, |next, piece| {
                    let at = *next;
                    *next += piece.len() as u64;
                    Some((at, piece))
                });
                pieces.try_for_each(|(at, piece)| self.write(at, piece))
            }
            // The head is the same as at the start.
            DiskIoOp::Rename { .. } => self.output.flush(),
            _ => Err(io::ErrorKind::Unsupported.into()),
        };
        done.map(|()| DiskOpOutcome::Done).map_err(|error| DiskError {
            kind: DiskErrorKind::Failed,
            message: error.to_string(),
        })
    }
}

#[cfg(test)]
mod tests {
    use raftlog_model::ids::{LogIndex, Term};
    use raftlog_storage::snapshots::{CHUNK_BYTES, SnapshotChecksum, SnapshotFileWriter};

    use super::*;

    #[test]
    fn output_has_the_bytes_of_the_saved_file() {
        let directory = tempfile::tempdir().unwrap();
        for (bytes, crc) in CASES {
            let data = vec![b'x'; bytes];
            let manifest = StoredSnapshotManifest {
                index: LogIndex(9),
                term: Term(2),
                metadata: vec![7; 600].into(),
                checksum: SnapshotChecksum {
                    bytes: bytes as u64,
                    crc,
                },
            };
            let file = directory.path().join(bytes.to_string());
            let (mut saving, _) = SnapshotFileWriter::begin(&file, &manifest).unwrap();
            let mut output = Vec::new();
            let mut printing = SnapshotStdoutWriter::to(&mut output, &manifest).unwrap();
            for (number, piece) in data.chunks(100_000).enumerate() {
                let offset = number as u64 * 100_000;
                saving.receive(offset, piece).unwrap();
                printing.receive(offset, piece).unwrap();
            }
            saving.finish().unwrap();
            printing.finish().unwrap();
            assert!(output == std::fs::read(&file).unwrap(), "{bytes} bytes differ");
        }
    }

    /// Lengths, and the CRC-32 of as many letters x.
    const CASES: [(usize, u32); 3] = [(0, 0), (5, 0x42d1_e778), (3 * CHUNK_BYTES + 1, 0xd919_3da2)];
}
