//! A map from sequences to operation indexes that takes little memory. A client that has ended leaves up to
//! [`RESPONSES_PER_SESSION_MAX`](super::RESPONSES_PER_SESSION_MAX) responses behind, and the cluster keeps many sessions.
//!
//! Consecutive sequences with consecutive indexes form a run. Runs are stored as differences to the run before them:
//! most take one or two bytes. The highest run, which most operations continue, is not encoded.

use std::iter;

use raftlog_model::ids::OperationIndex;

/// Limit on the runs of a block. A change decodes and encodes one block.
const RUNS_MAX: usize = 64;
/// Approximate memory of a block apart from its encoded runs: its slot in the list, and 16 bytes of the allocator's overhead.
const BLOCK_BYTES: usize = size_of::<PackedSessionSequenceRanges>() + 16;

/// The bytes to allocate for each encoded run. Most runs take no more.
const RUN_BYTES_USUAL: usize = 2;
/// The bytes to allocate in addition for the first run of a block, whose index is no small difference.
const FIRST_RUN_BYTES: usize = 8;

/// Sequences in ascending order, with the operation index of each.
#[derive(Debug, Clone, Default)]
pub(crate) struct SessionResponses {
    /// In ascending order. No block is empty.
    blocks: Vec<PackedSessionSequenceRanges>,
    /// A run above all blocks.
    open: Option<SessionSequenceRange>,
    count: usize,
    bytes: usize,
}

#[derive(Debug, Clone)]
struct PackedSessionSequenceRanges {
    /// The lowest sequence.
    first: u64,
    /// The encoded runs.
    runs: Box<[u8]>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct SessionSequenceRange {
    sequence: u64,
    index: OperationIndex,
    /// At least 1.
    count: u64,
}

impl SessionResponses {
    /// Number of sequences.
    pub(crate) fn len(&self) -> usize {
        self.count
    }

    /// Approximate memory, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The lowest sequence.
    pub(crate) fn first(&self) -> Option<u64> {
        let encoded = self.blocks.first().map(|block| block.first);
        encoded.or(self.open.map(|run| run.sequence))
    }

    /// The operation index of that sequence.
    pub(crate) fn get(&self, sequence: u64) -> Option<OperationIndex> {
        if let Some(run) = self.open.filter(|run| run.sequence <= sequence) {
            return run.index_of(sequence);
        }
        let after = self.blocks.partition_point(|block| block.first <= sequence);
        let block = self.blocks.get(after.checked_sub(1)?)?;
        let run = block.runs().take_while(|run| run.sequence <= sequence).last();
        run?.index_of(sequence)
    }

    /// All sequences with their operation indexes, in ascending order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, OperationIndex)> {
        let runs = self
            .blocks
            .iter()
            .flat_map(PackedSessionSequenceRanges::runs)
            .chain(self.open);
        runs.flat_map(|run| (0..run.count).map(move |offset| (run.sequence + offset, run.index + offset)))
    }

    /// The longest runs in ascending order: the first sequence, its operation index, and the length.
    pub(super) fn longest_runs(&self) -> impl Iterator<Item = (u64, OperationIndex, u64)> {
        let mut runs = self
            .blocks
            .iter()
            .flat_map(PackedSessionSequenceRanges::runs)
            .chain(self.open)
            .peekable();
        iter::from_fn(move || {
            let mut run = runs.next()?;
            while let Some(next) = runs.next_if(|next| run.continues_with(next.sequence, next.index)) {
                run.count += next.count;
            }
            Some((run.sequence, run.index, run.count))
        })
    }

    /// Adds a sequence, unless it is there already. Returns whether it was added.
    pub(crate) fn insert(&mut self, sequence: u64, index: OperationIndex) -> bool {
        if let Some(run) = self
            .open
            .as_mut()
            .filter(|run| run.continues_with(sequence, index))
        {
            run.count += 1;
            self.count += 1;
            return true;
        }
        let highest = self.open.or_else(|| self.blocks.last()?.runs().last());
        self.close();
        if highest.is_none_or(|run| run.last().0 < sequence) {
            self.open = Some(SessionSequenceRange::new(sequence, index));
            self.count += 1;
            return true;
        }
        let after = self.blocks.partition_point(|block| block.first <= sequence);
        let at = after.saturating_sub(1);
        let mut runs = self.runs_of(at);
        let next = runs.partition_point(|run| run.sequence <= sequence);
        match next.checked_sub(1).and_then(|previous| runs.get_mut(previous)) {
            Some(run) if run.index_of(sequence).is_some() => return false,
            Some(run) if run.continues_with(sequence, index) => run.count += 1,
            _ => runs.insert(next, SessionSequenceRange::new(sequence, index)),
        }
        self.count += 1;
        self.replace(at, &runs);
        true
    }

