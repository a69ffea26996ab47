//! The operations in a segment.
//!
//! Its body contains, for each operation: the difference of its term to that of the previous operation (for the first, its term), the
//! difference of the times at which the two were received (for the first, its time), the length of its data, and the data. The numbers are
//! varints of Protocol Buffers, those of times signed in `ZigZag` encoding.
//!
//! In the format with attributes, the fields of a [record](raftlog_chunk::record) from the time to the envelope precede the length of the
//! data. Such a segment ends at the end of a submission, or with a hole. From feature level 5 on, it is [compressed] if that makes it
//! shorter. A segment with tombstones or holes always is, because only chunks store their hashes.

pub mod compressed;

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::encoding::encode_varint;
use raftlog_chunk::record::{
    ChunkRecordError, get_attributes, get_bytes, get_number, put_attributes, put_bytes,
};
use raftlog_model::attributes::{
    EncodedSubjectAndHeaders, OperationAttributes, SubmitterIdentity, TagSet, Tags,
};
use raftlog_model::ids::{OperationIndex, Term};
use raftlog_model::submission::running_hash;
use raftlog_proto::v1::LoggedOperation;
use raftlog_replicate_log::erasure::{ERASE_SUBJECT, ErasureMask, ErasureSelection, make_tombstone};
use raftlog_replicate_log::expiry::{EXPIRE_SUBJECT, ExpiryCutoffs, ExpiryRecord};
use raftlog_time::UnixMicros;

use crate::{
    error::ArchiveError,
    object::{
        ArchiveObjectFormat, ArchiveObjectHeader, ArchiveObjectKind, ArchivePosition, ObjectDecodeError,
        ReceivedTimeRange, SegmentEncoding,
    },
};

/// Space for the numbers of a usual operation.
const NUMBERS_BYTES: usize = 12;

/// An object of the log that was read and checked.
#[derive(Debug)]
pub(crate) struct ArchiveSegment {
    pub(crate) head: ArchiveObjectHeader,
    pub(crate) operations: Vec<ArchivedOperation>,
    /// All blocks of a compressed object without holes, also if `operations` are only a part of it.
    pub(crate) blocks: Vec<compressed::CompressedSegmentBlock>,
    /// The cutoffs that its holes obey.
    pub(crate) cutoffs: ExpiryCutoffs,
}

/// A committed operation, and when the archiver received it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ArchivedOperation {
    /// Its index, and the hashes up to it.
    pub position: ArchivePosition,
    /// The term in which it was appended.
    pub term: u64,
    /// Milliseconds since 1970.
    pub received: i64,
    /// Its data.
    pub data: Bytes,
    /// `None` before feature level 3, and in plain segments. Their hash is that in `position`.
    pub attributes: Option<OperationAttributes>,
    /// It is a tombstone, and has the hashes of the erased operation.
    pub is_erased: bool,
    /// If not 0, it is a [hole](raftlog_replicate_log::hole) for this many operations, and has the position and the time of the last.
    pub expired_operations: u64,
}

impl ArchivedOperation {
    /// An operation that a replicator has sent at the time `received`. Its hashes are not checked yet.
    pub fn from_logged(logged: LoggedOperation, received: i64) -> Result<Self, ArchiveError> {
        let index = logged.index;
        let invalid = |why: &dyn std::fmt::Display| {
            ArchiveError::permanent(format!(
                "a replicator has sent operation {index} with invalid attributes ({why}): use the raftctl of its version"
            ))
        };
        let mut attributes = None;
        if logged.attributes_hash != 0 {
            let headers = logged.headers.iter();
            let headers: BTreeMap<_, _> = headers
                .map(|(name, value)| (name.as_str(), value.as_str()))
                .collect();
            let headers = headers.iter().map(|(name, value)| (*name, *value));
            let tags = TagSet::new(&logged.tags).map_err(|why| invalid(&why))?;
            attributes = Some(OperationAttributes {
                envelope: EncodedSubjectAndHeaders::tagged(&logged.subject, tags.tags(), headers)
                    .and_then(|envelope| envelope.with_derived_id(&logged.derived_id))
                    .map_err(|why| invalid(&why))?,
                time: UnixMicros(logged.time_micros),
                submitter: SubmitterIdentity::new(logged.submitter.into()).map_err(|why| invalid(&why))?,
                continues: logged.submission_continues,
                hash: logged.attributes_hash,
            });
        }
        Ok(Self {
            position: ArchivePosition {
                index,
                running_hash: logged.running_hash,
                attributes_hash: logged.attributes_hash,
            },
            term: logged.term,
            received,
            data: logged.data,
            attributes,
            is_erased: logged.erased,
            expired_operations: logged.expired_operations,
        })
    }

