//! Decides where a replicator continues, by comparing its log with the node's.

use raftlog_application::entry::LogEntry;
use raftlog_model::ids::{LogIndex, OperationIndex};
use raftlog_model::lineage::RecoverySourceCluster;
use raftlog_raft::log::LastCompactedEntryInfo;
use raftlog_replicate_log::LogOperation;

use super::feeding::FeedWindow;
use super::read_back::ReadBack;
use super::restoring::SnapshotRestore;
use super::{FeedPhase, FeedStep, FeedView, ReplicatorFeed};
use crate::api::{
    ExecutorSnapshotDescriptor, OperationPosition, ReplicatorPosition, ReplicatorStartAction, ToReplicator,
};

/// Why it is not decided where the replicator continues.
enum StartObstacle {
    /// This entry has to be read back from disk first.
    Unread(LogIndex),
    /// The replicator has committed another operation at this position than the cluster.
    Diverged(OperationPosition),
    /// The replicator lacks compacted operations, and no usable snapshot covers them.
    NoSnapshot,
    /// The replicator keeps all operations, and a snapshot would leave a gap in them.
    Gap,
}

/// The result of comparing a position in the replicator's log with the node's.
enum LogPositionMatch {
    Equal,
    Different,
    /// This entry has to be read back from disk first.
    Unread(LogIndex),
    /// The node's log begins after it.
    Compacted,
}

impl ReplicatorFeed {
    /// Tells the replicator where it continues, or closes the stream if it cannot.
    pub(super) fn compare(&mut self, mut view: FeedView<'_>, steps: &mut Vec<FeedStep>) {
        let FeedPhase::Comparing {
            position,
            was_told_to_wait,
        } = self.state
        else {
            return;
        };
        if !self.is_own_cluster(&position, view.parent()) {
            let why = format!(
                "the replicator's data belongs to cluster {}, this node to cluster {}; give it the right folder or, if you can lose the \
                 other cluster's history, an empty folder; keep the old one, which may be the only copy of that history",
                position.cluster_id.map_or_else(String::new, |id| id.to_string()),
                self.cluster
            );
            self.is_unusable = true;
            return self.close(why, steps);
        }
        if self.begin_copy(&position, view, steps) {
            return;
        }
        // A snapshot must not replace the log of a replicator that keeps all operations. If its executor needs one, the log gets there
        // first.
        let newest = view.snapshot.map(|(_, contents)| contents.position.index);
        let needed = position.lacking_operation.unwrap_or(position.executed.index + 1);
        let is_covered = newest.is_some_and(|newest| newest >= needed);
        let asked_for = std::mem::replace(&mut self.lacking_operation, position.lacking_operation);
        if position.lacking_operation.is_some() && !is_covered && asked_for != position.lacking_operation {
            self.expect_leaders_snapshot();
        }
        self.awaits_leaders_snapshot = position.awaits_snapshot && !self.has_newest_snapshot;
        let gets_newest = position.awaits_snapshot && self.has_newest_snapshot && is_covered;
        let snapshot_follows = gets_newest || self.awaits_leaders_snapshot;
        let needs_state = position.needs_state || gets_newest;
        self.restores_at =
            newest.filter(|&newest| needs_state && self.keeps_history && newest > position.commit.index);
        let needs_state = needs_state && self.restores_at.is_none();
        if !needs_state {
            view.snapshot = view.first_snapshot.or(view.snapshot);
        }
        match find_start(
            &ReplicatorPosition {
                needs_state,
                ..position
            },
            self.keeps_history,
            view,
            &self.read_back,
        ) {
            Ok(ReplicatorStartAction::WaitUntil(_)) if was_told_to_wait => {}
            Ok(action) => self.start(position, action, snapshot_follows, view, steps),
            Err(StartObstacle::Unread(index)) => steps.extend(self.read_back.request(index, index)),
            Err(StartObstacle::Diverged(position)) => {
                let why = describe_divergence(position, view, &self.read_back);
                self.close(why, steps);
            }
            Err(StartObstacle::Gap) => {
                let why = format!(
                    "its replicator keeps all operations and has those up to index {}, but this node's log begins with index {}: \
                     they may be the only copy; if you can lose them, start the replicator with an empty directory, or replace this member \
                     with 'raftctl member replace NODE'; keep the old directory",
                    position.commit.index,
                    view.start.operation_index + 1
                );
                self.gap = Some(why.clone());
                self.close(why, steps);
            }
            Err(StartObstacle::NoSnapshot) => {
                let why = "it lacks operations that this node's log no longer holds, and the snapshots that do are damaged, or of \
                           another member's log; if you can lose the operations that no other member has, replace this member with \
                           'raftctl member replace NODE'";
                self.close(why.to_owned(), steps);
            }
        }
    }