    /// Removes a sequence, and returns its operation index.
    pub(crate) fn remove(&mut self, sequence: u64) -> Option<OperationIndex> {
        self.close();
        let after = self.blocks.partition_point(|block| block.first <= sequence);
        let at = after.checked_sub(1)?;
        let mut runs = self.runs_of(at);
        let position = runs
            .partition_point(|run| run.sequence <= sequence)
            .checked_sub(1)?;
        let run = *runs.get(position)?;
        let index = run.index_of(sequence)?;
        let before = sequence - run.sequence;
        let lower = SessionSequenceRange { count: before, ..run };
        let count = run.count - before - 1;
        let higher = (count > 0).then(|| SessionSequenceRange {
            sequence: sequence + 1,
            index: index + 1,
            count,
        });
        let rest = (before > 0).then_some(lower).into_iter().chain(higher);
        runs.splice(position..=position, rest);
        self.count -= 1;
        self.replace(at, &runs);
        Some(index)
    }

    /// Moves the sequences below `sequence` to `taken`, in ascending order.
    pub(crate) fn take_below(&mut self, sequence: u64, taken: &mut Vec<(u64, OperationIndex)>) {
        let before = taken.len();
        while self.blocks.first().is_some_and(|block| block.first < sequence) {
            let mut runs = self.runs_of(0);
            runs.retain_mut(|run| run.take_below(sequence, taken));
            self.replace(0, &runs);
        }
        self.open.take_if(|run| !run.take_below(sequence, taken));
        self.count -= taken.len() - before;
    }

    /// Removes most sequences below `sequence`.
    pub(super) fn drop_below(&mut self, sequence: u64) {
        let after = self.blocks.partition_point(|block| block.first <= sequence);
        self.drop_blocks(after.saturating_sub(1));
    }

    /// Removes about the lower half. Returns the lowest sequence that is left.
    pub(super) fn drop_half(&mut self) -> Option<u64> {
        self.close();
        self.drop_blocks(self.blocks.len().div_ceil(2));
        self.first()
    }

    fn drop_blocks(&mut self, number: usize) {
        for block in self.blocks.drain(..number) {
            self.count -= block.count();
            self.bytes -= block.bytes();
        }
    }

    /// Encodes the open run.
    fn close(&mut self) {
        if let Some(run) = self.open.take() {
            let at = self.blocks.len().saturating_sub(1);
            let mut runs = self.runs_of(at);
            runs.push(run);
            self.replace(at, &runs);
        }
    }

    fn runs_of(&self, at: usize) -> Vec<SessionSequenceRange> {
        // A run takes at least a byte, and the caller may add a run.
        let bytes = self.blocks.get(at).map_or(0, |block| block.runs.len());
        let mut runs = Vec::with_capacity(bytes.min(RUNS_MAX) + 1);
        runs.extend(
            self.blocks
                .get(at)
                .into_iter()
                .flat_map(PackedSessionSequenceRanges::runs),
        );
        runs
    }

    /// Replaces the block at that position, if any, by blocks of these runs.
    fn replace(&mut self, at: usize, runs: &[SessionSequenceRange]) {
        // Sequences mostly ascend, which leaves full blocks behind.
        let is_last = at + 1 >= self.blocks.len();
        let split = match runs.len() {
            ..=RUNS_MAX => runs.len(),
            _ if is_last => RUNS_MAX,
            long => long / 2,
        };
        let (low, high) = runs.split_at(split);
        if high.is_empty()
            && let Some(block) = self.blocks.get_mut(at)
            && let Some(new) = PackedSessionSequenceRanges::new(low)
        {
            self.bytes = self.bytes + new.bytes() - block.bytes();
            *block = new;
            return;
        }
        let new: Vec<PackedSessionSequenceRanges> = [low, high]
            .into_iter()
            .filter_map(PackedSessionSequenceRanges::new)
            .collect();
        self.bytes += new.iter().map(PackedSessionSequenceRanges::bytes).sum::<usize>();
        let old = at..self.blocks.len().min(at + 1);
        for replaced in self.blocks.splice(old, new) {
            self.bytes -= replaced.bytes();
        }
    }
}