    /// An operation of a chunk, which was received at that time.
    pub(crate) fn from_stored(operation: raftlog_replicate_log::LogOperation, received: i64) -> Self {
        Self {
            position: operation.position().into(),
            term: operation.term.0,
            received,
            data: operation.data,
            attributes: operation.attributes,
            is_erased: operation.is_erased,
            expired_operations: operation.expired_operations,
        }
    }

    /// Its subject, which may be empty.
    pub(crate) fn subject(&self) -> &str {
        self.attributes.as_ref().map_or("", |own| own.envelope.subject())
    }

    /// Its tags.
    pub fn tags(&self) -> Tags<'_> {
        self.attributes.as_ref().map_or_default(|own| own.envelope.tags())
    }

    /// Whether it has tags, or is an erasure by tags.
    pub(crate) fn uses_tags(&self) -> bool {
        !self.tags().is_empty() || self.erasure().is_some_and(|erasure| erasure.tags.is_some())
    }

    /// The erasure, if this is an `$erase` operation.
    pub(crate) fn erasure(&self) -> Option<ErasureSelection> {
        if !self.attributes.as_ref()?.envelope.has_subject(ERASE_SUBJECT) {
            return None;
        }
        ErasureSelection::decode(OperationIndex(self.position.index), &self.data)
    }

    /// Whether one of these erasures selects it. A hole has nothing to erase.
    pub(crate) fn is_selected_by(&self, mask: &ErasureMask) -> bool {
        let time = self.log_time().unwrap_or_default();
        !self.is_hole()
            && mask.selects_operation(
                OperationIndex(self.position.index),
                self.subject(),
                self.tags(),
                time,
                &self.data,
            )
    }

    /// The rules and cutoffs, if this is an `$expire` operation.
    pub(crate) fn expiry_record(&self) -> Option<ExpiryRecord> {
        if !self.attributes.as_ref()?.envelope.has_subject(EXPIRE_SUBJECT) {
            return None;
        }
        ExpiryRecord::decode(OperationIndex(self.position.index), &self.data)
    }

    /// Whether it has the subject of a schedule.
    pub(crate) fn is_of_schedule(&self) -> bool {
        self.attributes
            .as_ref()
            .is_some_and(|own| own.envelope.is_schedule())
    }

    /// Whether it stands for expired operations.
    pub fn is_hole(&self) -> bool {
        self.expired_operations > 0
    }

    /// The first index that it covers. Only for a hole can that be below its own index.
    pub fn first_index(&self) -> u64 {
        let earlier = self.expired_operations.saturating_sub(1);
        self.position.index.saturating_sub(earlier)
    }

    /// Shortens a hole so that it begins after `previous`, which is below its index.
    pub(crate) fn trim_hole_through(&mut self, previous: u64) {
        let later = self.position.index.saturating_sub(previous);
        self.expired_operations = self.expired_operations.min(later);
    }

    /// Whether a segment may end with it. Holes may hide the ends of any number of consecutive submissions.
    pub(crate) fn may_end_segment(&self) -> bool {
        self.ends_submission() || self.is_hole()
    }

    /// Whether its hashes cannot be computed from its content.
    pub(crate) fn has_stored_hashes(&self) -> bool {
        self.is_erased || self.is_hole()
    }

    /// Turns it into a tombstone.
    pub(crate) fn erase(&mut self) {
        make_tombstone(&mut self.data, self.attributes.as_mut());
        self.is_erased = true;
    }

    /// Whether a state machine has appended it.
    pub(crate) fn is_output(&self) -> bool {
        self.attributes
            .as_ref()
            .is_some_and(|own| own.submitter.is_state_machine())
    }

    /// Whether it is the last operation of its submission.
    pub fn ends_submission(&self) -> bool {
        self.attributes.as_ref().is_none_or(|own| !own.continues)
    }

    /// Whether it has more headers than a cluster below feature level 5 can store.
    pub(crate) fn has_many_headers(&self) -> bool {
        self.attributes
            .as_ref()
            .is_some_and(|own| own.envelope.has_many_headers())
    }

    /// Whether it has an ID that comes from its cause.
    pub(crate) fn has_derived_id(&self) -> bool {
        self.attributes
            .as_ref()
            .is_some_and(|own| own.envelope.derived_id().is_some())
    }

    /// The time that the leader gave it.
    pub fn log_time(&self) -> Option<UnixMicros> {
        let time = self.attributes.as_ref().map(|own| own.time);
        time.filter(|time| time.0 > 0)
    }

    /// Bytes of its data and attributes.
    pub fn weight(&self) -> usize {
        self.data.len() + self.attributes.as_ref().map_or(0, OperationAttributes::weight)
    }

    /// The position that it must have if it follows `before`. That of a tombstone or a hole cannot be checked.
    pub fn position_after(&self, before: ArchivePosition) -> ArchivePosition {
        if self.has_stored_hashes() {
            return self.position;
        }
        let mut position = next_position(before, self.term, &self.data);
        if let Some(attributes) = &self.attributes {
            position.attributes_hash = attributes.expected_hash(before.attributes_hash);
        }
        position
    }
}

