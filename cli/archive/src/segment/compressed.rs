//! The body of a compressed segment: the times of receipt, and then one or more [chunks](raftlog_chunk), whose owner is the cluster.
//!
//! An archiver receives many operations at once, so the times are runs. Each run has two varints: the number of its operations, and the
//! difference of its time to that of the previous run, or to 0, in `ZigZag` encoding. The runs cover the operations that the head names.
//! In a segment with holes, a hole counts as one, and a varint with the total precedes the runs.
//!
//! An archiver does not know the term before a segment. So the position before the first chunk has the term of the first operation.

use bytes::{Buf as _, Bytes};
use prost::encoding::encode_varint;
use raftlog_chunk::{
    ChunkBlock, ChunkBuilder, ChunkCorruption, ChunkDictionary, ChunkLayout, record::get_number,
};
use raftlog_replicate_log::OperationPosition;
use raftlog_replicate_log::expiry::ExpiryCutoffs;

use super::{ArchiveSegment, ArchivedOperation, unzigzag, zigzag};
use crate::object::{
    ArchiveObjectFormat, ArchiveObjectHeader, OBJECT_BYTES_MAX, OPERATION_OVERHEAD, ObjectDecodeError,
    SEGMENT_BYTES, SegmentEncoding,
};

/// No segment has more operations. With [`OBJECT_BYTES_MAX`] for its expanded blocks, this limits the memory of a reader.
const OPERATIONS_MAX: usize = SEGMENT_BYTES / OPERATION_OVERHEAD;

/// A block with its compressed bytes.
#[derive(Debug)]
pub(crate) struct CompressedSegmentBlock {
    pub(crate) block: ChunkBlock,
    pub(crate) stored: Bytes,
}

/// A body that is within the limits, and is not expanded yet.
struct CompressedSegmentBody {
    /// A time for each operation in the blocks.
    received: Vec<i64>,
    blocks: Vec<CompressedSegmentBlock>,
    cutoffs: ExpiryCutoffs,
}

/// The compressed form of the segment with that head. `None` if a reader would not get these operations back.
pub(super) fn encode(
    uncompressed: &ArchiveObjectHeader,
    operations: &[ArchivedOperation],
    cutoffs: &ExpiryCutoffs,
) -> Option<Vec<u8>> {
    let mut body = Vec::new();
    let has_holes = operations.iter().any(ArchivedOperation::is_hole);
    if has_holes {
        encode_varint(operations.len() as u64, &mut body);
    }
    put_times(operations, &mut body);
    let before = uncompressed.before.with_term(operations.first()?.term);
    put_chunks(uncompressed.cluster, before, operations, cutoffs, &mut body).ok()?;
    let head = ArchiveObjectHeader {
        encoding: SegmentEncoding::Compressed {
            uncompressed_bytes: uncompressed.object_bytes().try_into().ok()?,
        },
        has_holes,
        body_bytes: body.len() as u64,
        body_crc: crc32fast::hash(&body),
        ..*uncompressed
    };
    let object = head.encode(&body);
    split(&head, body.into()).is_ok().then_some(object)
}

fn put_times(operations: &[ArchivedOperation], out: &mut Vec<u8>) {
    let mut previous = 0;
    for run in operations.chunk_by(|one, next| one.received == next.received) {
        let time = run.first().map_or(previous, |first| first.received);
        encode_varint(run.len() as u64, out);
        encode_varint(zigzag(time.wrapping_sub(previous)), out);
        previous = time;
    }
}

fn put_chunks(
    cluster: u64,
    before: OperationPosition,
    operations: &[ArchivedOperation],
    cutoffs: &ExpiryCutoffs,
    out: &mut Vec<u8>,
) -> Result<(), ChunkCorruption> {
    let builder_after = |position| {
        let mut builder = ChunkBuilder::after(position, ChunkLayout::LongBlocks);
        builder.carry_cutoffs(cutoffs);
        builder
    };
    let mut builder = builder_after(before);
    for operation in operations {
        if builder.is_full() {
            let last = builder.last();
            out.extend_from_slice(&builder.finish(cluster)?);
            builder = builder_after(last);
        }
        builder.push(operation.clone().into())?;
    }
    out.extend_from_slice(&builder.finish(cluster)?);
    Ok(())
}

