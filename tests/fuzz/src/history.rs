//! A chunk of history. The input is decoded as it is, and again with valid CRCs, which a fuzzer cannot guess. These are filled in as for a
//! chunk with one block.

use std::ops::Range;

use raftlog_application::attributes::{EncodedSubjectAndHeaders, OperationAttributes};
use raftlog_chunk::ChunkBuilder;
use raftlog_replicate_log::{LogOperation, OperationPosition, erasure::TOMBSTONE_DATA};

/// The layout of a chunk with one block.
const PAGE_CRC: usize = 94;
const HEAD_CRC: usize = 98;
const PAGE: Range<usize> = 102..182;
const BLOCK_CRC: usize = 146;

/// The entry point of this fuzz target.
pub fn history(data: &[u8]) {
    check(data.to_vec());
    if data.len() >= PAGE.end {
        check(with_valid_crcs(data.to_vec()));
    }
}

fn with_valid_crcs(mut chunk: Vec<u8>) -> Vec<u8> {
    for (at, covered) in [
        (BLOCK_CRC, PAGE.end..chunk.len()),
        (PAGE_CRC, PAGE),
        (HEAD_CRC, 0..HEAD_CRC),
    ] {
        let crc = crc32fast::hash(&chunk[covered]).to_le_bytes();
        chunk[at..at + crc.len()].copy_from_slice(&crc);
    }
    chunk
}

fn check(chunk: Vec<u8>) {
    let Ok((head, operations)) = raftlog_chunk::decode(&chunk.into()) else {
        return;
    };
    assert_eq!(operations.len() as u64, head.last.index.since(head.before.index));
    let mut builder = ChunkBuilder::after(head.before);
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
    let mut builder = ChunkBuilder::after(before);
    builder.push(operation).expect("it continues the log");
    builder.push(tombstone).expect("it continues the log");
    let chunk = builder.finish(1).expect("it is valid").to_vec();
    assert_eq!(with_valid_crcs(chunk.clone()), chunk, "the layout is up to date");
    chunk
}
