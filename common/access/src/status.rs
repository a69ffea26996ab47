//! Redacts the parts of a status that reveal operations: the errors of executors, which may quote them, and their hashes.
//!
//! A status needs no permission. So the errors are only for clients that may read everything, and a status port, which knows no clients,
//! never has them. A limited client could ask without its identity, so while any rule has prefixes, the same clients alone get the hashes:
//! see [`AccessGuard::hides_operations_from`].

use raftlog_proto::ReportedExecutorKind;
use raftlog_proto::v1::{ExecutorStatus, NodeStatus};
use serde_json::Value;

use crate::guard::AccessGuard;
use crate::identity::CallerIdentity;
use crate::rules::Permission;

/// Replaces the message of a failure.
pub const HIDDEN: &str = "the message may quote events, so it is only in the log of the member, and in 'raftctl explain' for a client with \
                          the permission read without prefixes";

/// What is left out of a status or an error for one recipient.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StatusRedaction {
    hides_messages: bool,
    hides_hashes: bool,
}

impl AccessGuard {
    /// What a client does not get. `None` stands for an anonymous client.
    pub fn redaction_for(&self, identity: Option<&CallerIdentity>) -> StatusRedaction {
        StatusRedaction {
            hides_messages: !self.reads_everything(identity.unwrap_or(&CallerIdentity::Anonymous)),
            hides_hashes: self.hides_operations_from(identity),
        }
    }

    /// What a status port does not show.
    pub fn redaction_for_status_port(&self) -> StatusRedaction {
        StatusRedaction {
            hides_messages: true,
            ..self.redaction_for(None)
        }
    }

    pub(crate) fn reads_everything(&self, identity: &CallerIdentity) -> bool {
        self.granted(identity).unlimited.include(Permission::Read)
    }
}

impl StatusRedaction {
    /// For a recipient that may read everything.
    pub const NOTHING: Self = Self {
        hides_messages: false,
        hides_hashes: false,
    };

    /// Leaves out the messages, and keeps the hashes.
    pub const MESSAGES: Self = Self {
        hides_messages: true,
        hides_hashes: false,
    };

    /// What the recipient gets of a message that may come from an executor.
    pub fn message(self, message: &str) -> &str {
        if self.hides_messages { HIDDEN } else { message }
    }

    /// Redacts the status of a node.
    pub fn apply_to_node(self, status: &mut NodeStatus) {
        if self.hides_hashes {
            status.running_hash = 0;
            status.attributes_hash = 0;
            status.commit_hash = None;
        }
        if let Some(failure) = status.snapshot_failure.as_mut().filter(|_| self.hides_messages) {
            let quote = format!(": {}", failure.message);
            if !failure.message.is_empty() {
                status.reason = status.reason.replace(&quote, &format!(": {HIDDEN}"));
            }
            HIDDEN.clone_into(&mut failure.message);
        }
        if let Some(executor) = status.replicator.as_mut().and_then(|it| it.executor.as_mut()) {
            self.apply_to_executor(executor);
        }
    }

    /// Redacts the status of an executor.
    pub fn apply_to_executor(self, status: &mut ExecutorStatus) {
        // The executor `log` fails only with errors of the system about standard output.
        if !self.hides_messages || status.known_kind() == Some(ReportedExecutorKind::Log) {
            return;
        }
        // A name may be the key of a map, which comes from an operation.
        status.dropped_fields.fill("HIDDEN".to_owned());
        for failure in status.failure.iter_mut().chain(&mut status.snapshot_failure) {
            HIDDEN.clone_into(&mut failure.message);
        }
    }

    /// Sets the hashes of a status in JSON to null, if the recipient does not get them.
    pub fn apply_to_hashes(self, status: &mut Value) {
        for (name, value) in status.as_object_mut().into_iter().flatten() {
            if self.hides_hashes && name.ends_with("_hash") {
                *value = Value::Null;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use prost::encoding::{WireType, encode_key, encode_varint};
    use prost_types::field_descriptor_proto::Type;
    use prost_types::{DescriptorProto, FileDescriptorSet};

    use super::*;

    /// The texts in a status that the servers make from their settings and their own words, as `MESSAGE.FIELD`.
    const PUBLIC_TEXTS: &str = "
        NodeStatus.version NodeStatus.git_commit NodeStatus.elected_by NodeStatus.peer_address NodeStatus.client_address
        NodeStatus.tls_peers NodeStatus.tls_clients NodeStatus.trusted_authorities NodeStatus.security_problem
        Leader.client_address Member.peer_address Member.client_address UnreachableMember.peer_address UnreachableMember.message
        NotReadyReason.message FeatureLevelWait.message ArchiverCall.name ScheduleStatus.obstacle
        ExpiryStatus.configured_rules ExpiryObstacle.message PrefixExpiry.prefix PrefixExpiry.rule ExpiryHold.consumer
        ReplicatorStatus.name ReplicatorStatus.client_address ExecutorStatus.kind ParkingStatus.unavailable";

    /// A message in which each text that is not public is `secret`.
    fn with_secrets(messages: &[DescriptorProto], name: &str) -> Vec<u8> {
        let message = messages.iter().find(|it| it.name() == name).unwrap();
        let mut encoded = Vec::new();
        for field in &message.field {
            let path = format!("{name}.{}", field.name());
            let value = match field.r#type() {
                _ if PUBLIC_TEXTS.split_whitespace().any(|public| public == path) => continue,
                _ if path == "NodeStatus.reason" => b"ready; its snapshots fail: secret".to_vec(),
                Type::String | Type::Bytes => b"secret".to_vec(),
                Type::Message => with_secrets(messages, field.type_name().rsplit('.').next().unwrap()),
                _ => continue,
            };
            encode_key(
                field.number().cast_unsigned(),
                WireType::LengthDelimited,
                &mut encoded,
            );
            encode_varint(value.len() as u64, &mut encoded);
            encoded.extend(value);
        }
        encoded
    }

    #[test]
    fn every_text_in_a_status_is_public_or_redacted() {
        let files = FileDescriptorSet::decode(raftlog_proto::DESCRIPTORS).unwrap();
        let messages: Vec<_> = files.file.into_iter().flat_map(|it| it.message_type).collect();
        let mut whole = NodeStatus::decode(with_secrets(&messages, "NodeStatus").as_slice()).unwrap();
        whole.running_hash = 7;
        let mut status = whole.clone();
        StatusRedaction::NOTHING.apply_to_node(&mut status);
        assert_eq!(status, whole);
        StatusRedaction::MESSAGES.apply_to_node(&mut status);
        let shown = format!("{status:#?}");
        assert!(
            !shown.contains("secret"),
            "redact the new field if an executor, a handler or an event can write it, and otherwise list it as public: {shown}"
        );
        assert_eq!((shown.matches(HIDDEN).count(), status.running_hash), (4, 7));
    }
}
