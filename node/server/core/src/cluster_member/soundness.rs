//! Whether this member's state machine should answer clients. If not, the member forwards queries and hands over leadership.

use std::sync::Arc;
use std::time::Duration;

use raftlog_proto::v1::{ExecutorFailureKind, ExecutorStatus};
use raftlog_time::MonotonicTime;

use crate::api::{Compared, ReplicatorView, Soundness};
use crate::feed::Feed;

/// A state machine that does not listen for this long is not merely restarting.
const UNREACHABLE_MAX: Duration = Duration::from_secs(10);

/// The facts about the state machine that its replicator's latest status does not contain.
#[derive(Debug, Default)]
pub(super) struct MachineWatch {
    pub(super) compared: Compared,
    unreachable_since: Option<MonotonicTime>,
}

fn state_machine(feed: &Feed) -> Option<&ExecutorStatus> {
    feed.executor_status()
        .filter(|executor| executor.kind == "state-machine")
}

/// Whether the state machine itself reports that it has dropped values, or has emitted other outputs than the log has.
fn has_flaw(machine: &ExecutorStatus) -> bool {
    !machine.dropped_fields.is_empty() || machine.differing_output_index > 0
}

impl MachineWatch {
    pub(super) fn soundness(&self, feed: &Feed) -> Soundness {
        let Some(machine) = state_machine(feed) else {
            return Soundness::NoStateMachine;
        };
        let has_flaw = has_flaw(machine);
        if !feed.is_fed() || !machine.connected || machine.failure.is_some() {
            Soundness::Absent
        } else if self.compared.minority_at.is_some() || has_flaw && !self.compared.no_other_is_sound {
            Soundness::Differs
        } else if has_flaw {
            Soundness::Tolerated
        } else {
            Soundness::Sound
        }
    }

    /// Whether the state machine fails in a way that has nothing to do with leading, so that a successor would not fail alike.
    pub(super) fn is_unfit_to_lead(&mut self, now: MonotonicTime, feed: &Feed) -> bool {
        let failure = state_machine(feed).and_then(|machine| machine.failure.as_ref());
        let is_unreachable =
            failure.is_some_and(|failure| failure.kind() == ExecutorFailureKind::Unreachable);
        self.unreachable_since = is_unreachable.then(|| self.unreachable_since.unwrap_or(now));
        self.unreachable_since
            .is_some_and(|since| now >= since + UNREACHABLE_MAX)
            || self.soundness(feed) == Soundness::Differs
    }

    /// Whether a new snapshot would replace the one from which the previous version could rebuild the right state. That counts only while
    /// another member can provide backups: a version that all members run has to keep working.
    pub(super) fn spoils_snapshots(&self, feed: &Feed) -> bool {
        let is_wrong = |machine| has_flaw(machine) || self.compared.minority_at.is_some();
        state_machine(feed).is_some_and(is_wrong) && !self.compared.no_other_is_sound
    }

    /// The replicator as it reports itself, with the result of the comparison.
    pub(super) fn view(&self, feed: &Feed) -> ReplicatorView {
        let mut view = feed.view();
        if let Some(index) = self.compared.minority_at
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
