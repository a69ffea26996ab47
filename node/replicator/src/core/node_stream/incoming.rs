//! A snapshot that the node sends because its log begins after the operations that this replicator
//! needs.
//!
//! The previous state remains valid until the whole snapshot is on disk. A single write makes it durable: it
//! records that the log begins at the snapshot's position, and that
//! everything up to there is executed. Only then does the log drop its segments. If a crash prevents that,
//! the next start repeats it.
//!
//! If the executor has its own state, it receives the snapshot's state in chunks, and the write waits until
//! the executor has stored all of it. After a crash in between, the executor is ahead of this replicator, and
//! reports that when it connects. An executor that has lost its state gets a snapshot even if the log here
//! goes further: then the log stays, and execution goes back.

use anyhow::{anyhow, bail};
use bytes::{Buf as _, Bytes};
use raftlog_executors::{ExecutorKind, ExecutorRequest, STATE_HEADER_BYTES, SnapshotToRestore};
use raftlog_model::ids::{ClusterId, OperationIndex};
use raftlog_replicate_log::OperationPosition;

use crate::core::effect::ReplicatorCoreEffect;

/// Maximum size of chunks that the executor has not confirmed, in bytes.
const UNCONFIRMED_BYTES_MAX: usize = 2 << 20;

#[derive(Debug)]
pub(in crate::core) struct IncomingSnapshot {
    position: OperationPosition,
    executor: ExecutorKind,
    /// At least the size of the header.
    size: u64,
    /// At most `size`.
    received: u64,
    target: IncomingSnapshotTarget,
    /// The whole state has arrived and is accepted.
    complete: bool,
}

/// The destination of the state.
#[derive(Debug, PartialEq, Eq)]
enum IncomingSnapshotTarget {
    /// An executor with its own state may get it. That depends on the header, and on the executor's progress.
    Undecided,
    /// The executor has no state of its own: only the header is checked here.
    Header(Vec<u8>),
    /// The executor gets it, and has not confirmed this many bytes.
    Executor { restore: u64, unconfirmed: usize },
    /// The executor already has all operations in the snapshot, or gets them from the log.
    Skipped,
}

/// The executor that may get the state.
#[derive(Debug, Clone, Copy)]
pub(super) struct ExecutorRestoreTarget {
    /// The ID that its restore would have.
    pub(super) restore: u64,
    /// The last operation in its state, if execution can continue after it.
    pub(super) applied: Option<OperationIndex>,
    /// The log can give it the operations up to here.
    pub(super) commit: OperationIndex,
    pub(super) cluster: Option<ClusterId>,
}

impl IncomingSnapshot {
    /// Begins with an announced snapshot. The error is a phrase.
    pub(super) fn new(
        position: OperationPosition,
        size: u64,
        executor: ExecutorKind,
    ) -> anyhow::Result<Self> {
        let header = STATE_HEADER_BYTES as u64;
        if size < header {
            bail!(
                "it announces a snapshot of {size} bytes, which is not a valid size for executor {executor}"
            );
        }
        Ok(Self {
            position,
            executor,
            size,
            received: 0,
            target: if executor.has_state() {
                IncomingSnapshotTarget::Undecided
            } else {
                IncomingSnapshotTarget::Header(Vec::new())
            },
            complete: false,
        })
    }

    /// Size of the executor's own state, in bytes.
    fn state_bytes(&self) -> u64 {
        self.size - STATE_HEADER_BYTES as u64
    }

    pub(in crate::core) fn position(&self) -> OperationPosition {
        self.position
    }

    pub(in crate::core) fn is_complete(&self) -> bool {
        self.complete
    }

    /// The ID of the restore, if the executor gets the state.
    pub(in crate::core) fn restore(&self) -> Option<u64> {
        match self.target {
            IncomingSnapshotTarget::Executor { restore, .. } => Some(restore),
            _ => None,
        }
    }

    /// Whether the next chunk could be passed on now. The first has to wait for an executor with its own state.
    pub(in crate::core) fn takes_chunk(&self, is_executor_checked: bool) -> bool {
        match self.target {
            _ if self.complete => false,
            IncomingSnapshotTarget::Undecided => is_executor_checked,
            IncomingSnapshotTarget::Executor { unconfirmed, .. } => unconfirmed < UNCONFIRMED_BYTES_MAX,
            IncomingSnapshotTarget::Header(_) | IncomingSnapshotTarget::Skipped => true,
        }
    }

