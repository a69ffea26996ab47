//! Tracks the age of operations for retention. The age does not depend on the time in an operation's attributes,
//! which operations from before feature level 3 lack. Instead, the core records from time to time
//! which operations were committed by then. There are only a few such records, regardless of the size of the
//! log, and they are written to disk with the state.
//!
//! An operation between two records counts as young as the later record, so it is kept slightly too long
//! rather than too short. The same holds for operations that were committed before the first record, or while
//! the process did not run.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{anyhow, bail};
use bytes::{Buf, BufMut, Bytes};
use raftlog_model::ids::OperationIndex;

/// Maximum number of records.
pub(crate) const TIMES_MAX: usize = 64;
/// Number of records within the maximum age of operations.
const TIMES_PER_AGE: u32 = 32;

/// All operations up to `index` were committed by this time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CommitTimeIndexEntry {
    pub(crate) index: OperationIndex,
    /// Milliseconds since 1970, by a clock that never goes back.
    pub(crate) millis: u64,
}

/// Records in order of both index and time.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CommitTimeIndex(Vec<CommitTimeIndexEntry>);

impl CommitTimeIndex {
    /// `count u8`, then each as `index u64, milliseconds u64`; little-endian.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.put_u8(u8::try_from(self.0.len()).expect("there are at most 64 records"));
        for time in &self.0 {
            out.put_u64_le(time.index.0);
            out.put_u64_le(time.millis);
        }
    }

    /// Reads the records of a log with this commit index.
    pub(crate) fn decode(from: &mut Bytes, commit: OperationIndex) -> anyhow::Result<Self> {
        let short = |_| anyhow!("the replicator's state ends within its records of ages");
        let count = usize::from(from.try_get_u8().map_err(short)?);
        let mut times = Vec::with_capacity(count.min(TIMES_MAX));
        for _ in 0..count {
            times.push(CommitTimeIndexEntry {
                index: OperationIndex(from.try_get_u64_le().map_err(short)?),
                millis: from.try_get_u64_le().map_err(short)?,
            });
        }
        let in_order = times.is_sorted_by(|a, b| a.index < b.index && a.millis <= b.millis);
        let last = times.last().map_or(OperationIndex(0), |last| last.index);
        if !in_order || count > TIMES_MAX || last > commit {
            bail!(
                "the replicator's state has {count} records of ages up to index {last}, with commit index {commit}: they do not ascend, \
                 or are too many"
            );
        }
        Ok(Self(times))
    }

    /// Makes room for another record: removes the record with the smallest distance to its successor.
    fn make_room(&mut self) {
        if self.0.len() < TIMES_MAX {
            return;
        }
        let distances = self.0.iter().zip(self.0.iter().skip(1));
        let distances = distances.map(|(time, next)| next.millis - time.millis);
        if let Some((at, _)) = distances.enumerate().min_by_key(|(_, distance)| *distance) {
            self.0.remove(at);
        }
    }
}

/// The records, and the clock for them.
#[derive(Debug, Default)]
pub(crate) struct RetentionAgeTracker {
    times: Arc<CommitTimeIndex>,
    /// The latest time so far. It never decreases.
    latest: u64,
    /// How far the clock was set back and has not caught up.
    set_back: u64,
    /// Operations up to here are older than the limit.
    expired_through: OperationIndex,
}

impl RetentionAgeTracker {
    pub(crate) fn new(times: Arc<CommitTimeIndex>) -> Self {
        Self {
            latest: times.0.last().map_or(0, |last| last.millis),
            times,
            ..Self::default()
        }
    }

    /// The records, to be written with the state.
    pub(crate) fn times(&self) -> Arc<CommitTimeIndex> {
        Arc::clone(&self.times)
    }

    /// Operations up to here are older than the limit.
    pub(crate) fn expired_through(&self) -> OperationIndex {
        self.expired_through
    }

    /// The age of an operation at the last tick, as far as it counts towards the limit.
    pub(crate) fn age_of(&self, index: OperationIndex) -> Duration {
        let record = self.times.0.iter().find(|time| time.index >= index);
        Duration::from_millis(record.map_or(0, |time| self.latest.saturating_sub(time.millis)))
    }

