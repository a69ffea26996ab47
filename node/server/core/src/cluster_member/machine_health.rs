//! Whether this member's state machine should serve clients. If not, the member forwards queries and transfers leadership.

use std::sync::Arc;
use std::time::Duration;

use raftlog_proto::v1::{ExecutorFailureKind, ExecutorStatus};
use raftlog_time::MonotonicTime;

use crate::api::{ObservedReplicatorStatus, StateMachineDivergenceVerdict, StateMachineHealth};
use crate::feed::ReplicatorFeed;

/// A state machine that does not listen for this long is not merely restarting.
const UNREACHABLE_MAX: Duration = Duration::from_secs(10);

/// The facts about the state machine that its replicator's latest status does not contain.
#[derive(Debug, Default)]
pub(super) struct StateMachineMonitor {
    pub(super) verdict: StateMachineDivergenceVerdict,
    unreachable_since: Option<MonotonicTime>,
}

fn state_machine(feed: &ReplicatorFeed) -> Option<&ExecutorStatus> {
    feed.executor_status()
        .filter(|executor| executor.is_state_machine())
}

/// Whether the state machine itself reports that it has dropped values, or has emitted other outputs than the log has.
fn reports_inconsistency(machine: &ExecutorStatus) -> bool {
    !machine.dropped_fields.is_empty() || machine.differing_output_index > 0
}

impl StateMachineMonitor {
    pub(super) fn health(&self, feed: &ReplicatorFeed) -> StateMachineHealth {
        let Some(machine) = state_machine(feed) else {
            return StateMachineHealth::NoStateMachine;
        };
        let has_defect = reports_inconsistency(machine);
        if !feed.is_fed() || !machine.connected || machine.failure.is_some() {
            StateMachineHealth::Unavailable
        } else if self.verdict.minority_at.is_some() || has_defect && !self.verdict.no_other_is_healthy {
            StateMachineHealth::Diverged
        } else if has_defect {
            StateMachineHealth::Degraded
        } else {
            StateMachineHealth::Healthy
        }
    }

    /// Whether the state machine fails in a way that has nothing to do with leading, so that a successor would not fail alike.
    pub(super) fn is_unfit_to_lead(&mut self, now: MonotonicTime, feed: &ReplicatorFeed) -> bool {
        let failure = state_machine(feed).and_then(|machine| machine.failure.as_ref());
        let is_unreachable =
            failure.is_some_and(|failure| failure.kind() == ExecutorFailureKind::Unreachable);
        self.unreachable_since = is_unreachable.then(|| self.unreachable_since.unwrap_or(now));
        self.unreachable_since
            .is_some_and(|since| now >= since + UNREACHABLE_MAX)
            || self.health(feed) == StateMachineHealth::Diverged
    }

    /// Whether a new snapshot would replace the one from which the previous version could rebuild the right state. That counts only while
    /// another member can provide backups: a version that all members run has to keep working.
    pub(super) fn blocks_snapshots(&self, feed: &ReplicatorFeed) -> bool {
        let is_wrong = |machine| reports_inconsistency(machine) || self.verdict.minority_at.is_some();
        state_machine(feed).is_some_and(is_wrong) && !self.verdict.no_other_is_healthy
    }

    /// The status that the replicator reports, together with the divergence verdict.
    pub(super) fn replicator_status(&self, feed: &ReplicatorFeed) -> ObservedReplicatorStatus {
        let mut view = feed.replicator_status();
        if let Some(index) = self.verdict.minority_at
            && let Some(machine) = state_machine(feed)
        {
            view.executor = Some(Arc::new(ExecutorStatus {
                minority_result_index: index.0,
                ..machine.clone()
            }));
        }
        view
    }
}
