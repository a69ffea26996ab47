//! Opens a data directory: reads and checks the log, and continues from the commit index of its last state.
//!
//! Later operations are cut off, and the node sends them again. A crash has lost their state, so they may be the start of a submission,
//! or holes without their cutoffs. An earlier release has also written operations that were never committed.

use std::collections::VecDeque;

use anyhow::bail;
use raftlog_model::ids::{MemberId, NodeNumber, OperationIndex};
use raftlog_replicate_log::erasure::ErasureSelection;
use raftlog_replicate_log::expiry::ExpiryRecord;
use raftlog_replicate_log::{LogOperation, OperationPosition};
use raftlog_storage::identity::{DataDirectoryIdentity, ServerBinaryKind};
use raftlog_storage::{
    DiskBackend, DiskIoOp, DiskOpOutcome, StorageOpenError, Wal, WalAppend, WalOptions, WalReplayItem,
};

use crate::config::ReplicatorLogConfig;
use crate::log::ReplicatorLog;
use crate::log::chain::TimedPosition;
use crate::log::chunks::ChunkStore;
use crate::log::durable_state::{NewerStateVersion, ReplicatorDurableState};
use crate::log::identity::NodePairing;
use crate::log::record::OperationRecord;
use crate::log::schedules::{PendingScheduleSettings, is_of_schedule};

/// The state of the log while it is read.
///
/// A compacted log has only its later records, but every state that is on disk. One of those states has the
/// position before the first record, and it may follow that record. Until then, the first record is not
/// verified. The same holds after a checkpoint, which ends at the commit index of a state.
#[derive(Default)]
struct LogRecoveryState {
    /// Consecutive positions, from the commit index on. Before that is known, from the position before the first
    /// record, or from the first record. Empty until there is a record, and after a restored snapshot.
    positions: VecDeque<TimedPosition>,
    /// The first record, until the position before it is known.
    unverified_first: Option<LogOperation>,
    has_records: bool,
    /// The erasures, cutoffs and schedules that no state has shown to be committed yet.
    undecided: VecDeque<LogOperation>,
    erasures: Vec<(OperationIndex, ErasureSelection)>,
    expiry_records: Vec<ExpiryRecord>,
    /// `None` without a cap.
    schedules: Option<PendingScheduleSettings>,
    state: ReplicatorDurableState,
    newer_version: Option<NewerStateVersion>,
}

/// Returns the contents of the data directory, and the last state in its log.
pub fn open(
    config: &ReplicatorLogConfig,
    disk: &mut dyn DiskBackend,
    random: &mut dyn rand::Rng,
) -> Result<(NodePairing, ReplicatorLog, ReplicatorDurableState), StorageOpenError> {
    let (binding, mut log, state) = read(config, disk, random)?;
    if log.wal.last_index() > state.commit.index {
        log.wal.append(WalAppend {
            truncate_from: Some(state.commit.index + 1),
            ..WalAppend::default()
        });
    }
    Ok((binding, log, state))
}

/// Like [`open`], for a log that is only read.
pub(super) fn read(
    config: &ReplicatorLogConfig,
    disk: &mut dyn DiskBackend,
    random: &mut dyn rand::Rng,
) -> Result<(NodePairing, ReplicatorLog, ReplicatorDurableState), StorageOpenError> {
    let directory = disk.directory();
    let found = DataDirectoryIdentity::load(disk)?;
    if let Some(identity) = &found {
        identity.check(ServerBinaryKind::Replicator, config.node, &directory)?;
    }
    let owner = found
        .as_ref()
        .map_or_else(|| MemberId::random(random), |identity| identity.member);
    let options = WalOptions {
        segment_bytes: config.segment_bytes,
        // Reads need the operations that the nodes store in their reserves.
        reserved_bytes_max: config.unpersisted_bytes_max as u64,
        skip_through: Some(u64::MAX),
        ..WalOptions::new(owner.get())
    };
    let volume_bytes = match disk.execute(&DiskIoOp::Volume)? {
        DiskOpOutcome::Volume(bytes) => bytes,
        other => unreachable!("the size of the volume was asked for, not {other:?}"),
    };
    let mut recovering = LogRecoveryState {
        schedules: config.cap.map(|_| PendingScheduleSettings::default()),
        ..LogRecoveryState::default()
    };
    let opened = Wal::open(disk, options, &mut |visit| Ok(recovering.visit(visit)?));
    if let Some(newer) = recovering.newer_version {
        // The log reports all rejected content as corrupt, with the advice to start empty.
        return Err(newer.in_directory(&directory));
    }
    let (mut wal, recovery) = opened?;
    DataDirectoryIdentity::check_log(found.as_ref(), &recovery, &directory)?;
    let identity = recovering.identity(found.as_ref(), config.node, owner);
    if found.as_ref() != Some(&identity) {
        disk.execute(&identity.store())?;
    }
    // A lost final batch does no harm: the node sends it again.
    wal.repaired();
    recovering
        .check_ends(wal.compacted_through(), recovery.skipped_through.into())
        .map_err(|problem| StorageOpenError::Corrupt {
            file: format!("{directory}/log-start"),
            offset: 0,
            problem: problem.to_string(),
        })?;
    let state = recovering.state;
    let chunks = ChunkStore::open(disk, owner, &state)?;
    let mut log = ReplicatorLog::recovered(config.clone(), wal, chunks, state.clone(), volume_bytes);
    log.schedules = recovering.schedules.unwrap_or_default();
    log.recover_erasures(recovering.erasures, recovering.has_records);
    log.recover_cutoffs(&recovering.expiry_records);
    Ok((NodePairing::new(identity), log, state))
}

