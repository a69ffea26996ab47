//! Rebuilds the log from the records on disk, over a base snapshot.
//!
//! Records up to the base are skipped. They may have diverged from the entries that the snapshot covers and have been discarded since, so
//! records after the base count only once the log has reached the base's own entry.

use anyhow::{anyhow, bail};
use raftlog_application::consensus::ReplicaLog;
use raftlog_application::entry::LogEntry;
use raftlog_model::ids::{LogIndex, MemberId};
use raftlog_raft::durability::HardState;
use raftlog_raft::message::LogPosition;
use raftlog_storage::WalReplayItem;
use raftlog_storage::snapshots::SnapshotStore;

use crate::log_size::LogSizeEstimator;

pub(super) struct WalReplayer {
    member: MemberId,
    base: LogPosition,
    pub(super) log: ReplicaLog,
    /// The records read so far belong to a log that holds the base's entry.
    pub(super) has_base_entry: bool,
    /// Why the base's own record, or the first record after it, does not match the base. It may belong to a diverged log whose beginning
    /// was compacted and whose end is truncated by a later record. If no such record follows, the log or the snapshot is corrupt.
    pub(super) mismatch: Option<String>,
    pub(super) hard_state: HardState,
    pub(super) was_listed: bool,
    pub(super) log_size: LogSizeEstimator,
}

impl WalReplayer {
    /// The log on disk begins after `compacted`. Up to there, it held the entries that the snapshots cover.
    pub(super) fn new(
        member: MemberId,
        log: ReplicaLog,
        log_size: LogSizeEstimator,
        compacted: LogIndex,
    ) -> Self {
        let base = log.base().position;
        Self {
            member,
            base,
            has_base_entry: base.index == compacted,
            mismatch: None,
            hard_state: HardState::default(),
            was_listed: log.replicated_state().configuration.member(member).is_some(),
            log,
            log_size,
        }
    }

    /// Takes the next part of the log on disk. On an error the storage adds the file and the offset.
    pub(super) fn visit(&mut self, visit: WalReplayItem<LogEntry>) -> anyhow::Result<()> {
        match visit {
            WalReplayItem::State(bytes) => {
                self.hard_state =
                    HardState::decode(bytes).map_err(|error| anyhow!("the hard state is {error}"))?;
                let log = &mut self.log;
                log.commit_to(self.hard_state.commit.min(log.last().index).max(log.committed()));
                log.evict(log.last().index);
            }
            WalReplayItem::Truncate(from) => self.truncate(from)?,
            WalReplayItem::Record(entry) if entry.log_index <= self.base.index => {
                if entry.log_index == self.base.index {
                    self.compare_with_base(&entry);
                }
            }
            WalReplayItem::Record(entry) => self.append(entry)?,
        }
        self.was_listed |= self
            .log
            .replicated_state()
            .configuration
            .member(self.member)
            .is_some();
        Ok(())
    }

    /// Whether the log lacks the last entry of the newest snapshot, and can do without that snapshot.
    pub(super) fn ends_before_newest(&self, snapshots: &SnapshotStore) -> bool {
        let newest = snapshots
            .newest()
            .filter(|&newest| snapshots.first() != Some(newest));
        newest
            .is_some_and(|newest| !self.has_base_entry || self.log.term_at(newest.index) != Some(newest.term))
    }

    fn truncate(&mut self, from: LogIndex) -> anyhow::Result<()> {
        let committed = self.log.committed();
        if from <= committed && committed > self.base.index {
            bail!("the log is truncated from entry {from}, but was committed up to {committed}");
        }
        if from <= self.base.index {
            self.has_base_entry = false;
        }
        if from <= self.base.index + 1 {
            self.mismatch = None;
        }
        let from = from.max(self.base.index + 1);
        self.log_size.truncate(from);
        self.log.truncate(from);
        Ok(())
    }

    fn compare_with_base(&mut self, entry: &LogEntry) {
        let base = self.log.base();
        let ours = (entry.operation_index, entry.running_hash);
        let theirs = (base.operation_index, base.running_hash);
        self.has_base_entry = entry.term == self.base.term;
        self.mismatch = (self.has_base_entry && ours != theirs).then(|| {
            format!(
                "it ends with operation {}, running hash {:016x}, but the log has operation {}, running hash {:016x} there",
                theirs.0, theirs.1, ours.0, ours.1
            )
        });
    }

    fn append(&mut self, entry: LogEntry) -> anyhow::Result<()> {
        if !self.has_base_entry || self.mismatch.is_some() {
            return Ok(());
        }
        let last = self.log.last();
        let appended = if entry.log_index != last.index + 1 || entry.term < last.term {
            Err(anyhow!(
                "entry {} of term {} follows entry {} of term {}",
                entry.log_index,
                entry.term,
                last.index,
                last.term
            ))
        } else {
            self.log_size.push(&entry);
            self.log.append(entry).map_err(anyhow::Error::from)
        };
        match appended {
            Err(problem) if last == self.base && self.base.index > LogIndex(0) => {
                self.mismatch = Some(problem.to_string());
                Ok(())
            }
            appended => appended,
        }
    }
}

#[cfg(test)]
mod tests {
    use raftlog_application::entry::Payload;
    use raftlog_application::replicated_state::ReplicatedState;
    use raftlog_model::ids::{OperationIndex, Term};

    use super::*;

    fn entry(log_index: u64, term: u64) -> LogEntry {
        LogEntry {
            log_index: LogIndex(log_index),
            term: Term(term),
            operation_index: OperationIndex(0),
            running_hash: 0,
            payload: Payload::Noop,
        }
    }

    fn with_wrong_hash(log_index: u64, term: u64) -> WalReplayItem<LogEntry> {
        WalReplayItem::Record(LogEntry {
            running_hash: 1,
            ..entry(log_index, term)
        })
    }