impl From<ArchivedOperation> for raftlog_replicate_log::LogOperation {
    fn from(operation: ArchivedOperation) -> Self {
        Self {
            index: OperationIndex(operation.position.index),
            term: Term(operation.term),
            running_hash: operation.position.running_hash,
            data: operation.data,
            attributes: operation.attributes,
            is_erased: operation.is_erased,
            expired_operations: operation.expired_operations,
        }
    }
}

impl From<ArchivedOperation> for LoggedOperation {
    fn from(operation: ArchivedOperation) -> Self {
        let attributes = operation.attributes.unwrap_or_default();
        let headers = attributes.envelope.headers();
        Self {
            index: operation.position.index,
            term: operation.term,
            running_hash: operation.position.running_hash,
            data: operation.data,
            subject: attributes.envelope.subject().to_owned(),
            headers: headers
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .collect(),
            time_micros: attributes.time.0,
            submitter: attributes.submitter.as_str().to_owned(),
            submission_continues: attributes.continues,
            attributes_hash: attributes.hash,
            derived_id: attributes.envelope.derived_id().unwrap_or_default().to_owned(),
            resume_token: String::new(),
            erased: operation.is_erased,
            expired_operations: operation.expired_operations,
            tags: attributes.envelope.tags().to_vec(),
        }
    }
}

/// Writes the segment of consecutive operations that follow `before`. `None` if there are none.
///
/// # Panics
/// If only some of them have attributes, or the last does not end its submission.
pub fn encode(cluster: u64, before: ArchivePosition, operations: &[ArchivedOperation]) -> Option<Vec<u8>> {
    let last = operations.last()?;
    assert!(
        last.may_end_segment(),
        "a segment ends with a submission or a hole"
    );
    let head_bytes = ArchiveObjectFormat::of(last.position).head_bytes();
    let bytes: usize = operations
        .iter()
        .map(|operation| operation.weight() + NUMBERS_BYTES)
        .sum();
    let mut object = Vec::with_capacity(head_bytes + bytes);
    let mut term = 0;
    let mut received = 0;
    object.resize(head_bytes, 0);
    let mut previous = &OperationAttributes::default();
    for operation in operations {
        assert_eq!(
            operation.attributes.is_some(),
            last.attributes.is_some(),
            "a segment has one format"
        );
        encode_varint(operation.term.wrapping_sub(term), &mut object);
        encode_varint(zigzag(operation.received.wrapping_sub(received)), &mut object);
        if let Some(attributes) = &operation.attributes {
            put_attributes(attributes, previous, &mut object);
            previous = attributes;
        }
        put_bytes(&operation.data, &mut object);
        term = operation.term;
        received = operation.received;
    }
    let (start, body) = object.split_at_mut(head_bytes);
    let head = ArchiveObjectHeader {
        log_times: log_times(operations),
        has_expiry_record: operations.iter().any(|it| it.expiry_record().is_some()),
        has_schedules: operations.iter().any(ArchivedOperation::is_of_schedule),
        has_tags: operations.iter().any(ArchivedOperation::uses_tags),
        encoding: if operations.iter().any(ArchivedOperation::has_many_headers) {
            SegmentEncoding::ManyHeaders
        } else {
            SegmentEncoding::Basic
        },
        ..ArchiveObjectHeader::new(
            ArchiveObjectKind::Segment,
            cluster,
            before,
            last.position,
            times(operations)?,
            body,
        )
    };
    start.copy_from_slice(&head.encode(&[]));
    Some(object)
}

