//! Decides where a replicator continues, by comparing its log with the node's.

use raftlog_raft::entry::Entry;
use raftlog_raft::ids::{LogIndex, OperationIndex};
use raftlog_raft::planted::Bug;
use replicate_log::Operation;

use super::feeding::Feeding;
use super::read_back::ReadBack;
use super::restoring::Restoring;
use super::{Feed, State, Step, View};
use crate::api::{OperationPosition, Position, StartAction, StateSnapshot, ToReplicator};

/// Why it is not decided where the replicator continues.
enum Obstacle {
    /// This entry has to be read back from disk first.
    Unread(LogIndex),
    /// The replicator has committed another operation at this place than the cluster.
    Differs(OperationPosition),
    /// The replicator lacks compacted operations, and no usable snapshot covers them.
    NoSnapshot,
}

/// The result of comparing a place in the replicator's log with the node's.
enum Comparison {
    Equal,
    Different,
    /// This entry has to be read back from disk first.
    Unread(LogIndex),
    /// The node's log begins after it.
    Compacted,
}

impl Feed {
    /// Tells the replicator where it continues, or closes the stream if it cannot.
    pub(super) fn compare(&mut self, view: View<'_>, steps: &mut Vec<Step>) {
        let State::Comparing {
            position,
            was_told_to_wait,
        } = self.state
        else {
            return;
        };
        if !self.is_own_cluster(&position, view) {
            let why = format!(
                "the replicator's data belongs to cluster {}, this node to cluster {}; give it the right folder or an empty folder",
                position.cluster_id.map_or_else(String::new, |id| id.to_string()),
                self.cluster
            );
            return self.close(why, steps);
        }
        match find_start(&position, view, &self.read_back) {
            Ok(StartAction::WaitUntil(_)) if was_told_to_wait => {}
            Ok(action) => self.start(position, action, view, steps),
            Err(Obstacle::Unread(index)) => steps.extend(self.read_back.request(index, index)),
            Err(Obstacle::Differs(place)) => {
                let why = difference(place, view, &self.read_back);
                self.close(why, steps);
            }
            Err(Obstacle::NoSnapshot) => {
                let why = "it lacks operations that this node's log no longer holds, and the snapshots that do are damaged, or of \
                           another member's log; replace this member with 'raftctl member replace'";
                self.close(why.to_owned(), steps);
            }
        }
    }

    /// Whether the replicator's data belong to this cluster, or to the cluster that this cluster was recovered from and to no later
    /// operation than the last that both share.
    fn is_own_cluster(&self, position: &Position, view: View<'_>) -> bool {
        let parent = view.log.replicated_state().parent;
        let shared = parent.filter(|parent| position.commit.index <= parent.operation_index);
        position.cluster_id.is_none_or(|cluster| {
            cluster == self.cluster || shared.is_some_and(|parent| parent.cluster == cluster)
        })
    }

    fn start(&mut self, position: Position, action: StartAction, view: View<'_>, steps: &mut Vec<Step>) {
        let commit = view.committed();
        self.state = match (action, view.snapshot) {
            (StartAction::WaitUntil(_), _) => State::Comparing {
                position,
                was_told_to_wait: true,
            },
            (StartAction::Restore(_), Some((last, contents))) => {
                State::Restoring(Restoring::new(last, contents))
            }
            (StartAction::Restore(_), None) => unreachable!("only an existing snapshot is restored"),
            (StartAction::CutTo(index), _) => State::Feeding(Feeding::after(index, commit)),
            (StartAction::ResumeFrom(next), _) => State::Feeding(Feeding::after(next - 1, commit)),
        };
        if !matches!(action, StartAction::WaitUntil(_)) {
            // These entries were read to compare places, and need not be the next to feed.
            self.read_back.clear();
        }
        steps.push(Step::Send(ToReplicator::Start {
            action,
            commit,
            attributes_from: view.log.committed_attributes_from(),
        }));
    }
}

