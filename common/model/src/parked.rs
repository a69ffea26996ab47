//! The operations that execution has passed without executing them: those that are parked, and the latest that were dropped or skipped.
//!
//! Each replicator keeps such a set on disk. If only the leader's replicator executes, the set is replicated state from feature level 3
//! on, and the log has its [`ParkedOperationSetDelta`] together with the progress mark. It consists of indexes only: replicators copy the operations from
//! their own logs.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes};

use crate::codec::{LogDecodeError, get_u8, get_u32, get_u64};
use crate::ids::OperationIndex;

/// The most operations that can be parked. All changes of a set have to fit into one entry.
pub const PARKED_MAX: usize = 100_000;
/// The most dropped or skipped operations that a set remembers.
pub const CLOSED_MAX: usize = 20_000;
/// The first byte of a replicator's state in a snapshot, if the set and its parked operations follow the kind of executor.
pub const STATE_WITH_PARKED: u8 = 3;
/// The first byte of any other state.
pub const STATE_WITHOUT_PARKED: u8 = 1;
/// The longest encoding of changes. The largest change reaches it only in a log of more than 2^42 operations.
const ENCODED_BYTES_MAX: usize = 1 << 20;
/// The most changes between two sets: every operation of a full set leaves, and as many others enter.
const CHANGES_MAX: usize = 2 * (PARKED_MAX + CLOSED_MAX);
/// The bits for the state in the encoding of a change.
const STATE_BITS: u32 = 3;

/// The state of an operation that was not executed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ParkedOperationState {
    /// Parked behind an earlier operation of its subject.
    Waiting = 1,
    /// Parked, and retried with backoff.
    Retrying = 2,
    /// Parked until an administrator retries or drops it.
    GivenUp = 3,
    /// It was parked, and an administrator has dropped it.
    Dropped = 4,
    /// It was recorded as a dead letter.
    Skipped = 5,
}

impl ParkedOperationState {
    const ALL: [Self; 5] = [
        Self::Waiting,
        Self::Retrying,
        Self::GivenUp,
        Self::Dropped,
        Self::Skipped,
    ];

    /// Whether the operation may still be executed.
    pub fn is_parked(self) -> bool {
        !matches!(self, Self::Dropped | Self::Skipped)
    }
}

/// An index with its state; none if the operation leaves the set.
type ParkedSetChange = (OperationIndex, Option<ParkedOperationState>);

/// The operations that execution has passed without executing them, each with its state.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ParkedOperationSet {
    /// Up to here, an operation that the set does not have may still have been dropped or skipped.
    unknown_through: OperationIndex,
    /// At most [`PARKED_MAX`].
    parked: BTreeMap<OperationIndex, ParkedOperationState>,
    /// Dropped or skipped, at most [`CLOSED_MAX`]. No index is in both maps.
    closed: BTreeMap<OperationIndex, ParkedOperationState>,
}

/// The difference between two sets.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ParkedOperationSetDelta {
    unknown_through: OperationIndex,
    /// In ascending order.
    list: Vec<ParkedSetChange>,
}

impl ParkedOperationSet {
    /// The state of an operation; `None` if it was executed, or if that is [unknown](Self::unknown_through).
    pub fn state(&self, index: OperationIndex) -> Option<ParkedOperationState> {
        self.parked
            .get(&index)
            .or_else(|| self.closed.get(&index))
            .copied()
    }

    /// Whether that operation is parked.
    pub fn is_parked(&self, index: OperationIndex) -> bool {
        self.parked.contains_key(&index)
    }

    /// Up to here, an operation without a state may have been dropped or skipped.
    pub fn unknown_through(&self) -> OperationIndex {
        self.unknown_through
    }

    /// Records that operations up to `index` may have been dropped or skipped although the set lacks them.
    pub fn forget_through(&mut self, index: OperationIndex) {
        self.unknown_through = self.unknown_through.max(index);
    }

    /// Number of parked operations.
    pub fn parked_count(&self) -> usize {
        self.parked.len()
    }

    /// Whether no operation has a state.
    pub fn is_empty(&self) -> bool {
        self.parked.is_empty() && self.closed.is_empty()
    }

