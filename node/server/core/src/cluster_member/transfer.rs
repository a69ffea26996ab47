//! Snapshots between members: a leader sends them to followers, and a follower installs them.

use anyhow::{Error, anyhow};
use raftlog_application::replicated_state::ReplicatedState;
use raftlog_model::ids::{LogIndex, MemberId};
use raftlog_raft::{FollowerProgress, RaftRole, SnapshotInstallOutcome};
use raftlog_storage::snapshots::{SnapshotStoreEvent, StoredSnapshotManifest};
use raftlog_time::MonotonicTime;

use super::JoinedNodeCore;
use super::moved_history::DeferredSnapshotInstall;
use super::newest_snapshot::{NewestSnapshotRequest, no_snapshot};
use crate::api::{
    InstallSnapshot, InstallSnapshotResponse, InstallSnapshotStatus, NodeOutput, SnapshotId, SnapshotPart,
};
use crate::recovery::REPLACE_MEMBER_ADVICE;
use crate::snapshot::contents::{self, SnapshotContentsInfo};
use crate::snapshot::receiver::{SnapshotReceiver, SnapshotReceiverEffect};
use crate::snapshot::sender::{SnapshotSendOutcome, SnapshotSender};
use crate::store::NodeStorage;

#[derive(Debug, Default)]
pub(super) struct SnapshotTransfers {
    pub(super) sender: SnapshotSender,
    pub(super) receiver: SnapshotReceiver,
    pub(super) newest: Option<NewestSnapshotRequest>,
    pub(super) deferred_install: Option<DeferredSnapshotInstall>,
}

impl JoinedNodeCore {
    /// Consensus reports that a follower needs entries that this log no longer holds.
    pub(super) fn send_snapshot(
        &mut self,
        now: MonotonicTime,
        member: MemberId,
        store: &NodeStorage,
        outputs: &mut Vec<NodeOutput>,
    ) {
        if self.raft.history_holder(now, member).is_some() {
            return;
        }
        let base = self.raft.log().base().position.index;
        if base == LogIndex(0) && store.snapshots.newest().is_none() {
            return outputs.push(self.install_snapshot(member, SnapshotPart::Offer(no_snapshot()), store));
        }
        let lacks_entries =
            |(id, progress): (MemberId, &FollowerProgress)| id == member && progress.needs_snapshot();
        let gets_first = self.raft.sends_history_to(member) && self.raft.progress().any(lacks_entries);
        let first = store.snapshots.first().filter(|_| gets_first);
        let sender = &mut self.transfers.sender;
        let Some((part, is_first)) = sender.request(now, member, base, first, &store.snapshots) else {
            return;
        };
        if is_first && let SnapshotPart::Offer(manifest) = &part {
            self.catching_up
                .check_now(now, &self.raft, &self.transfers.sender);
            let node = self.membership.node_of(member);
            outputs.push(self.notice(format!(
                "sends a snapshot {} to Node {node}",
                describe_extent(manifest)
            )));
        }
        outputs.push(self.install_snapshot(member, part, store));
    }

    /// Takes a part of a leader's snapshot. An error stops the node.
    pub(crate) fn snapshot_message(
        &mut self,
        now: MonotonicTime,
        mut message: InstallSnapshot,
        store: &mut NodeStorage,
        outputs: &mut Vec<NodeOutput>,
    ) -> anyhow::Result<()> {
        let mut offered = None;
        if let SnapshotPart::Offer(manifest) = &message.part {
            let is_current = message.term >= self.raft.term();
            offered = is_current.then(|| manifest.clone());
            if let Some(request) = self.transfers.newest.as_mut().filter(|_| is_current) {
                request.offered = Some(manifest.index);
            }
            if *manifest == no_snapshot() {
                return Ok(());
            }
            let has_it = store
                .snapshots
                .newest()
                .is_some_and(|own| own.index >= manifest.index);
            if has_it && self.transfers.newest.is_some() && !self.transfers.receiver.is_in_progress() {
                let id = SnapshotId::of(manifest);
                outputs.push(self.install_snapshot_response(
                    message.from,
                    id,
                    InstallSnapshotStatus::Installed,
                ));
                return Ok(());
            }
        }
        let history = message.history.take();
        let gate = self.gate(history.as_deref(), store);
        let steps = self
            .transfers
            .receiver
            .message(now, message, gate, &mut self.raft, &mut store.snapshots);
        if let Some(manifest) = offered
            && self.transfers.receiver.incoming() == Some(&manifest)
        {
            self.snapshot_accepted(&manifest, history);
        }
        if self.transfers.receiver.is_in_progress() {
            self.snapshot_builder.displaced();
        }
        steps
            .into_iter()
            .try_for_each(|step| self.apply_receiver_effect(now, step, store, outputs))
    }

