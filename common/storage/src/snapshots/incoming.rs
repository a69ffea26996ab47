//! The incoming snapshot: collects received data and writes them to the disk in whole chunks.

use bytes::{Bytes, BytesMut};
use crc32fast::Hasher;

use super::chunk::chunk_id;
use super::format::{self, CHUNK_BYTES};
use super::{
    DATA_BYTES_MAX, INCOMING, PENDING_BYTES_MAX, SnapshotChecksum, SnapshotLengthMode,
    SnapshotStoreRejection, StoredSnapshotManifest,
};
use crate::disk::{DataFileName, DiskIoOp};

/// The next step of writing the snapshot.
#[derive(Debug)]
pub(super) enum SnapshotWriteStep {
    /// Create the file with header and metadata.
    Create,
    /// Write a chunk with this data.
    Chunk(Bytes),
    /// Rename the file, because the snapshot is complete.
    Rename(Box<StoredSnapshotManifest>),
}

#[derive(Debug)]
pub(super) struct IncomingSnapshotWriter {
    /// Its `checksum` contains the announced length and CRC, or zeros.
    manifest: StoredSnapshotManifest,
    announced: bool,
    created: bool,
    finished: bool,
    /// Received data that are not passed to the disk yet.
    buffer: BytesMut,
    /// The chunk that is being written, or that waits because the disk was full.
    chunk: Option<Bytes>,
    /// CRC and length of all received data.
    received: Hasher,
    received_bytes: u64,
    /// CRC and length of the data on disk.
    fsynced: Hasher,
    fsynced_bytes: u64,
}

impl IncomingSnapshotWriter {
    /// A snapshot of which no data were received.
    pub(super) fn new(manifest: StoredSnapshotManifest, length: SnapshotLengthMode) -> Self {
        let announced = length == SnapshotLengthMode::Announced;
        let checksum = if announced {
            manifest.checksum
        } else {
            SnapshotChecksum::default()
        };
        Self {
            manifest: StoredSnapshotManifest { checksum, ..manifest },
            announced,
            created: false,
            finished: false,
            buffer: BytesMut::new(),
            chunk: None,
            received: Hasher::new(),
            received_bytes: 0,
            fsynced: Hasher::new(),
            fsynced_bytes: 0,
        }
    }

    /// An announced snapshot of which this many bytes are on disk.
    pub(super) fn resumed(manifest: StoredSnapshotManifest, bytes: u64, crc: u32) -> Self {
        let hasher = Hasher::new_with_initial_len(crc, bytes);
        Self {
            created: true,
            received: hasher.clone(),
            received_bytes: bytes,
            fsynced: hasher,
            fsynced_bytes: bytes,
            ..Self::new(manifest, SnapshotLengthMode::Announced)
        }
    }

    pub(super) fn manifest(&self) -> &StoredSnapshotManifest {
        &self.manifest
    }

    /// The number of bytes received.
    pub(super) fn received(&self) -> u64 {
        self.received_bytes
    }

    /// Whether this snapshot can continue as the snapshot with that manifest. Only announced snapshots can be compared.
    pub(super) fn can_resume_as(
        &self,
        manifest: &StoredSnapshotManifest,
        length: SnapshotLengthMode,
    ) -> bool {
        length == SnapshotLengthMode::Announced && self.announced && self.manifest == *manifest
    }

    pub(super) fn receive(&mut self, offset: u64, data: &[u8]) -> Result<(), SnapshotStoreRejection> {
        let expected = self.received_bytes;
        if offset != expected || self.finished {
            return Err(SnapshotStoreRejection::OutOfOrder { expected });
        }
        let most = if self.announced {
            self.manifest.checksum.bytes
        } else {
            DATA_BYTES_MAX
        };
        let bytes = expected.saturating_add(data.len() as u64);
        if bytes > most {
            return Err(SnapshotStoreRejection::TooLong);
        }
        let pending = self.buffer.len() + self.chunk.as_ref().map_or(0, Bytes::len);
        if pending > 0 && pending + data.len() > PENDING_BYTES_MAX {
            return Err(SnapshotStoreRejection::Busy);
        }
        self.received.update(data);
        self.received_bytes = bytes;
        self.buffer.extend_from_slice(data);
        Ok(())
    }

    pub(super) fn finish(&mut self) -> Result<(), SnapshotStoreRejection> {
        let checksum = SnapshotChecksum {
            bytes: self.received_bytes,
            crc: self.received.clone().finalize(),
        };
        if self.announced && checksum.bytes < self.manifest.checksum.bytes {
            return Err(SnapshotStoreRejection::OutOfOrder {
                expected: checksum.bytes,
            });
        }
        if self.announced && checksum != self.manifest.checksum {
            return Err(SnapshotStoreRejection::Mismatch);
        }
        self.manifest.checksum = checksum;
        self.finished = true;
        Ok(())
    }

    /// The next step and its operation. No other step may be in flight.
    pub(super) fn next_step(&mut self) -> Option<(SnapshotWriteStep, DiskIoOp)> {
        let announced = self.announced.then_some(self.manifest.checksum);
        if !self.created {
            let head = format::encode_start(&self.manifest, announced);
            let length = head.len() as u64;
            return Some((
                SnapshotWriteStep::Create,
                DiskIoOp::Create {
                    file: INCOMING,
                    head,
                    length,
                },
            ));
        }
        if let Some(chunk) = self.next_chunk() {
            let op = self.write(&chunk);
            return Some((SnapshotWriteStep::Chunk(chunk), op));
        }
        if !self.finished {
            return None;
        }
        let op = DiskIoOp::Rename {
            file: INCOMING,
            head: format::encode_header(&self.manifest, Some(self.manifest.checksum)),
            to: DataFileName::snapshot(self.manifest.index),
        };
        Some((SnapshotWriteStep::Rename(Box::new(self.manifest.clone())), op))
    }

    fn next_chunk(&mut self) -> Option<Bytes> {
        if self.chunk.is_none() {
            let last = self.finished || self.announced && self.received_bytes == self.manifest.checksum.bytes;
            let due = self.buffer.len() >= CHUNK_BYTES || (last && !self.buffer.is_empty());
            self.chunk = due.then(|| self.buffer.split_to(self.buffer.len().min(CHUNK_BYTES)).freeze());
        }
        self.chunk.clone()
    }

    fn write(&self, chunk: &Bytes) -> DiskIoOp {
        let number = self.fsynced_bytes / CHUNK_BYTES as u64;
        let mut running = self.fsynced.clone();
        running.update(chunk);
        let frame = format::encode_frame(chunk_id(&self.manifest, number), running.finalize(), chunk);
        DiskIoOp::Write {
            file: INCOMING,
            offset: format::frame_offset(self.manifest.metadata.len(), number),
            data: vec![frame],
        }
    }

    /// Called when a step is on disk. Returns the number of data bytes on disk if it has changed.
    pub(super) fn step_done(&mut self, step: SnapshotWriteStep) -> Option<u64> {
        match step {
            SnapshotWriteStep::Create => {
                self.created = true;
                None
            }
            SnapshotWriteStep::Chunk(chunk) => {
                self.chunk = None;
                self.fsynced.update(&chunk);
                self.fsynced_bytes += chunk.len() as u64;
                Some(self.fsynced_bytes)
            }
            SnapshotWriteStep::Rename(_) => unreachable!("a renamed snapshot is complete"),
        }
    }
}