/// Like [`encode`], but the segment is compressed if that makes it shorter. Only binaries with feature level 5 can then read it. Only this
/// function can store tombstones.
pub fn encode_compressed(
    cluster: u64,
    before: ArchivePosition,
    operations: &[ArchivedOperation],
) -> Option<Vec<u8>> {
    encode_with_cutoffs(cluster, before, operations, &ExpiryCutoffs::new())
}

/// Like [`encode_compressed`], for operations that may have holes. `None` unless the cutoffs cover these.
pub fn encode_with_cutoffs(
    cluster: u64,
    before: ArchivePosition,
    operations: &[ArchivedOperation],
    cutoffs: &ExpiryCutoffs,
) -> Option<Vec<u8>> {
    let uncompressed = encode(cluster, before, operations)?;
    let head = ArchiveObjectHeader::decode(&uncompressed).ok()?;
    if operations.iter().any(ArchivedOperation::has_stored_hashes) {
        return compressed::encode(&head, operations, cutoffs);
    }
    if head.format == ArchiveObjectFormat::Plain {
        return Some(uncompressed);
    }
    let compressed = compressed::encode(&head, operations, cutoffs);
    let shorter = compressed.filter(|object| object.len() < uncompressed.len());
    Some(shorter.unwrap_or(uncompressed))
}

/// When these operations were received.
pub(crate) fn times(operations: &[ArchivedOperation]) -> Option<ReceivedTimeRange> {
    let received = || operations.iter().map(|operation| operation.received);
    Some(ReceivedTimeRange {
        earliest: received().min()?,
        latest: received().max()?,
    })
}

fn log_times(operations: &[ArchivedOperation]) -> (UnixMicros, UnixMicros) {
    let time = |operation: Option<&ArchivedOperation>| {
        operation
            .and_then(ArchivedOperation::log_time)
            .unwrap_or_default()
    };
    (time(operations.first()), time(operations.last()))
}

impl ArchiveSegment {
    /// Reads an object of the log whose head was checked with its body. A gap has no operations.
    pub(crate) fn decode(head: &ArchiveObjectHeader, body: Bytes) -> Result<Self, ObjectDecodeError> {
        let uncompressed = |operations| Self {
            head: *head,
            operations,
            blocks: Vec::new(),
            cutoffs: ExpiryCutoffs::new(),
        };
        let segment = match (head.kind, head.encoding) {
            (ArchiveObjectKind::Gap, _) => return Ok(uncompressed(Vec::new())),
            (ArchiveObjectKind::Snapshot, _) => {
                return Err(ObjectDecodeError::Corrupt("it is a manifest".to_owned()));
            }
            (ArchiveObjectKind::Segment, SegmentEncoding::Basic | SegmentEncoding::ManyHeaders) => {
                uncompressed(get_operations(head, body)?)
            }
            (ArchiveObjectKind::Segment, SegmentEncoding::Compressed { .. }) => {
                compressed::expand(head, body)?
            }
        };
        check(head, &segment.operations)?;
        Ok(segment)
    }
}

/// Reads the operations of an object of the log, and checks them.
pub fn decode(head: &ArchiveObjectHeader, body: Bytes) -> Result<Vec<ArchivedOperation>, ObjectDecodeError> {
    Ok(ArchiveSegment::decode(head, body)?.operations)
}

/// Checks that the operations end as the head says.
fn check(head: &ArchiveObjectHeader, operations: &[ArchivedOperation]) -> Result<(), ObjectDecodeError> {
    let position = operations.last().map_or(head.before, |last| last.position);
    if position != head.after {
        return Err(ObjectDecodeError::Corrupt(format!(
            "its operations end with {} and {}, and its head has {} and {}",
            position.index,
            position.hashes(),
            head.after.index,
            head.after.hashes()
        )));
    }
    if !operations.last().is_some_and(ArchivedOperation::may_end_segment) {
        return Err(ObjectDecodeError::Corrupt(
            "it ends inside a submission".to_owned(),
        ));
    }
    if head.has_holes != operations.iter().any(ArchivedOperation::is_hole) {
        return Err(ObjectDecodeError::Corrupt(
            "its head is wrong about its holes".to_owned(),
        ));
    }
    if log_times(operations) != head.log_times {
        return Err(ObjectDecodeError::Corrupt(
            "its head has other times than its operations".to_owned(),
        ));
    }
    Ok(())
}