    /// The parked operations from `first` on, in ascending order.
    pub fn parked_from(
        &self,
        first: OperationIndex,
    ) -> impl Iterator<Item = (OperationIndex, ParkedOperationState)> {
        self.parked.range(first..).map(|(&index, &state)| (index, state))
    }

    /// All operations with a state, in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = (OperationIndex, ParkedOperationState)> {
        let closed = self.closed.iter().map(|(&index, &state)| (index, state));
        join(self.parked_from(OperationIndex(0)), closed)
            .filter_map(|(index, parked, closed)| Some((index, parked.or(closed)?)))
    }

    /// The highest index that the set refers to.
    pub fn last(&self) -> OperationIndex {
        let lasts = [&self.parked, &self.closed].map(|map| map.keys().next_back().copied());
        lasts.into_iter().flatten().fold(self.unknown_through, Ord::max)
    }

    /// Gives an operation a state, or removes it. The oldest dropped or skipped operation is evicted if the set is full, and becomes
    /// unknown. Returns whether the set has changed.
    pub fn set(&mut self, index: OperationIndex, state: Option<ParkedOperationState>) -> bool {
        let before = self.replace(index, state);
        if self.closed.len() > CLOSED_MAX
            && let Some((oldest, _)) = self.closed.pop_first()
        {
            self.forget_through(oldest);
        }
        before != state
    }

    fn replace(
        &mut self,
        index: OperationIndex,
        state: Option<ParkedOperationState>,
    ) -> Option<ParkedOperationState> {
        let before = self.parked.remove(&index).or_else(|| self.closed.remove(&index));
        match state {
            Some(state) if state.is_parked() => self.parked.insert(index, state),
            Some(state) => self.closed.insert(index, state),
            None => None,
        };
        before
    }

    /// Removes everything about the operations after `last`.
    pub fn truncate(&mut self, last: OperationIndex) {
        self.parked.retain(|index, _| *index <= last);
        self.closed.retain(|index, _| *index <= last);
        self.unknown_through = self.unknown_through.min(last);
    }

    /// The changes that turn this set into `other`; `None` if both are equal.
    pub fn changes_to(&self, other: &Self) -> Option<ParkedOperationSetDelta> {
        let differing = join(self.iter(), other.iter()).filter(|(_, before, after)| before != after);
        let list: Vec<_> = differing.map(|(index, _, after)| (index, after)).collect();
        let unknown_through = other.unknown_through;
        (!list.is_empty() || unknown_through != self.unknown_through).then_some(ParkedOperationSetDelta {
            unknown_through,
            list,
        })
    }

    /// Whether the set keeps its limits after these changes, and refers to no operation after `last`.
    pub fn accepts(&self, changes: &ParkedOperationSetDelta, last: OperationIndex) -> bool {
        let mut counts = [self.closed.len(), self.parked.len()];
        for &(index, state) in &changes.list {
            if let Some(before) = self.state(index) {
                counts[usize::from(before.is_parked())] -= 1;
            }
            if let Some(after) = state {
                counts[usize::from(after.is_parked())] += 1;
            }
        }
        let [closed, parked] = counts;
        let is_within = changes.list.last().is_none_or(|(index, _)| *index <= last);
        closed <= CLOSED_MAX && parked <= PARKED_MAX && is_within && changes.unknown_through <= last
    }

    /// Applies changes that the set [accepts](Self::accepts), and returns those that undo them.
    pub fn apply(&mut self, changes: &ParkedOperationSetDelta) -> ParkedOperationSetDelta {
        let list = changes.list.iter();
        ParkedOperationSetDelta {
            list: list
                .map(|&(index, state)| (index, self.replace(index, state)))
                .collect(),
            unknown_through: std::mem::replace(&mut self.unknown_through, changes.unknown_through),
        }
    }

    /// Appends the encoding of the changes from an empty set to this set.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let list = self.iter().map(|(index, state)| (index, Some(state)));
        encode(self.unknown_through, list, out);
    }

    /// Takes the output of [`ParkedOperationSet::encode`] from the beginning of `from`.
    pub fn decode(from: &mut Bytes) -> Result<Self, LogDecodeError> {
        let ParkedOperationSetDelta {
            unknown_through,
            list,
        } = ParkedOperationSetDelta::decode(from)?;
        let states = list.iter().filter_map(|&(index, state)| Some((index, state?)));
        let set = Self {
            unknown_through,
            parked: states.clone().filter(|(_, state)| state.is_parked()).collect(),
            closed: states.filter(|(_, state)| !state.is_parked()).collect(),
        };
        let parked = set.parked.len();
        let closed = set.closed.len();
        if parked > PARKED_MAX || closed > CLOSED_MAX || parked + closed != list.len() {
            return Err(LogDecodeError::Field("parked set"));
        }
        Ok(set)
    }
}

