//! Members that catch up with this leader: new members, and members that were away. They need entries that this leader would compact
//! meanwhile, and then they would start from one snapshot after another. So the leader keeps its log back to the snapshot that a member is
//! receiving, and after that back to the last entry that the member holds, until it has caught up.
//!
//! The log's budget is the limit: once the log is nearly full, it is compacted, and the member gets a newer snapshot. Nor is the log kept
//! for a member that does not respond or makes no progress.

use std::collections::BTreeMap;
use std::time::Duration;

use raftlog_application::RaftReplica;
use raftlog_model::ids::{LogIndex, MemberId};
use raftlog_raft::FollowerProgress;
use raftlog_time::MonotonicTime;

use crate::snapshot::sender::{SnapshotSendProgress, SnapshotSender};

/// The log is not kept for a member that has not responded for this long.
const UNRESPONSIVE_MAX: Duration = Duration::from_secs(30);
/// With long election timeouts, members respond rarely. They may then be unresponsive for this many timeouts, if that is longer.
const UNRESPONSIVE_TIMEOUTS_MAX: u32 = 3;
/// The log is not kept for a member that responds, but has received nothing for this long.
const STALL_MAX: Duration = Duration::from_mins(10);
/// The members' progress is checked this often, and before the log is compacted.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct FollowerCatchUpTracker {
    members: BTreeMap<MemberId, LogRetentionHold>,
    next_check: MonotonicTime,
    /// The log would be compacted up to this entry if no member needed it.
    held_back: Option<LogIndex>,
}

/// The part of the log that a member needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct LogRetentionHold {
    position: CatchUpPosition,
    /// When the member last made progress.
    since: MonotonicTime,
    /// Whether the log is kept for it.
    is_kept: bool,
}

/// The progress of a member that catches up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct CatchUpPosition {
    /// It needs the entries after this entry.
    after: LogIndex,
    phase: CatchUpPhase,
}

/// The data that a member receives, in the order in which it gets them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum CatchUpPhase {
    /// A snapshot, of which it has this many bytes.
    Snapshot(u64),
    Entries,
}

/// The observed state of a member.
enum CatchUpObservation {
    At(CatchUpPosition),
    /// The member may resume from its last position.
    Unknown,
    /// It needs nothing that the log would lose.
    NeedsNothing,
}

impl FollowerCatchUpTracker {
    /// Checks the progress of all members if that is due.
    pub(super) fn check(&mut self, now: MonotonicTime, raft: &RaftReplica, sender: &mut SnapshotSender) {
        if now >= self.next_check {
            sender.end_unrequested(now, unresponsive_max(raft));
            self.check_now(now, raft, sender);
        }
    }

    pub(super) fn check_now(&mut self, now: MonotonicTime, raft: &RaftReplica, sender: &SnapshotSender) {
        self.next_check = now + CHECK_INTERVAL;
        let base = raft.log().base().position.index;
        let mut members = BTreeMap::new();
        // Only a leader knows any progress.
        for (id, progress) in raft.progress() {
            let before = self.members.get(&id).copied();
            let need = match (
                observe_member(now, raft, id, progress, sender.progress(id)),
                before,
            ) {
                (CatchUpObservation::At(position), Some(before)) if position <= before.position => before,
                (CatchUpObservation::At(position), _) => LogRetentionHold {
                    position,
                    since: now,
                    is_kept: true,
                },
                (CatchUpObservation::Unknown, Some(before)) => before,
                (CatchUpObservation::Unknown, None) | (CatchUpObservation::NeedsNothing, _) => continue,
            };
            let responses = now < progress.acknowledged.at + unresponsive_max(raft);
            let is_kept = responses && now < need.since + STALL_MAX;
            // A member that needs entries before the base gets a snapshot instead.
            if need.position.after >= base {
                members.insert(id, LogRetentionHold { is_kept, ..need });
            }
        }
        self.members = members;
    }

    /// The members for which the log is kept, each with the last entry that it does not need.
    fn kept(&self) -> impl Iterator<Item = (MemberId, LogIndex)> {
        let kept = self.members.iter().filter(|(_, need)| need.is_kept);
        kept.map(|(&id, need)| (id, need.position.after))
    }

    /// Members need the entries after this entry.
    pub(super) fn needed_after(&self) -> Option<LogIndex> {
        self.kept().map(|(_, after)| after).min()
    }

    /// Whether the log is kept for that member.
    pub(super) fn is_kept_for(&self, member: MemberId) -> bool {
        self.members.get(&member).is_some_and(|need| need.is_kept)
    }

    /// Records up to which entry the log would be compacted if no member needed it.
    pub(super) fn hold_back(&mut self, through: Option<LogIndex>) {
        self.held_back = through;
    }

    /// Number of entries that would be compacted if that member did not need them.
    pub(super) fn held_back_for(&self, member: MemberId) -> u64 {
        let kept = self.kept().find(|(id, _)| *id == member);
        let held_back = self.held_back.zip(kept);
        held_back.map_or(0, |(through, (_, after))| through.since(after))
    }

    /// The members for which the log is kept, and which still need this entry or an earlier entry.
    pub(super) fn members_before(&self, entry: LogIndex) -> Vec<MemberId> {
        let before = self.kept().filter(|(_, after)| *after < entry);
        before.map(|(id, _)| id).collect()
    }
}

/// The time after which an unresponsive member no longer blocks compaction.
fn unresponsive_max(raft: &RaftReplica) -> Duration {
    UNRESPONSIVE_MAX.max(raft.config().election_timeout_max * UNRESPONSIVE_TIMEOUTS_MAX)
}

fn observe_member(
    now: MonotonicTime,
    raft: &RaftReplica,
    id: MemberId,
    progress: &FollowerProgress,
    sending: Option<SnapshotSendProgress>,
) -> CatchUpObservation {
    match sending {
        _ if raft.sends_history_to(id) => CatchUpObservation::NeedsNothing,
        Some(SnapshotSendProgress::Rejected) => CatchUpObservation::NeedsNothing,
        Some(SnapshotSendProgress::InProgress { last, received }) => {
            CatchUpObservation::At(CatchUpPosition {
                after: last.max(progress.match_index),
                phase: CatchUpPhase::Snapshot(received),
            })
        }
        None if raft.is_caught_up(now, id) || raft.has_full_log(id) => CatchUpObservation::NeedsNothing,
        // The member has just installed a snapshot, or is about to be offered a snapshot.
        None if progress.needs_snapshot() => CatchUpObservation::Unknown,
        None if progress.match_index > LogIndex(0) => CatchUpObservation::At(CatchUpPosition {
            after: progress.match_index,
            phase: CatchUpPhase::Entries,
        }),
        // Either this leader or the member is new, so the member may need the whole log.
        None if !progress.has_responded() => CatchUpObservation::At(CatchUpPosition {
            after: raft.log().base().position.index,
            phase: CatchUpPhase::Snapshot(0),
        }),
        None => CatchUpObservation::Unknown,
    }
}