fn find_start(position: &Position, view: View<'_>, read_back: &ReadBack) -> Result<StartAction, Obstacle> {
    let Position { last, commit, .. } = *position;
    if position.needs_state {
        return match view.snapshot {
            // A new member next to an old replicator: the leader will send it a snapshot first.
            None if commit.index > view.held() => Ok(StartAction::WaitUntil(commit.index)),
            // The same, but the member has a snapshot that ends before the replicator's log begins: the leader has to send a newer
            // snapshot.
            Some((_, contents)) if contents.place.index < position.log_begins_after() => {
                Ok(StartAction::WaitUntil(commit.index))
            }
            _ => restore(view),
        };
    }
    if last.index <= view.held() {
        match compare_place(last, view, read_back) {
            Comparison::Equal => return Ok(StartAction::ResumeFrom(last.index + 1)),
            Comparison::Compacted => return restore(view),
            Comparison::Unread(index) => return Err(Obstacle::Unread(index)),
            Comparison::Different => {}
        }
    }
    if commit.index > view.held() {
        if view.planted.has(Bug::CutBelowCommit) {
            return Ok(StartAction::CutTo(view.held()));
        }
        return Ok(StartAction::WaitUntil(commit.index));
    }
    match compare_place(commit, view, read_back) {
        Comparison::Equal => return Ok(StartAction::CutTo(commit.index)),
        Comparison::Compacted => return restore(view),
        Comparison::Unread(index) => return Err(Obstacle::Unread(index)),
        Comparison::Different => {}
    }
    if commit.index <= view.committed() {
        return Err(Obstacle::Differs(commit));
    }
    // This node's log has another, uncommitted entry there, which the leader will replace.
    Ok(StartAction::WaitUntil(commit.index))
}

fn restore(view: View<'_>) -> Result<StartAction, Obstacle> {
    let (_, contents) = view.snapshot.ok_or(Obstacle::NoSnapshot)?;
    Ok(StartAction::Restore(StateSnapshot {
        place: contents.place,
        size: contents.state_bytes,
    }))
}

fn compare_place(place: OperationPosition, view: View<'_>, read_back: &ReadBack) -> Comparison {
    let base = view.log.base();
    if place.index < base.operation_index {
        return Comparison::Compacted;
    }
    if place.index == base.operation_index {
        // The running hash includes the term.
        return if place.running_hash == base.running_hash {
            Comparison::Equal
        } else {
            Comparison::Different
        };
    }
    let Some(index) = view.log.log_index_of(place.index) else {
        return Comparison::Different;
    };
    match view.log.entry(index).or_else(|| read_back.entry(index)) {
        Some(entry) if place_in(entry, place.index) == Some(place) => Comparison::Equal,
        Some(_) => Comparison::Different,
        None => Comparison::Unread(index),
    }
}

/// The place of an operation of that entry.
fn place_in(entry: &Entry, index: OperationIndex) -> Option<OperationPosition> {
    let mut operations = Vec::new();
    Operation::extend_from(&mut operations, entry);
    operations
        .iter()
        .find(|operation| operation.index == index)
        .map(Operation::place)
}

/// The reason for closing the stream to a replicator that has committed another operation at this place than the cluster.
fn difference(place: OperationPosition, view: View<'_>, read_back: &ReadBack) -> String {
    let index = place.index;
    let entry = view
        .log
        .log_index_of(index)
        .and_then(|at| read_back.entry(at).or(view.log.entry(at)));
    let (name, theirs, own) = match entry.and_then(|entry| place_in(entry, index)) {
        Some(own) if own.running_hash == place.running_hash => {
            ("attributes", place.attributes_hash, own.attributes_hash)
        }
        Some(own) => ("running", place.running_hash, own.running_hash),
        None => ("running", place.running_hash, view.log.base().running_hash),
    };
    format!(
        "the replicator has executed or may execute other operations up to index {index} than the cluster committed: its \
         {name} hash there is {theirs:016x}, this node's {own:016x}; 'raftctl verify' names the first operation \
         that differs; empty its data folder so that it receives the operations again"
    )
}
