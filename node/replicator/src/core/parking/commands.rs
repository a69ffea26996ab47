//! Commands of administrators, from their arrival until their effect is durable.

use std::collections::BTreeMap;

use raftlog_raft::ids::OperationIndex;
use thiserror::Error;

use super::durability::{Durability, Wait};
use crate::core::effect::{Busy, Effect};
use crate::scheduler::{Command, CommandId, Refused};

/// Maximum number of commands that wait for their answers.
const COMMANDS_MAX: usize = 64;

/// Why a command has no answer.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum CommandError {
    /// It had no effect.
    #[error(transparent)]
    Refused(Refused),
    /// Only `http` and `exec` give operations up.
    #[error("the executor is neither http nor exec, so it never parks, skips or stops")]
    OtherExecutor,
    /// Too many commands wait.
    #[error(transparent)]
    Busy(Busy),
    /// The replicator has stopped executing for all meanwhile.
    #[error("leadership was lost before the command was durable: the outcome is unknown; repeat it")]
    LeadershipLost,
}

#[derive(Debug)]
enum Pending {
    /// The executor has not answered. It skips this operation; 0 for other commands.
    AtExecutor(OperationIndex),
    /// The executor has applied it to this many operations.
    Applied(u64, Wait),
}

#[derive(Debug, Default)]
pub(super) struct Commands(BTreeMap<CommandId, Pending>);

impl Commands {
    pub(super) fn begin(&mut self, id: CommandId, command: Command, effects: &mut Vec<Effect>) {
        if self.0.len() >= COMMANDS_MAX {
            return effects.push(Effect::Answer(id, Err(CommandError::Busy(Busy(COMMANDS_MAX)))));
        }
        let skips = match command {
            Command::Skip(index) => index,
            _ => OperationIndex(0),
        };
        self.0.insert(id, Pending::AtExecutor(skips));
        effects.push(Effect::Command { id, command });
    }

    /// The executor has answered, and the set has had this many `changes` by then.
    pub(super) fn applied(
        &mut self,
        id: CommandId,
        result: Result<u64, Refused>,
        changes: u64,
        effects: &mut Vec<Effect>,
    ) {
        let Some(&Pending::AtExecutor(skips)) = self.0.get(&id) else {
            return;
        };
        match result {
            Ok(operations) => {
                self.0
                    .insert(id, Pending::Applied(operations, Wait::new(changes, skips)));
            }
            Err(refused) => {
                self.0.remove(&id);
                effects.push(Effect::Answer(id, Err(CommandError::Refused(refused))));
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Answers the commands whose effect is durable.
    pub(super) fn answer(&mut self, now: Durability, effects: &mut Vec<Effect>) {
        self.0.retain(|&id, pending| {
            let Pending::Applied(operations, wait) = pending else {
                return true;
            };
            let is_durable = wait.is_over(now);
            if is_durable {
                effects.push(Effect::Answer(id, Ok(*operations)));
            }
            !is_durable
        });
    }

    pub(super) fn leadership_lost(&mut self, effects: &mut Vec<Effect>) {
        let ids = std::mem::take(&mut self.0).into_keys();
        effects.extend(ids.map(|id| Effect::Answer(id, Err(CommandError::LeadershipLost))));
    }
}
