//! Operations, and positions in the log.

use bytes::{Buf, BufMut as _, Bytes, TryGetError};
use raftlog_model::attributes::{EncodedSubjectAndHeaders, OperationAttributes, OperationFilter, Tags};
use raftlog_model::entry_operations::{EntryContent, EntryOperations};
use raftlog_model::ids::{OperationIndex, Term};
use raftlog_model::submission::{ChainedHashes, running_hash};
use raftlog_proto::v1;

/// One operation of the log, committed or not yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogOperation {
    /// 1, 2, 3, ...
    pub index: OperationIndex,
    /// Term of the leader that appended it.
    pub term: Term,
    /// [`running_hash`] over all operations up to and including this operation.
    pub running_hash: u64,
    /// The data that the client submitted: 1 byte to 1 MiB.
    pub data: Bytes,
    /// Present from feature level 3 on.
    pub attributes: Option<OperationAttributes>,
    /// It is a [tombstone](crate::erasure), and has the hashes of the erased operation.
    pub is_erased: bool,
    /// If it is not 0, this is a [hole](crate::hole) in place of that many operations, of which `index` is the last.
    pub expired_operations: u64,
}

/// A position in the log of operations. If two logs have the same position, they are equal up to there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct OperationPosition {
    /// Operation index; 0 for the position before the first operation.
    pub index: OperationIndex,
    /// Term of that operation.
    pub term: Term,
    /// [`running_hash`] over all operations up to and including it.
    pub running_hash: u64,
    /// The hash over their attributes; 0 if none has any.
    pub attributes_hash: u64,
}

impl OperationPosition {
    /// Appends the form for files: the fields as little-endian u64.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.index.0);
        out.put_u64_le(self.term.0);
        out.put_u64_le(self.running_hash);
        out.put_u64_le(self.attributes_hash);
    }

    /// Takes the output of [`OperationPosition::encode`].
    pub fn decode(from: &mut impl Buf) -> Result<Self, TryGetError> {
        Ok(Self {
            index: OperationIndex(from.try_get_u64_le()?),
            term: Term(from.try_get_u64_le()?),
            running_hash: from.try_get_u64_le()?,
            attributes_hash: from.try_get_u64_le()?,
        })
    }
}

/// Size of the header before the executor's own state: `version u8, executor u8`.
pub const STATE_HEADER_BYTES: usize = 2;

/// The description of an executor's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExecutorSnapshotDescriptor {
    /// The last operation in the state.
    pub position: OperationPosition,
    /// Size of the state in bytes.
    pub size: u64,
}

impl LogOperation {
    /// Appends the operations of an entry to `operations`.
    pub fn extend_from(operations: &mut Vec<Self>, entry: &EntryOperations<'_>) {
        let last = entry.last;
        let term = entry.term;
        match &entry.content {
            EntryContent::Plain(data) => operations.push(Self {
                index: last,
                term,
                running_hash: entry.running_hash,
                data: data.clone(),
                attributes: None,
                is_erased: false,
                expired_operations: 0,
            }),
            EntryContent::Submission(submission) => {
                let mut index = last - submission.operations.count();
                // The last operation has the hashes of the entry, which the replicator then checks.
                let mut earlier = submission.hashes(index, term, submission.before);
                let of_entry = ChainedHashes {
                    running: entry.running_hash,
                    attributes: submission.attributes_hash,
                };
                for (envelope, data) in submission.operations.iter() {
                    index += 1;
                    let continues = index < last;
                    let hashes = if continues { earlier.next() } else { None }.unwrap_or(of_entry);
                    let attributes = OperationAttributes {
                        envelope,
                        time: submission.time,
                        submitter: submission.submitter.clone(),
                        continues,
                        hash: hashes.attributes,
                    };
                    operations.push(Self {
                        index,
                        term,
                        running_hash: hashes.running,
                        data,
                        attributes: Some(attributes),
                        is_erased: false,
                        expired_operations: 0,
                    });
                }
            }
            EntryContent::None => {}
        }
    }

    /// Its subject; empty if it has none.
    pub fn subject(&self) -> &str {
        self.attributes
            .as_ref()
            .map_or("", |attributes| attributes.envelope.subject())
    }

    /// Its tags.
    pub fn tags(&self) -> Tags<'_> {
        self.attributes
            .as_ref()
            .map_or_default(|attributes| attributes.envelope.tags())
    }

    /// Whether the filter selects it. A hole matches none.
    pub fn matches(&self, filter: &OperationFilter) -> bool {
        let envelope = self
            .attributes
            .as_ref()
            .map_or(&[][..], |it| it.envelope.as_bytes());
        !self.is_hole() && filter.matches(EncodedSubjectAndHeaders::subject_of(envelope), self.tags())
    }

    /// Whether it is the last operation of its submission.
    pub fn ends_submission(&self) -> bool {
        self.attributes
            .as_ref()
            .is_none_or(|attributes| !attributes.continues)
    }

    /// Its position in the log.
    #[inline]
    pub fn position(&self) -> OperationPosition {
        OperationPosition {
            index: self.index,
            term: self.term,
            running_hash: self.running_hash,
            attributes_hash: self.attributes.as_ref().map_or(0, |attributes| attributes.hash),
        }
    }

    /// Approximate memory usage in bytes. Limits in bytes refer to this.
    #[inline]
    pub fn weight(&self) -> usize {
        const FIXED: usize = 160;
        const { assert!(size_of::<Self>() <= FIXED) };
        FIXED + self.data.len() + self.attributes.as_ref().map_or(0, OperationAttributes::weight)
    }

    /// The running hash that the operation must have if it follows `previous`. That of a tombstone or a hole cannot be checked.
    pub fn expected_hash(&self, previous: OperationPosition) -> u64 {
        if self.is_erased || self.is_hole() {
            return self.running_hash;
        }
        running_hash(previous.running_hash, self.index, self.term, &self.data)
    }
}

impl From<OperationPosition> for v1::Place {
    fn from(position: OperationPosition) -> Self {
        Self {
            index: position.index.0,
            term: position.term.0,
            running_hash: position.running_hash,
            attributes_hash: position.attributes_hash,
        }
    }
}

impl From<v1::Place> for OperationPosition {
    fn from(position: v1::Place) -> Self {
        Self {
            index: OperationIndex(position.index),
            term: Term(position.term),
            running_hash: position.running_hash,
            attributes_hash: position.attributes_hash,
        }
    }
}

impl From<ExecutorSnapshotDescriptor> for v1::Snapshot {
    fn from(snapshot: ExecutorSnapshotDescriptor) -> Self {
        Self {
            place: Some(snapshot.position.into()),
            size: snapshot.size,
        }
    }
}
