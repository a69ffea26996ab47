//! The encoding of entries on disk. Snapshots encode a configuration in the same way.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use raftlog_model::codec::{LogDecodeError, get_flag, get_text, get_u8, get_u16, get_u32, get_u64, put_text};
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::{ClusterId, LogIndex, MemberId, OperationIndex, Term};
use raftlog_model::member::RaftMember;
use raftlog_model::parked::ParkedOperationSetDelta;
use raftlog_model::submission::{ClientSessionSequence, OPERATION_BYTES_MAX, Submission};
use raftlog_model::table;
use raftlog_raft::membership::{MembershipConfig, OldVoter};

use super::{LogEntry, Payload, PlainOperation};
use crate::feature_gate::FeatureGateState;

const KIND_NOOP: u8 = 1;
const KIND_OPERATION: u8 = 2;
const KIND_CONFIGURATION: u8 = 3;
const KIND_SESSION_OPENED: u8 = 4;
const KIND_EXECUTION_PROGRESS: u8 = 5;
/// A separate kind, so that a version without joint configurations rejects the entry instead of reading half of it.
const KIND_JOINT_CONFIGURATION: u8 = 6;
const KIND_RECOVERED: u8 = 7;
const KIND_FEATURE_LEVEL: u8 = 8;
const KIND_SUBMISSION: u8 = 9;
const KIND_PARKING: u8 = 10;
const KIND_CONSUMER_CHECKPOINT: u8 = 11;
const KIND_ARCHIVER_CALL: u8 = 12;

impl LogEntry {
    /// Appends the encoding: little-endian, `log_index u64, term u64, operation_index u64, running_hash u64, kind u8`,
    /// and the fields of the kind.
    pub fn encode(&self, out: &mut Vec<u8>) {
        // The four numbers share one check of the capacity.
        let head = [
            self.log_index.0.to_le_bytes(),
            self.term.0.to_le_bytes(),
            self.operation_index.0.to_le_bytes(),
            self.running_hash.to_le_bytes(),
        ];
        out.extend_from_slice(head.as_flattened());
        match &self.payload {
            Payload::Noop => out.put_u8(KIND_NOOP),
            Payload::Operation(operation) => {
                out.put_u8(KIND_OPERATION);
                encode_operation(operation, out);
            }
            Payload::Submission(submission) => {
                out.put_u8(KIND_SUBMISSION);
                submission.encode(out);
            }
            Payload::Configuration(configuration) if configuration.is_joint() => {
                out.put_u8(KIND_JOINT_CONFIGURATION);
                encode_configuration(configuration, out);
                encode_old_voters(configuration.old_voters(), out);
            }
            Payload::Configuration(configuration) => {
                out.put_u8(KIND_CONFIGURATION);
                encode_configuration(configuration, out);
            }
            Payload::SessionOpened => out.put_u8(KIND_SESSION_OPENED),
            Payload::ExecutionProgress { executed_through } => {
                out.put_u8(KIND_EXECUTION_PROGRESS);
                out.put_u64_le(executed_through.0);
            }
            Payload::Parking {
                executed_through,
                changes,
            } => {
                out.put_u8(KIND_PARKING);
                out.put_u64_le(executed_through.0);
                changes.encode(out);
            }
            Payload::ConsumerCheckpoint(changes) => {
                out.put_u8(KIND_CONSUMER_CHECKPOINT);
                changes.encode(out);
            }
            Payload::ArchiverCall(call) => {
                out.put_u8(KIND_ARCHIVER_CALL);
                out.put_u64_le(FeatureGateState::Called(*call).encode());
            }
            Payload::Recovered {
                parent,
                configuration,
            } => {
                out.put_u8(KIND_RECOVERED);
                out.put_u64_le(parent.get());
                encode_configuration(configuration, out);
            }
            Payload::FeatureLevel(level) => {
                out.put_u8(KIND_FEATURE_LEVEL);
                out.put_u8(level.get());
            }
        }
    }

    /// Decodes the output of [`LogEntry::encode`]; the operation's data shares the buffer.
    pub fn decode(from: Bytes) -> Result<Self, LogDecodeError> {
        Self::decode_after(from, None)
    }

