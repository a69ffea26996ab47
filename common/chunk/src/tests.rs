use raftlog_model::attributes::{EncodedSubjectAndHeaders, OperationAttributes, SubmitterIdentity};
use raftlog_model::ids::{OperationIndex, Term};
use raftlog_model::submission::OPERATION_BYTES_MAX;
use raftlog_replicate_log::OperationPosition;
use raftlog_replicate_log::erasure::{ErasureMask, ErasureSelection};
use raftlog_replicate_log::expiry::ExpiryCutoffs;
use raftlog_replicate_log::hole::push_joining_holes;
use raftlog_time::UnixMicros;
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use super::*;
use crate::block::BLOCK_BYTES_MAX;

/// A log with these data. Operations have attributes from the third on.
fn log(data: impl IntoIterator<Item = Vec<u8>>) -> Vec<LogOperation> {
    let mut previous = OperationPosition::default();
    let next = |data: Vec<u8>| {
        let index = previous.index.0 + 1;
        let mut attributes = OperationAttributes {
            envelope: EncodedSubjectAndHeaders::new(&format!("orders/{}", index % 7), [("type", "placed")])
                .unwrap(),
            time: UnixMicros(1_000_000 + index),
            submitter: SubmitterIdentity::new(if index % 4 < 2 { "" } else { "cn:shop" }.into()).unwrap(),
            continues: index % 5 == 1,
            hash: 0,
        };
        attributes.hash = attributes.expected_hash(previous.attributes_hash);
        let mut operation = LogOperation {
            index: OperationIndex(index),
            term: Term(1 + index / 10),
            running_hash: 0,
            data: data.into(),
            attributes: (index > 2).then_some(attributes),
            is_erased: false,
            expired_operations: 0,
        };
        operation.running_hash = operation.expected_hash(previous);
        previous = operation.position();
        operation
    };
    data.into_iter().map(next).collect()
}

fn orders(count: usize) -> Vec<LogOperation> {
    log((0..count).map(|number| format!("{number:>400}").into_bytes()))
}

/// A chunk with as many of the operations as fit.
fn chunk(operations: &[LogOperation]) -> Result<Bytes, ChunkCorruption> {
    let mut builder = ChunkBuilder::after(OperationPosition::default());
    for operation in operations {
        if !builder.is_full() {
            builder.push(operation.clone())?;
        }
    }
    builder.finish(7)
}

#[test]
fn head_page_and_block_lead_to_an_operation() {
    let written = orders(3_000);
    let bytes = chunk(&written).unwrap();
    assert_eq!(decode(&bytes).unwrap().1, written);
    let head = ChunkHeader::decode(&bytes[..HEADER_BYTES_MAX]).unwrap();
    assert_ne!(head.page_of(OperationIndex(1)), head.page_of(head.last.index));
    for wanted in written.iter().step_by(37) {
        let page = head.page_of(wanted.index).unwrap();
        let blocks = page.decode(&bytes[page.extent()]).unwrap();
        let block = blocks
            .iter()
            .find(|block| block.last.index >= wanted.index)
            .unwrap();
        let mut operations = block.decompress(bytes.slice(block.extent())).unwrap();
        assert_eq!(operations.next_from(wanted.index), Some(Ok(wanted.clone())));
        assert_eq!(operations.next_from(OperationIndex::MAX), None);
    }
}

#[test]
fn every_changed_bit_and_every_missing_end_is_noticed() {
    let dense = chunk(&orders(100)).unwrap();
    let with_holes = expire(&dense, &cutoff("orders/", 50)).unwrap().rewritten.unwrap();
    for bytes in [dense, with_holes] {
        for at in 0..bytes.len() {
            assert_eq!(decode(&bytes.slice(..at)), Err(ChunkCorruption::Truncated));
            for bit in 0..8 {
                let mut changed = bytes.to_vec();
                changed[at] ^= 1 << bit;
                assert!(verify(&changed).is_err(), "bit {bit} of byte {at}");
            }
        }
    }
}

#[test]
fn the_largest_operations_keep_a_chunk_within_its_limits() {
    let zeros = vec![0; OPERATION_BYTES_MAX];
    let mut noise = zeros.clone();
    ChaCha8Rng::seed_from_u64(1).fill_bytes(&mut noise);
    for (data, fitting) in [(noise, 7), (zeros, 63)] {
        let written = log(vec![data; fitting + 1]);
        let bytes = chunk(&written).unwrap();
        assert!(bytes.len() <= CHUNK_BYTES_MAX);
        assert!(decode(&bytes).unwrap().1 == written[..fitting]);
    }
}

