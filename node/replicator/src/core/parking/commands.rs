//! Commands of administrators, from their arrival until their effect is durable.

use std::collections::BTreeMap;

use raftlog_raft::ids::OperationIndex;
use thiserror::Error;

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

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    AtExecutor,
    /// It waits until this many changes are saved.
    Saving(u64),
    /// It waits until the report of this version is committed.
    Replicating(u64),
}

#[derive(Debug)]
struct Pending {
    stage: Stage,
    /// The number of operations that it has applied to.
    operations: u64,
    /// The operation that it skips; 0 for other commands.
    skips: OperationIndex,
}

/// How far the reports of a turn are durable in the cluster.
#[derive(Debug, Clone, Copy)]
pub(super) enum Durable {
    /// Every replicator executes for itself.
    Locally,
    /// The report of this version is committed.
    Version(u64),
    /// The set is not replicated, so a skip is durable only once the mark has passed it.
    Mark(OperationIndex),
}

#[derive(Debug, Default)]
pub(super) struct Commands(BTreeMap<CommandId, Pending>);

impl Commands {
    pub(super) fn begin(&mut self, id: CommandId, command: Command, effects: &mut Vec<Effect>) {
        if self.0.len() >= COMMANDS_MAX {
            return effects.push(Effect::Answer(id, Err(CommandError::Busy(Busy(COMMANDS_MAX)))));
        }
        let pending = Pending {
            stage: Stage::AtExecutor,
            operations: 0,
            skips: match command {
                Command::Skip(index) => index,
                _ => OperationIndex(0),
            },
        };
        self.0.insert(id, pending);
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
        match (self.0.get_mut(&id), result) {
            (Some(pending), Ok(operations)) => {
                (pending.stage, pending.operations) = (Stage::Saving(changes), operations);
            }
            (Some(_), Err(refused)) => {
                self.0.remove(&id);
                effects.push(Effect::Answer(id, Err(CommandError::Refused(refused))));
            }
            (None, _) => {}
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Answers the commands whose effect is durable. This many changes are `saved`, and the report of this `version` has them.
    pub(super) fn answer(
        &mut self,
        (saved, version): (u64, u64),
        durable: Durable,
        effects: &mut Vec<Effect>,
    ) {
        self.0.retain(|&id, pending| {
            if matches!(pending.stage, Stage::Saving(changes) if changes <= saved) {
                pending.stage = Stage::Replicating(version);
            }
            let is_durable = match (pending.stage, durable) {
                (Stage::AtExecutor | Stage::Saving(_), _) => false,
                (Stage::Replicating(_), Durable::Locally) => true,
                (Stage::Replicating(version), Durable::Version(confirmed)) => version <= confirmed,
                (Stage::Replicating(_), Durable::Mark(mark)) => pending.skips <= mark,
            };
            if is_durable {
                effects.push(Effect::Answer(id, Ok(pending.operations)));
            }
            !is_durable
        });
    }

    pub(super) fn leadership_lost(&mut self, effects: &mut Vec<Effect>) {
        let ids = std::mem::take(&mut self.0).into_keys();
        effects.extend(ids.map(|id| Effect::Answer(id, Err(CommandError::LeadershipLost))));
    }
}
