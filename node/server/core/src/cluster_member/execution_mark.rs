//! The execution mark: where only the leader's replicator executes, the leader records in the log how far it has executed, so that the
//! next leader's replicator continues after it. The same entry records the changes of the parked set.

use std::time::Duration;

use anyhow::ensure;
use raftlog_application::{OwnEntry, RaftReplica};
use raftlog_model::ids::OperationIndex;
use raftlog_model::parked::ParkedOperationSet;
use raftlog_replicate_log::proposal::{ProposalOutcome, Proposer};
use raftlog_time::MonotonicTime;

use super::replicator::ReplicatorLink;
use super::{JoinedNodeCore, feed_view};
use crate::api::NodeOutput;

/// The minimum time between two marks. Each is one entry that covers everything executed since the last.
const MARK_INTERVAL: Duration = Duration::from_millis(100);
/// On full disks, a mark that only records progress waits this much longer, because it takes space that elections need.
const FULL_DISK_MARK_DELAY: Duration = Duration::from_secs(10);

impl ReplicatorLink {
    /// The last operation that this leader's replicator has executed, if a mark may record it now. Its progress depends on one parked set,
    /// so the proposal with that set has to be the latest, which has this number.
    fn markable(&self, raft: &RaftReplica, parking_proposal: u64) -> Option<OperationIndex> {
        let is_consistent = self.feed.reported_progress().parking_proposal == parking_proposal;
        self.feed
            .executed_as_leader(feed_view(raft))
            .filter(|_| is_consistent && !raft.is_marking_execution())
    }

    /// The next mark, if there is anything to record.
    fn next_mark(&self, raft: &RaftReplica) -> Option<NextMark> {
        let epoch = self.feed.executor_epoch()?;
        let through = self.markable(raft, self.proposals.last_number(Proposer::Executor, epoch))?;
        if self.proposals.held(Proposer::Executor, epoch).is_some() {
            return Some(NextMark::WithParkedSet);
        }
        (through > raft.execution_mark()).then_some(NextMark::Progress(through))
    }

    pub(super) fn mark_deadline(&self, raft: &RaftReplica) -> MonotonicTime {
        match self.next_mark(raft) {
            None => MonotonicTime::NEVER,
            Some(NextMark::Progress(_)) if raft.writes_into_reserves() => {
                self.mark_not_before + FULL_DISK_MARK_DELAY
            }
            Some(_) => self.mark_not_before,
        }
    }
}

enum NextMark {
    /// The executor's proposal is held.
    WithParkedSet,
    /// The log has the executor's parked set, and lacks its progress up to this operation.
    Progress(OperationIndex),
}

impl JoinedNodeCore {
    pub(super) fn check_parked(&self, set: &ParkedOperationSet) -> anyhow::Result<()> {
        let last = set.last();
        let committed = feed_view(&self.raft).committed();
        ensure!(
            last <= committed,
            "the replicator has parked operation {last}, but the commit index is {committed}"
        );
        Ok(())
    }

    /// A parked set is never rejected: it is held until the next mark is due, and the progress names its proposal.
    pub(super) fn append_parked(
        &mut self,
        now: MonotonicTime,
        set: &ParkedOperationSet,
        number: u64,
    ) -> Option<ProposalOutcome> {
        let through = self.replicator.markable(&self.raft, number)?;
        (now >= self.replicator.mark_not_before && self.append_mark(now, through, Some(set)))
            .then_some(ProposalOutcome::Committed)
    }

    /// Appends a mark if one is due. Returns whether it did.
    pub(super) fn poll_mark(&mut self, now: MonotonicTime, outputs: &mut Vec<NodeOutput>) -> bool {
        self.poll_proposals(now, Proposer::Executor, outputs)
            || now >= self.replicator.mark_deadline(&self.raft) && self.mark_progress(now)
    }

    /// Appends a mark now, if there is anything to record.
    pub(super) fn mark_at_once(&mut self, now: MonotonicTime, outputs: &mut Vec<NodeOutput>) {
        self.replicator.mark_not_before = now;
        if !self.poll_proposals(now, Proposer::Executor, outputs) {
            self.mark_progress(now);
        }
    }

    fn mark_progress(&mut self, now: MonotonicTime) -> bool {
        match self.replicator.next_mark(&self.raft) {
            Some(NextMark::Progress(through)) => self.append_mark(now, through, None),
            Some(NextMark::WithParkedSet) | None => false,
        }
    }

    fn append_mark(
        &mut self,
        now: MonotonicTime,
        through: OperationIndex,
        parked: Option<&ParkedOperationSet>,
    ) -> bool {
        let is_marked = self
            .raft
            .append_own(now, OwnEntry::Mark { through, parked })
            .is_ok();
        if is_marked {
            self.replicator.mark_not_before = now + MARK_INTERVAL;
        }
        is_marked
    }
}
