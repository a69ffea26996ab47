use std::collections::HashSet;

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
    chunk_in(ChunkLayout::LongBlocks, operations)
}

fn chunk_in(layout: ChunkLayout, operations: &[LogOperation]) -> Result<Bytes, ChunkCorruption> {
    let mut builder = ChunkBuilder::after(OperationPosition::default(), layout);
    for operation in operations {
        if !builder.is_full() {
            builder.push(operation.clone())?;
        }
    }
    builder.finish(7)
}

/// JSON events with a random ID, which is their secret.
fn events(count: usize, seed: u64) -> Vec<LogOperation> {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let note = "Leave the parcel with the neighbours on the second floor, and send a message. ";
    log((0..count).map(|_| {
        let id: String = (0..6)
            .map(|_| format!("{:016x}", random.next_u64()))
            .collect::<Vec<_>>()
            .concat();
        format!(r#"{{"id":"{id}","type":"item-added","currency":"EUR","note":"{note}"}}"#).into_bytes()
    }))
}

#[test]
fn head_page_and_block_lead_to_an_operation() {
    for (layout, written) in [
        (ChunkLayout::LongBlocks, orders(3_000)),
        (ChunkLayout::ShortBlocks, events(9_000, 1)),
    ] {
        let bytes = chunk_in(layout, &written).unwrap();
        assert!(decode(&bytes).unwrap().1 == written);
        let head = ChunkHeader::decode(&bytes[..HEADER_BYTES_MAX.min(bytes.len())]).unwrap();
        assert_eq!(head.has_short_blocks(), layout == ChunkLayout::ShortBlocks);
        assert_ne!(head.page_of(OperationIndex(1)), head.page_of(head.last.index));
        for wanted in written.iter().step_by(37) {
            let page = head.page_of(wanted.index).unwrap();
            let selection = ChunkSelection {
                first: wanted.index,
                last: wanted.index,
                bytes_max: usize::MAX,
            };
            let blocks = selection
                .among(page.decode(&bytes[page.extent()]).unwrap(), &head.dictionary)
                .unwrap();
            assert_eq!(
                blocks.operations(bytes.slice(blocks.extent())),
                Ok(vec![wanted.clone()])
            );
            assert!(!head.has_short_blocks() || blocks.uncompressed_bytes() < 8 << 10);
        }
    }
}

#[test]
fn short_blocks_take_little_more_space_for_any_data() {
    let mut random = ChaCha8Rng::seed_from_u64(2);
    let mut noise = |length| {
        let mut bytes = vec![0; length];
        random.fill_bytes(&mut bytes);
        bytes
    };
    let bursts: Vec<_> = (0..120).flat_map(|_| vec![noise(300); 60]).collect();
    let unlike_the_dictionary = events(4_000, 3)
        .into_iter()
        .map(|it| it.data.to_vec())
        .chain(bursts.clone());
    let large = [vec![7; 600 << 10]];
    let with_large = bursts
        .chunks(1_500)
        .flat_map(|small| [small, &large].concat())
        .collect::<Vec<_>>();
    for (name, written) in [
        ("spans that end with a large event", log(with_large)),
        ("events", events(9_000, 4)),
        ("equal events", orders(6_000)),
        ("bursts", log(bursts)),
        ("a change of data", log(unlike_the_dictionary)),
        ("noise", log((0..6_000).map(|_| noise(300)))),
        ("tiny events", log(vec![vec![1]; 60_000])),
        ("few events", events(100, 5)),
    ] {
        let [long, short] =
            [ChunkLayout::LongBlocks, ChunkLayout::ShortBlocks].map(|it| chunk_in(it, &written).unwrap());
        assert!(decode(&short).unwrap().1 == written, "{name}");
        assert!(
            short.len() * 100 <= long.len() * 115,
            "{name}: {} bytes against {}",
            short.len(),
            long.len()
        );
    }
}

/// The secrets of the events that occur in the head of a chunk, which has the dictionary.
fn secrets_in_head(chunk: &[u8], events: &[LogOperation]) -> Vec<OperationIndex> {
    let head = &chunk[..verify(chunk)
        .unwrap()
        .0
        .page_of(OperationIndex(1))
        .unwrap()
        .extent()
        .start];
    let pieces: HashSet<&[u8]> = head.windows(16).collect();
    let is_leaked =
        |event: &&LogOperation| event.data[7..103].windows(16).any(|piece| pieces.contains(piece));
    events.iter().filter(is_leaked).map(|event| event.index).collect()
}

#[test]
fn a_dictionary_keeps_nothing_of_erased_or_expired_operations() {
    let written = events(9_000, 6);
    let old = chunk_in(ChunkLayout::ShortBlocks, &written).unwrap();
    let sampled = secrets_in_head(&old, &written);
    assert!(!sampled.is_empty());

    let mask = mask_of(ErasureSelection {
        indexes: sampled.iter().map(|index| index.0).collect(),
        ..ErasureSelection::default()
    });
    let erased = rewrite(&old, &mask).unwrap().unwrap();
    let mut expected = written.clone();
    mask.apply(&mut expected);
    assert!(decode(&erased).unwrap().1 == expected);
    assert!(verify(&erased).unwrap().0.has_short_blocks());
    assert!(
        secrets_in_head(&erased, &written)
            .iter()
            .all(|index| !sampled.contains(index))
    );
    assert_eq!(rewrite(&erased, &mask), Ok(None));

    let expired = expire(&old, &cutoff("orders/", 4_000))
        .unwrap()
        .rewritten
        .unwrap();
    let (head, operations) = decode(&expired).unwrap();
    assert!(head.has_short_blocks() && operations[2].expired_operations == 3_998);
    assert!(operations[3..] == written[4_000..]);
    assert_eq!(secrets_in_head(&expired, &written[2..4_000]), []);
}

#[test]
fn chunks_of_both_layouts_merge() {
    let written = events(6_000, 7);
    let first = chunk(&written[..1_000]).unwrap();
    let mut second = ChunkBuilder::after(written[999].position(), ChunkLayout::ShortBlocks);
    for operation in &written[1_000..] {
        second.push(operation.clone()).unwrap();
    }
    let (head, operations) = decode(&merge(&first, &second.finish(7).unwrap()).unwrap().unwrap()).unwrap();
    assert!(head.has_short_blocks() && operations == written);
}

#[test]
fn a_changed_byte_before_the_short_blocks_is_noticed() {
    let bytes = chunk_in(ChunkLayout::ShortBlocks, &events(4_000, 8)).unwrap();
    let first_block = verify(&bytes).unwrap().1[0].extent();
    for at in (0..200).chain((200..first_block.end).step_by(97)) {
        let mut changed = bytes.to_vec();
        changed[at] ^= 1;
        assert!(verify(&changed).is_err(), "byte {at}");
        assert!(verify(&bytes[..at]).is_err(), "cut at {at}");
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
        let bytes = table::encode(7, &[block], &bomb, &[], &ExpiryCutoffs::new());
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
    let mut later = ChunkBuilder::after(written[2_999].position(), ChunkLayout::LongBlocks);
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
