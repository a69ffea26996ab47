//! Receives a snapshot from the leader and installs it. The data go to disk, the log is truncated where it contradicts them, the snapshot
//! is saved, its replicated state is read back, and consensus starts from it. Each step is on disk before the next begins, so the process
//! may end at any point: after a restart the transfer resumes, or recovery finds the saved snapshot.
//!
//! The leader prints the reason of a rejection in its log.

use anyhow::bail;
use bytes::Bytes;
use raftlog_application::RaftReplica;
use raftlog_application::replicated_state::{ReplicatedState, ReplicatedStateDecoder};
use raftlog_model::feature::FeatureLevelRange;
use raftlog_model::ids::{LogIndex, MemberId};
use raftlog_raft::RaftRole;
use raftlog_raft::durability::PersistTicket;
use raftlog_storage::snapshots::{
    SnapshotLengthMode, SnapshotStore, SnapshotStoreEvent, SnapshotStoreRejection, StoredSnapshotManifest,
};
use raftlog_time::MonotonicTime;

use super::contents::{self, SnapshotContentsInfo};
use super::gate::{SnapshotInstallDecision, SnapshotInstallPrecondition};
use super::replicated_state::{self, ReplicatedStateError};
use crate::api::{InstallSnapshot, InstallSnapshotStatus, SnapshotId, SnapshotPart};

/// Marks the IDs of the receiver's reads.
const READ_ID_BIT: u64 = 1 << 61;
const GAP_REJECTION: &str = "it keeps all operations, and the snapshot would leave a gap in them";

/// The snapshot that is being received, if any.
#[derive(Debug, Default)]
pub(crate) struct SnapshotReceiver {
    incoming: Option<IncomingLeaderSnapshot>,
    last_read: u64,
    /// The commit index when the last offer was rejected because it would leave a gap.
    gap_after: Option<LogIndex>,
}

#[derive(Debug)]
struct IncomingLeaderSnapshot {
    from: MemberId,
    manifest: StoredSnapshotManifest,
    stage: SnapshotInstallStage,
}

#[derive(Debug)]
enum SnapshotInstallStage {
    Receiving,
    /// All data are here. The log is being truncated where it contradicts them.
    TruncatingLog(PersistTicket),
    Saving,
    /// The snapshot is on disk. `decoder` has the first `bytes` of its replicated state.
    ReadingReplicatedState {
        decoder: Box<ReplicatedStateDecoder>,
        bytes: u64,
        is_reading: bool,
    },
}

/// The next action for the node.
#[derive(Debug, PartialEq)]
pub(crate) enum SnapshotReceiverEffect {
    /// Send a response to the leader.
    Respond(MemberId, SnapshotId, InstallSnapshotStatus),
    /// Start consensus from the snapshot, which is on disk.
    Install(MemberId, StoredSnapshotManifest, Box<ReplicatedState>),
    /// Stop the node: the snapshot on disk cannot be used.
    Stop(String),
}

impl IncomingLeaderSnapshot {
    fn id(&self) -> SnapshotId {
        SnapshotId::of(&self.manifest)
    }

    fn respond(&self, response: InstallSnapshotStatus) -> SnapshotReceiverEffect {
        SnapshotReceiverEffect::Respond(self.from, self.id(), response)
    }

    /// Whether the store is receiving this snapshot, and not a snapshot that was taken here since.
    fn is_received_by(&self, snapshots: &SnapshotStore) -> bool {
        snapshots
            .incoming()
            .is_some_and(|(index, _)| index == self.manifest.index)
    }
}

impl SnapshotReceiver {
    /// Whether a snapshot is being received. Meanwhile this member takes none.
    pub(crate) fn is_in_progress(&self) -> bool {
        self.incoming.is_some()
    }

    /// The snapshot that is being received.
    pub(crate) fn incoming(&self) -> Option<&StoredSnapshotManifest> {
        self.incoming.as_ref().map(|incoming| &incoming.manifest)
    }

    /// Whether this member has rejected a snapshot that would leave a gap, and has got no further since.
    pub(crate) fn has_rejected_gap(&self, raft: &RaftReplica) -> bool {
        self.gap_after == Some(raft.commit())
    }

