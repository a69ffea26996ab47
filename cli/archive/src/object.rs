//! The head that every object except the data of snapshots begins with, and the checks on it.
//!
//! All numbers are little-endian.
//!
//! | bytes | |
//! | --- | --- |
//! | 8 | `raftarch` |
//! | 1 | format version: see [`ArchiveObjectFormat`] and [`SegmentEncoding`] |
//! | 1 | kind: 1 segment, 2 gap, 3 snapshot |
//! | 1 | 1 if the segment has an `$expire` operation that is no tombstone, otherwise 0 |
//! | 1 | 1 if the segment has an operation of a schedule, otherwise 0 |
//! | 4 | from version 4 on, the length that the object would have without compression; otherwise zeros |
//! | 8 | cluster ID |
//! | 8 + 8 | first and last operation |
//! | 8 + 8 | running hash before the first and after the last operation |
//! | 8 + 8 | earliest and latest time at which an operation was received, in milliseconds since 1970; for gaps and snapshots, their own time |
//! | 8 + 4 | length and CRC-32 of the body |
//! | 4 | CRC-32 of all fields above |
//!
//! Every version begins like this, so that each binary can tell a newer object from a corrupt object. Version 2 continues:
//!
//! | bytes | |
//! | --- | --- |
//! | 8 + 8 | attributes hash before the first and after the last operation |
//! | 8 + 8 | log time of the first and of the last operation, in microseconds since 1970; 0 for gaps, and twice that of the last for snapshots |
//! | 4 | CRC-32 of all fields above, without the first CRC-32 of the head |
//!
//! Version 3 is a segment of version 2 in which an operation has more than 16 headers. Binaries without feature level 5 cannot decode its
//! body. The version keeps them from calling the segment corrupt, and from advising its removal.
//!
//! Version 4 is a segment with the head of version 2 and a compressed body. Only the archives of clusters at feature level 5 have it.
//! Version 5 is the same with the head of version 1. Only a compressed body can have tombstones, so an erasure turns version 1 into it.
//!
//! Version 6 is a segment of version 4 with holes, which stand for operations that had expired before they were archived.
//!
//! Versions 10, 11, 12 and 14 are segments of the versions 2, 3, 4 and 6 with tags or with an erasure by tags. As with version 3, binaries
//! without tags then do not call the segment corrupt.

use bytes::{Buf, BufMut, Bytes};
use raftlog_model::ids::{OperationIndex, Term};
use raftlog_replicate_log::OperationPosition;
use raftlog_time::UnixMicros;

/// Length of the part of a head that all versions have.
pub const HEAD_BYTES: usize = 88;
/// Length of the longest head.
pub const HEAD_BYTES_MAX: usize = HEAD_BYTES + 36;
/// A segment is written once its operations have this many bytes, or after the flush interval.
pub const SEGMENT_BYTES: usize = 8 << 20;
/// The memory of an operation besides its data.
pub(crate) const OPERATION_OVERHEAD: usize = 64;
/// No object with a head is longer: a segment is written once it has [`SEGMENT_BYTES`], and an operation has at most 1 MiB.
pub const OBJECT_BYTES_MAX: u64 = 16 << 20;

const MAGIC: &[u8; 8] = b"raftarch";
/// The version of a segment with [`SegmentEncoding::ManyHeaders`].
const MANY_HEADERS_VERSION: u8 = 3;
/// The version of a segment with [`SegmentEncoding::Compressed`].
const COMPRESSED_VERSION: u8 = 4;
/// The version of such a segment in [`ArchiveObjectFormat::Plain`].
const COMPRESSED_PLAIN_VERSION: u8 = 5;
/// The version of a compressed segment with holes.
const HOLES_VERSION: u8 = 6;
/// This is added to the version of a segment with tags.
const TAGS_VERSION_BIT: u8 = 8;

/// The format of an object. Its number is the version in the head of an object with [`SegmentEncoding::Basic`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ArchiveObjectFormat {
    /// Operations have only data. Binaries without feature level 3 know no other format.
    Plain = 1,
    /// Operations have the attributes of feature level 3.
    Attributes = 2,
}

