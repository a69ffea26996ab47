//! Follows the progress of each pod's state machine since the pod's start. A container that runs may not listen, may still rebuild its
//! state, or may rebuild another state than the other pods have.

use raftlog_health::member::{self, ExecutorLag};

use super::ObservedRaftCluster;
use super::pod::ObservedKubePod;

/// A state machine counts as failing after this many attempts, which take a replicator 10 to 15 seconds. After fewer, it may only be
/// restarting.
const ATTEMPTS_MAX: u64 = 8;

/// The start of a pod, as this operator has seen it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodRestartProgress {
    /// The UID of the pod.
    pub uid: String,
    /// The last operation that was committed when the operator first saw the pod.
    pub commit_index: u64,
    /// The comparison of its results with those of the other pods.
    pub comparison: FirstDivergenceCheckState,
}

/// The first comparison after a state machine has caught up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FirstDivergenceCheckState {
    /// It has not begun.
    Due,
    /// It has begun.
    Running,
    /// It has ended, or there was nothing to compare.
    Done,
}

/// Whether the pod's state machine is connected, does not fail, and has executed the operations up to that index.
pub fn has_executed(pod: &ObservedKubePod, index: u64) -> bool {
    pod.node.as_ref().is_some_and(|status| {
        member::executor(status).is_some_and(|executor| executor.connected && executor.failure.is_none())
            && member::executed_index(status).is_some_and(|executed| executed >= index)
    })
}

/// Whether the pod's state machine has been of no use for a while, so that a restart loses nothing.
pub fn keeps_failing(pod: &ObservedKubePod) -> bool {
    let status = pod.node.as_ref().filter(|_| pod.state_machine.is_some());
    status.is_some_and(|status| {
        let failure = member::executor(status).and_then(|executor| executor.failure.as_ref());
        failure.is_some_and(|failure| failure.attempts >= ATTEMPTS_MAX)
            || member::lag(status, u64::MAX) == Some(ExecutorLag::Stalled)
    })
}

/// Whether the pod's state is known to be wrong.
pub fn differs(pod: &ObservedKubePod) -> bool {
    pod.node.as_ref().is_some_and(|status| {
        !member::dropped_fields(status).is_empty()
            || member::minority_result(status)
                .or(member::differing_output(status))
                .is_some()
    })
}

impl ObservedRaftCluster {
    /// The condition that the state machine of a node still has to meet before it counts as working, as the clause after "until".
    pub fn awaited_of_state_machine(&self, node: u32) -> Option<String> {
        let pod = self.pods.get(&node).filter(|pod| pod.state_machine.is_some())?;
        let restart = self.restarts.get(&node);
        let name = &pod.name;
        let index = restart.map_or(0, |restart| restart.commit_index);
        if !has_executed(pod, index) {
            return Some(format!(
                "the state machine of {name} is connected, and has executed what was committed at its start"
            ));
        }
        restart
            .filter(|restart| restart.comparison != FirstDivergenceCheckState::Done)
            .map(|_| format!("the results of the state machine of {name} are compared with the others"))
    }

    /// A pod whose state machine has applied an operation again with another result, and that operation.
    pub fn changed_result(&self) -> Option<(&ObservedKubePod, u64)> {
        self.responding()
            .find_map(|(pod, status)| Some((pod, member::changed_result(status)?)))
    }

    /// A pod whose node has found its state machine in the minority, and the operation.
    pub fn minority_result(&self) -> Option<(&ObservedKubePod, u64)> {
        self.responding()
            .find_map(|(pod, status)| Some((pod, member::minority_result(status)?)))
    }

    /// A pod whose state machine emits other outputs than the log has, and the first such operation.
    pub fn differing_output(&self) -> Option<(&ObservedKubePod, u64)> {
        self.responding()
            .find_map(|(pod, status)| Some((pod, member::differing_output(status)?)))
    }

    /// The pods whose state machines have dropped stored values, each with the fields.
    pub fn dropped_values(&self) -> impl Iterator<Item = (&ObservedKubePod, &[String])> {
        let reports = self
            .responding()
            .map(|(pod, status)| (pod, member::dropped_fields(status)));
        reports.filter(|(_, fields)| !fields.is_empty())
    }

    /// Whether results or outputs make the condition `StateDiverged` true.
    pub fn has_diverged(&self) -> bool {
        let mut results = self.results.iter();
        self.last_status.diverged.is_some()
            || self.changed_result().is_some()
            || self.minority_result().is_some()
            || self.differing_output().is_some()
            || results.any(|results| results.comparison.diverged().is_some())
    }
}
