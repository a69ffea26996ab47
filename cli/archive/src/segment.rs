//! The operations in a segment.
//!
//! Its body contains, for each operation: the difference of its term to that of the previous operation (for the first, its term), the
//! difference of the times at which the two were received (for the first, its time), the length of its data, and the data. The numbers are
//! varints of Protocol Buffers, those of times signed in `ZigZag` encoding.

use bytes::{Buf as _, Bytes};
use prost::encoding::{decode_varint, encode_varint};
use raftlog_proto::OPERATION_BYTES_MAX;
use raftlog_raft::ids::{OperationIndex, Term};
use raftlog_raft::replicated_state::running_hash;

use crate::object::{ArchivePosition, DecodeError, HEAD_BYTES, Head, Kind, Times};

/// Room for the three numbers of a usual operation.
const NUMBERS_BYTES: usize = 8;

/// A committed operation, and when the archiver received it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation {
    /// Its index, and the running hash up to it.
    pub place: ArchivePosition,
    /// The term in which it was appended.
    pub term: u64,
    /// Milliseconds since 1970.
    pub received: i64,
    /// Its data.
    pub data: Bytes,
}

/// Writes the segment of consecutive operations that follow `before`. `None` if there are none.
pub fn encode(cluster: u64, before: ArchivePosition, operations: &[Operation]) -> Option<Vec<u8>> {
    let (first, last) = (operations.first()?, operations.last()?);
    let mut times = Times {
        earliest: first.received,
        latest: first.received,
    };
    let bytes: usize = operations
        .iter()
        .map(|operation| operation.data.len() + NUMBERS_BYTES)
        .sum();
    let (mut object, mut term, mut received) = (Vec::with_capacity(HEAD_BYTES + bytes), 0, 0);
    object.resize(HEAD_BYTES, 0);
    for operation in operations {
        encode_varint(operation.term.wrapping_sub(term), &mut object);
        encode_varint(zigzag(operation.received.wrapping_sub(received)), &mut object);
        encode_varint(operation.data.len() as u64, &mut object);
        object.extend_from_slice(&operation.data);
        (term, received) = (operation.term, operation.received);
        times.earliest = times.earliest.min(received);
        times.latest = times.latest.max(received);
    }
    let (start, body) = object.split_at_mut(HEAD_BYTES);
    let head = Head::new(Kind::Segment, cluster, (before, last.place), times, body);
    start.copy_from_slice(&head.encode(&[]));
    Some(object)
}

/// Reads a segment whose head was checked with its body, and checks that its operations lead from one running hash to the other.
pub fn decode(head: &Head, mut body: Bytes) -> Result<Vec<Operation>, DecodeError> {
    let (mut place, mut term, mut received) = (head.before, 0_u64, 0_i64);
    let mut operations = Vec::new();
    while !body.is_empty() {
        let mut number = || {
            decode_varint(&mut body)
                .map_err(|_| DecodeError::Corrupt("its last operation is cut short".to_owned()))
        };
        term = term.wrapping_add(number()?);
        received = received.wrapping_add(unzigzag(number()?));
        let length = usize::try_from(number()?).unwrap_or(usize::MAX);
        if length > OPERATION_BYTES_MAX || length > body.remaining() {
            return Err(DecodeError::Corrupt(format!(
                "operation {} is cut short",
                place.index + 1
            )));
        }
        let data = body.split_to(length);
        place = next(place, term, &data);
        if place.index > head.after.index {
            break;
        }
        operations.push(Operation {
            place,
            term,
            received,
            data,
        });
    }
    if place != head.after {
        return Err(DecodeError::Corrupt(format!(
            "its operations end with {} and running hash {:016x}, and its head has {} and {:016x}",
            place.index, place.running_hash, head.after.index, head.after.running_hash
        )));
    }
    Ok(operations)
}

/// Reads the operations of any object of the log. A gap has none.
pub fn decode_any(head: &Head, body: Bytes) -> Result<Vec<Operation>, DecodeError> {
    match head.kind {
        Kind::Segment => decode(head, body),
        Kind::Gap => Ok(Vec::new()),
        Kind::Snapshot => Err(DecodeError::Corrupt("it is a manifest".to_owned())),
    }
}

/// The position after the next operation.
pub fn next(before: ArchivePosition, term: u64, data: &[u8]) -> ArchivePosition {
    let index = OperationIndex(before.index.saturating_add(1));
    ArchivePosition {
        index: index.0,
        running_hash: running_hash(before.running_hash, index, Term(term), data),
    }
}

fn zigzag(number: i64) -> u64 {
    ((number << 1) ^ (number >> 63)).cast_unsigned()
}

fn unzigzag(number: u64) -> i64 {
    (number >> 1).cast_signed() ^ -((number & 1).cast_signed())
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Consecutive operations after `before`, each received at `received` plus its index.
    pub(crate) fn operations(before: ArchivePosition, count: u64, received: i64) -> Vec<Operation> {
        let mut place = before;
        (0..count)
            .map(|_| {
                let data = Bytes::from(format!("operation {}", place.index + 1));
                let term = 3 + place.index / 10;
                place = next(place, term, &data);
                Operation {
                    place,
                    term,
                    received: received + place.index.cast_signed(),
                    data,
                }
            })
            .collect()
    }

    #[test]
    fn operations_are_read_as_they_were_written() {
        let before = ArchivePosition {
            index: 7,
            running_hash: 5,
        };
        let mut written = operations(before, 30, 1_700_000_000_000);
        for (operation, time) in written.iter_mut().zip([i64::MIN, i64::MAX, 0, -1]) {
            operation.received = time;
        }
        let segment = Bytes::from(encode(4, before, &written).unwrap());
        let (head, body) = Head::split(&segment).unwrap();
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
        let (head, body) = Head::split(&segment).unwrap();
        let other_before = ArchivePosition {
            running_hash: 1,
            ..before
        };
        let other = |before, after| Head {
            before,
            after,
            ..head
        };
        let mut longer = body.to_vec();
        longer.extend([0, 0, 1, b'x']);
        for (name, head, body) in [
            ("another beginning", other(other_before, head.after), body.clone()),
            ("fewer operations", other(before, written[1].place), body.clone()),
            ("more operations", head, longer.into()),
            ("cut", head, body.slice(..body.len() - 1)),
            ("an endless number", head, Bytes::from_static(&[0xff; 20])),
        ] {
            assert!(decode(&head, body).is_err(), "{name}");
        }
    }
}