impl ArchiveObjectFormat {
    /// The format of an object of the log that ends there.
    pub fn of(last: ArchivePosition) -> Self {
        if last.attributes_hash == 0 {
            Self::Plain
        } else {
            Self::Attributes
        }
    }

    /// The body of an object begins at this offset.
    pub fn head_bytes(self) -> usize {
        match self {
            Self::Plain => HEAD_BYTES,
            Self::Attributes => HEAD_BYTES_MAX,
        }
    }
}

/// The encoding of a body. Objects other than segments always have the basic encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SegmentEncoding {
    /// Every binary that knows the [`ArchiveObjectFormat`] reads it.
    Basic,
    /// Like the basic encoding, but an operation has more headers than a cluster below feature level 5 can store.
    ManyHeaders,
    /// The operations are in chunks.
    Compressed {
        /// The length that the object would have without compression.
        uncompressed_bytes: u32,
    },
}

/// The kind of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ArchiveObjectKind {
    /// Consecutive operations.
    Segment,
    /// The operations from the first to the last are missing. A snapshot exists at the last, or after it.
    Gap,
    /// The description of a snapshot.
    Snapshot,
}

impl ArchiveObjectKind {
    fn number(self) -> u8 {
        match self {
            Self::Segment => 1,
            Self::Gap => 2,
            Self::Snapshot => 3,
        }
    }

    fn of(number: u8) -> Option<Self> {
        [Self::Segment, Self::Gap, Self::Snapshot]
            .into_iter()
            .find(|kind| kind.number() == number)
    }
}

/// The position after an operation. Two logs with the same running hash at an index are equal up to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ArchivePosition {
    /// Index of the operation; 0 before the first.
    pub index: u64,
    /// Running hash over all operations up to it.
    pub running_hash: u64,
    /// Hash over their attributes; 0 if they have none, and in plain objects.
    pub attributes_hash: u64,
}

impl ArchivePosition {
    /// The position of an operation whose hashes are not known.
    pub fn at(index: u64) -> Self {
        Self {
            index,
            ..Self::default()
        }
    }

    /// Whether both are the same position, as far as both know its hashes.
    pub fn agrees_with(self, other: Self) -> bool {
        let agree = |own: u64, other: u64| own == other || own == 0 || other == 0;
        self.index == other.index
            && agree(self.running_hash, other.running_hash)
            && agree(self.attributes_hash, other.attributes_hash)
    }

    /// The same position in the log of a replicator.
    pub(crate) fn with_term(self, term: u64) -> OperationPosition {
        OperationPosition {
            index: OperationIndex(self.index),
            term: Term(term),
            running_hash: self.running_hash,
            attributes_hash: self.attributes_hash,
        }
    }

    /// Its hashes, for messages.
    pub(crate) fn hashes(self) -> String {
        let running = format!("running hash {:016x}", self.running_hash);
        match self.attributes_hash {
            0 => running,
            hash => format!("{running}, attributes hash {hash:016x}"),
        }
    }
}

impl From<OperationPosition> for ArchivePosition {
    fn from(position: OperationPosition) -> Self {
        Self {
            index: position.index.0,
            running_hash: position.running_hash,
            attributes_hash: position.attributes_hash,
        }
    }
}

/// The times at which operations were received, in milliseconds since 1970. Clocks jump: later operations may have earlier times.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ReceivedTimeRange {
    /// The lowest time in the object.
    pub earliest: i64,
    /// The highest time in the object.
    pub latest: i64,
}

impl ReceivedTimeRange {
    /// A single moment.
    pub fn at(time: i64) -> Self {
        Self {
            earliest: time,
            latest: time,
        }
    }
}