    /// Forgets all records, because a snapshot replaced the log.
    pub(crate) fn reset(&mut self) {
        self.times = Arc::default();
        self.expired_through = OperationIndex(0);
    }

    /// Takes the time of the clock. The log begins after `dropped` and is committed up to `commit`.
    pub(crate) fn tick(
        &mut self,
        clock: u64,
        max_age: Duration,
        dropped: OperationIndex,
        commit: OperationIndex,
    ) {
        let now = self.time(clock);
        let age = u64::try_from(max_age.as_millis()).unwrap_or(u64::MAX);
        let is_aged = |time: &CommitTimeIndexEntry| now - time.millis.min(now) >= age;
        let times = &self.times.0;
        // Of the records older than the limit, only the last matters.
        let aged = times.iter().take_while(|time| is_aged(time)).count();
        let gone = times.iter().take_while(|time| time.index <= dropped).count();
        let needless = gone.max(aged.saturating_sub(1));
        let is_due = commit > dropped.max(times.last().map_or(OperationIndex(0), |last| last.index))
            && times
                .last()
                .is_none_or(|last| now - last.millis.min(now) >= age / u64::from(TIMES_PER_AGE));
        if needless > 0 || is_due {
            let times = Arc::make_mut(&mut self.times);
            times.0.drain(..needless);
            if is_due {
                times.make_room();
                times.0.push(CommitTimeIndexEntry {
                    index: commit,
                    millis: now,
                });
            }
        }
        let aged = self.times.0.iter().take_while(|time| is_aged(time)).last();
        self.expired_through = aged.map_or(OperationIndex(0), |time| time.index);
    }

