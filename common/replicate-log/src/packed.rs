//! The operations of a feed. A node packs its entries as they are, and only its replicator splits them into operations.

use bytes::Bytes;
use raftlog_application::entry::{self, LogEntry, Payload, Submission, packed};
use raftlog_proto::MESSAGE_BYTES_MAX;
use raftlog_proto::v1;
use raftlog_raft::ids::{OperationIndex, Term};

use crate::{LogOperation, MalformedReplicationMessage};

/// Consecutive operations as a node sends them. The default has none.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PackedOperations {
    /// Term and index of the first and of the last operation. Absent exactly if `entries` is empty.
    ends: Option<[(Term, OperationIndex); 2]>,
    entries: Bytes,
    restored_through: OperationIndex,
}

impl PackedOperations {
    /// Packs the operations of consecutive entries from `first` on, which may be inside a submission.
    pub fn new<'a>(entries: impl Iterator<Item = &'a LogEntry> + Clone, first: OperationIndex) -> Self {
        let entries = entries.filter(|entry| entry.operation_count() > 0 && entry.operation_index >= first);
        let mut out = Vec::with_capacity(entries.clone().map(LogEntry::weight).sum());
        let mut ends = None;
        for entry in entries {
            let last = (entry.term, entry.operation_index);
            let own_first = entry.operation_index - (entry.operation_count() - 1);
            ends.get_or_insert([(entry.term, own_first.max(first)); 2])[1] = last;
            packed::put(&without_stamps(entry), &mut out);
        }
        Self {
            ends,
            entries: out.into(),
            restored_through: OperationIndex(0),
        }
    }

    /// Says that a restore has written the operations up to this index. Entries cannot mark tombstones, so there their content does.
    #[must_use]
    pub fn restored_through(self, restored_through: OperationIndex) -> Self {
        Self {
            restored_through,
            ..self
        }
    }

    /// Term and index of the first and of the last operation, if there are any.
    pub fn ends(&self) -> Option<[(Term, OperationIndex); 2]> {
        self.ends
    }

    /// The operations, as a replicator gets them.
    pub fn unpack(&self) -> Vec<LogOperation> {
        decode(self.entries.clone(), self.first(), self.restored_through)
            .expect("the entries of a log are valid")
    }

    fn first(&self) -> OperationIndex {
        self.ends.map_or(OperationIndex(0), |[(_, first), _]| first)
    }

    pub(crate) fn encode(self, commit: OperationIndex) -> v1::PackedFeed {
        v1::PackedFeed {
            first_index: self.first().0,
            entries: self.entries,
            commit_index: commit.0,
            traces: Vec::new(),
            restored_through: self.restored_through.0,
        }
    }
}

/// A replicator has no use for session and key. It would keep them in memory with the operations, without counting them.
fn without_stamps(entry: &LogEntry) -> LogEntry {
    let payload = match &entry.payload {
        Payload::Submission(submission) => Payload::Submission(Submission {
            operations: submission.operations.clone(),
            session: None,
            key: None,
            submitter: submission.submitter.clone(),
            ..*submission
        }),
        Payload::Operation(operation) => Payload::Operation(entry::PlainOperation {
            data: operation.data.clone(),
            session: None,
        }),
        Payload::Noop
        | Payload::Configuration(_)
        | Payload::SessionOpened
        | Payload::ExecutionProgress { .. }
        | Payload::Parking { .. }
        | Payload::ConsumerCheckpoint(_)
        | Payload::ArchiverCall(_)
        | Payload::Recovered { .. }
        | Payload::FeatureLevel(_) => entry.payload.clone(),
    };
    LogEntry { payload, ..*entry }
}

/// The operations of a `PackedFeed` from `first` on. They share its buffer. The first entry is packed whole, so its operations before
/// `first` are left out here.
pub(crate) fn decode(
    mut entries: Bytes,
    first: OperationIndex,
    restored_through: OperationIndex,
) -> Result<Vec<LogOperation>, MalformedReplicationMessage> {
    let mut operations = Vec::with_capacity(packed::count(&entries));
    let mut weight = 0;
    while !entries.is_empty() {
        let entry = packed::take(&mut entries, None)
            .map_err(|_| MalformedReplicationMessage("a packed entry is invalid"))?;
        if entry.operation_count() == 0 || entry.operation_index < first {
            return Err(MalformedReplicationMessage(
                "a packed entry has no operation to feed",
            ));
        }
        // Each operation of a submission repeats the submitter, so a short message could cost gigabytes.
        weight += entry.weight();
        if weight > MESSAGE_BYTES_MAX {
            return Err(MalformedReplicationMessage(
                "packed entries have too many operations",
            ));
        }
        LogOperation::extend_from(&mut operations, &entry);
    }
    let held = operations.iter().take_while(|operation| operation.index < first);
    operations.drain(..held.count());
    for restored in operations
        .iter_mut()
        .take_while(|it| it.index <= restored_through)
    {
        restored.is_erased = restored.resembles_tombstone();
    }
    Ok(operations)
}

#[cfg(test)]
mod tests {
    use raftlog_application::attributes::{EncodedSubjectAndHeaders, SUBMITTER_BYTES_MAX, SubmitterIdentity};
    use raftlog_application::entry::{ClientSessionSequence, OPERATIONS_MAX, SubmissionOperations};
    use raftlog_application::replicated_state::ReplicatedState;
    use raftlog_raft::feature::FeatureLevel;
    use raftlog_raft::ids::LogIndex;
    use raftlog_time::UnixMicros;

