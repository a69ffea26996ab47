//! Commands of administrators, from their arrival until their effect is durable.

use std::collections::BTreeMap;

use raftlog_history::TooManyPendingError;
use raftlog_model::ids::OperationIndex;

use super::durability::{
    ParkedOperationsDurability, ParkedOperationsDurabilityWait, ParkedOperationsSavePhase,
};
use crate::effect::{ExecutionEffectSink, ExecutorCommandError, ExecutorRequest};
use crate::scheduler::{ExecutorAdminCommand, ExecutorCommandId, ExecutorCommandRejection};

/// Maximum number of commands that wait for their responses.
const COMMANDS_MAX: usize = 64;

#[derive(Debug)]
enum AdminCommandState {
    /// The executor has not responded yet. The index is that of the operation that the command skips, and 0 for other commands. It matters
    /// only with [`ParkedOperationsDurability::Mark`], where the response waits until the mark has reached it.
    AtExecutor(OperationIndex),
    /// The executor has applied it to this many operations.
    Applied(u64, ParkedOperationsDurabilityWait),
}

#[derive(Debug, Default)]
pub(super) struct PendingAdminCommands(BTreeMap<ExecutorCommandId, AdminCommandState>);

impl PendingAdminCommands {
    pub(super) fn begin(
        &mut self,
        id: ExecutorCommandId,
        command: ExecutorAdminCommand,
        effects: &mut dyn ExecutionEffectSink,
    ) {
        if self.0.len() >= COMMANDS_MAX {
            return effects.request(ExecutorRequest::CommandResult(
                id,
                Err(ExecutorCommandError::Busy(TooManyPendingError(COMMANDS_MAX))),
            ));
        }
        let skips = match command {
            ExecutorAdminCommand::Skip(index) => index,
            _ => OperationIndex(0),
        };
        self.0.insert(id, AdminCommandState::AtExecutor(skips));
        effects.request(ExecutorRequest::Command { id, command });
    }

    /// The executor has responded, and the latest change of the set is at this `step`.
    pub(super) fn applied(
        &mut self,
        id: ExecutorCommandId,
        result: Result<u64, ExecutorCommandRejection>,
        step: ParkedOperationsSavePhase,
        effects: &mut dyn ExecutionEffectSink,
    ) {
        let Some(&AdminCommandState::AtExecutor(skips)) = self.0.get(&id) else {
            return;
        };
        match result {
            Ok(operations) => {
                self.0.insert(
                    id,
                    AdminCommandState::Applied(operations, ParkedOperationsDurabilityWait::new(step, skips)),
                );
            }
            Err(rejected) => {
                self.0.remove(&id);
                effects.request(ExecutorRequest::CommandResult(
                    id,
                    Err(ExecutorCommandError::Rejected(rejected)),
                ));
            }
        }
    }

    /// Moves the changes of all commands on to the next step, because a save has begun or ended.
    pub(super) fn reach(&mut self, step: ParkedOperationsSavePhase) {
        for pending in self.0.values_mut() {
            if let AdminCommandState::Applied(_, wait) = pending {
                wait.step.reach(step);
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Responds to the commands whose effect is durable. `proposed` is the number of the last proposal of the parked set.
    pub(super) fn respond(
        &mut self,
        proposed: u64,
        durable: ParkedOperationsDurability,
        effects: &mut dyn ExecutionEffectSink,
    ) {
        self.0.retain(|&id, pending| {
            let AdminCommandState::Applied(operations, wait) = pending else {
                return true;
            };
            let is_durable = wait.is_over(proposed, durable);
            if is_durable {
                effects.request(ExecutorRequest::CommandResult(id, Ok(*operations)));
            }
            !is_durable
        });
    }

    pub(super) fn leadership_lost(&mut self, effects: &mut dyn ExecutionEffectSink) {
        for id in std::mem::take(&mut self.0).into_keys() {
            effects.request(ExecutorRequest::CommandResult(
                id,
                Err(ExecutorCommandError::LeadershipLost),
            ));
        }
    }
}