impl ParkedOperationSetDelta {
    /// Approximate size in memory, in bytes.
    pub fn weight(&self) -> usize {
        self.list.len() * size_of::<ParkedSetChange>()
    }

    /// Appends the encoding: little-endian `unknown_through u64, length u32`, and that many bytes of LEB128 numbers. Each has the
    /// distance from the previous index in its upper bits, and the state in the lowest three (0: none).
    pub fn encode(&self, out: &mut Vec<u8>) {
        encode(self.unknown_through, self.list.iter().copied(), out);
    }

    /// Reads the output of [`Self::encode`].
    pub fn decode(from: &mut Bytes) -> Result<Self, LogDecodeError> {
        const BAD: LogDecodeError = LogDecodeError::Field("changes of the parked set");
        let unknown_through = OperationIndex(get_u64(from)?);
        let length = get_u32(from)? as usize;
        if length > ENCODED_BYTES_MAX {
            return Err(BAD);
        }
        if length > from.len() {
            return Err(LogDecodeError::Truncated);
        }
        let mut numbers = from.split_to(length);
        let mut list = Vec::new();
        let mut index = OperationIndex(0);
        while !numbers.is_empty() {
            let number = get_number(&mut numbers).ok_or(BAD)?;
            let distance = number >> STATE_BITS;
            let code = number % (1 << STATE_BITS);
            let state = ParkedOperationState::ALL
                .into_iter()
                .find(|state| *state as u64 == code);
            index = index.saturating_add(distance);
            let is_valid =
                distance > 0 && index.0 <= u64::MAX >> STATE_BITS && (state.is_some() || code == 0);
            if !is_valid || list.len() == CHANGES_MAX {
                return Err(BAD);
            }
            list.push((index, state));
        }
        Ok(Self {
            unknown_through,
            list,
        })
    }
}

fn encode(unknown_through: OperationIndex, list: impl Iterator<Item = ParkedSetChange>, out: &mut Vec<u8>) {
    let mut numbers = Vec::new();
    let mut previous = OperationIndex(0);
    for (index, state) in list {
        let mut number = (index - previous) << STATE_BITS | state.map_or(0, |state| state as u64);
        while number >= 0x80 {
            numbers.push(number.to_le_bytes()[0] | 0x80);
            number >>= 7;
        }
        numbers.push(number.to_le_bytes()[0]);
        previous = index;
    }
    out.put_u64_le(unknown_through.0);
    out.put_u32_le(u32::try_from(numbers.len()).expect("a set is bounded"));
    out.put_slice(&numbers);
}

/// Takes a LEB128 number in its shortest form.
fn get_number(from: &mut Bytes) -> Option<u64> {
    let mut number = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = get_u8(from).ok()?;
        number |= u64::from(byte & 0x7f).checked_mul(1 << shift)?;
        if byte < 0x80 {
            return (byte > 0 || shift == 0).then_some(number);
        }
    }
    None
}

/// Every index of two ascending lists, with its state in each.
fn join(
    first: impl Iterator<Item = (OperationIndex, ParkedOperationState)>,
    second: impl Iterator<Item = (OperationIndex, ParkedOperationState)>,
) -> impl Iterator<
    Item = (
        OperationIndex,
        Option<ParkedOperationState>,
        Option<ParkedOperationState>,
    ),
