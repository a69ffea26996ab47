//! Snapshots that are written while the process or host crashes at any moment, and while the disk fills up.
//!
//! In every case, after a restart every saved snapshot exists with all its data, unless newer snapshots replaced it. No
//! other snapshot exists. An incomplete snapshot continues at most a chunk before its last fsynced data.

use std::collections::BTreeMap;

use raftlog_model::ids::LogIndex;
use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::snapshots::{
    CHUNK_BYTES, READS_MAX, SNAPSHOTS_MAX, SnapshotLengthMode, SnapshotStore, SnapshotStoreEvent,
    SnapshotStoreRejection, StoredSnapshotManifest,
};
use raftlog_storage::{DiskBackend, DiskIoOp, DiskOpId};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::{GeneratedSnapshot, data_of, drive, generate_snapshot, open, save};
use crate::dying_disk::CrashingDisk;
use crate::log::VOLUME_BYTES;
use crate::seeds::{FailedSeedReporter, seeds};

fn die_while_opening(disk: &mut MemoryDisk, random: &mut ChaCha8Rng) {
    let mut dying = CrashingDisk {
        disk,
        changes_left: random.random_range(0..4),
        died_at: None,
    };
    let opened = open(&mut dying);
    match dying.died_at {
        None => drop(opened.expect("it opens")),
        Some(op) => match random.random_range(0..3) {
            0 => drop(disk.power_failure(&[op], random)),
            1 => disk.fail(&op, random),
            _ => disk.kill(&[op], random),
        },
    }
}

/// The end of a process.
#[derive(Clone, Copy)]
enum ProcessFailureKind {
    Kill,
    Power,
    /// The process stops because the device reported an error.
    Failure,
}

struct SnapshotCrashTest {
    random: ChaCha8Rng,
    disk: MemoryDisk,
    snapshots: SnapshotStore,
    /// All snapshots that were begun, by index. Of several with the same index, the last.
    made: BTreeMap<u64, GeneratedSnapshot>,
    incoming: Option<GeneratedSnapshot>,
    /// The number of its data bytes on disk.
    fsynced: u64,
    finished: bool,
    newest_saved: u64,
    in_flight: Vec<(DiskOpId, DiskIoOp)>,
    reads: BTreeMap<u64, (u64, u64)>,
    read_ids: u64,
    full: bool,
    resumed: usize,
    saved: usize,
}

impl SnapshotCrashTest {
    fn new(seed: u64) -> Self {
        let mut disk = MemoryDisk::new(VOLUME_BYTES);
        let (snapshots, corruptions) = open(&mut disk).expect("it opens");
        assert!(corruptions.is_empty() && snapshots.newest().is_none());
        Self {
            random: ChaCha8Rng::seed_from_u64(seed),
            disk,
            snapshots,
            made: BTreeMap::new(),
            incoming: None,
            fsynced: 0,
            finished: false,
            newest_saved: 0,
            in_flight: Vec::new(),
            reads: BTreeMap::new(),
            read_ids: 0,
            full: false,
            resumed: 0,
            saved: 0,
        }
    }

    fn step(&mut self) {
        match self.random.random_range(0..100) {
            0..3 => self.begin(),
            3..33 => self.receive(),
            33..40 => self.read(),
            40..92 => self.work(),
            92 => self.abandon(),
            93..95 => self.fill_up(),
            95 => self.restart(ProcessFailureKind::Kill),
            96 => self.restart(ProcessFailureKind::Failure),
            _ => self.restart(ProcessFailureKind::Power),
        }
    }

    fn begin(&mut self) {
        let last = self.made.keys().next_back().copied().unwrap_or(0);
        let bytes = match self.random.random_range(0..10) {
            0 => 0,
            1 => CHUNK_BYTES,
            2 => 2 * CHUNK_BYTES,
            _ => self.random.random_range(1..4 * CHUNK_BYTES),
        };
        let length = if self.random.random_bool(0.7) {
            SnapshotLengthMode::Announced
        } else {
            SnapshotLengthMode::Unknown
        };
        let made = generate_snapshot(
            last + self.random.random_range(1..5),
            bytes,
            length,
            &mut self.random,
        );
        assert_eq!(self.snapshots.begin(made.manifest.clone(), length), Ok(0));
        self.made.insert(made.manifest.index.0, made.clone());
        self.incoming = Some(made);
        self.fsynced = 0;
        self.finished = false;
    }

    fn abandon(&mut self) {
        self.snapshots.abandon();
        self.incoming = None;
    }

