//! A log whose process or host crashes at any moment, and whose disk fills up.
//!
//! Each run appends, truncates, reads, kills the process, cuts the power and fills the disk at random. In every
//! case, an opened log contains a prefix of the appends in order, with everything that was reported as persisted.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::{
    BATCH_BYTES_MAX, DiskBackend, DiskIoOp, DiskOpId, Wal, WalAppend, WalAppendTicket, WalEvent,
    WalRecoveryReport, WalReplayItem,
};
use rand::{Rng, RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::{VOLUME_BYTES, die_while_opening, log_with_a_prepared_segment, open, segments, used_bytes_of};
use crate::dying_disk::CrashKind;
use crate::numbered::NumberedTestRecord;
use crate::seeds::{FailedSeedReporter, seeds};

/// An item of the history, and the append that contains it.
#[derive(Debug, Clone, PartialEq, Eq)]
struct WalModelHistoryItem {
    visit: WalReplayItem<NumberedTestRecord>,
    /// It is the last item of its append.
    last: bool,
    /// Its append is too long for a single batch.
    long: bool,
}

/// The expected content of the log.
#[derive(Debug, Default)]
struct WalModel {
    history: Vec<WalModelHistoryItem>,
    /// By ticket that is not persisted yet, the number of steps up to its append.
    tickets: BTreeMap<WalAppendTicket, usize>,
    /// The number of steps that must survive.
    persisted: usize,
}

impl WalModel {
    fn records(&self) -> BTreeMap<u64, &NumberedTestRecord> {
        let mut records = BTreeMap::new();
        for step in &self.history {
            match &step.visit {
                WalReplayItem::State(_) => {}
                WalReplayItem::Truncate(from) => {
                    records.split_off(from);
                }
                WalReplayItem::Record(record) => {
                    records.insert(record.index, record);
                }
            }
        }
        records
    }

    fn append(&mut self, append: &WalAppend<NumberedTestRecord>) {
        let state = append.state.clone().map(WalReplayItem::State);
        let truncate = append.truncate_from.map(WalReplayItem::Truncate);
        let records = append.records.iter().cloned().map(WalReplayItem::Record);
        let bytes: usize = append.records.iter().map(|record| record.data.len() + 32).sum();
        let long = bytes > BATCH_BYTES_MAX / 4;
        let visits = truncate.into_iter().chain(records).chain(state);
        self.history.extend(visits.map(|visit| WalModelHistoryItem {
            visit,
            last: false,
            long,
        }));
        if let Some(step) = self.history.last_mut() {
            step.last = true;
        }
    }
}

struct WalCrashTest {
    random: ChaCha8Rng,
    disk: MemoryDisk,
    wal: Wal<NumberedTestRecord>,
    model: WalModel,
    in_flight: Vec<(DiskOpId, DiskIoOp)>,
    /// The first and last index of pending reads, and the lowest truncation since they started.
    reads: BTreeMap<u64, (u64, u64, u64)>,
    read_ids: u64,
    full: bool,
}

impl WalCrashTest {
    fn new(seed: u64) -> Self {
        let mut disk = MemoryDisk::new(VOLUME_BYTES);
        let (wal, recovery, _) = open(&mut disk);
        assert_eq!(recovery, WalRecoveryReport::default());
        Self {
            random: ChaCha8Rng::seed_from_u64(seed),
            disk,
            wal,
            model: WalModel::default(),
            in_flight: Vec::new(),
            reads: BTreeMap::new(),
            read_ids: 0,
            full: false,
        }
    }

    fn step(&mut self) {
        match self.random.random_range(0..1000) {
            0..300 => self.append(),
            300..400 => self.read(),
            400..980 => self.complete_an_operation(),
            980..985 => self.fill_up(),
            985..992 => self.restart(CrashKind::Kill),
            _ => self.restart(CrashKind::PowerFailure),
        }
    }

    fn append(&mut self) {
        if self.wal.pending_bytes() > 8 << 20 {
            return;
        }
        let last = self.wal.last_index();
        let state = self.random.random_bool(0.3).then(|| self.bytes(40));
        let truncate_from = (last > 0 && self.random.random_bool(0.1))
            .then(|| self.random.random_range(1.max(last.saturating_sub(20))..=last));
        let next = truncate_from.unwrap_or(last + 1);
        let count = if self.random.random_bool(0.02) {
            40
        } else {
            self.random.random_range(0..4)
        };
        let records: Vec<NumberedTestRecord> = (next..next + count)
            .map(|index| NumberedTestRecord {
                index,
                data: self.data(),
            })
            .collect();
        let append = WalAppend {
            state,
            truncate_from,
            records,
        };
        if let Some(from) = truncate_from {
            for read in self.reads.values_mut() {
                read.2 = read.2.min(from);
            }
        }
        self.model.append(&append);
        let ticket = self.wal.append(append);
        self.model.tickets.insert(ticket, self.model.history.len());
    }

    fn data(&mut self) -> Bytes {
        let longest = match self.random.random_range(0..100) {
            0..60 => 100,
            60..90 => 3000,
            90..99 => 40_000,
            _ => 1 << 20,
        };
        self.bytes(longest)
    }

    fn bytes(&mut self, longest: usize) -> Bytes {
        let mut bytes = vec![0; self.random.random_range(0..=longest)];
        // Payload that resembles parts of the format must not cause errors.
        if self.random.random_bool(0.5) {
            self.random.fill_bytes(&mut bytes);
        }
        bytes.into()
    }

    fn read(&mut self) {
        let records = self.model.records();
        let (Some((&low, _)), Some((&high, _))) = (records.first_key_value(), records.last_key_value())
        else {
            return;
        };
        let first = self.random.random_range(low..=high);
        let last = first + self.random.random_range(0..30);
        let max_bytes = self.random.random_range(0..200_000);
        self.read_ids += 1;
        match self.wal.read(self.read_ids, first, last, max_bytes) {
            Some(read) => self.check_read(&read, first, last, u64::MAX),
            None => {
                self.reads.insert(self.read_ids, (first, last, u64::MAX));
            }
        }
    }

    fn check_read(&self, read: &[NumberedTestRecord], first: u64, last: u64, truncated: u64) {
        let records = self.model.records();
        assert!(
            !read.is_empty() || truncated <= first,
            "at least a single record of {first}..={last}"
        );
        for (index, record) in (first..=last).zip(read) {
            assert_eq!(Some(&record), records.get(&index), "record {index}");
        }
        assert!(read.len() as u64 <= last - first + 1);
    }

    /// Starts all operations, and completes a random operation.
    fn complete_an_operation(&mut self) {
        while let Some(op) = self.wal.next_op() {
            self.in_flight.push(op);
        }
        let writes = self
            .in_flight
            .iter()
            .filter(|(_, op)| matches!(op, DiskIoOp::Write { .. }))
            .count();
        assert!(writes <= 1, "only one batch is written at a time");
        if self.in_flight.is_empty() {
            return;
        }
        let (id, op) = self
            .in_flight
            .swap_remove(self.random.random_range(0..self.in_flight.len()));
        let result = self.disk.execute(&op);
        for event in self.wal.complete(id, result).expect("nothing failed") {
            self.handle(event);
        }
    }

    fn handle(&mut self, event: WalEvent<NumberedTestRecord>) {
        match event {
            WalEvent::Persisted(ticket) => {
                let steps = self
                    .model
                    .tickets
                    .remove(&ticket)
                    .expect("every ticket is reported once, in order");
                self.model.persisted = steps;
                self.model.tickets = self.model.tickets.split_off(&ticket);
            }
            WalEvent::Read { id, records } => {
                let (first, last, truncated) = self.reads.remove(&id).expect("it was asked for");
                self.check_read(&records, first, last, truncated);
            }
            WalEvent::Full(full) => {
                assert_ne!(self.full, full, "only changes are reported");
                self.full = full;
            }
            WalEvent::Repaired => panic!("there was no suspect tail"),
        }
    }

    /// The disk is full for a while. Then all appends are completed.
    fn fill_up(&mut self) {
        self.disk
            .limit_to(self.disk.used_bytes() + self.random.random_range(0..200_000));
        for _ in 0..self.random.random_range(0..100) {
            match self.random.random_range(0..3) {
                0 => self.append(),
                1 => self.complete_an_operation(),
                _ => self.retry(),
            }
        }
        self.disk.limit_to(VOLUME_BYTES);
        self.settle();
    }

    fn retry(&mut self) {
        let event = self.wal.retry();
        if let Some(event) = event {
            self.handle(event);
        }
    }

    /// Completes all appends and reads.
    fn settle(&mut self) {
        for _ in 0..10_000 {
            self.retry();
            self.complete_an_operation();
            if !self.wal.is_pending() && self.in_flight.is_empty() && self.reads.is_empty() {
                break;
            }
        }
        assert_eq!(
            self.model.persisted,
            self.model.history.len(),
            "no append waits forever"
        );
        assert!(!self.full);
        assert_eq!(self.wal.pending_bytes(), 0);
    }

    fn restart(&mut self, crash: CrashKind) {
        let mut in_flight: Vec<DiskIoOp> = self.in_flight.drain(..).map(|(_, op)| op).collect();
        if !in_flight.is_empty() {
            let first = self.random.random_range(0..in_flight.len());
            in_flight.swap(0, first);
        }
        if crash == CrashKind::PowerFailure {
            self.disk.power_failure(&in_flight, &mut self.random);
        } else {
            self.disk.kill(&in_flight, &mut self.random);
        }
        while self.random.random_bool(0.4) {
            let changes = self.random.random_range(0..4);
            let power = self.random.random_bool(0.5);
            die_while_opening(&mut self.disk, changes, power, &mut self.random);
        }
        let (wal, recovery, visits) = open(&mut self.disk);
        self.check_recovered(&recovery, &visits);
        self.wal = wal;
        self.reads.clear();
        self.model.tickets.clear();
        self.full = false;
        // The next start must find the same content, even if nothing was written in between.
        if self.random.random_bool(0.3) {
            self.restart(CrashKind::PowerFailure);
        }
    }

    fn check_recovered(
        &mut self,
        recovery: &WalRecoveryReport,
        visits: &[WalReplayItem<NumberedTestRecord>],
    ) {
        let kept = visits.len();
        assert!(
            kept >= self.model.persisted,
            "{kept} of {} persisted steps",
            self.model.persisted
        );
        let history = self.model.history.iter().map(|step| &step.visit);
        assert!(
            visits.iter().eq(history.take(kept)),
            "the log is a prefix of the appends"
        );
        if let Some(step) = kept.checked_sub(1).and_then(|at| self.model.history.get(at)) {
            assert!(step.last || step.long, "an append is atomic");
        }
        assert!(!recovery.suspect_tail, "a crash is not corruption");
        self.model.history.truncate(kept);
        // From now on, recovered data count as persisted.
        self.model.persisted = kept;
        let records = self.model.records();
        let last = self.model.history.iter().fold(0, |last, step| match &step.visit {
            WalReplayItem::State(_) => last,
            WalReplayItem::Truncate(from) => from - 1,
            WalReplayItem::Record(record) => record.index,
        });
        let first = records.first_key_value().map_or(0, |(index, _)| *index);
        assert_eq!((recovery.first_index, recovery.last_index), (first, last));
    }
}

#[test_support::test]
fn persisted_records_survive_crashes() {
    for seed in seeds(90) {
        let _replay = FailedSeedReporter(seed);
        let mut run = WalCrashTest::new(seed);
        for _ in 0..600 {
            run.step();
        }
        run.settle();
        run.restart(CrashKind::PowerFailure);
    }
}

/// The incomplete batch was the first batch that refers to the segment prepared after it. If a start dies after it has
/// cleared the batch and before it removes the segment, no remaining batch refers to the segment.
#[test_support::test]
fn start_that_dies_while_it_drops_a_batch_is_repeated() {
    let mut torn = log_with_a_prepared_segment();
    let names = segments(&torn);
    let current = names[names.len() - 2];
    let end = used_bytes_of(&torn, current);
    torn.overwrite(current, end.next_multiple_of(512) - 512, &[0; 512]);
    let expected = open(&mut torn.clone()).2;
    let mut random = ChaCha8Rng::seed_from_u64(3);
    let mut deaths = 0;
    for power in [false, true] {
        for changes in 0..8 {
            let mut disk = torn.clone();
            deaths += u32::from(die_while_opening(&mut disk, changes, power, &mut random));
            assert_eq!(
                open(&mut disk).2,
                expected,
                "{changes} changes, power failure: {power}"
            );
        }
    }
    assert!(deaths > 4, "only {deaths} starts died");
}