/// Expands a body.
pub(super) fn expand(head: &ArchiveObjectHeader, body: Bytes) -> Result<ArchiveSegment, ObjectDecodeError> {
    let CompressedSegmentBody {
        received,
        mut blocks,
        cutoffs,
    } = split(head, body)?;
    let mut operations = Vec::with_capacity(received.len());
    let mut times = received.into_iter();
    for CompressedSegmentBlock { block, stored } in &blocks {
        for (operation, received) in block
            .decompress(stored.clone(), &ChunkDictionary::default())?
            .zip(&mut times)
        {
            let operation = operation?;
            if operation.attributes.is_some() != (head.format == ArchiveObjectFormat::Attributes) {
                return Err(corrupt("an operation has another format than its head"));
            }
            operations.push(ArchivedOperation::from_stored(operation, received));
        }
    }
    if head.has_holes {
        // They are valid only in a chunk with these cutoffs.
        blocks.clear();
    }
    Ok(ArchiveSegment {
        head: *head,
        cutoffs,
        operations,
        blocks,
    })
}

fn split(head: &ArchiveObjectHeader, mut body: Bytes) -> Result<CompressedSegmentBody, ObjectDecodeError> {
    let count = if head.has_holes {
        get_number(&mut body).map_err(|_| corrupt("its number of operations is invalid"))?
    } else {
        head.after.index.saturating_sub(head.before.index)
    };
    let count = usize::try_from(count).unwrap_or(usize::MAX);
    if count > OPERATIONS_MAX {
        return Err(corrupt("it has more operations than any segment"));
    }
    let received = get_times(&mut body, count).ok_or_else(|| corrupt("its times of receipt are invalid"))?;
    let mut blocks = Vec::new();
    let mut cutoffs = ExpiryCutoffs::new();
    let mut position = head.before;
    while !body.is_empty() {
        let (chunk, own_blocks) = raftlog_chunk::verify(&body)?;
        if chunk.owner != head.cluster || position != chunk.before.into() {
            return Err(corrupt("it has a chunk of another segment"));
        }
        blocks.extend(own_blocks.into_iter().map(|block| CompressedSegmentBlock {
            block,
            stored: body.slice(block.extent()),
        }));
        cutoffs.merge(&chunk.cutoffs);
        position = chunk.last.into();
        body.advance(chunk.bytes);
    }
    if position != head.after {
        return Err(corrupt("its chunks end with another operation than its head"));
    }
    let expanded_bytes: u64 = blocks.iter().map(|it| it.block.uncompressed_bytes() as u64).sum();
    if expanded_bytes > OBJECT_BYTES_MAX {
        return Err(corrupt("it expands to more bytes than any segment"));
    }
    Ok(CompressedSegmentBody {
        received,
        blocks,
        cutoffs,
    })
}

fn get_times(from: &mut Bytes, count: usize) -> Option<Vec<i64>> {
    let mut times = Vec::with_capacity(count);
    let mut time = 0_i64;
    while times.len() < count {
        let run = usize::try_from(get_number(from).ok()?).ok()?;
        if run == 0 || run > count - times.len() {
            return None;
        }
        time = time.wrapping_add(unzigzag(get_number(from).ok()?));
        times.resize(times.len() + run, time);
    }
    Some(times)
}

fn corrupt(why: &str) -> ObjectDecodeError {
    ObjectDecodeError::Corrupt(why.to_owned())
}

