//! A snapshot that the node is sending in chunks, and the destination of its state.

use raftlog_raft::ids::OperationIndex;
use replicate_log::OperationPosition;

use crate::core::execution::executor_state::{ExecutorKind, STATE_HEADER_BYTES};

/// A snapshot that the node is sending.
#[derive(Debug)]
pub(in crate::core) struct IncomingSnapshot {
    pub(in crate::core) place: OperationPosition,
    size: u64,
    received: u64,
    pub(in crate::core) state: Target,
    /// The whole state has arrived and is accepted.
    pub(in crate::core) complete: bool,
}

/// The destination of the state.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::core) enum Target {
    /// An executor with its own state may get it. That depends on the header, and on the executor's progress.
    Undecided,
    /// The executor has no state of its own: only the header is checked.
    Header(Vec<u8>),
    /// The executor gets it, and has not confirmed this many bytes.
    Executor { restore: u64, untaken: usize },
    /// The executor already has all operations in the snapshot.
    Skipped,
}

impl IncomingSnapshot {
    /// Begins with an announced snapshot. The error is a phrase.
    pub(in crate::core) fn new(
        place: OperationPosition,
        size: u64,
        executor: ExecutorKind,
    ) -> Result<Self, String> {
        let header = STATE_HEADER_BYTES as u64;
        if size < header || (!executor.has_state() && size > header) {
            return Err(format!(
                "it announces a snapshot of {size} bytes, which is not a valid size for executor {executor}"
            ));
        }
        Ok(Self {
            place,
            size,
            received: 0,
            state: if executor.has_state() {
                Target::Undecided
            } else {
                Target::Header(Vec::new())
            },
            complete: false,
        })
    }

    /// Size of the executor's own state, in bytes.
    pub(in crate::core) fn state_bytes(&self) -> u64 {
        self.size - STATE_HEADER_BYTES as u64
    }

    pub(in crate::core) fn is_whole(&self) -> bool {
        self.received == self.size
    }

    /// Checks the position of the next chunk. The error is a phrase.
    pub(in crate::core) fn count(&mut self, offset: u64, bytes: usize) -> Result<(), String> {
        let (have, bytes) = (self.received, bytes as u64);
        if bytes == 0 || offset != have || bytes > self.size - have {
            return Err(format!(
                "it sent {bytes} bytes at offset {offset} of a snapshot of {}, after {have} bytes were received",
                self.size
            ));
        }
        self.received += bytes;
        Ok(())
    }

    /// A message about a problem with the state.
    pub(in crate::core) fn problem(&self, why: &str) -> String {
        format!(
            "the snapshot's state at index {} cannot be used: {why}",
            self.place.index
        )
    }
}

/// Checks whether this replicator needs a snapshot at `place`. The error is a phrase.
pub(in crate::core) fn check_place(
    place: OperationPosition,
    commit: OperationIndex,
    lacks_from: Option<OperationIndex>,
) -> Result<(), String> {
    let index = place.index;
    match lacks_from {
        _ if index > commit => Ok(()),
        // The executor lacks operations that the log no longer has.
        Some(base) if index >= base => Ok(()),
        Some(base) => Err(format!(
            "it restores a snapshot at index {index}, but this replicator's log begins after {base}"
        )),
        None => Err(format!(
            "it restores a snapshot at index {index}, but this replicator has committed {commit}"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(index: u64) -> OperationPosition {
        OperationPosition {
            index,
            ..OperationPosition::default()
        }
    }

    #[test]
    fn only_snapshots_with_missing_operations_are_accepted() {
        for (index, commit, lacks_from, is_useful) in [
            (8, 7, None, true),
            (7, 7, None, false),
            (8, 7, Some(3), true),
            (7, 7, Some(3), true),
            (3, 7, Some(3), true),
            (2, 7, Some(3), false),
        ] {
            assert_eq!(
                check_place(place(index), commit, lacks_from).is_ok(),
                is_useful,
                "{index} {commit} {lacks_from:?}"
            );
        }
    }

    #[test]
    fn chunks_must_be_consecutive_and_within_the_size() {
        let mut incoming = IncomingSnapshot::new(place(8), 10, ExecutorKind::StateMachine).unwrap();
        for (offset, bytes, is_taken) in [
            (1, 2, false),
            (0, 0, false),
            (0, 11, false),
            (0, 4, true),
            (0, 4, false),
            (4, 7, false),
            (4, 6, true),
            (10, 1, false),
            (10, 0, false),
        ] {
            assert_eq!(
                incoming.count(offset, bytes).is_ok(),
                is_taken,
                "{offset} {bytes}"
            );
        }
        assert!(incoming.is_whole());
        assert_eq!(incoming.state_bytes(), 8);
    }

    #[test]
    fn impossible_snapshot_sizes_are_refused() {
        for (size, executor, is_taken) in [
            (1, ExecutorKind::StateMachine, false),
            (2, ExecutorKind::StateMachine, true),
            (u64::MAX, ExecutorKind::StateMachine, true),
            (1, ExecutorKind::Log, false),
            (2, ExecutorKind::Log, true),
            (3, ExecutorKind::Log, false),
        ] {
            assert_eq!(IncomingSnapshot::new(place(1), size, executor).is_ok(), is_taken);
        }
    }
}
