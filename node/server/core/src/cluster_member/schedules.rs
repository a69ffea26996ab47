//! Appends the firings that the replicator proposes, and derives the status of schedules from its batches.

use std::time::Duration;

use raftlog_application::OwnEntry;
use raftlog_model::ids::Term;
use raftlog_proto::v1::{self, ScheduleWalkObstacle};
use raftlog_replicate_log::proposal::{AppendRejection, ProposalOutcome, Proposer};
use raftlog_replicate_log::schedule_batch::DueScheduleBatch;
use raftlog_time::{MonotonicTime, UnixMicros};

use super::JoinedNodeCore;
use crate::api::{NodeOutput, ScheduleFiringCounts};
use crate::notice::NodeDiagnosticNotice;

/// A replicator that walks sends its batches more often than this, even if its searches time out.
const SILENCE_MAX: Duration = Duration::from_secs(5);

const SILENT: &str = "the leader's replicator does not report: check that it runs, or transfer leadership";
const NOT_INDEXED: &str =
    "the leader's replicator has not indexed the whole log: wait for it, or transfer leadership";
const UNREADABLE: &str =
    "the leader's replicator cannot read an operation: see its log, and transfer leadership";
const NO_NEXT_TIME: &str = "the leader does not know the time zone or the expression of a due series, which waits: upgrade the leader \
                            or transfer leadership; 'raftctl schedule list' shows the series as overdue";
const BLOCKED: &str = "the leader cannot append now: check the members' disks, and that a majority keeps up";
const HAS_CAP: &str = "the leader's replicator has a cap, and a schedule whose setting it has dropped never fires: start all \
                       replicators without a cap, and set missing schedules again";

#[derive(Debug, Default)]
pub(super) struct ScheduleFiringMonitor {
    pub(super) counts: ScheduleFiringCounts,
    last_batch: Option<ScheduleWalkReport>,
}

/// The state of the walk when a batch arrived.
#[derive(Debug, Clone, Copy)]
struct ScheduleWalkReport {
    term: Term,
    arrived: MonotonicTime,
    log_time: UnixMicros,
    reached_time: UnixMicros,
    obstacle: ScheduleWalkObstacle,
    /// The replicator drops no operation.
    keeps_history: bool,
    /// Why the node could not append the schedules at `reached_time`.
    rejection: Option<AppendRejection>,
}

impl JoinedNodeCore {
    pub(super) fn append_firings(
        &mut self,
        now: MonotonicTime,
        batch: &DueScheduleBatch,
        outputs: &mut Vec<NodeOutput>,
    ) -> ProposalOutcome {
        let outcome = self.append_batch(now, batch);
        let time = self.raft.next_time(now);
        let earlier = self.last_walk_report();
        let reached_time = batch
            .reached_time
            .or(earlier.map(|report| report.reached_time))
            .unwrap_or(time);
        let without_progress = earlier.filter(|report| report.reached_time == reached_time);
        let earlier_rejection = without_progress.and_then(|report| report.rejection);
        let replicator = self.replicator.machine.replicator_status(&self.replicator.feed);
        if !replicator.retain_all && earlier.is_none_or(|report| report.keeps_history) {
            outputs.push(NodeOutput::Notice(NodeDiagnosticNotice::Warning {
                node: self.raft.config().node,
                what: format!("may lose schedules, because {HAS_CAP}"),
            }));
        }
        if batch.obstacle == ScheduleWalkObstacle::NoNextTime
            && earlier.is_none_or(|report| report.obstacle != batch.obstacle)
        {
            outputs.push(NodeOutput::Notice(NodeDiagnosticNotice::Warning {
                node: self.raft.config().node,
                what: format!("is late with schedules, because {NO_NEXT_TIME}"),
            }));
        }
        self.replicator.schedules.last_batch = Some(ScheduleWalkReport {
            term: self.raft.term(),
            arrived: now,
            log_time: time,
            reached_time,
            obstacle: batch.obstacle,
            keeps_history: replicator.retain_all,
            rejection: match outcome {
                ProposalOutcome::Rejected(rejection) if !batch.firings.is_empty() => Some(rejection),
                _ => earlier_rejection.filter(|_| batch.firings.is_empty()),
            },
        });
        outcome
    }

    /// Ends at the first firing that is rejected. Going on would break the order, and let a cursor pass a pending schedule.
    fn append_batch(&mut self, now: MonotonicTime, batch: &DueScheduleBatch) -> ProposalOutcome {
        let counts = &mut self.replicator.schedules.counts;
        let read_through = batch.read_through;
        for (settled, firing) in batch.firings.iter().enumerate() {
            let is_only_marker = firing.operations.count() == 1;
            match self
                .raft
                .append_own(now, OwnEntry::Firing { firing, read_through })
            {
                Ok(()) if is_only_marker => counts.failed += 1,
                Ok(()) => counts.fired += 1,
                Err(AppendRejection::Superseded) => {}
                Err(rejection) => {
                    counts.retried_batches += 1;
                    return ProposalOutcome::ended_by(rejection, settled);
                }
            }
        }
        if let Some(cursor) = batch.cursor
            && let Err(rejection) = self
                .raft
                .append_own(now, OwnEntry::ScheduleCursor(&cursor.operation()))
        {
            return ProposalOutcome::ended_by(rejection, batch.firings.len());
        }
        ProposalOutcome::Committed
    }

    fn last_walk_report(&self) -> Option<ScheduleWalkReport> {
        let report = self.replicator.schedules.last_batch;
        report.filter(|report| self.raft.is_leader() && report.term == self.raft.term())
    }

    pub(super) fn schedule_status(&self, now: MonotonicTime) -> Option<v1::ScheduleStatus> {
        let report = self.last_walk_report()?;
        let silence = now - report.arrived;
        let epoch = self.replicator.epochs.current(&self.raft);
        let awaits_commit = epoch.is_some_and(|epoch| {
            self.replicator
                .proposals
                .is_unanswered(Proposer::Schedules, epoch)
        });
        let obstacle = match (report.obstacle, report.rejection) {
            _ if silence > SILENCE_MAX && awaits_commit => BLOCKED,
            _ if silence > SILENCE_MAX => SILENT,
            (ScheduleWalkObstacle::Unreadable, _) => UNREADABLE,
            (_, Some(AppendRejection::Blocked)) => BLOCKED,
            (ScheduleWalkObstacle::NotIndexed, _) | (_, Some(AppendRejection::Outdated)) => NOT_INDEXED,
            (ScheduleWalkObstacle::NoNextTime, _) => NO_NEXT_TIME,
            _ if !report.keeps_history => HAS_CAP,
            _ => "",
        };
        Some(v1::ScheduleStatus {
            late_seconds: (report.log_time + silence - report.reached_time).as_secs(),
            obstacle: obstacle.to_owned(),
        })
    }
}