    fn receive(&mut self) {
        let Some(made) = self.incoming.clone().filter(|_| !self.finished) else {
            return;
        };
        let (index, received) = self.snapshots.incoming().expect("it was begun");
        assert_eq!(index, made.manifest.index);
        let at = usize::try_from(received).expect("it is small");
        if at == made.data.len() {
            assert_eq!(self.snapshots.finish(), Ok(()));
            self.finished = true;
            return;
        }
        let other = self.random.random_range(0..made.manifest.checksum.bytes);
        if other != received {
            let rejected = self.snapshots.receive(other, b"x");
            assert_eq!(
                rejected,
                Err(SnapshotStoreRejection::OutOfOrder { expected: received })
            );
        }
        let length = self.random.random_range(1..=made.data.len() - at);
        assert_eq!(
            self.snapshots.receive(received, &made.data[at..at + length]),
            Ok(())
        );
    }

    fn read(&mut self) {
        let indexes: Vec<(u64, u64)> = self
            .snapshots
            .manifests()
            .map(|manifest| (manifest.index.0, manifest.checksum.bytes))
            .collect();
        let Some(&(index, bytes)) = indexes.get(self.random.random_range(0..SNAPSHOTS_MAX)) else {
            return;
        };
        let offset = self.random.random_range(0..=bytes);
        self.read_ids += 1;
        match self.snapshots.read(self.read_ids, LogIndex(index), offset) {
            Ok(()) => {
                self.reads.insert(self.read_ids, (index, offset));
            }
            rejected => {
                assert!(rejected == Err(SnapshotStoreRejection::Busy) && self.reads.len() == READS_MAX);
            }
        }
    }

    fn work(&mut self) {
        self.complete_an_operation();
    }

    /// Starts all operations and completes a random operation. Returns whether there was any.
    fn complete_an_operation(&mut self) -> bool {
        while let Some(op) = self.snapshots.next_op() {
            self.in_flight.push(op);
        }
        let changes = self.in_flight.iter();
        let changes = changes.filter(|(_, op)| !matches!(op, DiskIoOp::Read { .. } | DiskIoOp::List));
        assert!(changes.count() <= 1, "only one operation changes files at a time");
        if self.in_flight.is_empty() {
            return false;
        }
        let (id, op) = self
            .in_flight
            .swap_remove(self.random.random_range(0..self.in_flight.len()));
        let result = self.disk.execute(&op);
        for event in self.snapshots.complete(id, result).expect("nothing failed") {
            self.handle(event);
        }
        true
    }

    fn handle(&mut self, event: SnapshotStoreEvent) {
        match event {
            SnapshotStoreEvent::Fsynced(bytes) => {
                assert!(bytes > self.fsynced);
                self.fsynced = bytes;
            }
            SnapshotStoreEvent::Saved(index) => {
                assert!(index > LogIndex(self.newest_saved));
                self.newest_saved = index.0;
                self.saved += 1;
                self.incoming.take_if(|made| made.manifest.index == index);
            }
            SnapshotStoreEvent::Read { id, data } => {
                let (index, offset) = self.reads.remove(&id).expect("it was asked for");
                let rest = &self.made[&index].data[usize::try_from(offset).expect("it is small")..];
                assert!(rest.starts_with(&data) && data.is_empty() == rest.is_empty());
            }
            SnapshotStoreEvent::Gone { id } => {
                let (index, _) = self.reads.remove(&id).expect("it was asked for");
                assert!(
                    self.snapshots
                        .manifests()
                        .all(|manifest| manifest.index != LogIndex(index))
                );
            }
            SnapshotStoreEvent::Corrupt { corruption, .. } => panic!("nothing was corrupt: {corruption}"),
            SnapshotStoreEvent::Full(full) => {
                assert_ne!(self.full, full, "only changes are reported");
                self.full = full;
            }
        }
    }

    fn fill_up(&mut self) {
        let space = self.random.random_range(0..500_000);
        self.disk.limit_to(self.disk.used_bytes() + space);
        for _ in 0..self.random.random_range(0..40) {
            match self.random.random_range(0..4) {
                0 => self.receive(),
                1 | 2 => self.work(),
                _ => self.snapshots.retry(),
            }
        }
        self.disk.limit_to(VOLUME_BYTES);
        self.settle();
    }

