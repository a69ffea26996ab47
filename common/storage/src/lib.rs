//! The write-ahead log of nodes and replicators, and their snapshots ([`snapshots`]). The log is a pure core: it
//! returns [`DiskIoOp`]s for a [`DiskBackend`], and takes their results. Only [`FileSystemDiskBackend`] accesses real files.
//!
//! ```
//! use bytes::{Buf as _, BufMut as _, Bytes};
//! use raftlog_storage::{WalAppend, DiskBackend, FileSystemDiskBackend, WalRecord, WalReplayItem, Wal, WalEvent, WalOptions};
//!
//! #[derive(Debug, Clone, PartialEq)]
//! struct Entry(u64);
//!
//! impl WalRecord for Entry {
//!     type Index = u64;
//!     type Error = &'static str;
//!
//!     fn index(&self) -> u64 {
//!         self.0
//!     }
//!
//!     fn encode(&self, out: &mut Vec<u8>) {
//!         out.put_u64_le(self.0);
//!     }
//!
//!     fn decode(mut from: Bytes) -> Result<Self, Self::Error> {
//!         from.try_get_u64_le().map(Self).map_err(|_| "cut short")
//!     }
//! }
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let directory = tempfile::tempdir()?;
//! let mut disk = FileSystemDiskBackend::open(directory.path())?;
//! let (mut wal, _) = Wal::<Entry>::open(&mut disk, WalOptions::new(7), &mut |_| Ok(()))?;
//!
//! let entry = Entry(1);
//! let ticket = wal.append(WalAppend { records: vec![entry.clone()], ..WalAppend::default() });
//! let mut events = Vec::new();
//! while let Some((id, op)) = wal.next_op() {
//!     // A runtime passes the operation to its I/O thread, and can append more records meanwhile.
//!     let result = disk.execute(&op);
//!     events.extend(wal.complete(id, result)?);
//! }
//! assert_eq!(events, vec![WalEvent::Persisted(ticket)]);
//!
//! let mut found = Vec::new();
//! Wal::open(&mut disk, WalOptions::new(7), &mut |visit| Ok(found.push(visit)))?;
//! assert_eq!(found, vec![WalReplayItem::Record(entry)]);
//! # Ok(())
//! # }
//! ```
//!
//! # Format
//!
//! The log is a chain of batches in segments. The file of a segment is named `log-` and its sequence (1, 2, 3, ...) in
//! 16 hex digits. All parts consist of sectors of 512 bytes, which a disk writes completely or not at all. All numbers
//! are little-endian.
//!
//! | segment | bytes | |
//! | --- | --- | --- |
//! | header | 8 | `raftlog\n` |
//! | | 4 + 4 | format version; zero |
//! | | 8 | owner: the member ID |
//! | | 8 | segment sequence |
//! | | 8 | maximum size of the segment |
//! | | 4 | CRC-32 of all fields above; then zeros up to the end of the sector |
//! | batches | whole sectors | without gaps |
//! | free space | the rest | zeros, or the old content of a reused file |
//!
//! | batch | bytes | |
//! | --- | --- | --- |
//! | first sector | 8 | stamp: batch sequence (1, 2, 3, ... over all segments), with the highest bit set |
//! | | 8 | segment sequence |
//! | | 8 | length of this segment on disk before the batch was written |
//! | | 8 | sequence of the last segment at that time: this segment, or the next segment if it was already prepared |
//! | | 8 | length of the last segment on disk at that time |
//! | | 4 | CRC of the previous batch; 0 in the first batch |
//! | | 4 | length of the payload |
//! | | 4 | CRC of the batch: CRC-32 of owner, segment sequence, batch sequence, the three lengths and sequences above, previous CRC, payload length, and payload |
//! | | 4 | CRC of the header: CRC-32 of the same fields without the payload, and of the CRC of the batch |
//! | | 456 | payload |
//! | each further sector | 8 | stamp: batch sequence |
//! | | 504 | payload; zeros after its end |
//!
//! | item of a payload | bytes |
//! | --- | --- |
//! | state | `1`, length u32, the bytes |
//! | truncation | `2`, index u64 of the first record that is removed |
//! | record | `3`, index u64, length u32, the bytes |
//!
//! | `log-start`, if segments were dropped | bytes | |
//! | --- | --- | --- |
//! | | 8 | `raftlogs` |
//! | | 4 | format version |
//! | | 8 | owner |
//! | | 8 | index up to which records are dropped |
//! | | 8 | sequence of the first segment |
//! | | 8 + 4 | sequence and CRC of the last batch before that segment |
//! | | 8 | sequence of a batch that was on disk when this file was written |
//! | | 1 + 8 | 1 if there was a state before the first segment; its length |
//! | | | the state |
//! | | 4 | CRC-32 of all fields above |
//!
//! | `checkpoint`, if the log keeps all records | bytes | |
//! | --- | --- | --- |
//! | | 8 + 4 + 8 | `raftlogc`; format version; owner |
//! | | 8 + 8 | index and first segment in `log-start`: 0 and 1 without that file |
//! | | 8 + 8 | indexes of the first record, and of the last record that is skipped |
//! | | 8 | sequence of a batch by which these records were on disk |
//! | | 8 | offset, in the last of the segments below, of the batch at which reading begins |
//! | | 8 + 4 + 8 | sequence and CRC of the batch before it; length of the last state before it plus 1, or 0; then the state |
//! | | 8 | number of segments |
//! | each segment | 8 + 8 | size of its header and batches; highest index in it |
//! | | 8 + 4 + 8 | the batch and the state before it, as above |
//! | | 8 | interval of the sparse index |
//! | each entry of the index | 8 + 8 + 8 + 8 + 1 | first record; segment, offset and sequence of its batch; 1 if it must not be joined |
//! | | 4 | CRC-32 of all fields above |
//!
//! | `map-` and the sequence of a sealed segment | bytes | |
//! | --- | --- | --- |
//! | root | 8 + 8 | `raftlogm`; number of parts. Each page has a 64th of them, rounded up, and at least 32; the last has the rest |
//! | | 64 × 8 | first record of each page; then zeros |
//! | | 4 | CRC-32 of owner, segment sequence, sequence and CRC of its last batch, offset of the block (8 bytes each), and the block |
//! | each part of a page | 8 + 8 | first record; offset in the segment |
//! | | 4 + 4 + 4 | number of records; at most the length of their bytes; length in the segment |
//! | | 4 + 1 | the CRC of the first batch and 0 for whole batches, or the CRC-32 of its bytes and 1 for items of one batch |
//! | end of a page | 4 | CRC-32 as for the root |
//!
//! | `verified`, during the verification of a long log | bytes | |
//! | --- | --- | --- |
//! | | 8 + 8 + 8 | `raftlogv`; owner; the first segment that is not checked yet |
//! | | 4 | CRC-32 of all fields above |
//!
//! A batch that does not fit into the rest of its segment starts the next segment, and the chain continues across
//! segments. An [`WalAppend`] is only spread over several batches if it is longer than the maximum length of a batch.
//!
//! Each field has its purpose:
//!
//! - The *stamps* distinguish a sector that was never written from a sector that was written and is corrupt. Payload is
//!   never stored in the first 8 bytes of a sector, so no client can forge a stamp.
//! - The *CRC of the header* lets recovery recognize a batch without its payload.
//! - The *sequences and the owner* are compared directly. The old content of a reused segment can never pass as new
//!   data, because its segment sequence differs.
//! - So *CRC-32* only needs to detect accidental corruption. A corrupt batch passes with a probability of 2^-32, and even
//!   then the running hash of operations (64 bits) detects it.
//! - As the link of the chain, the CRC covers one more case: two batches at the same offset and with the same sequence
//!   but different predecessors, as on a disk that was reset to an earlier state. 32 bits are enough, because stamps
//!   and sequences must have failed before.
//!
//! # Appending
//!
//! Only one batch is written at a time. Records that are appended meanwhile go into the next batch, up to
//! [`BATCH_BYTES_MAX`]. Segments are preallocated: zeros are written 4 MiB ahead of the log, a quarter of that at a
//! time, and the next segment is prepared before it is needed. So a batch is written into existing blocks of the file,
//! and its `fdatasync` does not need to flush metadata. If the disk is full, preallocation notices it first, while
//! three quarters of the preallocated space are still free: [`WalEvent::Full`]. The amount of preallocated space
//! affects only the speed, and which truncated logs are detected.
//!
//! On a full disk, the log continues in the preallocated space, and a start needs no other space. On btrfs, files get the
//! attribute that they need to be overwritten in place; files of earlier versions without it are copied or removed when
//! the log is opened, and not reused. The file `reserve` holds the space to replace `log-start`, so that segments can
//! be dropped on a full disk.
//!
//! With [`WalOptions::reserved_bytes_max`], the file `reserve-segment` holds the space for records that the caller has accepted before it
//! learns of a full disk. When a batch fits nowhere else, this file becomes the next segment, and the disk counts as full until the file
//! is created again. Versions that do not know the file ignore it, and read such a segment like any other.
//! Where that file holds no space, as on ZFS, `reserve-ballast` holds it with random bytes, and shrinks when a write needs them.
//!
//! A failed write or fsync is [`FatalStorageError`], because afterwards the system may show data that will never be on disk. The
//! only exception is a write (not an fsync) that fails because the disk is full, as on copy-on-write file systems:
//! nothing was acknowledged, nothing follows the batch, and the same bytes are written to the same offset later.
//!
//! # Compaction
//!
//! [`Wal::compact`] gives the index up to which records are no longer needed. Segments that contain only such records,
//! and that precede the last batch on disk, are dropped. First, `log-start` is replaced. Then up to two of the files
//! are kept for reuse, and the others are removed. `log-start` contains the data that would be lost with them: the link
//! that the chain continues, the last state, and a batch that was on disk, so that a log that ends before this batch is
//! known to be corrupt. The first remaining segments may still contain records up to the index; these are skipped when
//! the log is opened.
//!
//! A dropped file becomes a new segment with a new header, an fsync and a new name. All its stamps are older than those
//! of the batches that will be written to it, so its old content serves as well as zeros, and it needs no
//! preallocation. If a crash removes the new name, the segment is ignored, because no batch refers to it yet.
//!
//! The index may be beyond the last record, as after a snapshot from another member. Then appends wait until
//! `log-start` is on disk, so that no record ever follows an unexplained gap.
//!
//! # Opening
//!
//! Segments before the first segment in `log-start` are ignored: they were dropped, and neither reused nor removed yet.
//! Batches are read in order as long as each continues the previous batch: owner, segment, sequence, CRC of the
//! previous batch, and their own CRC match. At most one batch can have been in progress after the last valid batch. The
//! rest of the segment and all later segments are checked sector by sector:
//!
//! | after the last valid batch | meaning | result |
//! | --- | --- | --- |
//! | nothing is written at the offset of the next batch | a clean end, or a batch that was never fsynced | its remains are dropped |
//! | the header of the next batch, with an unwritten sector and no corrupt sector | the batch was never fsynced | dropped |
//! | anything else at the offset of the next batch: a CRC or a stamp does not match | the batch is incomplete or corrupt, and these cases cannot be distinguished | dropped; [`WalRecoveryReport::suspect_tail`] |
//! | anywhere the header of a batch after the next batch, or any sector of the batch directly after the next batch | the next batch was fsynced, because only then another batch is written | rejected as corrupt |
//!
//! A sector is unwritten if it contains only zeros, or is after the end of the file. In a directory with reused segments,
//! a sector is also unwritten if its stamp is lower than the first batch of its segment, unless its other fields are
//! the header of the next batch in this segment. The stamp of a corrupt sector almost never looks like this.
//!
//! A log whose end was cut off would look like a log with a clean end. Therefore each batch contains the lengths of its
//! segment and of the last segment on disk before it was written. These lengths extend beyond the batch itself, and
//! usually beyond many later batches. If a file is shorter or missing, the log is rejected as corrupt. A crash can only
//! leave longer files.
//!
//! Some losses cannot be detected, because all files to which the remaining batches refer still exist:
//!
//! - a log without `log-start` is removed completely, or its first segment is truncated before the second sector of its
//!   first batch;
//! - a log is truncated directly after a batch that used its preallocated space up to the last sector;
//! - all segments after a batch are removed, and the batch was written before the next segment was prepared. This
//!   requires a batch about as long as the preallocated space, or a disk on which preallocation is slower than the
//!   writes;
//! - a sector of the last batch is overwritten with zeros or its previous content, or the stamp of a sector after its
//!   first is corrupt in such a way that it looks like the old content of a reused file;
//! - all files are reset together to an earlier state.
//!
//! Then the log is repaired:
//!
//! 1. Segments to which the last batch does not refer are removed.
//! 2. Sectors with later stamps are filled with zeros, so that no sector of a dropped batch can ever complete a new
//!    batch with the same sequence.
//! 3. The last batch is overwritten with its own content and fsynced, because the process may have died between its
//!    write and its fsync. The same is done with the header of the prepared segment, so that its preallocated space is
//!    durable before a batch refers to it.
//!
//! Only after that, the recovered data count as persisted. If the process dies at any point, the next start repeats
//! these steps.
//!
//! A suspect tail may have been acknowledged. The file `suspect-tail` is created before the batch is dropped, and every
//! [`WalRecoveryReport`] reports it until the caller has received the lost entries from other members and calls
//! [`Wal::repaired`].
//!
//! # Checkpoints
//!
//! A log that is never compacted would take ever longer to open. [`Wal::checkpoint`] gives the index up to which the
//! caller needs no records for that. From time to time, `checkpoint` is replaced with everything that reading these
//! records would find out, and opening begins at a batch shortly before the next record. The skipped records can be read
//! as usual. [`Wal::verify_in_background`] checks their batches while the log is in use, by reads that a [`BackgroundDiskReader`] executes
//! at a limited rate. In a long log, the file `verified` lets the next start continue with them. It is removed at the end.
//!
//! The checkpoint only saves time. It is ignored if it is corrupt, or if the log was compacted since. Versions that do not
//! know it read the whole log.
//!
//! # Reading
//!
//! [`Wal::read`] finds the segment of a record by a sparse index of limited size. Everything is checked again when it is
//! read; corruption is [`FatalStorageError`]. Truncated records are never returned: a truncation always starts a
//! new index entry, and an entry is only valid for indexes below that of the next entry. The first record of a segment
//! also has its own entry, so that earlier segments can be dropped. Compacted records cannot be read: the response
//! contains no records, even if the read had already started.
//!
//! Within the segment, its *map* leads to a *part* of about 8 KiB, which can be checked alone: a few short batches, or some
//! records of a long batch, for which the map has a CRC. So a small record costs less than 48 KiB, however long the log
//! is. The map of the current segment is in memory. When the next segment begins, the segment is *sealed*, and its map is
//! written to a file.
//!
//! Maps only save time, and versions that do not know them ignore them. Without a valid map, whole batches are read from
//! the entry of the sparse index on, until [`Wal::verify_in_background`] has built the map.

pub mod archived;
mod disk;
mod error;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
pub mod identity;
pub mod quarantine;
mod record;
pub mod retain_all;
pub mod snapshots;
mod wal;

#[cfg(any(test, feature = "simulation"))]
pub use disk::simulated;
pub use disk::{
    BackgroundDiskReader, DataFileName, DirectoryLock, DiskBackend, DiskCallbacks, DiskCompletion, DiskError,
    DiskErrorKind, DiskIoOp, DiskOpOutcome, DiskThread, FileInfo, FileSystemDiskBackend, LOCK_FILE,
    LOCK_WAIT_MAX, PRIVATE_DIRECTORY_MODE, create_private_directory,
};
pub use error::{FatalStorageError, FilesLostError, StorageOpenError, WalContentRejection};
pub use record::WalRecord;
pub use wal::{
    BATCH_BYTES_MAX, DiskOpId, FORMAT_VERSION, RECORD_BYTES_MAX, STATE_BYTES_MAX, Wal, WalAppend,
    WalAppendTicket, WalEvent, WalOptions, WalRecoveryReport, WalReplayItem, sealed_segment_bytes,
};
