//! A Bloom filter in blocks, so that one small read shows that a file lacks a subject.

use xxhash_rust::xxh3::xxh3_128;

pub(super) const BLOCK_BYTES: usize = 64;
/// With 12 bits for each, fewer than 1% of the absent subjects pass.
const SUBJECTS_PER_BLOCK: u64 = 42;
/// A filter is in memory while its file is written: at most 16 MiB. Beyond 11 million subjects, more of the absent subjects pass.
const BLOCKS_MAX: u64 = 1 << 18;
/// The bits of each subject.
const BITS: usize = 7;
/// A block has 512 bits, so this many bits of the hash choose one of them.
const BIT_NUMBER_BITS: usize = 9;
const BIT_NUMBER_MASK: u128 = (1 << BIT_NUMBER_BITS) - 1;

/// The number of blocks for a number of subjects.
fn blocks(subjects: u64) -> u64 {
    subjects.div_ceil(SUBJECTS_PER_BLOCK).clamp(1, BLOCKS_MAX)
}

/// The block and the bits of a subject in a filter.
pub(super) struct BloomProbe {
    pub(super) block: u64,
    bits: u128,
}

impl BloomProbe {
    pub(super) fn new(subject: &[u8], blocks: u64) -> Self {
        let hash = xxh3_128(subject);
        let block = u64::try_from(hash >> 64).expect("half of 128 bits") % blocks;
        Self { block, bits: hash }
    }

    fn set(&self, block: &mut [u8; BLOCK_BYTES]) {
        for (byte, mask) in self.bits() {
            block[byte] |= mask;
        }
    }

    pub(super) fn is_set(&self, block: &[u8; BLOCK_BYTES]) -> bool {
        self.bits().all(|(byte, mask)| block[byte] & mask != 0)
    }

    fn bits(&self) -> impl Iterator<Item = (usize, u8)> {
        (0..BITS).map(|number| {
            let bit =
                usize::try_from((self.bits >> (BIT_NUMBER_BITS * number)) & BIT_NUMBER_MASK).expect("9 bits");
            (bit / 8, 1 << (bit % 8))
        })
    }
}

/// A whole filter in memory.
#[derive(Debug)]
pub(in crate::subjects) struct BloomFilter(Vec<[u8; BLOCK_BYTES]>);

impl BloomFilter {
    /// An empty filter for about this many subjects.
    pub(in crate::subjects) fn new(subjects: u64) -> Self {
        Self(vec![
            [0; BLOCK_BYTES];
            usize::try_from(blocks(subjects))
                .expect("the blocks are bounded")
        ])
    }

    pub(in crate::subjects) fn add(&mut self, subject: &[u8]) {
        let (probe, block) = self.probe(subject);
        probe.set(&mut self.0[block]);
    }

    pub(in crate::subjects) fn may_have(&self, subject: &[u8]) -> bool {
        let (probe, block) = self.probe(subject);
        probe.is_set(&self.0[block])
    }

    pub(super) fn blocks(&self) -> &[[u8; BLOCK_BYTES]] {
        &self.0
    }

    fn probe(&self, subject: &[u8]) -> (BloomProbe, usize) {
        let probe = BloomProbe::new(subject, self.0.len() as u64);
        let block = usize::try_from(probe.block).expect("it is below the length");
        (probe, block)
    }
}