    /// Completes all operations for the received data.
    fn settle(&mut self) {
        for _ in 0..1_000 {
            self.snapshots.retry();
            if !self.complete_an_operation() {
                break;
            }
        }
        assert!(self.reads.is_empty() && (!self.full || self.incoming.is_none()));
        assert!(
            self.incoming.is_none() || !self.finished,
            "no snapshot waits forever"
        );
        let names = self.disk.names().len();
        assert!(names <= SNAPSHOTS_MAX + 1, "{:?}", self.disk.names());
    }

    fn restart(&mut self, end: ProcessFailureKind) {
        let mut in_flight: Vec<DiskIoOp> = self.in_flight.drain(..).map(|(_, op)| op).collect();
        if !in_flight.is_empty() {
            let first = self.random.random_range(0..in_flight.len());
            in_flight.swap(0, first);
        }
        match (end, in_flight.first()) {
            (ProcessFailureKind::Power, _) => drop(self.disk.power_failure(&in_flight, &mut self.random)),
            (ProcessFailureKind::Failure, Some(op)) => self.disk.fail(op, &mut self.random),
            (ProcessFailureKind::Failure | ProcessFailureKind::Kill, _) => {
                self.disk.kill(&in_flight, &mut self.random);
            }
        }
        while self.random.random_bool(0.4) {
            die_while_opening(&mut self.disk, &mut self.random);
        }
        let (snapshots, corruptions) =
            open(&mut self.disk).unwrap_or_else(|error| panic!("it opens: {error}"));
        assert_eq!(corruptions, Vec::new(), "a crash is not corruption");
        self.snapshots = snapshots;
        self.reads.clear();
        self.full = false;
        self.check();
        self.resume();
    }

    fn check(&mut self) {
        let manifests: Vec<StoredSnapshotManifest> = self.snapshots.manifests().cloned().collect();
        assert!(manifests.len() <= SNAPSHOTS_MAX);
        for manifest in &manifests {
            let made = &self.made[&manifest.index.0];
            assert_eq!(manifest, &made.manifest);
            let data = data_of(&self.snapshots, &mut self.disk, manifest.index.0);
            assert_eq!(data, made.data, "snapshot {}", manifest.index);
        }
        let newest = manifests.last().map_or(LogIndex(0), |manifest| manifest.index);
        assert!(
            newest >= LogIndex(self.newest_saved),
            "{newest} is not {}",
            self.newest_saved
        );
        if newest > LogIndex(self.newest_saved) {
            // The file was being renamed.
            let incoming = self.incoming.take().expect("a snapshot was incoming");
            assert!(incoming.manifest.index == newest && self.finished);
        }
        self.newest_saved = newest.0;
    }

    fn resume(&mut self) {
        let incoming = self.snapshots.incoming();
        let Some(made) = self.incoming.clone() else {
            return;
        };
        match incoming.filter(|(index, _)| *index == made.manifest.index) {
            Some((_, received)) => {
                let chunk = CHUNK_BYTES as u64;
                assert!(received > 0 && received % chunk == 0 && received + chunk >= self.fsynced);
                assert!(
                    made.length == SnapshotLengthMode::Announced || self.finished,
                    "only announced snapshots continue"
                );
                self.resumed += 1;
            }
            None => assert!(
                made.length == SnapshotLengthMode::Unknown || self.fsynced <= CHUNK_BYTES as u64,
                "{} of {made:?}",
                self.fsynced
            ),
        }
        // A sender offers the snapshot again.
        let length = SnapshotLengthMode::Announced;
        let at = self.snapshots.begin(made.manifest.clone(), length);
        let received = incoming.filter(|(index, _)| *index == made.manifest.index);
        assert_eq!(at, Ok(received.map_or(0, |(_, received)| received)));
        self.fsynced = at.unwrap_or(0);
        self.finished = false;
        self.incoming = Some(GeneratedSnapshot { length, ..made });
    }
}

#[test_support::test]
fn saved_snapshots_survive_crashes() {
    let mut resumed = 0;
    let mut saved = 0;
    let seeds = seeds(40);
    let many = seeds.end - seeds.start >= 20;
    for seed in seeds {
        let _replay = FailedSeedReporter(seed);
        let mut run = SnapshotCrashTest::new(seed);
        for _ in 0..400 {
            run.step();
        }
        run.settle();
        run.restart(ProcessFailureKind::Power);
        resumed += run.resumed;
        saved += run.saved;
    }
    assert!(
        !many || (resumed > 10 && saved > 40),
        "{resumed} resumed, {saved} saved"
    );
}