impl LogRecoveryState {
    /// The identity that the directory should have. The process may have ended after it wrote the log and before
    /// it updated the identity file.
    fn identity(
        &self,
        found: Option<&DataDirectoryIdentity>,
        node: NodeNumber,
        owner: MemberId,
    ) -> DataDirectoryIdentity {
        let found = found.cloned();
        let found =
            found.unwrap_or_else(|| DataDirectoryIdentity::new(ServerBinaryKind::Replicator, node, owner));
        DataDirectoryIdentity {
            cluster: self.state.cluster.or(found.cluster),
            paired: self.state.member.or(found.paired),
            ..found
        }
    }

    fn visit(&mut self, visit: WalReplayItem<OperationRecord>) -> anyhow::Result<()> {
        match visit {
            WalReplayItem::Truncate(from) => self.truncate(from),
            WalReplayItem::Record(OperationRecord(operation)) => self.record(&operation),
            WalReplayItem::State(bytes) => {
                let decoded = ReplicatorDurableState::decode(bytes);
                if let Err(error) = &decoded {
                    self.newer_version = error.downcast_ref::<NewerStateVersion>().copied();
                }
                self.state(decoded?)
            }
        }
    }

    fn truncate(&mut self, from: OperationIndex) -> anyhow::Result<()> {
        let commit = self.state.commit.index;
        if from <= commit {
            bail!("the log truncates operations from {from} on, although {commit} is committed");
        }
        while self
            .positions
            .pop_back_if(|last| last.position.index >= from)
            .is_some()
        {}
        self.unverified_first.take_if(|first| first.index >= from);
        while self.undecided.pop_back_if(|last| last.index >= from).is_some() {}
        Ok(())
    }

    fn record(&mut self, operation: &LogOperation) -> anyhow::Result<()> {
        self.has_records = true;
        let previous = match self.positions.back() {
            Some(last) => Some(*last),
            None => self.position_before(operation.first_index()),
        };
        match previous {
            Some(previous) => check_continuity(operation, previous)?,
            None => self.unverified_first = Some(operation.clone()),
        }
        if self.positions.is_empty() {
            self.positions.extend(previous);
        }
        self.positions.push_back(TimedPosition::of(operation));
        if ErasureSelection::of(operation).is_some()
            || operation.expiry_record().is_some()
            || is_of_schedule(operation)
        {
            self.undecided.push_back(operation.clone());
        }
        self.take_committed();
        Ok(())
    }

    fn take_committed(&mut self) {
        let commit = self.state.commit.index;
        while let Some(operation) = self.undecided.pop_front_if(|next| next.index <= commit) {
            let erasure = ErasureSelection::of(&operation);
            self.erasures
                .extend(erasure.map(|erasure| (operation.index, erasure)));
            self.expiry_records.extend(operation.expiry_record());
            if let Some(schedules) = &mut self.schedules {
                schedules.note(&operation);
            }
        }
    }

