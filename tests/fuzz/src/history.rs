//! A chunk of history. The input is decoded as it is, and again with valid CRCs, which a fuzzer cannot guess. These are filled in as for a
//! chunk with one block.

use std::ops::Range;

use raftlog_chunk::{ChunkBuilder, ChunkLayout};
use raftlog_model::attributes::{EncodedSubjectAndHeaders, OperationAttributes};
use raftlog_replicate_log::expiry::ExpiryCutoffs;
use raftlog_replicate_log::{LogOperation, OperationPosition, erasure::TOMBSTONE_DATA};

/// The layout of a chunk with one block.
const PAGE_CRC: usize = 94;
const HEAD_CRC: usize = 98;
const PAGE: Range<usize> = 102..182;
const BLOCK_LENGTH: usize = 138;
const BLOCK_CRC: usize = 146;

/// The entry point of this fuzz target.
pub fn history(data: &[u8]) {
    check(data.to_vec());
    if data.len() >= PAGE.end {
        check(with_valid_crcs(data.to_vec()));
    }
}

fn with_valid_crcs(mut chunk: Vec<u8>) -> Vec<u8> {
    let length = chunk[BLOCK_LENGTH..].first_chunk().expect("it has a page");
    let block_end = chunk.len().min(PAGE.end + u32::from_le_bytes(*length) as usize);
    for (at, covered) in [
        (BLOCK_CRC, PAGE.end..block_end),
        (PAGE_CRC, PAGE),
        (HEAD_CRC, 0..HEAD_CRC),
    ] {
        let crc = crc32fast::hash(&chunk[covered]).to_le_bytes();
        chunk[at..at + crc.len()].copy_from_slice(&crc);
    }
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&chunk[..HEAD_CRC]);
    if let Some((cutoffs, crc)) = chunk[block_end..].split_last_chunk_mut() {
        hasher.update(cutoffs);
        *crc = hasher.finalize().to_le_bytes();
    }
    chunk
}

fn check(chunk: Vec<u8>) {
    let chunk = chunk.into();
    let Ok((head, operations)) = raftlog_chunk::decode(&chunk) else {
        return;
    };
    let indexes = operations.iter().map(|it| it.expired_operations.max(1));
    assert_eq!(indexes.sum::<u64>(), head.last.index.since(head.before.index));
    let cutoffs = ExpiryCutoffs::from_iter([("orders/", head.last.index)]);
    // An invented tombstone may lack the hash that a hole needs.
    if let Some(expired) = raftlog_chunk::expire(&chunk, &cutoffs)
        .ok()
        .and_then(|it| it.rewritten)
    {
        let (new_head, records) = raftlog_chunk::decode(&expired).expect("a new chunk is valid");
        let kept = operations
            .iter()
            .filter(|it| !it.is_hole() && !it.subject().starts_with("orders/"));
        assert!(records.iter().filter(|it| !it.is_hole()).eq(kept));
        assert_eq!(new_head.last, head.last);
        assert!(new_head.cutoffs.includes(&head.cutoffs));
    }
    let mut builder = ChunkBuilder::after(head.before, ChunkLayout::LongBlocks);
    builder.carry_cutoffs(&cutoffs);
    for operation in operations.iter().cloned() {
        builder
            .push(operation)
            .expect("decoded operations continue each other");
    }
    let again = builder
        .finish(head.owner)
        .and_then(|chunk| raftlog_chunk::decode(&chunk));
    assert_eq!(again.map(|(_, operations)| operations), Ok(operations));
}

/// A valid chunk of one operation with these data, and a tombstone.
pub(crate) fn seed(data: &[u8]) -> Vec<u8> {
    let before = OperationPosition::default();
    let mut attributes = OperationAttributes {
        envelope: EncodedSubjectAndHeaders::new("orders/42", [("type", "paid")]).expect("it is valid"),
        ..OperationAttributes::default()
    };
    attributes.hash = attributes.expected_hash(before.attributes_hash);
    let mut operation = LogOperation {
        index: before.index + 1,
        term: before.term,
        running_hash: 0,
        data: data.to_vec().into(),
        attributes: Some(attributes),
        is_erased: false,
        expired_operations: 0,
    };
    operation.running_hash = operation.expected_hash(before);
    let tombstone = LogOperation {
        index: operation.index + 1,
        data: TOMBSTONE_DATA.into(),
        is_erased: true,
        ..operation.clone()
    };
    let mut builder = ChunkBuilder::after(before, ChunkLayout::LongBlocks);
    builder.push(operation).expect("it continues the log");
    builder.push(tombstone).expect("it continues the log");
    let chunk = builder.finish(1).expect("it is valid").to_vec();
    assert_eq!(with_valid_crcs(chunk.clone()), chunk, "the layout is up to date");
    chunk
}

/// A valid chunk of a hole and a tombstone.
pub(crate) fn seed_with_hole() -> Vec<u8> {
    let cutoffs = ExpiryCutoffs::from_iter([("orders/", 1.into())]);
    let expired = raftlog_chunk::expire(&seed(b"paid").into(), &cutoffs).expect("it is valid");
    let chunk = expired.rewritten.expect("an operation has expired").to_vec();
    assert_eq!(with_valid_crcs(chunk.clone()), chunk, "the layout is up to date");
    chunk
}
