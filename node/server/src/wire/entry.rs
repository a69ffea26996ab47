//! Entries of the log.

use raftlog_application::entry::{LogEntry, Payload, PlainOperation};
use raftlog_model::ids::{ClusterId, LogIndex, OperationIndex, Term};
use raftlog_model::submission::{CLIENT_ID_BYTES_MAX, ClientSessionSequence, OPERATION_BYTES_MAX};
use raftlog_proto::v1::{self, entry::Kind};

use super::member::{configuration_from_wire, configuration_to_wire};
use super::{MalformedMessageError, feature_level};

pub(super) fn entry_to_wire(entry: LogEntry) -> v1::Entry {
    let kind = match entry.payload {
        Payload::Noop => Kind::Noop(v1::Noop {}),
        Payload::Submission(_)
        | Payload::Parking { .. }
        | Payload::ConsumerCheckpoint(_)
        | Payload::ArchiverCall(_) => {
            unreachable!("the kinds from feature level 3 on are sent in packed_entries")
        }
        Payload::Operation(operation) => Kind::Operation(operation_to_wire(operation)),
        Payload::Configuration(configuration) if configuration.is_joint() => {
            Kind::JointConfiguration(configuration_to_wire(&configuration))
        }
        Payload::Configuration(configuration) => Kind::Configuration(configuration_to_wire(&configuration)),
        Payload::SessionOpened => Kind::SessionOpened(v1::SessionOpened {}),
        Payload::ExecutionProgress { executed_through } => Kind::ExecutionProgress(v1::ExecutionProgress {
            executed_through: executed_through.0,
        }),
        Payload::Recovered {
            parent,
            configuration,
        } => Kind::Recovered(v1::Recovered {
            parent_cluster_id: parent.get(),
            configuration: Some(configuration_to_wire(&configuration)),
        }),
        Payload::FeatureLevel(level) => Kind::FeatureLevel(v1::FeatureLevel {
            level: level.get().into(),
        }),
    };
    v1::Entry {
        log_index: entry.log_index.0,
        term: entry.term.0,
        operation_index: entry.operation_index.0,
        running_hash: entry.running_hash,
        kind: Some(kind),
    }
}

pub(super) fn entry_from_wire(entry: v1::Entry) -> Result<LogEntry, MalformedMessageError> {
    let payload = match entry.kind.ok_or(MalformedMessageError("entry: kind"))? {
        Kind::Noop(v1::Noop {}) => Payload::Noop,
        Kind::Operation(operation) => Payload::Operation(operation_from_wire(operation)?),
        Kind::Configuration(configuration) | Kind::JointConfiguration(configuration) => {
            Payload::Configuration(configuration_from_wire(configuration)?)
        }
        Kind::SessionOpened(v1::SessionOpened {}) => Payload::SessionOpened,
        Kind::ExecutionProgress(progress) => Payload::ExecutionProgress {
            executed_through: OperationIndex(progress.executed_through),
        },
        Kind::Recovered(recovered) => Payload::Recovered {
            parent: ClusterId::new(recovered.parent_cluster_id)
                .ok_or(MalformedMessageError("recovered: parent"))?,
            configuration: recovered
                .configuration
                .ok_or(MalformedMessageError("recovered: configuration"))
                .and_then(configuration_from_wire)
                .ok()
                .filter(|configuration| !configuration.is_joint())
                .ok_or(MalformedMessageError("recovered: configuration"))?,
        },
        Kind::FeatureLevel(raised) => Payload::FeatureLevel(feature_level(raised.level)?),
    };
    if entry.log_index == 0 {
        return Err(MalformedMessageError("entry: log_index"));
    }
    Ok(LogEntry {
        log_index: LogIndex(entry.log_index),
        term: Term(entry.term),
        operation_index: OperationIndex(entry.operation_index),
        running_hash: entry.running_hash,
        payload,
    })
}

fn operation_to_wire(operation: PlainOperation) -> v1::Operation {
    let (client_id, sequence, acknowledged_through) = match operation.session {
        None => (String::new(), 0, 0),
        Some(stamp) => (
            stamp.client_id.as_ref().to_owned(),
            stamp.sequence,
            stamp.acknowledged_through,
        ),
    };
    v1::Operation {
        data: operation.data,
        client_id,
        sequence,
        acknowledged_through,
    }
}

/// Checks the lengths of an operation's data and of its client ID.
pub(super) fn check_lengths(data: usize, client_id: usize) -> Result<(), MalformedMessageError> {
    if data == 0 || data > OPERATION_BYTES_MAX {
        return Err(MalformedMessageError("operation: length"));
    }
    if client_id > CLIENT_ID_BYTES_MAX {
        return Err(MalformedMessageError("operation: client_id"));
    }
    Ok(())
}

fn operation_from_wire(operation: v1::Operation) -> Result<PlainOperation, MalformedMessageError> {
    check_lengths(operation.data.len(), operation.client_id.len())?;
    let session = (!operation.client_id.is_empty()).then(|| ClientSessionSequence {
        client_id: operation.client_id.into(),
        sequence: operation.sequence,
        acknowledged_through: operation.acknowledged_through,
    });
    Ok(PlainOperation {
        data: operation.data,
        session,
    })
}