    /// The position before `index`, if the state contains it.
    fn position_before(&self, index: OperationIndex) -> Option<TimedPosition> {
        let commit = TimedPosition {
            position: self.state.commit,
            time: self.state.commit_time,
        };
        let known = [
            TimedPosition::default(),
            commit,
            self.state.before_segments().into(),
        ];
        known
            .into_iter()
            .find(|known| known.position.index.checked_add(1) == Some(index))
    }

    fn state(&mut self, state: ReplicatorDurableState) -> anyhow::Result<()> {
        let ReplicatorDurableState {
            base,
            commit,
            executed,
            mark,
            ..
        } = state;
        let mark = mark.unwrap_or(executed);
        let sealed = state.before_segments();
        let before = std::mem::replace(&mut self.state, state);
        let is_between =
            |position: OperationPosition| base.index <= position.index && position.index <= commit.index;
        let in_order = is_between(executed) && is_between(mark);
        if !in_order || before.base.index > base.index || before.commit.index > commit.index {
            bail!(
                "the state says base {}, executed index {}, mark {} and commit index {} after base {} and commit index {}",
                base.index,
                executed.index,
                mark.index,
                commit.index,
                before.base.index,
                before.commit.index
            );
        }
        if !is_between(sealed) || sealed.index < before.before_segments().index {
            bail!(
                "the state says that the chunks end at {}, with base {} and commit index {}",
                sealed.index,
                base.index,
                commit.index
            );
        }
        let last = self
            .positions
            .back()
            .map_or(OperationIndex(0), |last| last.position.index);
        if base.index > last {
            // A snapshot was restored, and the log continues after the base.
            self.positions.clear();
            self.unverified_first = None;
        }
        if let Some(first) = &self.unverified_first
            && let Some(previous) = self.position_before(first.first_index())
        {
            check_continuity(first, previous)?;
            // The position of the first record may be gone already, if later operations were committed.
            let adjoins = |front: &TimedPosition| front.position.index == first.index;
            if self.positions.front().is_some_and(adjoins) {
                self.positions.push_front(previous);
            }
            self.unverified_first = None;
        }
        for (what, position) in [
            ("base", base),
            ("executed", executed),
            ("mark", mark),
            ("sealed", sealed),
            ("commit", commit),
        ] {
            self.check(what, position)?;
        }
        while self.positions.len() > 1
            && self
                .positions
                .front()
                .is_some_and(|first| first.position.index < commit.index)
        {
            self.positions.pop_front();
        }
        self.take_committed();
        Ok(())
    }

    /// Checks that a position of the state is in the log, or before the known positions.
    fn check(&self, what: &str, position: OperationPosition) -> anyhow::Result<()> {
        let (Some(first), Some(last)) = (self.positions.front(), self.positions.back()) else {
            return Ok(());
        };
        let first = first.position;
        let last = last.position;
        let found = self
            .positions
            .binary_search_by_key(&position.index, |timed| timed.position.index);
        if position.index >= first.index && !found.is_ok_and(|at| self.positions[at].position == position) {
            bail!(
                "the {what} index {} in the state does not match the log, which ends at {}",
                position.index,
                last.index
            );
        }
        Ok(())
    }

    /// Checks a log that begins after `compacted_through`, and was read after `skipped_through`.
    fn check_ends(
        &mut self,
        compacted_through: OperationIndex,
        skipped_through: OperationIndex,
    ) -> anyhow::Result<()> {
        let base = self.state.before_segments();
        let commit = self.state.commit;
        if let Some(first) = &self.unverified_first {
            bail!(
                "the log begins with operation {}, and its predecessor is unknown",
                first.index
            );
        }
        if base.index < compacted_through {
            bail!(
                "the log is compacted up to {compacted_through}, but the state says {}",
                base.index
            );
        }
        if self.positions.is_empty() {
            let last = if commit.index == skipped_through {
                commit
            } else {
                base
            };
            self.positions.push_back(last.into());
        }
        let Some(first) = self.positions.front().filter(|first| first.position == commit) else {
            bail!(
                "the state has commit index {}, which is not in the log",
                commit.index
            );
        };
        self.state.commit_time = first.time.max(self.state.commit_time);
        Ok(())
    }
}

/// Checks that an operation continues the log after `previous`.
fn check_continuity(operation: &LogOperation, timed: TimedPosition) -> anyhow::Result<()> {
    let previous = timed.position;
    if previous.index.checked_add(1) != Some(operation.first_index()) {
        bail!(
            "operation {} follows operation {}",
            operation.index,
            previous.index
        );
    }
    if operation.running_hash != operation.expected_hash(previous) {
        bail!(
            "the running hash of operation {} does not fit its data",
            operation.index
        );
    }
    timed.check_attributes_hash_and_time(operation)
}

