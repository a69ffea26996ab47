//! `snapshot inspect`: describes the content of a snapshot file.

use std::path::Path;

use raftlog_core::VerifiedSnapshotBackup;
use raftlog_executors::STATE_HEADER_BYTES;
use raftlog_model::member::RaftMember;
use serde::Serialize;

use crate::settings::common::CommandContext;
use crate::terminal::failure::CliError;
use crate::terminal::output::BufferedStdout;
use crate::{operation::attributes, terminal::text};

#[derive(Serialize)]
struct SnapshotInspectReport {
    file: String,
    cluster_id: String,
    /// The member that took the snapshot.
    member_id: String,
    /// Number of its node; 0 if the configuration in the snapshot does not list the member.
    node: u32,
    /// The last operation in the snapshot.
    index: u64,
    term: u64,
    running_hash: String,
    /// Zeros before the first operation of feature level 3.
    attributes_hash: String,
    /// The time of that operation, if it has any.
    time: Option<String>,
    feature_level: u8,
    last_log_index: u64,
    last_log_term: u64,
    configuration_version: u64,
    members: Vec<SnapshotMemberView>,
    sessions: usize,
    idempotency_keys: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    recovered_from: Option<SnapshotParentClusterView>,
    /// Size of the replicator's state.
    state_bytes: u64,
    /// Whether the executor has its own state. Otherwise nothing of the operations is in the file, except their number and hash.
    has_executor_state: bool,
    /// Size of all data.
    bytes: u64,
    /// CRC-32 of all data, in hex digits.
    crc: String,
    /// Always true, as a mismatch is an error.
    crc_valid: bool,
}

#[derive(Serialize)]
struct SnapshotMemberView {
    node: u32,
    member_id: String,
    role: &'static str,
    peer_address: String,
    client_address: String,
}

#[derive(Serialize)]
struct SnapshotParentClusterView {
    cluster_id: String,
    index: u64,
    running_hash: String,
}

/// Prints the content of a file that was read and checked.
pub(super) fn print(
    common: &CommandContext,
    file: &Path,
    saved: &VerifiedSnapshotBackup,
) -> Result<(), CliError> {
    let view = SnapshotInspectReport::new(file, saved);
    BufferedStdout::stdout().result(common.output, &view, || view.text(), || view.index.to_string())
}

impl SnapshotInspectReport {
    fn new(file: &Path, saved: &VerifiedSnapshotBackup) -> Self {
        let members = saved.configuration.members();
        Self {
            file: file.display().to_string(),
            cluster_id: saved.cluster.to_string(),
            member_id: saved.member.to_string(),
            node: saved
                .configuration
                .member(saved.member)
                .map_or(0, |member| member.node),
            index: saved.position.index.0,
            term: saved.position.term.0,
            running_hash: format!("{:016x}", saved.position.running_hash),
            attributes_hash: format!("{:016x}", saved.position.attributes_hash),
            time: attributes::time(saved.time.0),
            feature_level: saved.feature_level.get(),
            last_log_index: saved.last.index.0,
            last_log_term: saved.last.term.0,
            configuration_version: saved.configuration.version.0,
            members: members.iter().map(SnapshotMemberView::new).collect(),
            sessions: saved.sessions,
            idempotency_keys: saved.keys,
            recovered_from: saved.parent.map(|parent| SnapshotParentClusterView {
                cluster_id: parent.cluster.to_string(),
                index: parent.operation_index.0,
                running_hash: format!("{:016x}", parent.running_hash),
            }),
            state_bytes: saved.state_bytes,
            has_executor_state: saved.state_bytes > STATE_HEADER_BYTES as u64,
            bytes: saved.bytes,
            crc: format!("{:08x}", saved.crc),
            crc_valid: true,
        }
    }

    fn text(&self) -> String {
        let mut lines = vec![
            ("file", self.file.clone()),
            ("cluster", self.cluster_id.clone()),
            (
                "taken by",
                format!("node {}, member {}", self.node, self.member_id),
            ),
            (
                "operations",
                format!(
                    "1 to {}, the last of term {}, running hash {}",
                    self.index, self.term, self.running_hash
                ),
            ),
            (
                "log",
                format!(
                    "up to entry {} of term {}",
                    self.last_log_index, self.last_log_term
                ),
            ),
        ];
        if let Some(time) = &self.time {
            lines.push((
                "time",
                format!("{time}, attributes hash {}", self.attributes_hash),
            ));
        }
        lines.push(("feature level", self.feature_level.to_string()));
        let content = if self.has_executor_state {
            "the executor's state after these operations, not the operations; for http and exec, those that are parked"
        } else {
            "no operations, and no state, as the executor has none; to copy operations, use `raftctl archive --to URL`"
        };
        lines.push(("content", content.to_owned()));
        for (number, member) in self.members.iter().enumerate() {
            let title = if number == 0 { "members" } else { "" };
            lines.push((title, member.text()));
        }
        lines.push(("sessions", self.sessions.to_string()));
        if self.idempotency_keys > 0 {
            lines.push((
                "keys",
                text::count(self.idempotency_keys as u64, "idempotency key"),
            ));
        }
        if let Some(parent) = &self.recovered_from {
            let parent = format!("cluster {}, behind index {}", parent.cluster_id, parent.index);
            lines.push(("recovered from", parent));
        }
        lines.push((
            "size",
            format!(
                "{}, {} of them the replicator's state",
                text::count(self.bytes, "byte"),
                self.state_bytes
            ),
        ));
        lines.push(("checksum", format!("{}, valid", self.crc)));
        let lines: Vec<String> = lines
            .iter()
            .map(|(title, value)| format!("{title:<14}  {value}"))
            .collect();
        lines.join("\n")
    }
}

impl SnapshotMemberView {
    fn new(member: &RaftMember) -> Self {
        Self {
            node: member.node,
            member_id: member.id.to_string(),
            role: if member.voter { "voter" } else { "learner" },
            peer_address: member.peer_address.clone(),
            client_address: member.client_address.clone(),
        }
    }

    fn text(&self) -> String {
        let Self {
            node,
            member_id,
            role,
            peer_address,
            client_address,
        } = self;
        format!("node {node}, member {member_id}, {role}, at {peer_address}, for clients {client_address}")
    }
}
