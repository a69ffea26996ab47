//! Snapshots that this member takes, and reads of those on its disk.

use std::time::Duration;

use raftlog_application::feature_gate::FeatureGateState;
use raftlog_model::ids::{OperationIndex, RequestId};
use raftlog_raft::message::{ANY_SNAPSHOT, NO_SNAPSHOT_HELPS};
use raftlog_replicate_log::STATE_HEADER_BYTES;
use raftlog_storage::snapshots::{SNAPSHOTS_MAX, SnapshotStoreEvent};
use raftlog_time::{MonotonicTime, UnixMicros};

use super::snapshot_reads::SnapshotReadRecipient;
use super::wal_io::{WalReadPurpose, WalReadRange};
use super::{JoinedNodeCore, feed_view};
use crate::api::{NodeOutput, SnapshotId, StateMachineHealth};
use crate::notice::NodeDiagnosticNotice;
use crate::snapshot::builder::{SnapshotBuilderContext, SnapshotBuilderEffect, last_submission_boundary};
use crate::store::NodeStorage;

const STATE_DIVERGED: &str = "this node's state machine has dropped values or differs while another member is sound (see raftctl health)";

impl JoinedNodeCore {
    /// Takes a request for a snapshot of everything that is executed now.
    pub(crate) fn take_snapshot(&mut self, now: MonotonicTime, id: RequestId, within: Duration) {
        let feed = &self.replicator.feed;
        let mut executed = feed.executed_by_now();
        // A replicator that keeps up would have executed the commits whose report is delayed.
        if executed == feed.commit_sent() && self.replicator.throttle.is_delaying() {
            executed = executed.map(|_| feed_view(&self.raft).committed());
        }
        let executed = executed.map(|executed| last_submission_boundary(self.raft.log(), executed));
        let health = SnapshotBuilderContext::of(&self.raft, &self.log_retention.size, feed.executed());
        let checkpoint = executed.map(|executed| health.last_checkpoint_with(executed));
        self.snapshot_builder
            .request(now, id, within, executed.zip(checkpoint));
    }

    pub(crate) fn last_snapshot_before(&self, time: UnixMicros) -> OperationIndex {
        self.snapshot_builder.last_before(time)
    }

    /// Takes a client's request for data of a snapshot.
    pub(crate) fn read_snapshot(
        &mut self,
        id: RequestId,
        snapshot: SnapshotId,
        offset: u64,
        store: &mut NodeStorage,
        outputs: &mut Vec<NodeOutput>,
    ) {
        if !self
            .snapshot_reads
            .download(id, snapshot, offset, &mut store.snapshots)
        {
            outputs.push(NodeOutput::SnapshotRead { id, data: None });
        }
    }

    /// Takes an event of the snapshots on disk.
    pub(crate) fn snapshot_event(
        &mut self,
        now: MonotonicTime,
        event: SnapshotStoreEvent,
        store: &NodeStorage,
        outputs: &mut Vec<NodeOutput>,
    ) {
        let (id, data) = match event {
            SnapshotStoreEvent::Saved(index) => {
                if let Some((index, took)) = self.snapshot_builder.saved(index, now) {
                    self.replicator.has_saved_state =
                        self.replicator.machine_health() != StateMachineHealth::NoStateMachine;
                    let bytes = store.snapshots.newest().map_or(0, |newest| newest.checksum.bytes);
                    outputs.push(NodeOutput::Notice(NodeDiagnosticNotice::SnapshotTaken {
                        node: self.raft.config().node,
                        index,
                        bytes,
                        took,
                    }));
                }
                return;
            }
            SnapshotStoreEvent::Full(_) => return self.schedule_disk_retry(now, store),
            SnapshotStoreEvent::Fsynced(_) => return,
            SnapshotStoreEvent::Read { id, data } => (id, Some(data)),
            SnapshotStoreEvent::Gone { id } => (id, None),
            SnapshotStoreEvent::Corrupt { id, corruption } => {
                outputs.push(self.warning(format!("goes on without a snapshot: {corruption}")));
                let lost = store.lost_history(corruption.index, self.raft.log());
                outputs.extend(lost.map(|line| self.warning(line)));
                (id, None)
            }
        };
        match self.snapshot_reads.read_done(id) {
            Some(SnapshotReadRecipient::Replicator) => self.replicator.feed.state_read(data),
            Some(SnapshotReadRecipient::Client(id)) => outputs.push(NodeOutput::SnapshotRead { id, data }),
            None => {}
        }
    }

    /// Whether the next snapshot takes the place of a snapshot that a member is receiving, whose transfer would begin again.
    fn would_displace_sent_snapshot(&self, store: &NodeStorage) -> bool {
        let is_next_displaced = store.snapshots.manifests().count() >= SNAPSHOTS_MAX;
        let oldest = store.snapshots.manifests().next().filter(|_| is_next_displaced);
        oldest.is_some_and(|oldest| {
            let mut receivers = self.transfers.sender.receivers(oldest.index);
            receivers.any(|member| self.catching_up.is_kept_for(member))
        })
    }

