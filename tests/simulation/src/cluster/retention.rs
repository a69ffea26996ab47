//! The invariants about where a member's history begins. They hold whether or not the other members have a cap.
//!
//! 1. A replicator without a cap drops nothing, unless its member begins later.
//! 2. A member begins later by itself only if it is new, or below level 7 and without `--retain-all`. It first asks every member that
//!    could send the missing operations.
//! 3. A cap takes no pending schedule.

use raftlog_core::{HistoryState, RetainedHistoryStart};
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::{NodeNumber, OperationIndex};
use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::{DiskBackend as _, DiskIoOp};

use super::SimCluster;
use super::administrator::SimAdminPhase;
use super::processes::PodProcessKind;
use crate::admin_scenario::SimAdminScenario;
use crate::coverage::CoveragePoint;
use crate::violation::check_invariant;

const BEGINS_LATER: &str = "a member gives up no history that it could keep";

/// The beginning of a pod's history at the last observation.
#[derive(Debug, Default)]
pub(crate) struct ObservedRetention {
    /// The node has recorded that the history begins after this operation, or is about to.
    pub(super) history_start: Option<OperationIndex>,
    /// The member has reported the whole history after this operation, and has neither lost a disk nor changed its record since.
    pub(super) whole_after: Option<OperationIndex>,
    replicator: ObservedReplicatorLog,
}

#[derive(Debug, Clone, Copy, Default)]
struct ObservedReplicatorLog {
    base: OperationIndex,
    commit: OperationIndex,
    has_cap: bool,
}

impl ObservedRetention {
    /// The last operation before the replicator's log.
    pub(super) fn replicator_base(&self) -> OperationIndex {
        self.replicator.base
    }

    pub(super) fn replicator_emptied(&mut self) {
        self.whole_after = None;
        self.replicator = ObservedReplicatorLog::default();
    }
}

fn history_start_on(disk: &mut MemoryDisk) -> Option<OperationIndex> {
    Some(RetainedHistoryStart::load(disk).ok()??.position.index)
}

impl SimCluster {
    /// Checks the operations that a replicator has dropped since the last observation.
    pub(super) fn observe_replicator_log(&mut self, number: NodeNumber) {
        let pod = self.pod(number);
        let Some(replicator) = &pod.replicator else { return };
        let position = replicator.position();
        let now = ObservedReplicatorLog {
            base: position.base.index,
            commit: position.commit.index,
            has_cap: position.cap.is_some(),
        };
        pod.hole_limits.executed(position.executed.index);
        if now.has_cap {
            pod.execution_start.allow_skipping();
        }
        let before = std::mem::replace(&mut pod.retention.replicator, now);
        if now.base <= before.base || before.commit == before.base {
            return;
        }
        let begins_later = Some(now.base) <= pod.retention.history_start;
        self.count(CoveragePoint::HistoryDropped);
        let describe = || format!("replicator {number} goes from {before:?} to {now:?}");
        self.record_check(check_invariant(
            before.has_cap || now.has_cap || begins_later,
            "a replicator without a cap drops nothing",
            describe,
        ));
        // A snapshot beyond the log replaces it, and the leader has the schedules.
        if let Some(schedules) = self
            .invariants
            .schedules
            .as_ref()
            .filter(|_| now.base <= before.commit)
        {
            let taken = schedules.first_pending(before.base, now.base);
            self.record_check(check_invariant(
                taken.is_none(),
                "a cap takes no pending schedule",
                describe,
            ));
        }
    }

    /// Reads the record of a node that has just started.
    pub(super) fn read_history_start(&mut self, number: NodeNumber) {
        let pod = self.pod(number);
        let stored = history_start_on(&mut pod.node_disk.content);
        if std::mem::replace(&mut pod.retention.history_start, stored) != stored {
            pod.retention.whole_after = None;
        }
    }

    /// Checks an operation for a node's disk, if it changes where the history begins.
    pub(super) fn observe_history_start(&mut self, number: NodeNumber, op: &DiskIoOp) {
        let (DiskIoOp::Replace { file, .. } | DiskIoOp::Remove { file }) = op else {
            return;
        };
        if file.to_string() != "history-start" {
            return;
        }
        let mut disk = MemoryDisk::new(u64::MAX);
        let start = disk.execute(op).ok().and_then(|_| history_start_on(&mut disk));
        self.trace_line(|| format!("node {number} records that its history begins after {start:?}"));
        let retention = &mut self.pod(number).retention;
        retention.whole_after = None;
        if let (Some(before), Some(start)) = (std::mem::replace(&mut retention.history_start, start), start)
            && before < start
            && self.admin_phase != SimAdminPhase::AcceptingLoss
        {
            self.check_later_start(number, before, start);
        }
    }

    fn check_later_start(
        &mut self,
        number: NodeNumber,
        before: OperationIndex,
        start: OperationIndex,
    ) -> Option<()> {
        let pod = &self.pods[&number];
        let raft = pod.node.as_ref()?.node.raft()?;
        let log = pod.retention.replicator;
        let is_new = raft.log().committed_operations() <= before && log.commit == log.base;
        let level = raft.committed_feature_level();
        let may_give_up =
            level < FeatureLevel::KEPT_BY_DEFAULT && !pod.retain_all.contains(&PodProcessKind::Node);
        let missing = log.commit.max(before) + 1;
        let is_unasked = |other: &NodeNumber| {
            let is_listed = |at| {
                let member = self.pods[other].member.zip(self.configuration_of(at));
                member.is_some_and(|(member, configuration)| configuration.member(member).is_some())
            };
            let can_send = self
                .searchable(*other)
                .is_some_and(|(first, last)| (first..=last).contains(&missing));
            can_send && self.numbers().all(is_listed) && !self.copies.has_asked_in_vain(number, *other)
        };
        let unasked = self
            .numbers()
            .filter(|other| *other != number && missing <= start)
            .find(is_unasked);
        let verdict = check_invariant((is_new || may_give_up) && unasked.is_none(), BEGINS_LATER, || {
            format!(
                "node {number} begins after {start} instead of {before} at level {level}, with {log:?}; it has not asked {unasked:?}"
            )
        });
        self.record_check(verdict);
        if !is_new {
            self.count(CoveragePoint::BeganLater);
        }
        Some(())
    }

    /// While caps come and go, a member must have no gap from the moment at which it reports the whole history.
    pub(super) fn observe_whole_history(&mut self, number: NodeNumber) {
        if !self
            .options
            .admin_scenario
            .is_some_and(SimAdminScenario::changes_caps)
        {
            return;
        }
        let pod = &self.pods[&number];
        if pod
            .replicator
            .as_ref()
            .is_some_and(|replicator| replicator.status().held_schedule.is_some())
        {
            self.count(CoveragePoint::ScheduleHeldFromCap);
        }
        let pod = &self.pods[&number];
        let Some(start) = pod
            .retention
            .history_start
            .filter(|_| pod.retention.whole_after.is_none())
        else {
            return;
        };
        if self.history_state(number) != Some(HistoryState::InReplicator) {
            return;
        }
        let raft = pod.node.as_ref().and_then(|process| process.node.raft());
        if raft.is_some_and(|raft| OperationIndex(0) < start && start < raft.history_start().operation_index)
        {
            self.count(CoveragePoint::OlderThanLog);
        }
        if self
            .pods
            .values()
            .any(|other| other.retention.whole_after.is_some_and(|after| after != start))
        {
            self.count(CoveragePoint::HistoriesDiffer);
        }
        self.pod(number).retention.whole_after = Some(start);
    }
}
