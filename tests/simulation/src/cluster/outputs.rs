//! The outputs of state machines, on their way to the replicator.

use raftlog_executors::ExecutorEvent;
use raftlog_model::ids::NodeNumber;
use raftlog_replicate_log::StateMachineOutputBatch;
use raftlog_replicator::core::ReplicatorCoreEvent;
use rand::RngExt;

use super::SimCluster;
use crate::coverage::CoveragePoint;
use crate::options::OUTPUTS_MAX;

impl SimCluster {
    /// The driver passes on the number of the newest output.
    pub(super) fn report_outputs(&mut self, number: NodeNumber) {
        let has_outputs = self.options.outputs;
        let pod = self.pod(number);
        if let Some(replicator) = pod.replicator.as_mut().filter(|_| has_outputs) {
            let last = pod.machine.state.last_output;
            replicator.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::Emitted(last)));
        }
    }

    /// The state machine responds with some of its outputs.
    pub(super) fn respond_with_outputs(&mut self, number: NodeNumber, after: u64) {
        let count = self.random.random_range(1..=OUTPUTS_MAX);
        self.count(CoveragePoint::OutputsFetched);
        let pod = self.pod(number);
        if let Some(replicator) = &mut pod.replicator {
            let outputs = StateMachineOutputBatch::new(after, pod.machine.state.outputs(after, count));
            replicator.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::Outputs(outputs)));
        }
    }

    /// An output that has to be committed before the run may end.
    pub(super) fn awaited_output(&self) -> Option<u64> {
        if !self.options.outputs {
            return None;
        }
        let members = self.live_pods.iter().filter(|&&number| self.belongs(number));
        let last = members
            .map(|number| self.pods[number].machine.state.last_output)
            .max()?;
        Some(self.invariants.outputs + 1).filter(|next| *next <= last)
    }
}