/// Collects responses in ascending order of their sequences.
impl FromIterator<(u64, OperationIndex)> for SessionResponses {
    fn from_iter<T: IntoIterator<Item = (u64, OperationIndex)>>(responses: T) -> Self {
        let mut runs: Vec<SessionSequenceRange> = Vec::new();
        let mut count = 0;
        for (sequence, index) in responses {
            count += 1;
            match runs.last_mut() {
                Some(run) if run.continues_with(sequence, index) => run.count += 1,
                _ => runs.push(SessionSequenceRange::new(sequence, index)),
            }
        }
        let blocks: Vec<PackedSessionSequenceRanges> = runs
            .chunks(RUNS_MAX)
            .filter_map(PackedSessionSequenceRanges::new)
            .collect();
        let bytes = blocks.iter().map(PackedSessionSequenceRanges::bytes).sum();
        Self {
            blocks,
            open: None,
            count,
            bytes,
        }
    }
}

/// Equal responses may be divided into other blocks.
impl PartialEq for SessionResponses {
    fn eq(&self, other: &Self) -> bool {
        self.count == other.count && self.iter().eq(other.iter())
    }
}

impl Eq for SessionResponses {}

impl SessionSequenceRange {
    fn new(sequence: u64, index: OperationIndex) -> Self {
        Self {
            sequence,
            index,
            count: 1,
        }
    }

    fn index_of(&self, sequence: u64) -> Option<OperationIndex> {
        let offset = sequence.checked_sub(self.sequence)?;
        (offset < self.count).then(|| self.index + offset)
    }

    fn continues_with(&self, sequence: u64, index: OperationIndex) -> bool {
        self.sequence.checked_add(self.count) == Some(sequence)
            && self.index.checked_add(self.count) == Some(index)
    }

    /// Moves the sequences below `sequence` to `taken`. Returns whether any are left.
    fn take_below(&mut self, sequence: u64, taken: &mut Vec<(u64, OperationIndex)>) -> bool {
        let count = sequence.saturating_sub(self.sequence).min(self.count);
        taken.extend((0..count).map(|offset| (self.sequence + offset, self.index + offset)));
        if count == self.count {
            return false;
        }
        self.sequence += count;
        self.index += count;
        self.count -= count;
        true
    }

    /// The highest sequence and its index.
    fn last(&self) -> (u64, OperationIndex) {
        (self.sequence + (self.count - 1), self.index + (self.count - 1))
    }
}

impl PackedSessionSequenceRanges {
    /// Encodes runs. The first is relative to the sequence before `first` and to index 0. A single response to the next sequence is the
    /// difference of the indexes; other runs are a zero, the number of skipped sequences, the difference of the indexes, and the count.
    fn new(runs: &[SessionSequenceRange]) -> Option<Self> {
        let first = runs.first()?.sequence;
        let mut out = Vec::with_capacity(runs.len() * RUN_BYTES_USUAL + FIRST_RUN_BYTES);
        let mut sequence = first.wrapping_sub(1);
        let mut index = OperationIndex(0);
        for run in runs {
            let skipped = run.sequence.wrapping_sub(sequence).wrapping_sub(1);
            let step = zigzag(run.index.0.wrapping_sub(index.0));
            if (skipped, run.count) == (0, 1) && step != 0 {
                put_number(step, &mut out);
            } else {
                for number in [0, skipped, step, run.count] {
                    put_number(number, &mut out);
                }
            }
            (sequence, index) = run.last();
        }
        let runs = out.into_boxed_slice();
        Some(Self { first, runs })
    }

    fn runs(&self) -> impl Iterator<Item = SessionSequenceRange> {
        let mut from = &*self.runs;
        let mut sequence = self.first.wrapping_sub(1);
        let mut index = OperationIndex(0);
        iter::from_fn(move || {
            let (skipped, step, count) = match get_number(&mut from)? {
                0 => (
                    get_number(&mut from)?,
                    get_number(&mut from)?,
                    get_number(&mut from)?,
                ),
                step => (0, step, 1),
            };
            let run = SessionSequenceRange {
                sequence: sequence.wrapping_add(1).wrapping_add(skipped),
                index: OperationIndex(index.0.wrapping_add(unzigzag(step))),
                count,
            };
            (sequence, index) = run.last();
            Some(run)
        })
    }

    fn count(&self) -> usize {
        let count: u64 = self.runs().map(|run| run.count).sum();
        usize::try_from(count).expect("answers are in memory")
    }

    fn bytes(&self) -> usize {
        BLOCK_BYTES + self.runs.len()
    }
}

/// Differences of both signs as small numbers: 0, -1, 1, -2, ... become 0, 1, 2, 3, ...
fn zigzag(difference: u64) -> u64 {
    (difference << 1) ^ (difference >> 63).wrapping_neg()
}