    /// Takes the next chunk, and returns whether the recipient's restore begins with it. The error is a phrase.
    pub(super) fn take_chunk(
        &mut self,
        offset: u64,
        mut data: Bytes,
        recipient: ExecutorRestoreTarget,
        effects: &mut Vec<ReplicatorCoreEffect>,
    ) -> anyhow::Result<bool> {
        self.count(offset, data.len())?;
        let is_first = self.target == IncomingSnapshotTarget::Undecided;
        let can_replay = recipient.applied.is_some() && self.position.index <= recipient.commit;
        if is_first && can_replay && ExecutorKind::is_stateless(&data) {
            // The state machine was added after this snapshot, so those of the other members have applied every operation too.
            self.target = IncomingSnapshotTarget::Skipped;
        } else if is_first {
            self.executor
                .check_header(&data)
                .map_err(|why| self.problem(&why))?;
            data.advance(STATE_HEADER_BYTES);
            self.decide_target(recipient, effects);
        }
        let is_whole = self.is_fully_received();
        match &mut self.target {
            IncomingSnapshotTarget::Header(header) => {
                header.extend(data.iter().take(STATE_HEADER_BYTES - header.len()));
                if header.len() == STATE_HEADER_BYTES {
                    self.executor
                        .check_empty_state(header, self.size)
                        .map_err(|why| self.problem(&why))?;
                }
                self.complete = is_whole;
            }
            IncomingSnapshotTarget::Executor { unconfirmed, .. } => {
                *unconfirmed += data.len();
                if !data.is_empty() {
                    effects.push(ReplicatorCoreEffect::Executor(ExecutorRequest::RestoreChunk(
                        data,
                    )));
                }
            }
            IncomingSnapshotTarget::Undecided | IncomingSnapshotTarget::Skipped => self.complete = is_whole,
        }
        Ok(is_first && self.restore().is_some())
    }

    /// An executor that already has all operations in the snapshot keeps its state.
    fn decide_target(&mut self, recipient: ExecutorRestoreTarget, effects: &mut Vec<ReplicatorCoreEffect>) {
        let ExecutorRestoreTarget {
            restore,
            applied,
            cluster,
            ..
        } = recipient;
        if applied.is_some_and(|applied| applied >= self.position.index) {
            self.target = IncomingSnapshotTarget::Skipped;
            return;
        }
        self.target = IncomingSnapshotTarget::Executor {
            restore,
            unconfirmed: 0,
        };
        effects.push(ReplicatorCoreEffect::Executor(ExecutorRequest::RestoreBegin(
            SnapshotToRestore {
                id: restore,
                position: self.position,
                cluster,
                bytes: self.state_bytes(),
            },
        )));
    }

    /// The executor has confirmed a part of the state.
    pub(super) fn confirmed(&mut self, bytes: usize) {
        if let IncomingSnapshotTarget::Executor { unconfirmed, .. } = &mut self.target {
            *unconfirmed = unconfirmed.saturating_sub(bytes);
        }
    }

    /// The executor reports that it has stored the whole state. The error is a phrase.
    pub(super) fn stored(&mut self) -> anyhow::Result<()> {
        if !self.is_fully_received() {
            bail!("it reported success before it had received the whole snapshot");
        }
        self.complete = true;
        Ok(())
    }

    fn is_fully_received(&self) -> bool {
        self.received == self.size
    }

    /// Checks the position of the next chunk. The error is a phrase.
    fn count(&mut self, offset: u64, bytes: usize) -> anyhow::Result<()> {
        let have = self.received;
        let bytes = bytes as u64;
        if bytes == 0 || offset != have || bytes > self.size - have {
            bail!(
                "it sent {bytes} bytes at offset {offset} of a snapshot of {}, after {have} bytes were received",
                self.size
            );
        }
        self.received += bytes;
        Ok(())
    }

    pub(in crate::core) fn problem(&self, why: &anyhow::Error) -> anyhow::Error {
        anyhow!(
            "the snapshot's state at index {} cannot be used: {why}",
            self.position.index
        )
    }
}

/// Checks whether this replicator needs a snapshot at `position`. A snapshot above `commit` is always accepted. Any other is accepted only
/// if the executor wants a state. Then `snapshot_index_min` is the last index before the log, so that the log can continue the snapshot.
/// The error is a phrase.
pub(super) fn check_position(
    position: OperationPosition,
    commit: OperationIndex,
    snapshot_index_min: Option<OperationIndex>,
) -> anyhow::Result<()> {
    let index = position.index;
    match snapshot_index_min {
        _ if index > commit => Ok(()),
        // The executor lacks operations that the log no longer has.
        Some(base) if index >= base => Ok(()),
        Some(base) => Err(anyhow!(
            "it restores a snapshot at index {index}, but this replicator's log begins after {base}"
        )),
        None => Err(anyhow!(
            "it restores a snapshot at index {index}, but this replicator has committed {commit}"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn position(index: u64) -> OperationPosition {
        OperationPosition {
            index: OperationIndex(index),
            ..OperationPosition::default()
        }
    }

    #[test]
    fn only_snapshots_with_missing_operations_are_accepted() {
        for (index, commit, snapshot_index_min, is_useful) in [
            (8, 7, None, true),
            (7, 7, None, false),
            (8, 7, Some(3), true),
            (7, 7, Some(3), true),
            (3, 7, Some(3), true),
            (2, 7, Some(3), false),
        ] {
            assert_eq!(
                check_position(
                    position(index),
                    OperationIndex(commit),
                    snapshot_index_min.map(OperationIndex)
                )
                .is_ok(),
                is_useful,
                "{index} {commit} {snapshot_index_min:?}"
            );
        }
    }

    #[test]
    fn chunks_must_be_consecutive_and_within_the_size() {
        let mut incoming = IncomingSnapshot::new(position(8), 10, ExecutorKind::StateMachine).unwrap();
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
        assert!(incoming.is_fully_received());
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
            (3, ExecutorKind::Log, true),
        ] {
            assert_eq!(
                IncomingSnapshot::new(position(1), size, executor).is_ok(),
                is_taken
            );
        }
    }
}