    use super::*;
    use crate::ToReplicator;
    use crate::erasure::{TOMBSTONE_DATA, tombstone_envelope};

    const CLIENT_ID: &str = "a-session";

    fn session(sequence: u64) -> ClientSessionSequence {
        ClientSessionSequence {
            client_id: CLIENT_ID.into(),
            sequence,
            acknowledged_through: 0,
        }
    }

    fn submission(count: usize, submitter: &str) -> Submission {
        let operations = vec![
            (
                EncodedSubjectAndHeaders::new("orders/42", [("a", "b")]).unwrap(),
                "data".into()
            );
            count
        ];
        let submitter = SubmitterIdentity::new(submitter.to_owned().into()).unwrap();
        Submission::new(
            SubmissionOperations::new(&operations).unwrap(),
            submitter,
            UnixMicros(5),
        )
    }

    fn log_of(payloads: impl IntoIterator<Item = Payload>) -> Vec<LogEntry> {
        let mut state = ReplicatedState::default();
        let append = |(at, payload)| {
            let entry = state.next_entry(LogIndex(at), Term(at), payload);
            state.apply(&entry);
            entry
        };
        (1..).zip(payloads).map(append).collect()
    }

    /// Operation 1 has no attributes, and operations 2 to 4 are one submission.
    fn log() -> Vec<LogEntry> {
        log_of([
            Payload::Noop,
            Payload::Operation(entry::PlainOperation {
                data: "first".into(),
                session: Some(session(1)),
            }),
            Payload::FeatureLevel(FeatureLevel::ATTRIBUTES),
            Payload::Submission(Submission {
                session: Some(session(2)),
                ..submission(3, "cn:billing")
            }),
            Payload::Submission(submission(1, "")),
            Payload::SessionOpened,
        ])
    }

    #[test]
    fn replicator_gets_the_operations_from_any_index_on() {
        let log = log();
        let mut all = Vec::new();
        for entry in &log {
            LogOperation::extend_from(&mut all, entry);
        }
        assert_eq!(all.len(), 5);
        for (held, first) in (0..=5).zip(1..) {
            let expected = &all[held..];
            let commit = OperationIndex(4);
            let operations = PackedOperations::new(log.iter(), OperationIndex(first));
            let ends = expected.first().zip(expected.last());
            let ends = ends.map(|(first, last)| [first, last].map(|end| (end.term, end.index)));
            assert_eq!(operations.ends(), ends);
            let received = Ok(ToReplicator::Feed {
                operations: expected.to_vec(),
                commit,
            });
            let request = ToReplicator::Feed { operations, commit }.encode();
            assert_eq!(ToReplicator::decode(request), received);
        }
    }

    #[test]
    fn only_restored_operations_are_tombstones_by_their_content() {
        let single = |envelope| {
            let operations = SubmissionOperations::new(&[(envelope, TOMBSTONE_DATA.into())]).unwrap();
            Payload::Submission(Submission::new(
                operations,
                SubmitterIdentity::default(),
                UnixMicros(5),
            ))
        };
        let log = log_of([
            Payload::FeatureLevel(FeatureLevel::ATTRIBUTES),
            single(EncodedSubjectAndHeaders::new("a", []).unwrap()),
            single(tombstone_envelope("a")),
            single(tombstone_envelope("a")),
        ]);
        let packed = PackedOperations::new(log.iter(), OperationIndex(1)).restored_through(OperationIndex(2));
        let are_erased: Vec<_> = packed.unpack().iter().map(|it| it.is_erased).collect();
        assert_eq!(are_erased, [false, true, false]);
    }

    #[test]
    fn sessions_are_left_out() {
        let entries = PackedOperations::new(log().iter(), OperationIndex(1)).entries;
        assert!(!String::from_utf8_lossy(&entries).contains(CLIENT_ID));
    }

    #[test]
    fn entries_that_are_cut_short_or_have_nothing_to_feed_are_refused() {
        let log = log();
        let packed = |entry| {
            let mut out = Vec::new();
            packed::put(entry, &mut out);
            Bytes::from(out)
        };
        let whole = packed(&log[3]);
        assert!(decode(whole.clone(), OperationIndex(4), OperationIndex(0)).is_ok());
        for length in 1..whole.len() {
            assert!(decode(whole.slice(..length), OperationIndex(2), OperationIndex(0)).is_err());
        }
        assert!(decode(whole, OperationIndex(5), OperationIndex(0)).is_err());
        assert!(decode(packed(&log[2]), OperationIndex(1), OperationIndex(0)).is_err());
    }

    #[test]
    fn heaviest_submission_fits_and_several_are_refused() {
        let data = Bytes::from(vec![7; entry::OPERATION_BYTES_MAX / OPERATIONS_MAX]);
        let heaviest = Payload::Submission(Submission {
            operations: SubmissionOperations::new(&vec![
                (EncodedSubjectAndHeaders::default(), data);
                OPERATIONS_MAX
            ])
            .unwrap(),
            ..submission(1, &"c".repeat(SUBMITTER_BYTES_MAX))
        });
        let log = log_of([heaviest.clone(), heaviest]);
        let decoded = |count| {
            let packed = PackedOperations::new(log.iter().take(count), OperationIndex(1));
            decode(packed.entries, OperationIndex(1), OperationIndex(0)).map(|operations| operations.len())
        };
        assert_eq!(decoded(1), Ok(OPERATIONS_MAX));
        assert!(decoded(2).is_err());
    }
}