/// The head of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "each is a flag of the stored head, and they are independent"
)]
pub struct ArchiveObjectHeader {
    /// The format of the object.
    pub format: ArchiveObjectFormat,
    /// The encoding of its body.
    pub encoding: SegmentEncoding,
    /// The kind of the object.
    pub kind: ArchiveObjectKind,
    /// The cluster that the operations belong to.
    pub cluster: u64,
    /// The position before the first operation.
    pub before: ArchivePosition,
    /// The position after the last operation.
    pub after: ArchivePosition,
    /// When its operations were received.
    pub times: ReceivedTimeRange,
    /// The log times of its first and last operation; 0 if they have none, or are not known.
    pub log_times: (UnixMicros, UnixMicros),
    /// Some of its operations had expired before they were archived. Only a compressed segment can have holes.
    pub has_holes: bool,
    /// It has an `$expire` operation that is no tombstone. So a restore finds its cutoffs without reading all segments.
    pub has_expiry_record: bool,
    /// It has an operation of a schedule. A restore reads only such segments to count them.
    pub has_schedules: bool,
    /// It has an operation with tags, or an erasure by tags.
    pub has_tags: bool,
    pub(crate) body_bytes: u64,
    pub(crate) body_crc: u32,
}

impl ArchiveObjectHeader {
    /// The head of an object with this body.
    pub fn new(
        kind: ArchiveObjectKind,
        cluster: u64,
        before: ArchivePosition,
        after: ArchivePosition,
        times: ReceivedTimeRange,
        body: &[u8],
    ) -> Self {
        Self {
            format: ArchiveObjectFormat::of(after),
            encoding: SegmentEncoding::Basic,
            kind,
            cluster,
            before,
            after,
            times,
            log_times: Default::default(),
            has_holes: false,
            has_expiry_record: false,
            has_schedules: false,
            has_tags: false,
            body_bytes: body.len() as u64,
            body_crc: crc32fast::hash(body),
        }
    }

    /// Index of the first operation.
    pub fn first(&self) -> u64 {
        self.before.index.saturating_add(1)
    }

    /// Length of the whole object.
    pub fn object_bytes(&self) -> u64 {
        self.body_bytes.saturating_add(self.format.head_bytes() as u64)
    }

    /// The length that the object would have without compression.
    pub(crate) fn uncompressed_bytes(&self) -> u64 {
        match self.encoding {
            SegmentEncoding::Basic | SegmentEncoding::ManyHeaders => self.object_bytes(),
            SegmentEncoding::Compressed { uncompressed_bytes } => uncompressed_bytes.into(),
        }
    }

    /// The head, followed by `body`: with that of [`ArchiveObjectHeader::new`], the whole object.
    pub fn encode(&self, body: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(HEAD_BYTES_MAX + body.len());
        out.put_slice(MAGIC);
        let version = match self.encoding {
            SegmentEncoding::Basic => self.format as u8,
            SegmentEncoding::ManyHeaders => MANY_HEADERS_VERSION,
            SegmentEncoding::Compressed { .. } if self.format == ArchiveObjectFormat::Plain => {
                COMPRESSED_PLAIN_VERSION
            }
            SegmentEncoding::Compressed { .. } if self.has_holes => HOLES_VERSION,
            SegmentEncoding::Compressed { .. } => COMPRESSED_VERSION,
        };
        out.put_u8(version | if self.has_tags { TAGS_VERSION_BIT } else { 0 });
        out.put_u8(self.kind.number());
        out.put_u8(self.has_expiry_record.into());
        out.put_u8(self.has_schedules.into());
        out.put_u32_le(match self.encoding {
            SegmentEncoding::Basic | SegmentEncoding::ManyHeaders => 0,
            SegmentEncoding::Compressed { uncompressed_bytes } => uncompressed_bytes,
        });
        out.put_u64_le(self.cluster);
        out.put_u64_le(self.first());
        out.put_u64_le(self.after.index);
        out.put_u64_le(self.before.running_hash);
        out.put_u64_le(self.after.running_hash);
        out.put_i64_le(self.times.earliest);
        out.put_i64_le(self.times.latest);
        out.put_u64_le(self.body_bytes);
        out.put_u32_le(self.body_crc);
        out.put_u32_le(crc32fast::hash(&out));
        if self.format == ArchiveObjectFormat::Attributes {
            out.put_u64_le(self.before.attributes_hash);
            out.put_u64_le(self.after.attributes_hash);
            out.put_u64_le(self.log_times.0.0);
            out.put_u64_le(self.log_times.1.0);
            out.put_u32_le(second_crc(&out));
        }
        out.put_slice(body);
        out
    }

