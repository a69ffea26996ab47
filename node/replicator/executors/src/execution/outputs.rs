//! Fetches the [outputs](raftlog_model::outputs) that the node wants, once the state machine has emitted them.

use raftlog_model::ids::OperationIndex;

use super::ExecutionCore;
use crate::effect::{ExecutionEffectSink, ExecutorRequest};

#[derive(Debug, Default)]
pub(super) struct StateMachineOutputFetchState {
    /// The newest output that the connected state machine has reported.
    last: u64,
    /// The node's pending request: the number after which it wants outputs.
    wanted: Option<u64>,
    /// The connected state machine has not yet responded to a fetch.
    is_in_flight: bool,
    /// The commit index when the connected state machine first had outputs. Until it has applied that much, its queue may have outputs
    /// that the log has under other numbers.
    rebuilt_at: Option<OperationIndex>,
}

impl StateMachineOutputFetchState {
    /// The state machine has connected or disconnected. The node's request stays.
    pub(super) fn connection_changed(&mut self) {
        *self = Self {
            wanted: self.wanted,
            ..Self::default()
        };
    }
}

impl ExecutionCore {
    /// The state machine reports the number of its newest output.
    pub fn emitted(&mut self, last: u64) {
        self.outputs.last = last;
    }

    /// The number of the newest output. Only a state that agrees with the log counts: another may be that of another cluster.
    pub fn last_output(&self) -> u64 {
        if self.attachment.is_in_sync() {
            self.outputs.last
        } else {
            0
        }
    }

    /// The node wants the outputs after this number, or no longer any.
    pub fn outputs_wanted(&mut self, after: Option<u64>) {
        self.outputs.wanted = after;
    }

    /// Requests a fetch if the state machine has outputs that the node wants.
    pub fn fetch_outputs(&mut self, commit: OperationIndex, effects: &mut dyn ExecutionEffectSink) {
        if self.last_output() == 0 {
            return;
        }
        let rebuilt_at = *self.outputs.rebuilt_at.get_or_insert(commit);
        if let Some(after) = self.outputs.wanted
            && after < self.last_output()
            && !self.outputs.is_in_flight
            && self.executed().index >= rebuilt_at
        {
            self.outputs.is_in_flight = true;
            effects.request(ExecutorRequest::FetchOutputs { after });
        }
    }

    /// The state machine has responded to a fetch after this number. Returns whether that satisfies the node's request.
    pub fn outputs_fetched(&mut self, after: u64) -> bool {
        std::mem::take(&mut self.outputs.is_in_flight)
            && self.outputs.wanted.take_if(|wanted| *wanted == after).is_some()
    }
}