#[cfg(test)]
mod tests {
    use raftlog_model::attributes::{EncodedSubjectAndHeaders, OperationAttributes, SubmitterIdentity};
    use raftlog_model::ids::Term;
    use raftlog_time::UnixMicros;

    use super::*;

    /// Operations 1 to 9.
    fn log() -> Vec<LogOperation> {
        let mut log: Vec<LogOperation> = Vec::new();
        for index in 1..=9 {
            let previous = log
                .last()
                .map_or(OperationPosition::default(), LogOperation::position);
            let mut operation = LogOperation {
                index: OperationIndex(index),
                term: Term(1),
                running_hash: 0,
                data: "op".into(),
                attributes: None,
                is_erased: false,
                expired_operations: 0,
            };
            operation.running_hash = operation.expected_hash(previous);
            log.push(operation);
        }
        log
    }

    fn position(index: u64) -> OperationPosition {
        let at = index.checked_sub(1).map(|at| usize::try_from(at).unwrap());
        at.map_or(OperationPosition::default(), |at| log()[at].position())
    }

    fn state(base: u64, executed: u64, commit: u64) -> WalReplayItem<OperationRecord> {
        let state = ReplicatorDurableState {
            base: position(base),
            executed: position(executed),
            commit: position(commit),
            ..ReplicatorDurableState::default()
        };
        WalReplayItem::State(state.encode())
    }

    fn record(index: usize) -> WalReplayItem<OperationRecord> {
        WalReplayItem::Record(OperationRecord(log()[index - 1].clone()))
    }

    fn other(index: usize) -> WalReplayItem<OperationRecord> {
        let operation = &log()[index - 1];
        WalReplayItem::Record(OperationRecord(LogOperation {
            running_hash: 7,
            ..operation.clone()
        }))
    }

    /// The commit position and last index of a log that begins after `compacted_through` and has these records.
    fn recover(
        visits: Vec<WalReplayItem<OperationRecord>>,
        compacted_through: u64,
    ) -> anyhow::Result<(OperationPosition, u64)> {
        let mut recovering = LogRecoveryState::default();
        for visit in visits {
            recovering.visit(visit)?;
        }
        let commit = recovering.state.commit;
        let through = OperationIndex(compacted_through);
        recovering.check_ends(through, through)?;
        Ok((commit, recovering.positions.back().unwrap().position.index.0))
    }

    #[test]
    fn state_of_a_newer_version_is_not_corrupt() {
        let newer = "the replicator's state in data has format version 8, this binary reads version 7: run the binary that wrote it";
        for (version, expected) in [(0_u8, None), (7, None), (8, Some(newer))] {
            let mut recovering = LogRecoveryState::default();
            assert!(
                recovering
                    .visit(WalReplayItem::State(vec![version].into()))
                    .is_err()
            );
            let message = recovering
                .newer_version
                .map(|it| it.in_directory("data").to_string());
            assert_eq!(message.as_deref(), expected);
        }
    }

