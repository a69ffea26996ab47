//! The state in a snapshot: two bytes that identify the executor, followed by its own state, which only the
//! executor interprets, or by parked operations.

use std::fmt;

use anyhow::{anyhow, bail};
use bytes::Bytes;
use clap::ValueEnum;
use raftlog_model::parked::{STATE_WITH_PARKED, STATE_WITHOUT_PARKED};
pub use raftlog_replicate_log::STATE_HEADER_BYTES;

const VERSION: u8 = STATE_WITHOUT_PARKED;

/// The executor of committed operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum ExecutorKind {
    /// Prints each operation as a line on stdout
    Log,
    /// Counts each operation as executed, and prints none
    None,
    /// Posts each operation to a URL
    Http,
    /// Runs a command for each operation, or sends all operations to one process, a line each
    Exec,
    /// Applies each operation to your own application, which serves raftlog.v1.StateMachine
    StateMachine,
}

impl ExecutorKind {
    const ALL: [Self; 5] = [Self::Log, Self::None, Self::Http, Self::Exec, Self::StateMachine];

    /// The name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::Log => "log",
            Self::None => "none",
            Self::Http => "http",
            Self::Exec => "exec",
            Self::StateMachine => "state-machine",
        }
    }

    fn byte(self) -> u8 {
        match self {
            // Neither has a state, and stored snapshots have the same byte for both.
            Self::Log | Self::None => 1,
            Self::Http => 2,
            Self::Exec => 3,
            Self::StateMachine => 4,
        }
    }

    /// Whether the executor has its own state and reports its last applied operation.
    pub fn has_state(self) -> bool {
        self == Self::StateMachine
    }

    /// Whether the executor can park or skip operations.
    pub(crate) fn can_park_or_skip(self) -> bool {
        matches!(self, Self::Http | Self::Exec)
    }

    /// The first bytes of the state in its snapshots.
    pub fn header(self) -> [u8; STATE_HEADER_BYTES] {
        [VERSION, self.byte()]
    }

    /// The state in a snapshot of an executor without its own state.
    pub(crate) fn empty_state(self) -> Bytes {
        Bytes::copy_from_slice(&self.header())
    }

    /// Whether an executor without its own state has written this state of a snapshot.
    pub fn is_stateless(state: &[u8]) -> bool {
        Self::None.check_header(state).is_ok()
    }

    /// Checks the header of a snapshot's state. The error is a phrase.
    pub fn check_header(self, state: &[u8]) -> anyhow::Result<()> {
        let Some([version, executor]) = state.first_chunk() else {
            bail!("it is cut short");
        };
        if *version != VERSION && *version != STATE_WITH_PARKED {
            bail!(
                "it has version {version}, and this binary reads {VERSION}: use the binary that the other replicators use"
            );
        }
        let theirs = Self::ALL.into_iter().find(|kind| kind.byte() == *executor);
        // Executors without their own state can restore each other's snapshots, so a cluster may change from
        // one kind to another.
        let is_alike = !self.has_state() && theirs.is_some_and(|kind| !kind.has_state());
        if *executor != self.byte() && !is_alike {
            if self.has_state()
                && let Some(theirs) = theirs
            {
                bail!(
                    "it was written by executor {theirs}, but this replicator uses executor {self}: give all replicators the same \
                     --executor. A state machine that is added later needs a log that begins with operation 1, or a snapshot of another \
                     member's state machine"
                );
            }
            let theirs = theirs.map_or_else(|| executor.to_string(), |kind| kind.to_string());
            bail!(
                "it was written by executor {theirs}, but this replicator uses executor {self}: give all replicators the same --executor"
            );
        }
        Ok(())
    }

    /// Checks the header of a state of this size for an executor without its own state. The error is a phrase.
    pub fn check_empty_state(self, header: &[u8], size: u64) -> anyhow::Result<()> {
        self.check_header(header)?;
        match size - STATE_HEADER_BYTES as u64 {
            0 => Ok(()),
            _ if header.first() == Some(&STATE_WITH_PARKED) => Ok(()),
            more => Err(anyhow!("it is {more} bytes too long")),
        }
    }
}

impl fmt::Display for ExecutorKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_versions_take_a_state_of_none_for_one_of_log() {
        assert_eq!(ExecutorKind::None.header(), [1, 1]);
    }

    #[test]
    fn only_states_of_this_executor_and_version_are_accepted() {
        for kind in ExecutorKind::ALL {
            let state = kind.empty_state();
            kind.check_empty_state(&state, 2).unwrap();
            for length in 0..state.len() {
                assert!(
                    kind.check_empty_state(&state[..length], length as u64).is_err(),
                    "{length} bytes"
                );
            }
            let [version, executor] = kind.header();
            for (other, says) in [
                (&[version, executor, 0][..], "1 bytes too long"),
                (&[version + 1, executor], "version 2"),
                (&[0, executor], "version 0"),
                (&[version, 9], "executor 9"),
            ] {
                let why = kind
                    .check_empty_state(other, other.len() as u64)
                    .unwrap_err()
                    .to_string();
                assert!(why.contains(says), "{other:?}: {why}");
            }
            kind.check_header(&[version, executor, 7]).unwrap();
        }
        // A cluster may change between those without a state.
        for (kind, header, is_taken) in [
            (ExecutorKind::Http, ExecutorKind::Log.header(), true),
            (ExecutorKind::Log, ExecutorKind::Exec.header(), true),
            (ExecutorKind::None, ExecutorKind::Log.header(), true),
            (ExecutorKind::None, ExecutorKind::Http.header(), true),
            (ExecutorKind::None, ExecutorKind::Exec.header(), true),
            (ExecutorKind::Exec, ExecutorKind::None.header(), true),
            (ExecutorKind::None, ExecutorKind::StateMachine.header(), false),
            (ExecutorKind::StateMachine, ExecutorKind::None.header(), false),
            (ExecutorKind::Http, ExecutorKind::StateMachine.header(), false),
            (ExecutorKind::StateMachine, ExecutorKind::Log.header(), false),
        ] {
            assert_eq!(kind.check_header(&header).is_ok(), is_taken, "{kind} {header:?}");
        }
        let why = ExecutorKind::Log.check_header(&ExecutorKind::StateMachine.header());
        assert!(
            why.unwrap_err()
                .to_string()
                .contains("by executor state-machine, but this replicator uses executor log")
        );
    }
}