#[test]
fn a_block_with_a_valid_crc_cannot_expand_beyond_its_limit() {
    let bomb = zstd::bulk::compress(&vec![0; BLOCK_BYTES_MAX + 1], 1).unwrap();
    for (uncompressed_bytes, expected) in [
        (
            BLOCK_BYTES_MAX,
            ChunkCorruption::Block(table::header_and_table_bytes(1)),
        ),
        (BLOCK_BYTES_MAX + 1, ChunkCorruption::Table),
    ] {
        let block = ChunkBlock {
            offset: 0,
            stored_bytes: bomb.len(),
            uncompressed_bytes,
            crc: crc32fast::hash(&bomb),
            format: block::ChunkFormat::Dense,
            before: OperationPosition::default(),
            last: orders(1)[0].position(),
        };
        let bytes = table::encode(7, &[block], &bomb, &ExpiryCutoffs::new());
        assert_eq!(decode(&bytes.into()), Err(expected));
    }
}

#[test]
fn operations_that_would_read_differently_make_no_chunk() {
    let mut changed = orders(9);
    changed[4].data = "other".into();
    assert_eq!(
        chunk(&changed),
        Err(ChunkCorruption::RoundTripMismatch(OperationIndex(5)))
    );
    changed.remove(4);
    assert_eq!(
        chunk(&changed),
        Err(ChunkCorruption::RoundTripMismatch(OperationIndex(6)))
    );
}

#[test]
fn a_stub_keeps_its_position_and_later_hashes_continue_from_it() {
    let mut written = orders(3_000);
    let old = chunk(&written).unwrap();
    let mask = mask_of(ErasureSelection {
        indexes: [1, 5, 3_000].into(),
        ..ErasureSelection::default()
    });
    let new = rewrite(&old, &mask).unwrap().unwrap();
    assert!(mask.apply(&mut written));
    assert_eq!(decode(&new).unwrap().1, written);
    assert_eq!(decode(&chunk(&written).unwrap()).unwrap().1, written);
    assert_eq!(rewrite(&new, &mask), Ok(None), "it obeys already");
}

#[test]
fn a_full_chunk_has_room_for_stubs_that_are_longer_than_their_operations() {
    let old = chunk(&log(vec![vec![0]; 600_000])).unwrap();
    let mask = mask_of(ErasureSelection {
        prefixes: ["orders/".to_owned()].into(),
        ..ErasureSelection::default()
    });
    let new = rewrite(&old, &mask).unwrap().unwrap();
    let (head, operations) = decode(&new).unwrap();
    assert_eq!(head.last, verify(&old).unwrap().0.last);
    assert!(new.len() > old.len() && operations[2..].iter().all(|operation| operation.is_erased));
}

fn mask_of(selection: ErasureSelection) -> ErasureMask {
    ErasureMask::from_iter([&ErasureSelection {
        from: 1,
        through: u64::MAX,
        ..selection
    }])
}

fn cutoff(prefix: &str, index: u64) -> ExpiryCutoffs {
    ExpiryCutoffs::from_iter([(prefix, OperationIndex(index))])
}

#[test]
fn holes_join_across_blocks_and_chunks_and_keep_their_cutoffs() {
    let written = orders(6_000);
    let mut cutoffs = cutoff("orders/", 4_000);
    cutoffs.raise("orders/3", OperationIndex(6_000));
    let mut expected = Vec::new();
    for mut operation in written.clone() {
        if cutoffs.has_expired(operation.index, operation.subject()) {
            operation.expire();
        }
        push_joining_holes(&mut expected, operation);
    }
    let mut later = ChunkBuilder::after(written[2_999].position());
    for operation in &written[3_000..] {
        later.push(operation.clone()).unwrap();
    }
    let [first, second] = [chunk(&written[..3_000]), later.finish(7)]
        .map(|old| expire(&old.unwrap(), &cutoffs).unwrap().rewritten.unwrap());
    assert!(first.len() < 300, "{} bytes", first.len());
    assert_eq!(merge(&second, &first), Ok(None));
    let merged = merge(&first, &second).unwrap().unwrap();
    let again = expire(&merged, &cutoffs).unwrap();
    assert_eq!(
        (again.rewritten, again.remaining),
        (None, cutoff("orders/", 6_000))
    );

    let mask = mask_of(ErasureSelection {
        indexes: [4_000, 4_001].into(),
        ..ErasureSelection::default()
    });
    mask.apply(&mut expected);
    let (head, operations) = decode(&rewrite(&merged, &mask).unwrap().unwrap()).unwrap();
    assert_eq!(operations[2].expired_operations, 3_998);
    assert!(operations == expected);
    assert_eq!(head.cutoffs, cutoffs);
    assert_eq!(chunk(&expected), Err(ChunkCorruption::Cutoffs));
}
