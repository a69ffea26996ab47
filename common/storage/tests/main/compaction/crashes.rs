//! A log that is compacted while its process or host crashes at any moment, and while its disk fills up.
//!
//! In every case, an opened log starts at the index of some call of `compact`, and not before an index that is known to
//! be on disk. From there on it contains the result of a prefix of the appends, with everything that was reported as
//! persisted.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::{
    DiskBackend, DiskIoOp, DiskOpId, Wal, WalAppend, WalAppendTicket, WalEvent, WalReplayItem,
};
use rand::{Rng, RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::{OpenedTestWal, ReplayedWalContent, append, four_segments, numbered, open};
use crate::dying_disk::{CrashKind, CrashingDisk};
use crate::log::{VOLUME_BYTES, drive};
use crate::numbered::NumberedTestRecord;
use crate::seeds::{FailedSeedReporter, seeds};

fn die_while_opening(disk: &mut MemoryDisk, random: &mut ChaCha8Rng) {
    let mut dying = CrashingDisk {
        disk,
        changes_left: random.random_range(0..5),
        died_at: None,
    };
    let opened = open(&mut dying);
    match dying.died_at {
        None => drop(opened.expect("it opens")),
        Some(op) if random.random_bool(0.5) => {
            disk.power_failure(&[op], random);
        }
        Some(op) => disk.kill(&[op], random),
    }
}

/// A call of `compact`.
#[derive(Debug, Clone, Copy)]
struct RecordedWalCompaction {
    through: u64,
    /// The number of visits that were appended before the call.
    visits: usize,
    /// The index was beyond the last record: later records must not be on disk without this call.
    gap: bool,
}

struct CompactionCrashTest {
    random: ChaCha8Rng,
    disk: MemoryDisk,
    wal: Wal<NumberedTestRecord>,
    /// All appended visits, and whether each was the last of its append.
    history: Vec<(WalReplayItem<NumberedTestRecord>, bool)>,
    tickets: BTreeMap<WalAppendTicket, usize>,
    /// The number of visits that must survive.
    persisted: usize,
    calls: Vec<RecordedWalCompaction>,
    /// The minimum index at which the log starts on disk.
    durable_through: u64,
    in_flight: Vec<(DiskOpId, DiskIoOp)>,
    reads: BTreeMap<u64, (u64, u64)>,
    read_ids: u64,
    full: bool,
    reused: usize,
}

impl CompactionCrashTest {
    fn new(seed: u64) -> Self {
        let mut disk = MemoryDisk::new(VOLUME_BYTES);
        let wal = open(&mut disk).expect("it opens").wal;
        Self {
            random: ChaCha8Rng::seed_from_u64(seed),
            disk,
            wal,
            history: Vec::new(),
            tickets: BTreeMap::new(),
            persisted: 0,
            calls: Vec::new(),
            durable_through: 0,
            in_flight: Vec::new(),
            reads: BTreeMap::new(),
            read_ids: 0,
            full: false,
            reused: 0,
        }
    }

    fn step(&mut self) {
        match self.random.random_range(0..1000) {
            0..250 => self.append(),
            250..320 => self.read(),
            320..360 => self.compact(),
            360..980 => {
                self.complete_an_operation();
            }
            980..985 => self.fill_up(),
            985..992 => self.restart(CrashKind::Kill),
            _ => self.restart(CrashKind::PowerFailure),
        }
    }

    fn content_after(&self, visits: usize) -> ReplayedWalContent {
        let mut content = ReplayedWalContent::default();
        for (visit, _) in self.history.iter().take(visits) {
            content.add(visit.clone());
        }
        content
    }

    fn append(&mut self) {
        if self.wal.pending_bytes() > 4 << 20 {
            return;
        }
        let last = self.wal.last_index();
        let compacted = self.wal.compacted_through();
        let truncate_from = (last > compacted && self.random.random_bool(0.1)).then(|| {
            let lowest = (compacted + 1).max(last.saturating_sub(20));
            self.random.random_range(lowest..=last)
        });
        let next = truncate_from.unwrap_or(last + 1);
        let count = self.random.random_range(0..4);
        let append = WalAppend {
            truncate_from,
            records: (next..next + count).map(|index| self.record(index)).collect(),
            state: self
                .random
                .random_bool(0.2)
                .then(|| Bytes::from(self.random.next_u64().to_string())),
        };
        let visits = append.truncate_from.map(WalReplayItem::Truncate).into_iter();
        let visits = visits.chain(append.records.iter().cloned().map(WalReplayItem::Record));
        let visits = visits.chain(append.state.clone().map(WalReplayItem::State));
        self.history.extend(visits.map(|visit| (visit, false)));
        if let Some((_, last)) = self.history.last_mut() {
            *last = true;
        }
        let ticket = self.wal.append(append);
        self.tickets.insert(ticket, self.history.len());
    }

    fn record(&mut self, index: u64) -> NumberedTestRecord {
        let longest = if self.random.random_bool(0.3) {
            200_000
        } else {
            5_000
        };
        let mut data = vec![0; self.random.random_range(0..longest)];
        let random = data.len().min(16);
        self.random.fill_bytes(&mut data[..random]);
        NumberedTestRecord {
            index,
            data: data.into(),
        }
    }

    fn compact(&mut self) {
        let last = self.wal.last_index();
        let through = match self.random.random_range(0..20) {
            0 => last + self.random.random_range(1..100),
            1 => last,
            _ => self.random.random_range(0..=last),
        };
        if through > 0 && through >= self.wal.compacted_through() {
            self.calls.push(RecordedWalCompaction {
                through,
                visits: self.history.len(),
                gap: through > last,
            });
        }
        self.wal.compact(through);
    }

    fn read(&mut self) {
        let low = self.wal.first_index();
        let high = self.wal.last_index();
        if self.random.random_bool(0.1) {
            let below = self.wal.compacted_through();
            assert_eq!(
                self.wal.read(u64::MAX, below, high, 1),
                Some(Vec::new()),
                "compacted"
            );
        }
        if low == 0 {
            return;
        }
        let first = self.random.random_range(low..=high);
        let last = first + self.random.random_range(0..30);
        self.read_ids += 1;
        match self
            .wal
            .read(self.read_ids, first, last, self.random.random_range(0..200_000))
        {
            Some(read) => {
                assert!(!read.is_empty());
                self.check_read(&read, first);
            }
            None => {
                self.reads.insert(self.read_ids, (first, last));
            }
        }
    }

    fn check_read(&self, read: &[NumberedTestRecord], first: u64) {
        let records = self.content_after(self.history.len()).records;
        for (index, record) in (first..).zip(read) {
            assert_eq!(Some(record), records.get(&index), "record {index}");
        }
    }

    /// Starts all operations and completes a random operation. Returns whether there was any.
    fn complete_an_operation(&mut self) -> bool {
        while let Some((id, op)) = self.wal.next_op() {
            self.reused += usize::from(matches!(op, DiskIoOp::Rename { .. }));
            self.in_flight.push((id, op));
        }
        if self.in_flight.is_empty() {
            return false;
        }
        let (id, op) = self
            .in_flight
            .swap_remove(self.random.random_range(0..self.in_flight.len()));
        let result = self.disk.execute(&op);
        for event in self.wal.complete(id, result).expect("nothing failed") {
            self.handle(event);
        }
        true
    }

    fn handle(&mut self, event: WalEvent<NumberedTestRecord>) {
        match event {
            WalEvent::Persisted(ticket) => {
                self.persisted = self
                    .tickets
                    .remove(&ticket)
                    .expect("every ticket is reported once");
                self.tickets = self.tickets.split_off(&ticket);
            }
            WalEvent::Read { id, records } => {
                let (first, last) = self.reads.remove(&id).expect("it was asked for");
                assert!(records.len() as u64 <= last - first + 1);
                self.check_read(&records, first);
            }
            WalEvent::Full(full) => {
                assert_ne!(self.full, full, "only changes are reported");
                self.full = full;
            }
            WalEvent::Repaired => panic!("there was no suspect tail"),
        }
    }

    fn fill_up(&mut self) {
        let space = self.random.random_range(0..200_000);
        self.disk.limit_to(self.disk.used_bytes() + space);
        for _ in 0..self.random.random_range(0..100) {
            match self.random.random_range(0..10) {
                0..3 => self.append(),
                3 => self.compact(),
                4..7 => {
                    self.complete_an_operation();
                }
                _ => drop(self.wal.retry()),
            }
        }
        self.disk.limit_to(VOLUME_BYTES);
        self.settle();
    }

    /// Completes all operations.
    fn settle(&mut self) {
        for _ in 0..10_000 {
            let _ = self.wal.retry();
            if !self.complete_an_operation() {
                break;
            }
        }
        assert_eq!(self.persisted, self.history.len(), "no append waits forever");
        assert!(!self.full && self.reads.is_empty());
        self.durable_through = self.wal.compacted_through();
        assert_eq!(self.wal.disk_bytes(), self.segment_bytes());
    }

    fn segment_bytes(&self) -> u64 {
        let names = self.disk.names().into_iter();
        let segments = names.filter(|name| name.to_string().starts_with("log-0"));
        segments
            .map(|name| self.disk.content(name).unwrap().len() as u64)
            .sum()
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
            die_while_opening(&mut self.disk, &mut self.random);
        }
        let opened = open(&mut self.disk).unwrap_or_else(|error| panic!("it opens: {error}"));
        self.check(&opened);
        self.wal = opened.wal;
        self.reads.clear();
        self.tickets.clear();
        self.full = false;
    }

    fn check(&mut self, opened: &OpenedTestWal) {
        let through = opened.recovery.compacted_through;
        assert!(!opened.recovery.suspect_tail, "a crash is not corruption");
        let called = through == self.durable_through || self.calls.iter().any(|call| call.through == through);
        assert!(
            called && through >= self.durable_through,
            "the log starts after {through}, but started after {} before",
            self.durable_through
        );
        let whole =
            |visits: usize| visits == 0 || self.history.get(visits - 1).is_some_and(|(_, last)| *last);
        let kept = (self.persisted..=self.history.len())
            .rev()
            .filter(|&visits| whole(visits))
            .find(|&visits| self.content_after(visits).beyond(through) == opened.content)
            .expect("the content is the result of a prefix of the appends");
        for call in self.calls.iter().filter(|call| call.gap && call.visits < kept) {
            let empty = self.history[call.visits..kept]
                .iter()
                .all(|(visit, _)| matches!(visit, WalReplayItem::State(_)));
            assert!(
                empty || through >= call.through,
                "later records are on disk without {call:?}"
            );
        }
        self.history.truncate(kept);
        self.persisted = kept;
        self.durable_through = through;
        self.calls.retain(|call| call.through <= through);
    }
}