    /// Returns a time that never decreases. A clock that was set back continues from the latest time, so that
    /// no operation appears older.
    fn time(&mut self, clock: u64) -> u64 {
        if clock >= self.latest {
            self.set_back = 0;
        }
        let now = clock.saturating_add(self.set_back);
        if now < self.latest {
            self.set_back = self.latest - clock;
        }
        self.latest = self.latest.max(now);
        self.latest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AGE: Duration = Duration::from_secs(32);

    fn pairs(ages: &RetentionAgeTracker) -> Vec<(u64, u64)> {
        ages.times
            .0
            .iter()
            .map(|time| (time.index.0, time.millis))
            .collect()
    }

    fn commit_times(times: &[(u64, u64)]) -> CommitTimeIndex {
        CommitTimeIndex(
            times
                .iter()
                .map(|&(index, millis)| CommitTimeIndexEntry {
                    index: OperationIndex(index),
                    millis,
                })
                .collect(),
        )
    }

    /// Ticks with clock and commit index on an uncompacted log. Returns the index up to which operations are
    /// too old after each tick.
    fn run_ticks(ages: &mut RetentionAgeTracker, ticks: &[(u64, u64)]) -> Vec<u64> {
        let tick = |&(clock, commit): &(u64, u64)| {
            ages.tick(clock, AGE, OperationIndex(0), OperationIndex(commit));
            ages.expired_through().0
        };
        ticks.iter().map(tick).collect()
    }

    #[test]
    fn operations_age_by_the_clock() {
        for (name, ticks, expected) in [
            ("nothing is there", &[(0, 0), (99_000, 0)][..], &[0, 0][..]),
            (
                "at its age, not before",
                &[(5_000, 7), (36_999, 7), (37_000, 7)],
                &[0, 0, 7],
            ),
            (
                "operations between two times are as young as the later time",
                &[(0, 7), (500, 8), (1_000, 9), (32_999, 9), (33_000, 9)],
                &[0, 0, 0, 7, 9],
            ),
            (
                "all old operations are dropped together",
                &[(0, 1), (1_000, 2), (2_000, 3), (99_000, 3)],
                &[0, 0, 0, 3],
            ),
            (
                "a clock that is set back makes nothing older",
                &[(50_000, 7), (10_000, 8), (41_999, 8), (42_000, 8)],
                &[0, 0, 0, 7],
            ),
            (
                "a clock that is corrected again makes nothing older",
                &[
                    (50_000, 7),
                    (10_000, 7),
                    (20_000, 7),
                    (60_000, 7),
                    (81_999, 7),
                    (82_000, 7),
                ],
                &[0, 0, 0, 0, 0, 7],
            ),
            (
                "times without end",
                &[(u64::MAX, 7), (0, 8), (u64::MAX, 8)],
                &[0, 0, 0],
            ),
        ] {
            assert_eq!(
                run_ticks(&mut RetentionAgeTracker::default(), ticks),
                expected,
                "{name}"
            );
        }
    }

    #[test]
    fn ages_survive_a_restart_even_if_the_clock_was_set_back() {
        for (clock, expected) in [(36_999, 0), (37_000, 7), (1_000, 0), (0, 0), (u64::MAX, 7)] {
            let mut ages = RetentionAgeTracker::new(Arc::new(commit_times(&[(7, 5_000)])));
            ages.tick(clock, AGE, OperationIndex(0), OperationIndex(7));
            assert_eq!(ages.expired_through(), OperationIndex(expected), "{clock}");
            assert_eq!(pairs(&ages), [(7, 5_000)], "nothing is written for nothing");
        }
    }

    #[test]
    fn number_of_records_is_limited_and_useless_records_are_removed() {
        let mut ages = RetentionAgeTracker::default();
        for second in 0..1_000 {
            ages.tick(second * 1_000, AGE, OperationIndex(0), OperationIndex(second + 1));
            assert!(ages.times.0.len() <= 34, "{}", ages.times.0.len());
        }
        assert_eq!(ages.expired_through(), OperationIndex(968));
        ages.tick(999_500, AGE, OperationIndex(990), OperationIndex(1_000));
        assert_eq!(ages.expired_through(), OperationIndex(0));
        assert_eq!(pairs(&ages).first(), Some(&(991, 990_000)));
        // With a limit that changes.
        let mut ages = RetentionAgeTracker::default();
        for step in 0..10_000 {
            let age = if step < 5_000 {
                AGE
            } else {
                Duration::from_secs(1 << 40)
            };
            ages.tick(step * 1_000, age, OperationIndex(0), OperationIndex(step + 1));
        }
        let long = Duration::from_secs(64_000);
        for step in 10_000..200_000 {
            ages.tick(step * 1_000, long, OperationIndex(0), OperationIndex(step + 1));
            assert!(ages.times.0.len() <= TIMES_MAX);
        }
        assert!(
            ages.times
                .0
                .is_sorted_by(|a, b| a.index < b.index && a.millis <= b.millis)
        );
    }

    #[test]
    fn commit_times_survive_a_round_trip_and_invalid_times_are_refused() {
        let full: Vec<_> = (1..=TIMES_MAX as u64).map(|at| (at, at)).collect();
        let long: Vec<_> = (1..=TIMES_MAX as u64 + 1).map(|at| (at, at)).collect();
        for (times, is_taken) in [
            (&[][..], true),
            (&[(1, 0), (2, 0), (100, u64::MAX)], true),
            (&full, true),
            (&long, false),
            (&[(2, 0), (2, 1)], false),
            (&[(1, 2), (2, 1)], false),
            (&[(101, 1)], false),
        ] {
            let mut bytes = Vec::new();
            commit_times(times).encode(&mut bytes);
            let mut bytes = Bytes::from(bytes);
            let whole = bytes.clone();
            let decoded = CommitTimeIndex::decode(&mut bytes, OperationIndex(100));
            assert_eq!(decoded.is_ok(), is_taken, "{times:?}");
            if let Ok(decoded) = decoded {
                assert_eq!(decoded, commit_times(times));
                for length in 0..whole.len() {
                    assert!(
                        CommitTimeIndex::decode(&mut whole.slice(..length), OperationIndex(100)).is_err(),
                        "{length} bytes"
                    );
                }
            }
        }
    }
}