    /// Whether a follower that still responds has requested a snapshot of this leader.
    fn is_snapshot_wanted(&self, now: MonotonicTime) -> bool {
        let silence_max = self.raft.config().election_timeout_max;
        let mut followers = self.raft.progress();
        followers.any(|(_, follower)| {
            follower
                .reported
                .wants_snapshot_after
                .is_some_and(|after| after != NO_SNAPSHOT_HELPS)
                && now < follower.acknowledged.at + silence_max
        })
    }

    /// Whether a state machine was added after the newest snapshot. If the history has a later start or holes, a new member could not build
    /// its state.
    fn lacks_state(&self, store: &NodeStorage) -> bool {
        self.replicator.machine_health().serves_queries()
            && !self.replicator.has_saved_state
            && store
                .newest_contents()
                .is_some_and(|(_, contents)| contents.state_bytes == STATE_HEADER_BYTES as u64)
    }

    /// The last operation of the newest snapshot, if a state machine can restart from that.
    pub(super) fn state_snapshot(&self, store: &NodeStorage) -> Option<OperationIndex> {
        let (_, contents) = store.newest_contents()?;
        let has_state = contents.state_bytes > STATE_HEADER_BYTES as u64 || self.replicator.has_saved_state;
        has_state.then_some(contents.position.index)
    }

    /// Whether expiry calls for a snapshot of the state machine after the one at `covered`. Holes are made only below a snapshot, which has
    /// to be taken before the disk is full. And a follower that asks for any snapshot may have copied a hole that reaches beyond `covered`.
    fn expiry_needs_snapshot(&self, covered: OperationIndex) -> bool {
        let feed = &self.replicator.feed;
        let may_have_holes = self.raft.log().replicated_state().feature_gate == FeatureGateState::Used;
        let mut followers = self.raft.progress();
        let is_requested = may_have_holes
            && followers.any(|(_, follower)| follower.reported.wants_snapshot_after == Some(ANY_SNAPSHOT));
        (is_requested || feed.reported_progress().wanted_snapshot > covered)
            && feed.executed() > Some(covered)
    }

    /// Continues the snapshot that is being built, or begins a snapshot. Returns whether entries were read from memory, so that there may
    /// be more to do.
    pub(super) fn poll_builder(
        &mut self,
        now: MonotonicTime,
        store: &mut NodeStorage,
        outputs: &mut Vec<NodeOutput>,
    ) -> bool {
        let would_spoil = self.replicator.machine.blocks_snapshots(&self.replicator.feed);
        if would_spoil {
            self.snapshot_builder.reject_requests(STATE_DIVERGED);
        }
        let responses = self.snapshot_builder.responses(&store.snapshots);
        outputs.extend(
            responses
                .into_iter()
                .map(|(id, result)| NodeOutput::SnapshotTaken { id, result }),
        );
        if self.transfers.receiver.is_in_progress() {
            return false;
        }
        let mut is_for_expiry = false;
        if self.replicator.machine_health() != StateMachineHealth::NoStateMachine {
            let covered = self.state_snapshot(store).unwrap_or_default();
            let announcement = self.replicator.feed.announce_state_snapshot(covered);
            outputs.extend(announcement.map(NodeOutput::Replicator));
            is_for_expiry = self.snapshot_builder.has_rested(now) && self.expiry_needs_snapshot(covered);
        }
        let is_nearly_full = self.log_retention.is_nearly_full();
        let is_needed = is_nearly_full || self.is_snapshot_wanted(now);
        let can_wait = !is_needed && self.log_retention.has_space_for_checkpoints();
        let health = SnapshotBuilderContext {
            only_requested: self.would_displace_sent_snapshot(store) && !is_nearly_full
                || would_spoil && can_wait,
            is_needed,
            lacks_state: self.lacks_state(store),
            is_for_expiry,
            moves_history: self.moves_history(store),
            entry_to_erase: self.entry_to_erase(store),
            ..SnapshotBuilderContext::of(
                &self.raft,
                &self.log_retention.size,
                self.replicator.feed.executed(),
            )
        };
        let mut has_read = false;
        for step in self.snapshot_builder.poll(health, &mut store.snapshots, now) {
            match step {
                SnapshotBuilderEffect::Send(message) => outputs.push(NodeOutput::Replicator(message)),
                SnapshotBuilderEffect::Read {
                    first,
                    last,
                    bytes_max,
                } => {
                    let range = WalReadRange {
                        first,
                        last,
                        bytes_max,
                    };
                    has_read |= self.read(now, WalReadPurpose::BuildSnapshot, range, store);
                }
                SnapshotBuilderEffect::Reject(why) => self.close_stream(why, store, outputs),
            }
        }
        has_read
    }
}