    /// Reads the head of an object, whose other bytes may be missing.
    pub fn decode(object: &[u8]) -> Result<Self, ObjectDecodeError> {
        let (fields, crc) = fields_and_crc(object, HEAD_BYTES)?;
        let mut from = fields;
        let mut magic = [0; 8];
        from.copy_to_slice(&mut magic);
        if &magic != MAGIC {
            return Err(ObjectDecodeError::Corrupt(
                "it does not belong to an archive".to_owned(),
            ));
        }
        check_crc(crc32fast::hash(fields), crc)?;
        let stored_version = from.get_u8();
        let has_tags = stored_version & TAGS_VERSION_BIT != 0;
        let version = stored_version & !TAGS_VERSION_BIT;
        let kind = from.get_u8();
        let format = match version {
            _ if stored_version == ArchiveObjectFormat::Plain as u8 => ArchiveObjectFormat::Plain,
            _ if version == ArchiveObjectFormat::Attributes as u8 => ArchiveObjectFormat::Attributes,
            MANY_HEADERS_VERSION | COMPRESSED_VERSION | HOLES_VERSION => ArchiveObjectFormat::Attributes,
            COMPRESSED_PLAIN_VERSION if !has_tags => ArchiveObjectFormat::Plain,
            _ => return Err(ObjectDecodeError::Version(stored_version)),
        };
        let mut more = [0; 4];
        if format == ArchiveObjectFormat::Attributes {
            let (fields, crc) = fields_and_crc(object, HEAD_BYTES_MAX)?;
            check_crc(second_crc(fields), crc)?;
            let mut from = fields.split_at(HEAD_BYTES).1;
            more = more.map(|_| from.get_u64_le());
        }
        let [attributes_before, attributes_after, first_time, last_time] = more;
        let has_expiry_record = from.get_u8() == 1;
        let has_schedules = from.get_u8() == 1;
        let uncompressed_bytes = from.get_u32_le();
        let encoding = match version {
            MANY_HEADERS_VERSION => SegmentEncoding::ManyHeaders,
            COMPRESSED_VERSION | COMPRESSED_PLAIN_VERSION | HOLES_VERSION => {
                SegmentEncoding::Compressed { uncompressed_bytes }
            }
            _ => SegmentEncoding::Basic,
        };
        let kind = ArchiveObjectKind::of(kind)
            .ok_or_else(|| ObjectDecodeError::Corrupt(format!("it has the unknown kind {kind}")))?;
        let cluster = from.get_u64_le();
        let first = from.get_u64_le();
        let last = from.get_u64_le();
        let before = from.get_u64_le();
        let after = from.get_u64_le();
        let times = ReceivedTimeRange {
            earliest: from.get_i64_le(),
            latest: from.get_i64_le(),
        };
        let body_bytes = from.get_u64_le();
        let body_crc = from.get_u32_le();
        let before = ArchivePosition {
            index: first
                .checked_sub(1)
                .ok_or_else(|| ObjectDecodeError::Corrupt("it begins with operation 0".to_owned()))?,
            running_hash: before,
            attributes_hash: attributes_before,
        };
        if last < first || last == u64::MAX {
            return Err(ObjectDecodeError::Corrupt(format!(
                "it has the operations {first} to {last}"
            )));
        }
        Ok(Self {
            format,
            encoding,
            kind,
            cluster,
            before,
            after: ArchivePosition {
                index: last,
                running_hash: after,
                attributes_hash: attributes_after,
            },
            times,
            log_times: (UnixMicros(first_time), UnixMicros(last_time)),
            has_holes: version == HOLES_VERSION,
            has_tags,
            has_expiry_record,
            has_schedules,
            body_bytes,
            body_crc,
        })
    }

    /// Reads a whole object, and checks its body.
    pub fn split(object: &Bytes) -> Result<(Self, Bytes), ObjectDecodeError> {
        let head = Self::decode(object)?;
        let body = object.slice(head.format.head_bytes()..);
        if body.len() as u64 != head.body_bytes {
            return Err(ObjectDecodeError::Corrupt(format!(
                "its body has {} bytes instead of {}",
                body.len(),
                head.body_bytes
            )));
        }
        if crc32fast::hash(&body) != head.body_crc {
            return Err(ObjectDecodeError::Corrupt(
                "the checksum of its body does not match".to_owned(),
            ));
        }
        Ok((head, body))
    }
}