/// Decodes an uncompressed body.
fn get_operations(
    head: &ArchiveObjectHeader,
    mut body: Bytes,
) -> Result<Vec<ArchivedOperation>, ObjectDecodeError> {
    let mut position = head.before;
    let mut operations: Vec<ArchivedOperation> = Vec::new();
    while !body.is_empty() && position.index <= head.after.index {
        let mut operation = get_operation(&mut body, head.format, operations.last())
            .map_err(|why| ObjectDecodeError::Corrupt(format!("operation {} {why}", position.index + 1)))?;
        position = operation.position_after(position);
        operation.position = position;
        if let Some(attributes) = &mut operation.attributes {
            attributes.hash = position.attributes_hash;
        }
        operations.push(operation);
    }
    Ok(operations)
}

/// Decodes the next operation, and leaves its position and hashes at 0.
fn get_operation(
    from: &mut Bytes,
    format: ArchiveObjectFormat,
    previous: Option<&ArchivedOperation>,
) -> Result<ArchivedOperation, ChunkRecordError> {
    let (term, received) = previous.map_or((0, 0), |previous| (previous.term, previous.received));
    let term = term.wrapping_add(get_number(from)?);
    let received = received.wrapping_add(unzigzag(get_number(from)?));
    let previous = previous.and_then(|previous| previous.attributes.as_ref());
    let attributes = match format {
        ArchiveObjectFormat::Plain => None,
        ArchiveObjectFormat::Attributes => Some(get_attributes(
            from,
            previous.unwrap_or(&OperationAttributes::default()),
        )?),
    };
    Ok(ArchivedOperation {
        position: ArchivePosition::default(),
        term,
        received,
        data: get_bytes(from)?,
        attributes,
        is_erased: false,
        expired_operations: 0,
    })
}

/// The position after the next operation, if that has no attributes.
pub fn next_position(before: ArchivePosition, term: u64, data: &[u8]) -> ArchivePosition {
    let index = OperationIndex(before.index.saturating_add(1));
    ArchivePosition {
        index: index.0,
        running_hash: running_hash(before.running_hash, index, Term(term), data),
        attributes_hash: before.attributes_hash,
    }
}

fn zigzag(number: i64) -> u64 {
    ((number << 1) ^ (number >> 63)).cast_unsigned()
}

fn unzigzag(number: u64) -> i64 {
    (number >> 1).cast_signed() ^ -((number & 1).cast_signed())
}

/// Whether this object of the log has that position. Inside a hole, hashes cannot be compared.
pub(crate) fn has_position(
    head: &ArchiveObjectHeader,
    operations: &[ArchivedOperation],
    position: ArchivePosition,
) -> bool {
    let is_inside =
        |hole: &ArchivedOperation| (hole.first_index()..hole.position.index).contains(&position.index);
    match position_at(head, operations, position.index) {
        Some(known) => known.agrees_with(position),
        None => operations.iter().any(is_inside),
    }
}