    /// Takes a follower's response to a part of this leader's snapshot.
    pub(crate) fn snapshot_response(
        &mut self,
        now: MonotonicTime,
        response: InstallSnapshotResponse,
        outputs: &mut Vec<NodeOutput>,
    ) {
        let InstallSnapshotResponse {
            from,
            term,
            id,
            status,
            ..
        } = response;
        self.raft.observe_peer_term(now, term);
        let node = self.membership.node_of(from);
        let line = match self.transfers.sender.response(from, id, status) {
            SnapshotSendOutcome::InProgress => return,
            SnapshotSendOutcome::Done => format!("is done with sending a snapshot to Node {node}"),
            SnapshotSendOutcome::Rejected(why) => {
                format!("sent a snapshot to Node {node}, which refuses it: {why}")
            }
        };
        outputs.push(self.notice(line));
    }

    /// Parts of a snapshot that were sent to that member may be lost.
    pub(crate) fn snapshot_stream_broken(&mut self, member: MemberId) {
        self.transfers.sender.interrupted(member);
    }

    /// Takes an event of the snapshots on disk that concerns a transfer. An error stops the node.
    pub(crate) fn transfer_event(
        &mut self,
        now: MonotonicTime,
        event: &SnapshotStoreEvent,
        store: &mut NodeStorage,
        outputs: &mut Vec<NodeOutput>,
    ) -> anyhow::Result<()> {
        let sender = &mut self.transfers.sender;
        let to_send = match event {
            SnapshotStoreEvent::Read { id, data } => sender.read_done(*id, Some(data.clone())),
            SnapshotStoreEvent::Gone { id } | SnapshotStoreEvent::Corrupt { id, .. } => {
                sender.read_done(*id, None)
            }
            _ => None,
        };
        if let Some((member, part)) = to_send {
            outputs.push(self.install_snapshot(member, part, store));
        }
        match self.transfers.receiver.snapshot_event(event, &store.snapshots) {
            Some(step) => self.apply_receiver_effect(now, step, store, outputs),
            None => Ok(()),
        }
    }

    /// Continues with a snapshot that has waited for the replicator's copy. An error stops the node.
    pub(super) fn resume_deferred_install(
        &mut self,
        now: MonotonicTime,
        store: &mut NodeStorage,
        outputs: &mut Vec<NodeOutput>,
    ) -> anyhow::Result<()> {
        if !self.transfers.receiver.is_in_progress() {
            return Ok(());
        }
        let gate = self.gate(None, store);
        match self
            .transfers
            .receiver
            .truncate_log(now, gate, &mut self.raft, &mut store.snapshots)
        {
            Some(step) => self.apply_receiver_effect(now, step, store, outputs),
            None => Ok(()),
        }
    }

    /// Continues transfers that waited for the disk. Returns whether there may be more to do. An error stops the node.
    pub(super) fn poll_transfers(
        &mut self,
        now: MonotonicTime,
        store: &mut NodeStorage,
        outputs: &mut Vec<NodeOutput>,
    ) -> anyhow::Result<bool> {
        if self.raft.role() == RaftRole::Leader {
            self.transfers.sender.poll(&mut store.snapshots);
        } else {
            self.transfers.sender.stop();
        }
        let Some(step) = self
            .transfers
            .receiver
            .poll(now, &self.raft, &mut store.snapshots)
        else {
            return Ok(false);
        };
        self.apply_receiver_effect(now, step, store, outputs)?;
        Ok(true)
    }