> {
    let mut first = first.peekable();
    let mut second = second.peekable();
    std::iter::from_fn(move || {
        let heads = [first.peek(), second.peek()];
        let index = heads.into_iter().flatten().map(|(index, _)| *index).min()?;
        let is_at = |(at, _): &(OperationIndex, ParkedOperationState)| *at == index;
        let [in_first, in_second] =
            [first.next_if(is_at), second.next_if(is_at)].map(|found| found.map(|(_, state)| state));
        Some((index, in_first, in_second))
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn sets() -> impl Strategy<Value = ParkedOperationSet> {
        let index = prop_oneof![1..40u64, 1..u64::MAX >> STATE_BITS];
        let states = prop::collection::vec(
            (index, prop::sample::select(&ParkedOperationState::ALL[..])),
            0..30,
        );
        (states, 0..40u64).prop_map(|(states, unknown)| {
            let mut set = ParkedOperationSet::default();
            set.forget_through(OperationIndex(unknown));
            for (index, state) in states {
                set.set(OperationIndex(index), Some(state));
            }
            set
        })
    }

    fn filled(state: ParkedOperationState, count: usize, distance: u64) -> ParkedOperationSet {
        let mut set = ParkedOperationSet::default();
        for number in 1..=count as u64 {
            set.set(OperationIndex(number * distance), Some(state));
        }
        set
    }

    proptest! {
        #[test]
        fn changes_survive_a_round_trip_and_can_be_undone(before in sets(), after in sets()) {
            let Some(changes) = before.changes_to(&after) else {
                prop_assert_eq!(before, after);
                return Ok(());
            };
            let mut bytes = Vec::new();
            changes.encode(&mut bytes);
            prop_assert_eq!(&ParkedOperationSetDelta::decode(&mut bytes.into()).unwrap(), &changes);
            let mut set = before.clone();
            prop_assert!(set.accepts(&changes, before.last().max(after.last())));
            let undo = set.apply(&changes);
            prop_assert_eq!(&set, &after);
            set.apply(&undo);
            prop_assert_eq!(set, before);
        }

        #[test]
        fn a_set_survives_a_round_trip_and_is_refused_if_cut_short(set in sets()) {
            let mut bytes = Vec::new();
            set.encode(&mut bytes);
            let mut bytes = Bytes::from(bytes);
            for length in 0..bytes.len() {
                prop_assert_eq!(ParkedOperationSet::decode(&mut bytes.slice(..length)), Err(LogDecodeError::Truncated));
            }
            prop_assert_eq!(ParkedOperationSet::decode(&mut bytes), Ok(set));
        }
    }

    #[test]
    fn malformed_changes_are_refused() {
        for numbers in [&[0x01][..], &[0x0e], &[0x89], &[0x89, 0x00], &[0xff; 11]] {
            let length = u32::try_from(numbers.len()).unwrap().to_le_bytes();
            let mut bytes = Bytes::from([&[0; 8][..], &length, numbers].concat());
            assert!(
                matches!(
                    ParkedOperationSetDelta::decode(&mut bytes),
                    Err(LogDecodeError::Field(_))
                ),
                "{numbers:?}"
            );
        }
    }

    #[test]
    fn the_oldest_closed_operations_become_unknown_and_parked_operations_stay() {
        let mut set = filled(ParkedOperationState::Skipped, CLOSED_MAX, 2);
        set.set(OperationIndex(1), Some(ParkedOperationState::GivenUp));
        assert_eq!(set.unknown_through(), OperationIndex(0));
        set.set(OperationIndex(7), Some(ParkedOperationState::Dropped));
        let states = [1, 2, 4].map(|index| set.state(OperationIndex(index)));
        assert_eq!(
            states,
            [
                Some(ParkedOperationState::GivenUp),
                None,
                Some(ParkedOperationState::Skipped)
            ]
        );
        assert_eq!(set.unknown_through(), OperationIndex(2));
    }

    #[test]
    fn changes_beyond_a_limit_or_the_log_are_not_accepted() {
        let empty = ParkedOperationSet::default();
        let full = filled(ParkedOperationState::Waiting, PARKED_MAX, 2);
        let changes = empty.changes_to(&full).unwrap();
        assert!(empty.accepts(&changes, full.last()));
        assert!(!empty.accepts(&changes, full.last() - 1));
        assert!(!filled(ParkedOperationState::Waiting, 1, 1).accepts(&changes, full.last()));
    }
}