    /// Takes a message from a leader.
    pub(crate) fn message(
        &mut self,
        now: MonotonicTime,
        message: InstallSnapshot,
        gate: SnapshotInstallPrecondition,
        raft: &mut RaftReplica,
        snapshots: &mut SnapshotStore,
    ) -> Vec<SnapshotReceiverEffect> {
        let InstallSnapshot { from, term, part, .. } = message;
        raft.observe_peer_term(now, term);
        let id = match &part {
            SnapshotPart::Offer(manifest) => SnapshotId::of(manifest),
            SnapshotPart::Data { id, .. } => *id,
        };
        // Consensus has adopted a later term by now, unless no election can have reached it.
        let response = if term == raft.term() {
            match part {
                SnapshotPart::Offer(manifest) => self.offer(from, manifest, gate, raft, snapshots),
                SnapshotPart::Data { id, offset, data } => self.data(id, offset, &data, snapshots),
            }
        } else {
            Some(InstallSnapshotStatus::Rejected(
                "it is in another term".to_owned(),
            ))
        };
        let mut steps: Vec<SnapshotReceiverEffect> = response
            .map(|response| SnapshotReceiverEffect::Respond(from, id, response))
            .into_iter()
            .collect();
        steps.extend(self.truncate_log(now, gate, raft, snapshots));
        steps
    }

    fn offer(
        &mut self,
        from: MemberId,
        manifest: StoredSnapshotManifest,
        gate: SnapshotInstallPrecondition,
        raft: &RaftReplica,
        snapshots: &mut SnapshotStore,
    ) -> Option<InstallSnapshotStatus> {
        let rejected = |why: String| Some(InstallSnapshotStatus::Rejected(why));
        if raft.role() == RaftRole::Leader {
            return rejected("it is the leader".to_owned());
        }
        if !raft.accepts_snapshot(manifest.index) {
            return Some(InstallSnapshotStatus::Installed);
        }
        if let Some(incoming) = &mut self.incoming
            && !matches!(incoming.stage, SnapshotInstallStage::Receiving)
        {
            if incoming.manifest != manifest {
                return rejected("it is installing another snapshot".to_owned());
            }
            // The response follows when the snapshot is installed.
            incoming.from = from;
            return None;
        }
        self.gap_after =
            (gate.decide(raft, &manifest) == SnapshotInstallDecision::Reject).then(|| raft.commit());
        if self.gap_after.is_some() {
            return rejected(GAP_REJECTION.to_owned());
        }
        if let Err(why) =
            SnapshotContentsInfo::of(&manifest).and_then(|contents| check(&manifest, &contents, raft))
        {
            return rejected(why.to_string());
        }
        match snapshots.begin(manifest.clone(), SnapshotLengthMode::Announced) {
            Ok(offset) => {
                let stage = SnapshotInstallStage::Receiving;
                self.incoming = Some(IncomingLeaderSnapshot {
                    from,
                    manifest,
                    stage,
                });
                Some(InstallSnapshotStatus::ResumeAt(offset))
            }
            Err(why) => rejected(why.to_string()),
        }
    }

    /// Ignores data out of order: the leader sends them again from the offset in the last response.
    fn data(
        &mut self,
        id: SnapshotId,
        offset: u64,
        data: &Bytes,
        snapshots: &mut SnapshotStore,
    ) -> Option<InstallSnapshotStatus> {
        let incoming = self.incoming.as_ref()?;
        if incoming.id() != id || !matches!(incoming.stage, SnapshotInstallStage::Receiving) {
            return None;
        }
        if !incoming.is_received_by(snapshots) {
            self.incoming = None;
            return None;
        }
        match snapshots.receive(offset, data) {
            Ok(()) | Err(SnapshotStoreRejection::OutOfOrder { .. } | SnapshotStoreRejection::Busy) => None,
            Err(why) => {
                self.incoming = None;
                Some(InstallSnapshotStatus::Rejected(why.to_string()))
            }
        }
    }