#[test_support::test]
fn remaining_records_survive_crashes() {
    let mut reused = 0;
    for seed in seeds(60) {
        let _replay = FailedSeedReporter(seed);
        let mut run = CompactionCrashTest::new(seed);
        for _ in 0..600 {
            run.step();
        }
        run.settle();
        run.restart(CrashKind::PowerFailure);
        reused += run.reused;
    }
    assert!(reused > 0 || seeds(60).count() < 60, "segments are reused");
}

#[test_support::test]
fn log_survives_a_crash_at_each_operation_of_a_compaction() {
    let mut random = ChaCha8Rng::seed_from_u64(6);
    let mut begins = [0, 0];
    for at in 0..12 {
        for round in 0..6 {
            let (mut disk, mut wal) = four_segments();
            let last = wal.last_index();
            wal.compact(last - 1);
            append(&mut wal, 50_000);
            for _ in 0..at {
                let Some((id, op)) = wal.next_op() else { break };
                wal.complete(id, disk.execute(&op)).unwrap();
            }
            let in_flight: Vec<DiskIoOp> = wal.next_op().map(|(_, op)| op).into_iter().collect();
            if round % 2 == 0 {
                disk.power_failure(&in_flight, &mut random);
            } else {
                disk.kill(&in_flight, &mut random);
            }
            let mut opened = open(&mut disk).unwrap();
            let through = opened.recovery.compacted_through;
            assert!(through == 0 || through == last - 1, "{through}");
            assert_eq!(opened.content.state, Some(Bytes::from_static(b"term 7")));
            assert!(opened.recovery.last_index >= last);
            begins[usize::from(through > 0)] += 1;
            for index in through + 1..=last {
                assert_eq!(opened.content.records.get(&index), Some(&numbered(index, 50_000)));
            }
            // The log continues, also in reused segments.
            opened.wal.compact(last);
            for _ in 0..100 {
                append(&mut opened.wal, 50_000);
                drive(&mut opened.wal, &mut disk);
            }
            let again = open(&mut disk).unwrap();
            assert_eq!(again.recovery.last_index, opened.wal.last_index());
            assert_eq!(again.recovery.first_index, last + 1);
        }
    }
    assert!(begins[0] > 5 && begins[1] > 5, "{begins:?}");
}
