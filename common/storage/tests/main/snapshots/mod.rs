//! Snapshots on a simulated disk and in real files.

mod corruption;
mod crashes;
mod requests;

use bytes::Bytes;
use raftlog_model::ids::{LogIndex, Term};
use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::snapshots::{
    CHUNK_BYTES, SnapshotChecksum, SnapshotCorruption, SnapshotLengthMode, SnapshotStore, SnapshotStoreEvent,
    StoredSnapshotManifest,
};
use raftlog_storage::{DataFileName, DiskBackend};
use rand::{Rng, RngExt};
use rand_chacha::ChaCha8Rng;

const INCOMING: DataFileName = DataFileName::named("snapshot-incoming");

fn open(disk: &mut dyn DiskBackend) -> Result<(SnapshotStore, Vec<SnapshotCorruption>), String> {
    SnapshotStore::open(disk).map_err(|error| error.to_string())
}

/// A snapshot that was begun.
#[derive(Debug, Clone, PartialEq, Eq)]
struct GeneratedSnapshot {
    manifest: StoredSnapshotManifest,
    data: Bytes,
    length: SnapshotLengthMode,
}

fn generate_snapshot(
    index: u64,
    bytes: usize,
    length: SnapshotLengthMode,
    random: &mut ChaCha8Rng,
) -> GeneratedSnapshot {
    let mut data = vec![0; bytes];
    random.fill_bytes(&mut data);
    let mut metadata = vec![0; random.random_range(0..2_000)];
    random.fill_bytes(&mut metadata);
    let checksum = SnapshotChecksum {
        bytes: bytes as u64,
        crc: crc32fast::hash(&data),
    };
    let manifest = StoredSnapshotManifest {
        index: LogIndex(index),
        term: Term(index / 3),
        metadata: metadata.into(),
        checksum,
    };
    GeneratedSnapshot {
        manifest,
        data: data.into(),
        length,
    }
}

fn data_of(snapshots: &SnapshotStore, disk: &mut MemoryDisk, index: u64) -> Bytes {
    let mut data = Vec::new();
    loop {
        let more = snapshots
            .read_now(disk, LogIndex(index), data.len() as u64)
            .expect("the snapshot is complete");
        if more.is_empty() {
            return data.into();
        }
        assert!(more.len() <= CHUNK_BYTES);
        data.extend_from_slice(&more);
    }
}

fn drive(snapshots: &mut SnapshotStore, disk: &mut dyn DiskBackend) -> Vec<SnapshotStoreEvent> {
    let mut events = Vec::new();
    while let Some((id, op)) = snapshots.next_op() {
        let result = disk.execute(&op);
        events.extend(snapshots.complete(id, result).expect("nothing failed"));
    }
    events
}

fn save(snapshots: &mut SnapshotStore, disk: &mut MemoryDisk, made: &GeneratedSnapshot) {
    assert_eq!(snapshots.begin(made.manifest.clone(), made.length), Ok(0));
    for (number, piece) in made.data.chunks(100_000).enumerate() {
        snapshots
            .receive(number as u64 * 100_000, piece)
            .expect("the data are in order");
        drive(snapshots, disk);
    }
    snapshots.finish().expect("the data are complete");
    let events = drive(snapshots, disk);
    assert!(
        events.contains(&SnapshotStoreEvent::Saved(made.manifest.index)),
        "{events:?}"
    );
}