    /// Whether the replicator's data belong to this cluster, or to the cluster that this cluster was recovered from and to no later
    /// operation than the last that both share.
    pub(crate) fn is_own_cluster(
        &self,
        position: &ReplicatorPosition,
        parent: Option<RecoverySourceCluster>,
    ) -> bool {
        let shared = parent.filter(|parent| position.commit.index <= parent.operation_index);
        position.cluster_id.is_none_or(|cluster| {
            cluster == self.cluster || shared.is_some_and(|parent| parent.cluster == cluster)
        })
    }

    fn start(
        &mut self,
        position: ReplicatorPosition,
        action: ReplicatorStartAction,
        snapshot_follows: bool,
        view: FeedView<'_>,
        steps: &mut Vec<FeedStep>,
    ) {
        let commit = view.committed();
        self.gap = None;
        self.state = match (action, view.snapshot) {
            (ReplicatorStartAction::WaitUntil(_), _) => FeedPhase::Comparing {
                // A replicator that hears that no snapshot follows stops awaiting one, and would reject a later one.
                position: ReplicatorPosition {
                    awaits_snapshot: position.awaits_snapshot
                        && (snapshot_follows || position.lacking_operation.is_some()),
                    ..position
                },
                was_told_to_wait: true,
            },
            (ReplicatorStartAction::Restore(_), Some((last, contents))) => {
                if contents.position.index > position.commit.index {
                    self.base = contents.position;
                }
                FeedPhase::Restoring(SnapshotRestore::new(last, contents))
            }
            (ReplicatorStartAction::Restore(_), None) => {
                unreachable!("only an existing snapshot is restored")
            }
            (ReplicatorStartAction::BeginAfter(_), _) => {
                unreachable!("only a copy begins without a snapshot")
            }
            (ReplicatorStartAction::ResumeFrom(next), _) => {
                let from = entry_to_feed(next - 1, view, &self.read_back);
                FeedPhase::Feeding(FeedWindow::after(next - 1, from))
            }
        };
        if matches!(action, ReplicatorStartAction::Restore(_)) && !snapshot_follows {
            self.restores_at = None;
        }
        if !matches!(action, ReplicatorStartAction::WaitUntil(_)) {
            // These entries were read to compare positions, and need not be the next to feed.
            self.read_back.clear();
        }
        self.send_feature_level(view, steps);
        steps.push(FeedStep::Send(ToReplicator::Start {
            action,
            commit,
            attributes_from: view.log.state().committed_attributes_from(),
            snapshot_follows,
            new_member_after: OperationIndex(0),
        }));
    }
}

fn find_start(
    position: &ReplicatorPosition,
    keeps_history: bool,
    view: FeedView<'_>,
    read_back: &ReadBack,
) -> Result<ReplicatorStartAction, StartObstacle> {
    let commit = position.commit;
    if position.needs_state {
        return match view.snapshot {
            // This member is new, and its replicator has kept its data. The leader will send it a snapshot first.
            None if commit.index > view.last_persisted() => {
                Ok(ReplicatorStartAction::WaitUntil(commit.index))
            }
            // This member's snapshot ends before the replicator's log begins. The leader has to send a newer
            // snapshot.
            Some((_, contents)) if contents.position.index < position.log_begins_after() => {
                Ok(ReplicatorStartAction::WaitUntil(commit.index))
            }
            _ => restore(view),
        };
    }
    if commit.index > view.last_persisted() {
        return Ok(ReplicatorStartAction::WaitUntil(commit.index));
    }
    match compare_position(commit, view, read_back) {
        LogPositionMatch::Equal => Ok(ReplicatorStartAction::ResumeFrom(commit.index + 1)),
        LogPositionMatch::Compacted if keeps_history && commit.index > position.log_begins_after() => {
            Err(StartObstacle::Gap)
        }
        LogPositionMatch::Compacted => restore(view),
        LogPositionMatch::Unread(index) => Err(StartObstacle::Unread(index)),
        LogPositionMatch::Different if commit.index <= view.committed() => {
            Err(StartObstacle::Diverged(commit))
        }
        // This node's log has another, uncommitted entry there, which the leader will replace.
        LogPositionMatch::Different => Ok(ReplicatorStartAction::WaitUntil(commit.index)),
    }
}