    /// Like [`LogEntry::decode`]. An entry of the same session as `previous` needs no memory for its client ID.
    pub fn decode_after(mut from: Bytes, previous: Option<&Self>) -> Result<Self, LogDecodeError> {
        let from = &mut from;
        // The four numbers share one check of the length.
        let [log_index, term, operation_index, running_hash] = *from
            .as_chunks()
            .0
            .first_chunk()
            .ok_or(LogDecodeError::Truncated)?;
        from.advance(4 * size_of::<u64>());
        let log_index = LogIndex(u64::from_le_bytes(log_index));
        let term = Term(u64::from_le_bytes(term));
        let operation_index = OperationIndex(u64::from_le_bytes(operation_index));
        let running_hash = u64::from_le_bytes(running_hash);
        let payload = match get_u8(from)? {
            KIND_NOOP => Payload::Noop,
            KIND_OPERATION => Payload::Operation(decode_operation(from)?),
            KIND_SUBMISSION => {
                let likely_id = previous.and_then(Self::session).map(|stamp| &stamp.client_id);
                let submission = Submission::decode(from, likely_id)?;
                if operation_index.0 < submission.operations.count() {
                    return Err(LogDecodeError::Field("operation index"));
                }
                Payload::Submission(submission)
            }
            KIND_CONFIGURATION => Payload::Configuration(decode_configuration(from)?),
            KIND_JOINT_CONFIGURATION => Payload::Configuration(decode_joint_configuration(from)?),
            KIND_SESSION_OPENED => Payload::SessionOpened,
            KIND_EXECUTION_PROGRESS => Payload::ExecutionProgress {
                executed_through: OperationIndex(get_u64(from)?),
            },
            KIND_PARKING => Payload::Parking {
                executed_through: OperationIndex(get_u64(from)?),
                changes: Arc::new(ParkedOperationSetDelta::decode(from)?),
            },
            KIND_CONSUMER_CHECKPOINT => {
                Payload::ConsumerCheckpoint(Arc::new(table::ReplicatedKvTableDelta::decode(from)?))
            }
            KIND_ARCHIVER_CALL => match FeatureGateState::decode(get_u64(from)?) {
                Some(FeatureGateState::Called(call)) => Payload::ArchiverCall(call),
                _ => return Err(LogDecodeError::Field("call of an archiver")),
            },
            KIND_RECOVERED => Payload::Recovered {
                parent: ClusterId::new(get_u64(from)?).ok_or(LogDecodeError::Field("parent"))?,
                configuration: decode_configuration(from)?,
            },
            KIND_FEATURE_LEVEL => Payload::FeatureLevel(
                FeatureLevel::new(get_u8(from)?).ok_or(LogDecodeError::Field("feature level"))?,
            ),
            kind => return Err(LogDecodeError::Kind(kind)),
        };
        if from.has_remaining() {
            return Err(LogDecodeError::TrailingBytes(from.remaining()));
        }
        Ok(Self {
            log_index,
            term,
            operation_index,
            running_hash,
            payload,
        })
    }
}

fn encode_operation(operation: &PlainOperation, out: &mut Vec<u8>) {
    match &operation.session {
        None => out.put_u16_le(0),
        Some(stamp) => {
            put_text(&stamp.client_id, out);
            out.put_u64_le(stamp.sequence);
            out.put_u64_le(stamp.acknowledged_through);
        }
    }
    out.put_slice(&operation.data);
}

fn decode_operation(from: &mut Bytes) -> Result<PlainOperation, LogDecodeError> {
    let client_id = get_text(from)?;
    let session = if client_id.is_empty() {
        None
    } else {
        Some(ClientSessionSequence {
            client_id: client_id.into(),
            sequence: get_u64(from)?,
            acknowledged_through: get_u64(from)?,
        })
    };
    let data = from.split_to(from.len());
    if data.is_empty() || data.len() > OPERATION_BYTES_MAX {
        return Err(LogDecodeError::Field("operation length"));
    }
    Ok(PlainOperation { data, session })
}

pub(crate) fn encode_configuration(configuration: &MembershipConfig, out: &mut Vec<u8>) {
    out.put_u64_le(configuration.version.0);
    let count = u16::try_from(configuration.members().len()).expect("a configuration has few members");
    out.put_u16_le(count);
    for member in configuration.members() {
        out.put_u64_le(member.id.get());
        out.put_u32_le(member.node);
        out.put_u8(u8::from(member.voter));
        put_text(&member.peer_address, out);
        put_text(&member.client_address, out);
    }
}