    fn apply_receiver_effect(
        &mut self,
        now: MonotonicTime,
        step: SnapshotReceiverEffect,
        store: &mut NodeStorage,
        outputs: &mut Vec<NodeOutput>,
    ) -> anyhow::Result<()> {
        match step {
            SnapshotReceiverEffect::Respond(to, id, status) => {
                outputs.push(self.install_snapshot_response(to, id, status));
            }
            SnapshotReceiverEffect::Install(from, manifest, replicated_state) => {
                self.install(now, from, &manifest, *replicated_state, store, outputs)?;
            }
            SnapshotReceiverEffect::Stop(why) => return Err(Error::msg(why)),
        }
        Ok(())
    }

    /// The leader's snapshot is on disk: consensus starts from it, unless the log has caught up meanwhile.
    fn install(
        &mut self,
        now: MonotonicTime,
        leader: MemberId,
        manifest: &StoredSnapshotManifest,
        replicated_state: ReplicatedState,
        store: &mut NodeStorage,
        outputs: &mut Vec<NodeOutput>,
    ) -> anyhow::Result<()> {
        let position = contents::position(manifest);
        let committed = self.raft.log().operation_index_at(self.raft.commit());
        let builder_state = replicated_state.clone();
        let installed = self.raft.snapshot_installed(now, position, replicated_state);
        let installed = installed
            .map_err(Error::msg)
            .and_then(|installed| match installed {
                SnapshotInstallOutcome::LogReplaced if store.wal.last_index() >= position.index => {
                    Err(anyhow!("the log on disk holds another entry {}", position.index))
                }
                installed => Ok(installed),
            });
        let installed = installed.map_err(|why| {
            let file = store.snapshots.file(position.index);
            anyhow!("{file} contradicts the log: {why}: the snapshot or the log is corrupt; {REPLACE_MEMBER_ADVICE}")
        })?;
        let node = self.membership.node_of(leader);
        if installed == SnapshotInstallOutcome::LogReplaced {
            // Later appends reach the disk only together with this compaction.
            store.wal.compact(position.index);
            store.keep_first_snapshot();
            self.replicator.feed.truncated();
            self.log_retention.size.reset(position.index);
            self.snapshot_builder.reset(builder_state, position.index);
            outputs.push(self.notice(format!(
                "starts from a snapshot {} of Leader {node}",
                describe_extent(manifest)
            )));
        }
        let history_after = self.raft.log().base().operation_index;
        if installed == SnapshotInstallOutcome::LogReplaced
            && self.policy.keeps_history()
            && store.history.stored().is_none()
            && history_after > committed
        {
            let first = history_after + 1;
            outputs.push(self.warning(format!(
                "keeps all operations from index {first} on: no member could send earlier operations"
            )));
        }
        // Consensus no longer reports that it wanted the snapshot, so the size of the log decides.
        if installed == SnapshotInstallOutcome::Unchanged && self.log_retention.is_nearly_full() {
            outputs.push(self.notice(format!(
                "keeps a snapshot {} of Leader {node} in the place of its log, as its replicator does not execute",
                describe_extent(manifest)
            )));
        }
        outputs.push(self.install_snapshot_response(
            leader,
            SnapshotId::of(manifest),
            InstallSnapshotStatus::Installed,
        ));
        Ok(())
    }

    fn install_snapshot(&self, to: MemberId, part: SnapshotPart, store: &NodeStorage) -> NodeOutput {
        let history = match part {
            SnapshotPart::Offer(_) => self.history_offer(store),
            SnapshotPart::Data { .. } => None,
        };
        NodeOutput::InstallSnapshot(InstallSnapshot {
            from: self.raft.id(),
            to,
            term: self.raft.term(),
            part,
            history,
        })
    }

    fn install_snapshot_response(
        &self,
        to: MemberId,
        id: SnapshotId,
        status: InstallSnapshotStatus,
    ) -> NodeOutput {
        NodeOutput::InstallSnapshotResponse(InstallSnapshotResponse {
            from: self.raft.id(),
            to,
            term: self.raft.term(),
            id,
            status,
        })
    }
}

/// How far a snapshot reaches, for a line of the log.
fn describe_extent(manifest: &StoredSnapshotManifest) -> String {
    SnapshotContentsInfo::of(manifest).map_or_else(
        |_| format!("up to entry {}", manifest.index),
        |contents| format!("up to index {}", contents.position.index),
    )
}
