//! Appends the first entry of a new cluster that was forced after a disaster. The identity file records the new cluster; the next start
//! of the node appends the entry.

use raftlog_application::entry::Payload;
use raftlog_application::replicated_state::ReplicatedState;
use raftlog_model::ids::LogIndex;
use raftlog_model::member::RaftMember;
use raftlog_raft::durability::HardState;
use raftlog_raft::membership::MembershipConfig;
use raftlog_storage::identity::DataDirectoryIdentity;
use raftlog_storage::{DiskBackend, StorageOpenError, WalAppend};

use super::RecoveredNodeState;
use crate::store::NodeStorage;

/// Appends the entry if the identity requires it and the log does not have it yet. This abandons any entries that were lost in a corrupt
/// tail of the log.
pub(super) fn begin(
    disk: &mut dyn DiskBackend,
    identity: &DataDirectoryIdentity,
    store: &mut NodeStorage,
    recovered: &mut RecoveredNodeState,
) -> Result<(), StorageOpenError> {
    let Some(from) = identity.recovered else {
        return Ok(());
    };
    let directory = disk.directory();
    let last = recovered.log.last();
    if last.index > from.after {
        return Ok(());
    }
    // If the directory was restored from a saved snapshot, the identity has the node's addresses.
    let restored = identity
        .bootstrap
        .iter()
        .find(|member| member.id == identity.member);
    let configuration = match restored {
        Some(member) => Some(MembershipConfig::new(from.after + 1, vec![member.clone()])),
        None => single_voter(identity, recovered.log.replicated_state(), from.after + 1),
    };
    let Some(configuration) = configuration.filter(|_| last.index == from.after) else {
        return Err(StorageOpenError::Identity(format!(
            "the log in {directory} ends with entry {}, but the cluster was recovered after entry {}: restore the directory from a copy, \
             or, if you can lose the operations that no other member has, start with an empty directory as a new member",
            last.index, from.after
        )));
    };
    let term = recovered.hard_state.term.max(last.term) + 1;
    let payload = Payload::Recovered {
        parent: from.cluster,
        configuration,
    };
    let entry = recovered
        .log
        .replicated_state()
        .next_entry(from.after + 1, term, payload);
    recovered.hard_state = HardState {
        term,
        commit: entry.log_index,
        ..HardState::default()
    };
    let mut state = Vec::new();
    recovered.hard_state.encode(&mut state);
    recovered.log_size.push(&entry);
    recovered.log.push(entry.clone());
    recovered.appends = store.wal.append(WalAppend {
        truncate_from: None,
        records: vec![entry],
        state: Some(state.into()),
    });
    store.write_now(disk)?;
    // Until the entry is on disk, the end of the log has to count as corrupt.
    store.wal.repaired();
    store.write_now(disk)?;
    recovered.suspect = false;
    recovered.was_listed = true;
    Ok(())
}

/// The configuration with this member as its only voter, at the addresses that the log has for its node; `None` if the log's
/// configuration does not list the node.
pub(crate) fn single_voter(
    identity: &DataDirectoryIdentity,
    replicated_state: &ReplicatedState,
    version: LogIndex,
) -> Option<MembershipConfig> {
    let listed = replicated_state.configuration.node(identity.node)?;
    let member = RaftMember {
        id: identity.member,
        voter: true,
        ..listed.clone()
    };
    Some(MembershipConfig::new(version, vec![member]))
}
