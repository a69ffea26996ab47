//! Opens complete and incoming snapshot files of arbitrary bytes. Every snapshot that is found must be
//! readable, or be reported as corrupt. With any contents of the files, the next snapshot must be saved,
//! and be found after a restart.
//!
//! Chunks of kind 0 and 1 are the files of the snapshots at 1 and 2, and kind 2 is the file of an incoming
//! snapshot. Kinds 4 to 6 are the same files with valid CRCs, which a fuzzer would never find. Their first
//! bytes are the index, the term, the length of the metadata, flags, and the claimed size of the data (three
//! bytes); the metadata and the data follow. Flag 1 leaves out size and CRC at the start of the file, and
//! flag 2 replaces the claimed size with the real size.

use bytes::{Buf, Bytes};
use raftlog_model::ids::{LogIndex, Term};
use raftlog_storage::fuzzing::{incoming_name, snapshot_file, snapshot_name};
use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::snapshots::{
    SnapshotChecksum, SnapshotLengthMode, SnapshotStore, SnapshotStoreEvent, StoredSnapshotManifest,
};
use raftlog_storage::{DataFileName, DiskBackend};

use crate::chunks;

const VOLUME_BYTES: u64 = 16 << 20;

/// The entry point of this fuzz target.
pub fn snapshots(data: &[u8]) {
    let mut disk = MemoryDisk::new(VOLUME_BYTES);
    for chunk in chunks(data) {
        let file = match chunk.kind & 0x04 {
            0 => chunk.bytes,
            _ => with_good_crcs(chunk.bytes).into(),
        };
        disk.overwrite(name(chunk.kind & 0x03), 0, &file);
    }
    let Ok((mut snapshots, corruptions)) = SnapshotStore::open(&mut disk) else {
        return;
    };
    let found: Vec<StoredSnapshotManifest> = snapshots.manifests().cloned().collect();
    for manifest in &found {
        let _ = read(&snapshots, &mut disk, manifest);
    }
    let checksum = found.iter().map(|manifest| manifest.index);
    let corrupt = corruptions.iter().map(|corruption| corruption.index);
    let Some(index) = checksum.chain(corrupt).max().unwrap_or_default().checked_add(1) else {
        return;
    };
    save_next(&mut snapshots, &mut disk, index.0);
}

fn name(kind: u8) -> DataFileName {
    match kind {
        0 | 1 => snapshot_name(u64::from(kind) + 1),
        _ => incoming_name(),
    }
}

fn with_good_crcs(mut bytes: Bytes) -> Vec<u8> {
    let mut byte = || bytes.try_get_u8().unwrap_or_default();
    let index = LogIndex(byte().into());
    let term = Term(byte().into());
    let metadata = usize::from(byte());
    let known = byte();
    let claimed = u64::from_le_bytes([byte(), byte(), byte(), 0, 0, 0, 0, 0]);
    let metadata = bytes.split_to(metadata.min(bytes.len()));
    let checksum = SnapshotChecksum {
        bytes: if known & 2 == 0 {
            claimed
        } else {
            bytes.len() as u64
        },
        crc: crc32fast::hash(&bytes),
    };
    let manifest = StoredSnapshotManifest {
        index,
        term,
        metadata,
        checksum,
    };
    snapshot_file(&manifest, known & 1 == 0, &bytes)
}

/// Reads the data of a snapshot; `None` if it is corrupt.
fn read(
    snapshots: &SnapshotStore,
    disk: &mut MemoryDisk,
    manifest: &StoredSnapshotManifest,
) -> Option<Vec<u8>> {
    let mut data = Vec::new();
    loop {
        let piece = snapshots.read_now(disk, manifest.index, data.len() as u64).ok()?;
        if piece.is_empty() {
            return Some(data);
        }
        data.extend_from_slice(&piece);
        assert!(
            data.len() as u64 <= manifest.checksum.bytes,
            "a snapshot has no more data than its manifest says"
        );
    }
}

fn save_next(snapshots: &mut SnapshotStore, disk: &mut MemoryDisk, index: u64) {
    const DATA: &[u8] = b"the next snapshot";
    let manifest = StoredSnapshotManifest {
        index: LogIndex(index),
        term: Term(1),
        metadata: Bytes::from_static(b"metadata"),
        checksum: SnapshotChecksum {
            bytes: DATA.len() as u64,
            crc: crc32fast::hash(DATA),
        },
    };
    let there = snapshots
        .begin(manifest.clone(), SnapshotLengthMode::Announced)
        .expect("it is newer than all others");
    let rest = usize::try_from(there).ok().and_then(|there| DATA.get(there..));
    let rest = rest.expect("no more was received than the snapshot has");
    assert_eq!(snapshots.receive(there, rest), Ok(()));
    assert_eq!(snapshots.finish(), Ok(()));
    let mut saved = false;
    while let Some((id, op)) = snapshots.next_op() {
        let result = disk.execute(&op);
        let events = snapshots
            .complete(id, result)
            .expect("no operation on the disk fails");
        saved |= events.contains(&SnapshotStoreEvent::Saved(LogIndex(index)));
    }
    assert!(saved, "the disk had room, and no write failed");
    let (again, corruptions) =
        SnapshotStore::open(disk).expect("snapshots that were opened can be opened again");
    assert_eq!(corruptions, [], "corruption of older snapshots is not reported");
    assert_eq!(again.newest(), Some(&manifest));
    assert_eq!(read(&again, disk, &manifest).as_deref(), Some(DATA));
}