    /// Once all data are here and the gate is open, truncates the log where it contradicts them.
    pub(crate) fn truncate_log(
        &mut self,
        now: MonotonicTime,
        gate: SnapshotInstallPrecondition,
        raft: &mut RaftReplica,
        snapshots: &mut SnapshotStore,
    ) -> Option<SnapshotReceiverEffect> {
        let incoming = self.incoming.as_mut()?;
        let all = (incoming.manifest.index, incoming.manifest.checksum.bytes);
        if !matches!(incoming.stage, SnapshotInstallStage::Receiving) || snapshots.incoming() != Some(all) {
            return None;
        }
        let position = contents::position(&incoming.manifest);
        match gate.decide(raft, &incoming.manifest) {
            SnapshotInstallDecision::Install => {}
            SnapshotInstallDecision::Wait => return None,
            // Another leader has sent entries meanwhile.
            SnapshotInstallDecision::Reject => {
                return self.end(
                    snapshots,
                    InstallSnapshotStatus::Rejected(GAP_REJECTION.to_owned()),
                );
            }
        }
        match raft.prepare_snapshot(now, position) {
            Some(ticket) => {
                incoming.stage = SnapshotInstallStage::TruncatingLog(ticket);
                None
            }
            None => self.abandon(snapshots),
        }
    }

    /// The log has received all entries that the snapshot covers.
    fn abandon(&mut self, snapshots: &mut SnapshotStore) -> Option<SnapshotReceiverEffect> {
        self.end(snapshots, InstallSnapshotStatus::Installed)
    }

    fn end(
        &mut self,
        snapshots: &mut SnapshotStore,
        response: InstallSnapshotStatus,
    ) -> Option<SnapshotReceiverEffect> {
        let incoming = self.incoming.take()?;
        if incoming.is_received_by(snapshots) {
            snapshots.abandon();
        }
        Some(incoming.respond(response))
    }

    /// Continues once the disk or consensus has made progress.
    pub(crate) fn poll(
        &mut self,
        now: MonotonicTime,
        raft: &RaftReplica,
        snapshots: &mut SnapshotStore,
    ) -> Option<SnapshotReceiverEffect> {
        let incoming = self.incoming.as_ref()?;
        match incoming.stage {
            // Another leader may have sent the entries, this member may lead, or its log may have space again.
            SnapshotInstallStage::Receiving if !raft.accepts_snapshot(incoming.manifest.index) => {
                self.abandon(snapshots)
            }
            // The sender no longer leads, or cannot be reached. The received data stay on disk in case the same snapshot is offered
            // again. Meanwhile this member may take its own snapshot.
            SnapshotInstallStage::Receiving
                if raft.leader() != Some(incoming.from) || !raft.has_live_leader(now) =>
            {
                self.incoming = None;
                None
            }
            SnapshotInstallStage::TruncatingLog(ticket) if raft.is_persisted(ticket) => {
                self.save(raft, snapshots)
            }
            SnapshotInstallStage::ReadingReplicatedState {
                is_reading: false, ..
            } => self.read_replicated_state(snapshots, raft.config().supported_levels),
            _ => None,
        }
    }

    /// The truncation of the log is on disk.
    fn save(&mut self, raft: &RaftReplica, snapshots: &mut SnapshotStore) -> Option<SnapshotReceiverEffect> {
        let incoming = self.incoming.as_mut()?;
        if !raft.accepts_snapshot(incoming.manifest.index) {
            return self.abandon(snapshots);
        }
        if !incoming.is_received_by(snapshots) {
            self.incoming = None;
            return None;
        }
        match snapshots.finish() {
            Ok(()) => {
                incoming.stage = SnapshotInstallStage::Saving;
                None
            }
            Err(why) => {
                let incoming = self.incoming.take()?;
                Some(incoming.respond(InstallSnapshotStatus::Rejected(why.to_string())))
            }
        }
    }