/// Splits the first `bytes` of an object, which end with a CRC-32.
fn fields_and_crc(object: &[u8], bytes: usize) -> Result<(&[u8], u32), ObjectDecodeError> {
    let split = object.get(..bytes).and_then(<[u8]>::split_last_chunk);
    split
        .map(|(fields, crc)| (fields, u32::from_le_bytes(*crc)))
        .ok_or_else(|| ObjectDecodeError::Corrupt(format!("it is cut short: it has {} bytes", object.len())))
}

/// Leaves out the first CRC-32: bytes that are followed by their own CRC all have the same CRC.
fn second_crc(fields: &[u8]) -> u32 {
    let first = fields.split_at(HEAD_BYTES - 4).0;
    let second = fields.split_at(HEAD_BYTES).1;
    crc32fast::hash(&[first, second].concat())
}

fn check_crc(computed: u32, found: u32) -> Result<(), ObjectDecodeError> {
    if computed == found {
        return Ok(());
    }
    Err(ObjectDecodeError::Corrupt(
        "the checksum of its head does not match".to_owned(),
    ))
}

/// The reason why an object cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ObjectDecodeError {
    /// Its head is intact, and another binary may be able to read it.
    #[error("it has format version {0}, which this binary does not know: use a newer binary")]
    Version(u8),
    /// No binary can read it.
    #[error("{0}")]
    Corrupt(String),
}

#[cfg(test)]
mod tests {
    use super::*;

    /// In both formats.
    fn heads(body: &[u8]) -> [ArchiveObjectHeader; 2] {
        let times = ReceivedTimeRange {
            earliest: -5,
            latest: 7,
        };
        [0, 1].map(|factor| {
            let position = |index, running_hash| ArchivePosition {
                index,
                running_hash,
                attributes_hash: factor * (running_hash + 20),
            };
            ArchiveObjectHeader {
                log_times: (UnixMicros(factor * 40), UnixMicros(factor * 41)),
                ..ArchiveObjectHeader::new(
                    ArchiveObjectKind::Segment,
                    9,
                    position(3, 11),
                    position(8, 12),
                    times,
                    body,
                )
            }
        })
    }

    #[test]
    fn object_is_read_as_it_was_written() {
        for (head, head_bytes) in heads(b"body").into_iter().zip([88, 124]) {
            let object = Bytes::from(head.encode(b"body"));
            assert_eq!(object.len(), head_bytes + 4);
            assert_eq!(
                ArchiveObjectHeader::split(&object),
                Ok((head, Bytes::from_static(b"body")))
            );
            assert_eq!(ArchiveObjectHeader::decode(&object[..head_bytes]), Ok(head));
        }
    }

    #[test]
    fn any_changed_or_missing_byte_is_noticed() {
        for head in heads(b"body") {
            let object = head.encode(b"body");
            for at in 0..object.len() {
                let mut corrupt = object.clone();
                corrupt[at] ^= 1;
                assert!(ArchiveObjectHeader::split(&corrupt.into()).is_err(), "byte {at}");
                assert!(
                    ArchiveObjectHeader::split(&object[..at].to_vec().into()).is_err(),
                    "cut at {at}"
                );
            }
            let longer = [&object[..], b"x"].concat();
            assert!(ArchiveObjectHeader::split(&longer.into()).is_err());
        }
    }

    #[test]
    fn newer_version_is_not_corruption() {
        let mut object = heads(b"")[0].encode(b"");
        object[MAGIC.len()] = HOLES_VERSION + 1;
        assert!(matches!(
            ArchiveObjectHeader::decode(&object),
            Err(ObjectDecodeError::Corrupt(_))
        ));
        let (fields, crc) = object.split_at_mut(HEAD_BYTES - 4);
        crc.copy_from_slice(&crc32fast::hash(fields).to_le_bytes());
        assert_eq!(
            ArchiveObjectHeader::decode(&object),
            Err(ObjectDecodeError::Version(HOLES_VERSION + 1))
        );
    }
}