fn restore(view: FeedView<'_>) -> Result<ReplicatorStartAction, StartObstacle> {
    let (_, contents) = view.snapshot.ok_or(StartObstacle::NoSnapshot)?;
    Ok(ReplicatorStartAction::Restore(ExecutorSnapshotDescriptor {
        position: contents.position,
        size: contents.state_bytes,
    }))
}

fn compare_position(
    position: OperationPosition,
    view: FeedView<'_>,
    read_back: &ReadBack,
) -> LogPositionMatch {
    if position.index < view.start.operation_index {
        return LogPositionMatch::Compacted;
    }
    let is_equal = match known_end(position.index, view) {
        // The running hash includes the term.
        Some(end) => position.running_hash == end.running_hash,
        None => match entry_with(position.index, view, read_back) {
            Ok(entry) => entry.and_then(|entry| position_in(entry, position.index)) == Some(position),
            Err(index) => return LogPositionMatch::Unread(index),
        },
    };
    if is_equal {
        LogPositionMatch::Equal
    } else {
        LogPositionMatch::Different
    }
}

/// The base or the start of the log, if `operation` is the last operation that it covers.
fn known_end(operation: OperationIndex, view: FeedView<'_>) -> Option<LastCompactedEntryInfo> {
    let ends = [*view.log.base(), view.start];
    ends.into_iter().find(|end| end.operation_index == operation)
}

/// The entry with an operation after the start of the log; `None` beyond its end. The error is an entry to read back first.
fn entry_with<'a>(
    operation: OperationIndex,
    view: FeedView<'a>,
    read_back: &'a ReadBack,
) -> Result<Option<&'a LogEntry>, LogIndex> {
    let base = view.log.base();
    if operation <= base.operation_index {
        let found = read_back.search(operation, view.start.position.index, base.position.index);
        return found.map(Some);
    }
    let Some(index) = view.log.log_index_of(operation) else {
        return Ok(None);
    };
    let entry = view.log.entry(index).or_else(|| read_back.entry(index));
    entry.map(Some).ok_or(index)
}

/// The entry from which the feed searches for the operation after `agreed`. Both logs were found to be equal up to `agreed`.
fn entry_to_feed(agreed: OperationIndex, view: FeedView<'_>, read_back: &ReadBack) -> LogIndex {
    let base = view.log.base();
    if agreed >= base.operation_index {
        return base.position.index + 1;
    }
    let found = read_back.search(agreed, view.start.position.index, base.position.index);
    found.map_or(view.start.position.index + 1, |entry| entry.log_index)
}

/// The position of an operation of that entry.
fn position_in(entry: &LogEntry, index: OperationIndex) -> Option<OperationPosition> {
    let mut operations = Vec::new();
    LogOperation::extend_from(&mut operations, &entry.operations());
    operations
        .iter()
        .find(|operation| operation.index == index)
        .map(LogOperation::position)
}

/// The reason for closing the stream to a replicator that has committed another operation at this position than the cluster.
fn describe_divergence(position: OperationPosition, view: FeedView<'_>, read_back: &ReadBack) -> String {
    let index = position.index;
    let entry = entry_with(index, view, read_back).ok().flatten();
    let end = known_end(index, view).unwrap_or(*view.log.base());
    let (name, theirs, own) = match entry.and_then(|entry| position_in(entry, index)) {
        Some(own) if own.running_hash == position.running_hash => {
            ("attributes", position.attributes_hash, own.attributes_hash)
        }
        Some(own) => ("running", position.running_hash, own.running_hash),
        None => ("running", position.running_hash, end.running_hash),
    };
    format!(
        "the replicator has executed or may execute other operations up to index {index} than the cluster committed: its \
         {name} hash there is {theirs:016x}, this node's {own:016x}; 'raftctl verify' names the first operation \
         that differs; if you can lose the history and parked operations that only this replicator has, and repeat its executions, move \
         its data folder away so that it receives the operations again; keep that folder, which may be the only copy of the history"
    )
}