    /// Takes an event of the snapshot store.
    pub(crate) fn snapshot_event(
        &mut self,
        event: &SnapshotStoreEvent,
        snapshots: &SnapshotStore,
    ) -> Option<SnapshotReceiverEffect> {
        let own_read = READ_ID_BIT | self.last_read;
        let incoming = self.incoming.as_mut()?;
        match event {
            SnapshotStoreEvent::Fsynced(bytes) if incoming.is_received_by(snapshots) => {
                Some(incoming.respond(InstallSnapshotStatus::Received(*bytes)))
            }
            SnapshotStoreEvent::Saved(index) if *index == incoming.manifest.index => {
                incoming.stage = SnapshotInstallStage::ReadingReplicatedState {
                    decoder: Box::new(ReplicatedStateDecoder::new(*index)),
                    bytes: 0,
                    is_reading: false,
                };
                None
            }
            SnapshotStoreEvent::Read { id, data } if *id == own_read => {
                if let SnapshotInstallStage::ReadingReplicatedState {
                    decoder,
                    bytes,
                    is_reading,
                } = &mut incoming.stage
                {
                    *is_reading = false;
                    *bytes += data.len() as u64;
                    decoder.push(data.clone());
                }
                None
            }
            SnapshotStoreEvent::Corrupt { id, corruption } if *id == own_read => {
                Some(SnapshotReceiverEffect::Stop(corruption.to_string()))
            }
            _ => None,
        }
    }

    /// Reads the next chunk of the replicated state, or decodes it when it is complete.
    fn read_replicated_state(
        &mut self,
        snapshots: &mut SnapshotStore,
        supports: FeatureLevelRange,
    ) -> Option<SnapshotReceiverEffect> {
        let incoming = self.incoming.as_mut()?;
        let SnapshotInstallStage::ReadingReplicatedState {
            decoder,
            bytes,
            is_reading,
        } = &mut incoming.stage
        else {
            return None;
        };
        // An own snapshot of the same entry may have been saved first. Its replicator's state can have another length.
        let saved = snapshots
            .manifests()
            .find(|saved| saved.index == incoming.manifest.index);
        let manifest = &saved.unwrap_or(&incoming.manifest).clone();
        let start = match SnapshotContentsInfo::of(manifest) {
            Ok(contents) => contents.state_bytes,
            Err(why) => return Some(unusable(snapshots, manifest, &why.to_string())),
        };
        let offset = start + *bytes;
        if offset < manifest.checksum.bytes {
            self.last_read += 1;
            return match snapshots.read(READ_ID_BIT | self.last_read, manifest.index, offset) {
                Ok(()) => {
                    *is_reading = true;
                    None
                }
                Err(SnapshotStoreRejection::Busy) => None,
                Err(why) => Some(unusable(snapshots, manifest, &why.to_string())),
            };
        }
        let decoder = std::mem::replace(decoder.as_mut(), ReplicatedStateDecoder::new(manifest.index));
        match replicated_state::decoded(manifest, decoder, supports) {
            Ok(replicated_state) => {
                let IncomingLeaderSnapshot { from, manifest, .. } = self.incoming.take()?;
                Some(SnapshotReceiverEffect::Install(
                    from,
                    manifest,
                    Box::new(replicated_state),
                ))
            }
            Err(ReplicatedStateError::Corrupt(why)) => Some(unusable(snapshots, manifest, &why)),
            Err(ReplicatedStateError::Unsupported(why)) => {
                Some(SnapshotReceiverEffect::Stop(why.to_string()))
            }
        }
    }
}

/// Checks that a leader's snapshot agrees with the entries that are committed here.
fn check(
    manifest: &StoredSnapshotManifest,
    contents: &SnapshotContentsInfo,
    raft: &RaftReplica,
) -> anyhow::Result<()> {
    let log = raft.log();
    let last = manifest.index;
    let position = contents.position;
    let base = log.base().position.index;
    let commit = raft.commit();
    if last > commit {
        return Ok(());
    }
    let differs = last <= base
        || log.term_at(last) != Some(manifest.term)
        || log.operation_index_at(last) != position.index
        || log
            .running_hash_at(last)
            .is_some_and(|hash| hash != position.running_hash);
    if differs {
        bail!(
            "it ends with entry {last} of term {} and operation {}, running hash {:016x}, which differs from this node's committed log",
            manifest.term,
            position.index,
            position.running_hash
        );
    }
    Ok(())
}

fn unusable(
    snapshots: &SnapshotStore,
    manifest: &StoredSnapshotManifest,
    why: &str,
) -> SnapshotReceiverEffect {
    let file = snapshots.file(manifest.index);
    SnapshotReceiverEffect::Stop(format!(
        "{file} cannot be used: {why}: check the disk and start again"
    ))
}