    fn state(commit: u64) -> WalReplayItem<LogEntry> {
        let mut bytes = Vec::new();
        HardState {
            term: Term(3),
            commit: LogIndex(commit),
            ..HardState::default()
        }
        .encode(&mut bytes);
        WalReplayItem::State(bytes.into())
    }

    /// Over a base at that index, of term 2 if there is a base, where the log on disk was compacted through `compacted`.
    fn replay_over(base: u64, compacted: LogIndex) -> WalReplayer {
        let position = LogPosition {
            index: LogIndex(base),
            term: if base > 0 { Term(2) } else { Term(0) },
        };
        let log = ReplicaLog::after_snapshot(position, ReplicatedState::default(), 0);
        WalReplayer::new(
            MemberId::new(1).unwrap(),
            log,
            LogSizeEstimator::new(LogIndex(base), 1),
            compacted,
        )
    }

    struct WalReplayTestCase {
        name: &'static str,
        compacted: LogIndex,
        visits: Vec<Vec<WalReplayItem<LogEntry>>>,
        has_base_entry: bool,
        last: u64,
        is_mismatch: bool,
    }

    /// Cases over a base at entry 7 of term 2.
    fn cases() -> [WalReplayTestCase; 10] {
        let records = |range: std::ops::RangeInclusive<u64>, term| {
            range
                .map(move |index| WalReplayItem::Record(entry(index, term)))
                .collect::<Vec<_>>()
        };
        let case = |name, compacted, visits, has_base_entry, last, is_mismatch| WalReplayTestCase {
            name,
            compacted,
            visits,
            has_base_entry,
            last,
            is_mismatch,
        };
        let mismatch = || vec![with_wrong_hash(8, 2)];
        [
            case("no records", LogIndex(7), vec![], true, 7, false),
            case(
                "records after the base",
                LogIndex(7),
                vec![records(8..=9, 2)],
                true,
                9,
                false,
            ),
            case(
                "records across the base",
                LogIndex(3),
                vec![records(4..=9, 2)],
                true,
                9,
                false,
            ),
            case(
                "log shorter than the base",
                LogIndex(3),
                vec![records(4..=6, 2)],
                false,
                7,
                false,
            ),
            case(
                "diverged log",
                LogIndex(3),
                vec![records(4..=9, 1)],
                false,
                7,
                false,
            ),
            case(
                "diverged log, truncated and replaced",
                LogIndex(3),
                vec![
                    records(4..=9, 1),
                    vec![WalReplayItem::Truncate(LogIndex(5))],
                    records(5..=8, 2),
                ],
                true,
                8,
                false,
            ),
            case(
                "truncated after the base",
                LogIndex(3),
                vec![
                    records(4..=9, 2),
                    vec![WalReplayItem::Truncate(LogIndex(8))],
                    records(8..=8, 3),
                ],
                true,
                8,
                false,
            ),
            case(
                "corruption",
                LogIndex(7),
                vec![mismatch(), records(9..=9, 2)],
                true,
                7,
                true,
            ),
            case(
                "other entry of the base's term",
                LogIndex(3),
                vec![records(4..=6, 2), vec![with_wrong_hash(7, 2)]],
                true,
                7,
                true,
            ),
            case(
                "end of a diverged log, truncated",
                LogIndex(7),
                vec![
                    mismatch(),
                    records(9..=9, 2),
                    vec![WalReplayItem::Truncate(LogIndex(8))],
                    records(8..=9, 2),
                ],
                true,
                9,
                false,
            ),
        ]
    }

    #[test]
    fn records_of_a_log_that_diverged_before_the_base_are_skipped() {
        for case in cases() {
            let name = case.name;
            let mut replay = replay_over(7, case.compacted);
            let result = case
                .visits
                .into_iter()
                .flatten()
                .try_for_each(|visit| replay.visit(visit));
            assert!(result.is_ok(), "{name}: {result:?}");
            assert_eq!(
                (
                    replay.has_base_entry,
                    replay.log.last().index,
                    replay.mismatch.is_some()
                ),
                (case.has_base_entry, LogIndex(case.last), case.is_mismatch),
                "{name}"
            );
        }
    }

    #[test]
    fn inconsistent_records_are_refused() {
        let cases: [(&str, Vec<WalReplayItem<LogEntry>>, bool); 7] = [
            (
                "valid log",
                vec![
                    state(0),
                    WalReplayItem::Record(entry(1, 1)),
                    WalReplayItem::Record(entry(2, 3)),
                ],
                true,
            ),
            (
                "valid truncation",
                vec![
                    WalReplayItem::Record(entry(1, 1)),
                    WalReplayItem::Truncate(LogIndex(1)),
                    WalReplayItem::Record(entry(1, 2)),
                ],
                true,
            ),
            ("gap", vec![WalReplayItem::Record(entry(2, 1))], false),
            (
                "decreasing term",
                vec![
                    WalReplayItem::Record(entry(1, 2)),
                    WalReplayItem::Record(entry(2, 1)),
                ],
                false,
            ),
            (
                "truncation of committed entries",
                vec![
                    WalReplayItem::Record(entry(1, 1)),
                    state(1),
                    WalReplayItem::Truncate(LogIndex(1)),
                ],
                false,
            ),
            ("wrong hash", vec![with_wrong_hash(1, 1)], false),
            (
                "short hard state",
                vec![WalReplayItem::State(vec![1, 2, 3].into())],
                false,
            ),
        ];
        for (name, visits, accepted) in cases {
            let mut replay = replay_over(0, LogIndex(0));
            let result = visits.into_iter().try_for_each(|visit| replay.visit(visit));
            assert_eq!(result.is_ok(), accepted, "{name}: {result:?}");
        }
    }
}