/// The position after an operation, if this object of the log knows it.
pub(crate) fn position_at(
    head: &ArchiveObjectHeader,
    operations: &[ArchivedOperation],
    index: u64,
) -> Option<ArchivePosition> {
    let positions = operations.iter().map(|operation| operation.position);
    [head.before, head.after]
        .into_iter()
        .chain(positions)
        .find(|position| position.index == index)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Consecutive operations after `before`, each received at `received` plus its index.
    pub(crate) fn operations(before: ArchivePosition, count: u64, received: i64) -> Vec<ArchivedOperation> {
        let mut position = before;
        (0..count)
            .map(|_| {
                let data = Bytes::from(format!("operation {}", position.index + 1));
                let term = 3 + position.index / 10;
                position = next_position(position, term, &data);
                ArchivedOperation {
                    position,
                    term,
                    received: received + position.index.cast_signed(),
                    data,
                    attributes: None,
                    is_erased: false,
                    expired_operations: 0,
                }
            })
            .collect()
    }

    /// A log with attributes, whose operations have the data that `data` returns for their indexes.
    pub(crate) fn with_data(count: u64, mut data: impl FnMut(u64) -> Vec<u8>) -> Vec<ArchivedOperation> {
        let mut position = ArchivePosition::default();
        let mut log = operations(position, count, 0);
        for operation in &mut log {
            operation.data = data(operation.position.index).into();
            position = next_position(position, operation.term, &operation.data);
            operation.position = position;
            operation.received = 0;
        }
        add_attributes(&mut log, 1);
        log
    }

    /// Gives attributes to the operations from the index `from` on, in a log that begins with operation 1. Of each ten operations, the
    /// third to the fifth are one submission. Its time in microseconds is a second more than its first index.
    pub(crate) fn add_attributes(log: &mut [ArchivedOperation], from: u64) {
        let mut hash = 0;
        for operation in log
            .iter_mut()
            .filter(|operation| operation.position.index >= from)
        {
            let index = operation.position.index;
            let first = if (3..=5).contains(&(index % 10)) {
                index / 10 * 10 + 3
            } else {
                index
            };
            let subject = format!("orders/{index}");
            let mut attributes = OperationAttributes {
                envelope: match index % 3 {
                    0 => EncodedSubjectAndHeaders::default(),
                    _ => EncodedSubjectAndHeaders::new(&subject, [("a", "ä"), ("b", "")]).unwrap(),
                },
                time: UnixMicros(1_000_000 + first),
                submitter: SubmitterIdentity::new(if first % 4 < 2 { "" } else { "cn:shop" }.into()).unwrap(),
                continues: (3..5).contains(&(index % 10)),
                hash: 0,
            };
            hash = attributes.expected_hash(hash);
            attributes.hash = hash;
            operation.position.attributes_hash = hash;
            operation.attributes = Some(attributes);
        }
    }

    #[test]
    fn attributes_are_read_as_they_were_written_and_each_change_is_noticed() {
        let mut log = operations(ArchivePosition::default(), 12, 0);
        add_attributes(&mut log, 1);
        let written = &log[1..];
        for operation in written {
            let again = ArchivedOperation::from_logged(operation.clone().into(), operation.received);
            assert_eq!(again.as_ref(), Ok(operation));
        }
        let segment = Bytes::from(encode(4, log[0].position, written).unwrap());
        let (head, body) = ArchiveObjectHeader::split(&segment).unwrap();
        assert_eq!(head.log_times, (UnixMicros(1_000_002), UnixMicros(1_000_012)));
        assert_eq!(decode(&head, body.clone()).as_deref(), Ok(written));
        // Without the checksum of the body, only the times of receipt can change unnoticed.
        let logged = |operations: &[ArchivedOperation]| {
            operations
                .iter()
                .cloned()
                .map(LoggedOperation::from)
                .collect::<Vec<_>>()
        };
        for (at, bit) in (0..body.len()).flat_map(|at| (0..8).map(move |bit| (at, bit))) {
            let mut changed = body.to_vec();
            changed[at] ^= 1 << bit;
            if let Ok(read) = decode(&head, changed.into()) {
                assert_eq!(logged(&read), logged(written), "bit {bit} of byte {at}");
            }
        }
    }

    #[test]
    fn operations_are_read_as_they_were_written() {
        let before = ArchivePosition {
            index: 7,
            running_hash: 5,
            attributes_hash: 0,
        };
        let mut written = operations(before, 30, 1_700_000_000_000);
        for (operation, time) in written.iter_mut().zip([i64::MIN, i64::MAX, 0, -1]) {
            operation.received = time;
        }
        let segment = Bytes::from(encode(4, before, &written).unwrap());
        let (head, body) = ArchiveObjectHeader::split(&segment).unwrap();
        assert_eq!((head.first(), head.after.index, head.cluster), (8, 37, 4));
        assert_eq!((head.times.earliest, head.times.latest), (i64::MIN, i64::MAX));
        assert_eq!(decode(&head, body), Ok(written));
        assert_eq!(encode(4, before, &[]), None);
    }

    #[test]
    fn operations_that_do_not_match_the_head_are_refused() {
        let before = ArchivePosition::default();
        let written = operations(before, 3, 0);
        let segment = Bytes::from(encode(4, before, &written).unwrap());
        let (head, body) = ArchiveObjectHeader::split(&segment).unwrap();
        let other_before = ArchivePosition {
            running_hash: 1,
            ..before
        };
        let other = |before, after| ArchiveObjectHeader {
            before,
            after,
            ..head
        };
        let mut longer = body.to_vec();
        longer.extend([0, 0, 1, b'x']);
        for (name, head, body) in [
            ("another beginning", other(other_before, head.after), body.clone()),
            (
                "fewer operations",
                other(before, written[1].position),
                body.clone(),
            ),
            ("more operations", head, longer.into()),
            ("cut", head, body.slice(..body.len() - 1)),
            ("an endless number", head, Bytes::from_static(&[0xff; 20])),
        ] {
            assert!(decode(&head, body).is_err(), "{name}");
        }
    }
}