fn unzigzag(number: u64) -> u64 {
    (number >> 1) ^ (number & 1).wrapping_neg()
}

/// Seven bits in each byte, the lowest first; the highest bit says that more follow.
fn put_number(mut number: u64, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number.to_le_bytes()[0] | 0x80);
        number >>= 7;
    }
    out.push(number.to_le_bytes()[0]);
}

fn get_number(from: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let (&byte, rest) = from.split_first()?;
        *from = rest;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            break;
        }
    }
    Some(number)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    #[derive(Debug, Clone)]
    enum TestSessionResponseChange {
        Insert(u64, OperationIndex),
        Remove(u64),
        TakeBelow(u64),
    }

    fn change() -> impl Strategy<Value = TestSessionResponseChange> {
        let sequence = || prop_oneof![8 => 0..300u64, 1 => u64::MAX - 3..=u64::MAX];
        let index = prop_oneof![8 => 1..400u64, 1 => u64::MAX - 3..=u64::MAX];
        prop_oneof![
            6 => (sequence(), index).prop_map(|(sequence, index)| TestSessionResponseChange::Insert(sequence, OperationIndex(index))),
            // These form runs.
            6 => sequence().prop_map(|sequence| TestSessionResponseChange::Insert(sequence, OperationIndex(sequence.max(1)))),
            2 => sequence().prop_map(TestSessionResponseChange::Remove),
            1 => prop_oneof![30 => 0..20u64, 1 => sequence()].prop_map(TestSessionResponseChange::TakeBelow),
        ]
    }

    proptest! {
        #[test]
        fn answers_behave_like_a_map(changes in proptest::collection::vec(change(), 0..600)) {
            let mut responses = SessionResponses::default();
            let mut map = BTreeMap::new();
            for change in changes {
                match change {
                    TestSessionResponseChange::Insert(sequence, index) => {
                        let is_new = !map.contains_key(&sequence);
                        map.entry(sequence).or_insert(index);
                        prop_assert_eq!(responses.insert(sequence, index), is_new);
                    }
                    TestSessionResponseChange::Remove(sequence) => prop_assert_eq!(responses.remove(sequence), map.remove(&sequence)),
                    TestSessionResponseChange::TakeBelow(sequence) => {
                        let mut taken = Vec::new();
                        responses.take_below(sequence, &mut taken);
                        prop_assert!(map.extract_if(..sequence, |_, _| true).eq(taken));
                    }
                }
                prop_assert_eq!((responses.len(), responses.first()), (map.len(), map.keys().next().copied()));
            }
            for sequence in (0..301).chain(u64::MAX - 4..=u64::MAX) {
                prop_assert_eq!(responses.get(sequence), map.get(&sequence).copied());
            }
            prop_assert!(responses.iter().eq(map.clone()));
            let collected: SessionResponses = map.into_iter().collect();
            prop_assert_eq!(&collected, &responses);
            for responses in [&collected, &responses] {
                let bytes: usize = responses.blocks.iter().map(PackedSessionSequenceRanges::bytes).sum();
                prop_assert_eq!(responses.bytes(), bytes);
            }
        }
    }

    /// The responses of a client that ends.
    #[test]
    fn answers_take_few_bytes() {
        for (others, bytes_max) in [(0, 60), (7, 1_024 + 900), (5_000, 2_048 + 900)] {
            let mut responses = SessionResponses::default();
            for sequence in 1..=1_024 {
                responses.insert(sequence, OperationIndex(sequence * (others + 1)));
            }
            assert!(
                responses.bytes() <= bytes_max,
                "{} bytes among {others} other clients",
                responses.bytes()
            );
        }
    }

    #[test]
    fn low_sequences_can_be_dropped() {
        let mut responses: SessionResponses = (1..=1_000)
            .map(|sequence| (sequence, OperationIndex(sequence * 2)))
            .collect();
        responses.drop_below(200);
        assert!(
            (100..=200).contains(&responses.first().unwrap()),
            "{:?}",
            responses.first()
        );
        let lowest = responses.drop_half().unwrap();
        assert!((500..=700).contains(&lowest), "{lowest}");
        assert_eq!(responses.get(lowest - 1), None);
        assert_eq!(responses.get(lowest), Some(OperationIndex(lowest * 2)));
        assert_eq!(responses.iter().count(), responses.len());
        while responses.drop_half().is_some() {}
        assert_eq!((responses.len(), responses.bytes()), (0, 0));
    }
}
