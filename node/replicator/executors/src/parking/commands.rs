//! Commands of administrators, from their arrival until their effect is durable.

use std::collections::BTreeMap;

use raftlog_history::Busy;
use raftlog_raft::ids::OperationIndex;

use super::durability::{Durable, Step, Wait};
use crate::effect::{CommandError, Effects, Order};
use crate::scheduler::{Command, CommandId, Refused};

/// Maximum number of commands that wait for their answers.
const COMMANDS_MAX: usize = 64;

#[derive(Debug)]
enum Pending {
    /// The executor has not answered yet. The index is that of the operation that the command skips, and 0 for other commands.
    /// It matters only with [`Durable::Mark`], where the answer waits until the mark has reached it.
    AtExecutor(OperationIndex),
    /// The executor has applied it to this many operations.
    Applied(u64, Wait),
}

#[derive(Debug, Default)]
pub(super) struct Commands(BTreeMap<CommandId, Pending>);

impl Commands {
    pub(super) fn begin(&mut self, id: CommandId, command: Command, effects: &mut dyn Effects) {
        if self.0.len() >= COMMANDS_MAX {
            return effects.order(Order::Answer(id, Err(CommandError::Busy(Busy(COMMANDS_MAX)))));
        }
        let skips = match command {
            Command::Skip(index) => index,
            _ => OperationIndex(0),
        };
        self.0.insert(id, Pending::AtExecutor(skips));
        effects.order(Order::Command { id, command });
    }

    /// The executor has answered, and the latest change of the set is at this `step`.
    pub(super) fn applied(
        &mut self,
        id: CommandId,
        result: Result<u64, Refused>,
        step: Step,
        effects: &mut dyn Effects,
    ) {
        let Some(&Pending::AtExecutor(skips)) = self.0.get(&id) else {
            return;
        };
        match result {
            Ok(operations) => {
                self.0
                    .insert(id, Pending::Applied(operations, Wait::new(step, skips)));
            }
            Err(refused) => {
                self.0.remove(&id);
                effects.order(Order::Answer(id, Err(CommandError::Refused(refused))));
            }
        }
    }

    /// Moves the changes of all commands on to the next step, because a save has begun or ended.
    pub(super) fn reach(&mut self, step: Step) {
        for pending in self.0.values_mut() {
            if let Pending::Applied(_, wait) = pending {
                wait.step.reach(step);
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Answers the commands whose effect is durable. `reported` is the version of the last report of the parked set to the node.
    pub(super) fn answer(&mut self, reported: u64, durable: Durable, effects: &mut dyn Effects) {
        self.0.retain(|&id, pending| {
            let Pending::Applied(operations, wait) = pending else {
                return true;
            };
            let is_durable = wait.is_over(reported, durable);
            if is_durable {
                effects.order(Order::Answer(id, Ok(*operations)));
            }
            !is_durable
        });
    }

    pub(super) fn leadership_lost(&mut self, effects: &mut dyn Effects) {
        for id in std::mem::take(&mut self.0).into_keys() {
            effects.order(Order::Answer(id, Err(CommandError::LeadershipLost)));
        }
    }
}