#[test_support::test]
fn snapshots_survive_a_crash_at_each_operation() {
    let mut random = ChaCha8Rng::seed_from_u64(1);
    let old = generate_snapshot(5, 1_000, SnapshotLengthMode::Unknown, &mut random);
    let new = generate_snapshot(9, 3 * CHUNK_BYTES + 7, SnapshotLengthMode::Announced, &mut random);
    let older = generate_snapshot(2, 10, SnapshotLengthMode::Unknown, &mut random);
    let mut outcomes = [0, 0];
    for at in 0..8 {
        for round in 0..20 {
            let mut disk = MemoryDisk::new(VOLUME_BYTES);
            let (mut snapshots, _) = open(&mut disk).unwrap();
            save(&mut snapshots, &mut disk, &older);
            save(&mut snapshots, &mut disk, &old);
            snapshots
                .begin(new.manifest.clone(), SnapshotLengthMode::Announced)
                .unwrap();
            snapshots.receive(0, &new.data).unwrap();
            snapshots.finish().unwrap();
            for _ in 0..at {
                let Some((id, op)) = snapshots.next_op() else {
                    break;
                };
                snapshots.complete(id, disk.execute(&op)).unwrap();
            }
            let in_flight: Vec<DiskIoOp> = snapshots.next_op().map(|(_, op)| op).into_iter().collect();
            if round % 2 == 0 {
                disk.power_failure(&in_flight, &mut random);
            } else {
                disk.kill(&in_flight, &mut random);
            }
            let (mut snapshots, corruptions) = open(&mut disk).unwrap();
            assert_eq!(corruptions, Vec::new());
            let is_new = snapshots.newest() == Some(&new.manifest);
            assert!(is_new || snapshots.newest() == Some(&old.manifest));
            assert!(at < 6 || is_new, "it was saved");
            outcomes[usize::from(is_new)] += 1;
            if !is_new {
                let start = snapshots
                    .begin(new.manifest.clone(), SnapshotLengthMode::Announced)
                    .unwrap();
                // The last chunk, which is short after 5 operations, may not have been fsynced.
                assert!(start >= (at.clamp(2, 5) - 2) * CHUNK_BYTES as u64);
                let rest = usize::try_from(start).unwrap();
                snapshots.receive(start, &new.data[rest..]).unwrap();
                snapshots.finish().unwrap();
                drive(&mut snapshots, &mut disk);
            }
            assert_eq!(data_of(&snapshots, &mut disk, 9), new.data);
            assert_eq!(data_of(&snapshots, &mut disk, 5), old.data);
            assert_eq!(disk.names().len(), SNAPSHOTS_MAX);
        }
    }
    assert!(outcomes[0] > 20 && outcomes[1] > 20, "{outcomes:?}");
}

/// Data whose write failed are visible to a later process, but may not be on disk, even after later fsyncs.
#[test_support::test]
fn chunk_whose_write_failed_is_written_again() {
    let mut random = ChaCha8Rng::seed_from_u64(13);
    let new = generate_snapshot(9, 2 * CHUNK_BYTES + 7, SnapshotLengthMode::Announced, &mut random);
    for failing in 0..5 {
        for _ in 0..40 {
            let mut disk = MemoryDisk::new(VOLUME_BYTES);
            let (mut snapshots, _) = open(&mut disk).unwrap();
            snapshots
                .begin(new.manifest.clone(), SnapshotLengthMode::Announced)
                .unwrap();
            snapshots.receive(0, &new.data).unwrap();
            snapshots.finish().unwrap();
            for _ in 0..failing {
                let (id, op) = snapshots.next_op().unwrap();
                snapshots.complete(id, disk.execute(&op)).unwrap();
            }
            let (_, op) = snapshots.next_op().unwrap();
            disk.fail(&op, &mut random);
            let (mut snapshots, _) = open(&mut disk).unwrap();
            if let Ok(start) = snapshots.begin(new.manifest.clone(), SnapshotLengthMode::Announced) {
                let rest = usize::try_from(start).unwrap();
                snapshots.receive(start, &new.data[rest..]).unwrap();
                snapshots.finish().unwrap();
                drive(&mut snapshots, &mut disk);
            }
            disk.power_failure(&[], &mut random);
            let (snapshots, corruptions) = open(&mut disk).unwrap();
            assert_eq!(corruptions, Vec::new(), "after operation {failing} failed");
            assert_eq!(data_of(&snapshots, &mut disk, 9), new.data);
        }
    }
}