impl From<ChunkCorruption> for ObjectDecodeError {
    fn from(damage: ChunkCorruption) -> Self {
        Self::Corrupt(format!("one of its chunks cannot be read, because {damage}"))
    }
}

#[cfg(test)]
mod tests {
    use rand::{Rng as _, SeedableRng as _, rngs::StdRng};

    use super::*;
    use crate::object::ArchivePosition;
    use crate::segment::{self, tests::with_data};

    fn written(operations: &[ArchivedOperation]) -> (ArchiveObjectHeader, Bytes) {
        let object = segment::encode_compressed(4, ArchivePosition::default(), operations);
        ArchiveObjectHeader::split(&object.unwrap().into()).unwrap()
    }

    fn repeated(count: u64, bytes: usize) -> Vec<ArchivedOperation> {
        with_data(count, |_| vec![b'x'; bytes])
    }

    #[test]
    fn a_segment_is_compressed_only_if_that_makes_it_shorter() {
        let plain = segment::tests::operations(ArchivePosition::default(), 500, 0);
        assert_eq!(written(&plain).0.encoding, SegmentEncoding::Basic);
        assert_eq!(written(&repeated(1, 100)).0.encoding, SegmentEncoding::Basic);

        let mut operations = repeated(500, 200);
        for (operation, time) in operations.iter_mut().zip([i64::MIN, i64::MAX, 7, 7, -1]) {
            operation.received = time;
        }
        let (head, body) = written(&operations);
        let uncompressed = segment::encode(4, head.before, &operations).unwrap();
        assert_eq!(head.uncompressed_bytes(), uncompressed.len() as u64);
        assert!(head.object_bytes() < 10_000, "{head:?}");
        assert_eq!(segment::decode(&head, body), Ok(operations));
    }

    #[test]
    fn a_segment_may_need_two_chunks() {
        let mut noise = vec![0; 1 << 20];
        StdRng::seed_from_u64(1).fill_bytes(&mut noise[10_000..]);
        let operations = with_data(9, |_| noise.clone());
        let (head, body) = written(&operations);
        assert_ne!(head.encoding, SegmentEncoding::Basic);
        assert!(body.len() > raftlog_chunk::CHUNK_BYTES_MAX);
        assert!(segment::decode(&head, body) == Ok(operations));
    }

    #[test]
    fn a_changed_body_never_gives_other_operations() {
        let operations = repeated(12, 100);
        let (head, body) = written(&operations);
        assert_ne!(head.encoding, SegmentEncoding::Basic);
        for at in 0..body.len() {
            assert!(segment::decode(&head, body.slice(..at)).is_err(), "cut at {at}");
            let mut changed = body.to_vec();
            changed[at] ^= 1;
            // Only the checksum of the body covers the times of receipt.
            if let Ok(mut read) = segment::decode(&head, changed.into()) {
                for operation in &mut read {
                    operation.received = 0;
                }
                assert_eq!(read, operations, "byte {at}");
            }
        }
        assert!(segment::decode(&head, written(&repeated(12, 101)).1).is_err());
        assert!(segment::decode(&ArchiveObjectHeader { cluster: 5, ..head }, body).is_err());
    }

    #[test]
    fn a_short_object_cannot_take_much_memory() {
        let operations = repeated(17, 1 << 20);
        let (head, _) = written(&operations);
        assert_eq!(head.encoding, SegmentEncoding::Basic);
        let mut body = Vec::new();
        put_times(&operations, &mut body);
        put_chunks(
            4,
            OperationPosition::default(),
            &operations,
            &ExpiryCutoffs::new(),
            &mut body,
        )
        .unwrap();
        for (after, why) in [
            (head.after, "it expands to more bytes than any segment"),
            (
                ArchivePosition::at(1 << 40),
                "it has more operations than any segment",
            ),
        ] {
            let read = expand(&ArchiveObjectHeader { after, ..head }, body.clone().into());
            assert_eq!(read.err(), Some(corrupt(why)));
        }
    }
}