    #[test]
    fn recovery_finds_the_commit_position_and_the_end_of_the_log() {
        for (name, visits, through, (commit, last)) in [
            ("nothing", vec![], 0, (0, 0)),
            ("no state", vec![record(1), record(2)], 0, (0, 2)),
            (
                "all of it",
                vec![record(1), record(2), state(0, 1, 2), record(3)],
                0,
                (2, 3),
            ),
            (
                "its beginning is dropped, the position was known before",
                vec![state(0, 1, 2), state(4, 4, 4), record(5), record(6), record(7)],
                4,
                (4, 7),
            ),
            (
                "its beginning is dropped, the position was known later",
                vec![
                    state(0, 1, 2),
                    record(5),
                    record(6),
                    state(0, 2, 5),
                    state(4, 5, 6),
                    record(7),
                ],
                4,
                (6, 7),
            ),
            (
                "its beginning is dropped, the position was known only after later operations were committed",
                vec![
                    state(0, 1, 2),
                    record(5),
                    record(6),
                    record(7),
                    state(0, 2, 7),
                    record(8),
                    state(4, 7, 8),
                ],
                4,
                (8, 8),
            ),
            (
                "the process died before the beginning was dropped",
                vec![record(1), record(2), record(3), state(2, 3, 3)],
                0,
                (3, 3),
            ),
            (
                "the process died before a later beginning was",
                vec![record(5), state(4, 5, 5), record(6), state(5, 6, 6)],
                4,
                (6, 6),
            ),
            ("all is dropped", vec![state(0, 3, 3), state(5, 5, 5)], 5, (5, 5)),
            (
                "a snapshot was restored",
                vec![
                    record(1),
                    record(2),
                    state(0, 1, 1),
                    WalReplayItem::Truncate(OperationIndex(2)),
                    state(7, 7, 7),
                ],
                0,
                (7, 7),
            ),
            (
                "a snapshot was restored and followed",
                vec![
                    state(0, 1, 1),
                    state(7, 7, 7),
                    record(8),
                    record(9),
                    state(7, 8, 8),
                ],
                7,
                (8, 9),
            ),
            (
                "a tail was replaced where the log begins",
                vec![
                    other(5),
                    WalReplayItem::Truncate(OperationIndex(5)),
                    record(5),
                    state(4, 4, 4),
                ],
                4,
                (4, 5),
            ),
        ] {
            assert_eq!(
                recover(visits, through).unwrap(),
                (position(commit), last),
                "{name}"
            );
        }
    }

    /// The operation with attributes that follows `previous`.
    fn follows_at(
        previous: OperationPosition,
        time: u64,
        continues: bool,
        data: &'static str,
    ) -> LogOperation {
        let mut attributes = OperationAttributes {
            envelope: EncodedSubjectAndHeaders::new("orders/42", [("type", "paid")]).unwrap(),
            time: UnixMicros(time),
            submitter: SubmitterIdentity::new("cn:billing".into()).unwrap(),
            continues,
            hash: 0,
        };
        attributes.hash = attributes.expected_hash(previous.attributes_hash);
        let mut operation = LogOperation {
            index: previous.index + 1,
            term: Term(1),
            running_hash: 0,
            data: data.into(),
            attributes: Some(attributes),
            is_erased: false,
            expired_operations: 0,
        };
        operation.running_hash = operation.expected_hash(previous);
        operation
    }

    #[test]
    fn attributes_are_checked() {
        let first = follows_at(OperationPosition::default(), 10, false, "op");
        let mut altered = follows_at(first.position(), 10, false, "op");
        altered.attributes.as_mut().unwrap().continues = true;
        for (second, is_valid) in [
            (follows_at(first.position(), 10, false, "op"), true),
            (follows_at(first.position(), 9, false, "op"), false),
            (log()[1].clone(), false),
            (altered, false),
        ] {
            let visits =
                [first.clone(), second].map(|operation| WalReplayItem::Record(OperationRecord(operation)));
            assert_eq!(recover(visits.into(), 0).is_ok(), is_valid);
        }
    }

    #[test]
    fn inconsistent_logs_are_refused() {
        for (name, visits, through) in [
            ("a gap", vec![record(1), record(3)], 0),
            ("a hash that does not fit", vec![record(1), other(2)], 0),
            ("it begins in the middle", vec![record(5), record(6)], 4),
            ("it begins with something else", vec![other(5), state(4, 4, 4)], 4),
            (
                "it begins with something else again",
                vec![state(4, 4, 4), other(5)],
                4,
            ),
            (
                "the state does not contain the beginning",
                vec![state(2, 2, 2)],
                4,
            ),
            ("commit beyond the end", vec![record(1), state(0, 0, 2)], 0),
            ("commit beyond the dropped operations", vec![state(4, 4, 6)], 4),
            (
                "commit goes back",
                vec![record(1), record(2), state(0, 0, 2), state(0, 0, 1)],
                0,
            ),
            ("the beginning goes back", vec![state(4, 4, 4), state(2, 4, 4)], 4),
            ("executed beyond commit", vec![record(1), state(0, 1, 0)], 0),
            (
                "begins beyond executed",
                vec![record(1), record(2), state(2, 1, 2)],
                0,
            ),
            (
                "a truncation of committed operations",
                vec![
                    record(1),
                    state(0, 0, 1),
                    WalReplayItem::Truncate(OperationIndex(1)),
                ],
                0,
            ),
        ] {
            let problem = recover(visits, through).err();
            assert!(
                problem.is_some_and(|problem| !problem.to_string().contains('\n')),
                "{name}"
            );
        }
    }
}
