//! Snapshots on a simulated disk and in real files.

mod corruption;
mod crashes;
mod requests;

use bytes::Bytes;
use raftlog_raft::ids::{LogIndex, Term};
use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::snapshots::{
    CHUNK_BYTES, Corruption, DataLength, Manifest, SnapshotEvent, Snapshots, Whole,
};
use raftlog_storage::{Disk, FileName};
use rand::{Rng, RngExt};
use rand_chacha::ChaCha8Rng;

const INCOMING: FileName = FileName::named("snapshot-incoming");

fn open(disk: &mut dyn Disk) -> Result<(Snapshots, Vec<Corruption>), String> {
    Snapshots::open(disk).map_err(|error| error.to_string())
}

/// A snapshot that was begun.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Made {
    manifest: Manifest,
    data: Bytes,
    length: DataLength,
}

fn made(index: u64, bytes: usize, length: DataLength, random: &mut ChaCha8Rng) -> Made {
    let mut data = vec![0; bytes];
    random.fill_bytes(&mut data);
    let mut metadata = vec![0; random.random_range(0..2_000)];
    random.fill_bytes(&mut metadata);
    let whole = Whole {
        bytes: bytes as u64,
        crc: crc32fast::hash(&data),
    };
    let manifest = Manifest {
        index: LogIndex(index),
        term: Term(index / 3),
        metadata: metadata.into(),
        whole,
    };
    Made {
        manifest,
        data: data.into(),
        length,
    }
}

fn data_of(snapshots: &Snapshots, disk: &mut MemoryDisk, index: u64) -> Bytes {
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

fn drive(snapshots: &mut Snapshots, disk: &mut dyn Disk) -> Vec<SnapshotEvent> {
    let mut events = Vec::new();
    while let Some((id, op)) = snapshots.next_op() {
        let result = disk.execute(&op);
        events.extend(snapshots.complete(id, result).expect("nothing failed"));
    }
    events
}

fn save(snapshots: &mut Snapshots, disk: &mut MemoryDisk, made: &Made) {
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
        events.contains(&SnapshotEvent::Saved(made.manifest.index)),
        "{events:?}"
    );
}