pub(crate) fn decode_configuration(from: &mut Bytes) -> Result<MembershipConfig, LogDecodeError> {
    let version = LogIndex(get_u64(from)?);
    let count = get_u16(from)?;
    let mut members = Vec::new();
    for _ in 0..count {
        members.push(RaftMember {
            id: MemberId::new(get_u64(from)?).ok_or(LogDecodeError::Field("member ID"))?,
            node: get_u32(from)?,
            voter: get_flag(from, "voter flag")?,
            peer_address: get_text(from)?,
            client_address: get_text(from)?,
        });
    }
    Ok(MembershipConfig::new(version, members))
}

pub(crate) fn encode_old_voters(old_voters: &[OldVoter], out: &mut Vec<u8>) {
    out.put_u16_le(u16::try_from(old_voters.len()).expect("a configuration has few members"));
    for voter in old_voters {
        out.put_u64_le(voter.id.get());
        out.put_u8(u8::from(voter.leaves));
    }
}

pub(crate) fn decode_joint_configuration(from: &mut Bytes) -> Result<MembershipConfig, LogDecodeError> {
    let configuration = decode_configuration(from)?;
    let mut old_voters = Vec::new();
    for _ in 0..get_u16(from)? {
        old_voters.push(OldVoter {
            id: MemberId::new(get_u64(from)?).ok_or(LogDecodeError::Field("old voter"))?,
            leaves: get_flag(from, "leaving flag")?,
        });
    }
    let members = configuration.members().to_vec();
    MembershipConfig::joint(configuration.version, members, old_voters)
        .ok_or(LogDecodeError::Field("old voters"))
}

#[cfg(test)]
mod tests {
    use raftlog_model::ids::LogIndex;

    use super::*;

    /// A joint configuration in which the member replaces another.
    fn joint(version: LogIndex, member: RaftMember) -> MembershipConfig {
        let id = MemberId::new(2).unwrap();
        let old = RaftMember {
            id,
            voter: false,
            ..member.clone()
        };
        MembershipConfig::joint(version, vec![member, old], vec![OldVoter { id, leaves: true }]).unwrap()
    }

    fn entries() -> Vec<LogEntry> {
        let member = RaftMember {
            id: MemberId::new(7).unwrap(),
            node: 1,
            peer_address: "demo-0.demo-peers:5002".into(),
            client_address: "demo-0.demo-peers:5001".into(),
            voter: true,
        };
        let stamp = ClientSessionSequence {
            client_id: "c".into(),
            sequence: 3,
            acknowledged_through: 2,
        };
        [
            Payload::Noop,
            Payload::Operation(PlainOperation {
                data: Bytes::from_static(b"\0\xff\n"),
                session: None,
            }),
            Payload::Operation(PlainOperation {
                data: Bytes::from_static(b"x"),
                session: Some(stamp),
            }),
            Payload::Configuration(MembershipConfig::new(LogIndex(4), vec![member.clone()])),
            Payload::Recovered {
                parent: ClusterId::new(6).unwrap(),
                configuration: MembershipConfig::new(LogIndex(5), vec![member.clone()]),
            },
            Payload::Configuration(joint(LogIndex(4), member)),
            Payload::SessionOpened,
            Payload::ExecutionProgress {
                executed_through: OperationIndex(9),
            },
            Payload::FeatureLevel(FeatureLevel::REHEARSED),
            crate::tests::table::checkpoint("a", "value"),
        ]
        .into_iter()
        .map(|payload| LogEntry {
            log_index: LogIndex(5),
            term: Term(2),
            operation_index: OperationIndex(3),
            running_hash: 77,
            payload,
        })
        .collect()
    }

    #[test]
    fn every_entry_kind_decodes_to_itself() {
        for entry in entries() {
            let mut bytes = Vec::new();
            entry.encode(&mut bytes);
            assert_eq!(LogEntry::decode(bytes.into()), Ok(entry));
        }
    }

    #[test]
    fn decoder_rejects_truncated_entries() {
        for entry in entries() {
            let mut bytes = Vec::new();
            entry.encode(&mut bytes);
            let data = match &entry.payload {
                Payload::Operation(operation) => operation.data.len(),
                _ => 0,
            };
            for length in 0..bytes.len() {
                let cut = LogEntry::decode(Bytes::copy_from_slice(&bytes[..length]));
                // An operation's data has no separate length: the surrounding record has it.
                assert!(
                    cut.is_err() || length >= bytes.len() - data,
                    "{length} of {} bytes",
                    bytes.len()
                );
            }
        }
    }
}
