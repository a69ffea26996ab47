//! The head that every object except the data of snapshots begins with, and the checks on it.
//!
//! All numbers are little-endian.
//!
//! | bytes | |
//! | --- | --- |
//! | 8 | `raftarch` |
//! | 1 | format version |
//! | 1 | kind: 1 segment, 2 gap, 3 snapshot |
//! | 6 | zeros |
//! | 8 | cluster ID |
//! | 8 + 8 | first and last operation |
//! | 8 + 8 | running hash before the first and after the last operation |
//! | 8 + 8 | earliest and latest time at which an operation was received, in milliseconds since 1970; for gaps and snapshots, their own time |
//! | 8 + 4 | length and CRC-32 of the body |
//! | 4 | CRC-32 of all fields above |

use bytes::{Buf, BufMut, Bytes};

/// The body of an object begins at this offset.
pub const HEAD_BYTES: usize = 88;
/// No object with a head is longer: a segment is written once it has [`crate::chain::SEGMENT_BYTES`], and an operation has at most 1 MiB.
pub const OBJECT_BYTES_MAX: u64 = 16 << 20;

const MAGIC: &[u8; 8] = b"raftarch";
const VERSION: u8 = 1;

/// The kind of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Consecutive operations.
    Segment,
    /// The operations from the first to the last are missing. A snapshot exists at the last, or after it.
    Gap,
    /// The description of a snapshot.
    Snapshot,
}

impl Kind {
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
}

/// The times at which operations were received, in milliseconds since 1970. Clocks jump: later operations may have earlier times.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Times {
    /// The lowest time in the object.
    pub earliest: i64,
    /// The highest time in the object.
    pub latest: i64,
}

impl Times {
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
pub struct Head {
    /// The kind of the object.
    pub kind: Kind,
    /// The cluster that the operations belong to.
    pub cluster: u64,
    /// The position before the first operation.
    pub before: ArchivePosition,
    /// The position after the last operation.
    pub after: ArchivePosition,
    /// When its operations were received.
    pub times: Times,
    pub(crate) body_bytes: u64,
    pub(crate) body_crc: u32,
}

impl Head {
    /// The head of an object with this body.
    pub fn new(
        kind: Kind,
        cluster: u64,
        (before, after): (ArchivePosition, ArchivePosition),
        times: Times,
        body: &[u8],
    ) -> Self {
        Self {
            kind,
            cluster,
            before,
            after,
            times,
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
        self.body_bytes.saturating_add(HEAD_BYTES as u64)
    }

    /// The head, followed by `body`: with that of [`Head::new`], the whole object.
    pub fn encode(&self, body: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(HEAD_BYTES + body.len());
        out.put_slice(MAGIC);
        out.put_u8(VERSION);
        out.put_u8(self.kind.number());
        out.put_bytes(0, 6);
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
        out.put_slice(body);
        out
    }

    /// Reads the head of an object, whose other bytes may be missing.
    pub fn decode(object: &[u8]) -> Result<Self, DecodeError> {
        let Some((fields, mut crc)) = object
            .get(..HEAD_BYTES)
            .and_then(|head| head.split_at_checked(HEAD_BYTES - 4))
        else {
            return Err(DecodeError::Corrupt(format!(
                "it is cut short: it has {} bytes",
                object.len()
            )));
        };
        let mut from = fields;
        let mut magic = [0; 8];
        from.copy_to_slice(&mut magic);
        if &magic != MAGIC {
            return Err(DecodeError::Corrupt(
                "it does not belong to an archive".to_owned(),
            ));
        }
        if crc32fast::hash(fields) != crc.get_u32_le() {
            return Err(DecodeError::Corrupt(
                "the checksum of its head does not match".to_owned(),
            ));
        }
        let (version, kind) = (from.get_u8(), from.get_u8());
        if version != VERSION {
            return Err(DecodeError::Version(version));
        }
        from.advance(6);
        let kind =
            Kind::of(kind).ok_or_else(|| DecodeError::Corrupt(format!("it has the unknown kind {kind}")))?;
        let (cluster, first, last) = (from.get_u64_le(), from.get_u64_le(), from.get_u64_le());
        let (before, after) = (from.get_u64_le(), from.get_u64_le());
        let times = Times {
            earliest: from.get_i64_le(),
            latest: from.get_i64_le(),
        };
        let (body_bytes, body_crc) = (from.get_u64_le(), from.get_u32_le());
        let before = ArchivePosition {
            index: first
                .checked_sub(1)
                .ok_or_else(|| DecodeError::Corrupt("it begins with operation 0".to_owned()))?,
            running_hash: before,
        };
        if last < first || last == u64::MAX {
            return Err(DecodeError::Corrupt(format!(
                "it has the operations {first} to {last}"
            )));
        }
        Ok(Self {
            kind,
            cluster,
            before,
            after: ArchivePosition {
                index: last,
                running_hash: after,
            },
            times,
            body_bytes,
            body_crc,
        })
    }

    /// Reads a whole object, and checks its body.
    pub fn split(object: &Bytes) -> Result<(Self, Bytes), DecodeError> {
        let head = Self::decode(object)?;
        let body = object.slice(HEAD_BYTES..);
        if body.len() as u64 != head.body_bytes {
            return Err(DecodeError::Corrupt(format!(
                "its body has {} bytes instead of {}",
                body.len(),
                head.body_bytes
            )));
        }
        if crc32fast::hash(&body) != head.body_crc {
            return Err(DecodeError::Corrupt(
                "the checksum of its body does not match".to_owned(),
            ));
        }
        Ok((head, body))
    }
}

/// The reason why an object cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// Its head is intact, and another binary may be able to read it.
    #[error("it has format version {0}, and this binary reads version {VERSION}: use a newer binary")]
    Version(u8),
    /// No binary can read it.
    #[error("{0}")]
    Corrupt(String),
}

#[cfg(test)]
mod tests {
    use super::*;

    fn head(body: &[u8]) -> Head {
        let place = |index, running_hash| ArchivePosition { index, running_hash };
        let times = Times {
            earliest: -5,
            latest: 7,
        };
        Head::new(Kind::Segment, 9, (place(3, 11), place(8, 12)), times, body)
    }

    #[test]
    fn object_is_read_as_it_was_written() {
        let object = Bytes::from(head(b"body").encode(b"body"));
        assert_eq!(object.len(), HEAD_BYTES + 4);
        assert_eq!(
            Head::split(&object),
            Ok((head(b"body"), Bytes::from_static(b"body")))
        );
        assert_eq!(Head::decode(&object[..HEAD_BYTES]), Ok(head(b"body")));
    }

    #[test]
    fn any_changed_or_missing_byte_is_noticed() {
        let object = head(b"body").encode(b"body");
        for at in 0..object.len() {
            let mut corrupt = object.clone();
            corrupt[at] ^= 1;
            assert!(Head::split(&corrupt.into()).is_err(), "byte {at}");
            assert!(Head::split(&object[..at].to_vec().into()).is_err(), "cut at {at}");
        }
        let longer = [&object[..], b"x"].concat();
        assert!(Head::split(&longer.into()).is_err());
    }

    #[test]
    fn newer_version_is_not_corruption() {
        let mut object = head(b"").encode(b"");
        object[MAGIC.len()] = VERSION + 1;
        assert!(matches!(Head::decode(&object), Err(DecodeError::Corrupt(_))));
        let (fields, crc) = object.split_at_mut(HEAD_BYTES - 4);
        crc.copy_from_slice(&crc32fast::hash(fields).to_le_bytes());
        assert_eq!(Head::decode(&object), Err(DecodeError::Version(VERSION + 1)));
    }
}
