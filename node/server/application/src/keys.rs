//! Idempotency keys: the index and time of the submission that used each key.
//!
//! Like sessions, keys are part of the replicated state: they depend on the log alone, and every change can be undone. Their age is
//! measured in the times of submissions, so that all members forget a key at the same entry.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::{BufMut, Bytes};
use raftlog_model::codec::{LogDecodeError, get_u64};
use raftlog_model::ids::OperationIndex;
use raftlog_model::submission::{IdempotencyDigest, IdempotencyKeyFingerprint};
use raftlog_time::UnixMicros;

/// The limit on keys is this multiple of the limit on sessions, so 500,000 in binaries. Tests lower both limits together.
pub const KEYS_PER_SESSION: usize = 5;
/// A key is forgotten at this age.
pub const KEY_AGE_MAX: Duration = Duration::from_hours(24);
/// No key is evicted before this age: a leader rejects new keys instead.
pub const KEY_AGE_MIN: Duration = Duration::from_mins(1);
/// A leader divides [`KEY_AGE_MIN`] into this many steps, and holds back space for new keys in each.
const STEPS: u32 = 600;
/// The table is divided by this to give the part that is held back. The other half takes a burst at once.
const HELD_BACK_DIVISOR: usize = 2;
/// The length of a step: a leader that has rejected a new key has space again after this time.
pub const KEY_STEP: Duration = KEY_AGE_MIN.checked_div(STEPS).expect("there are steps");

/// The submission that used a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IdempotencyKeyRecord {
    /// Its key and content.
    pub stamp: IdempotencyKeyFingerprint,
    /// The index of its first operation.
    pub first: OperationIndex,
    /// Its time.
    pub time: UnixMicros,
}

impl IdempotencyKeyRecord {
    /// Whether the key is younger than `KEY_AGE_MAX` at `time`. A submission makes the table forget the keys that are not alive at its
    /// time.
    pub fn is_alive(&self, time: UnixMicros) -> bool {
        time - self.time < KEY_AGE_MAX
    }
}

/// All keys of a cluster.
#[derive(Debug, Clone, Default)]
pub struct IdempotencyKeyTable {
    /// In the order of the log, so that indexes ascend and times never go back.
    uses: VecDeque<IdempotencyKeyRecord>,
    /// The number of each use, which counts from `first_number` and wraps. It has exactly the keys of `uses`.
    numbers: BTreeMap<IdempotencyDigest, u32>,
    first_number: u32,
}

/// Only `uses` is compared, because the other fields follow from it.
impl PartialEq for IdempotencyKeyTable {
    fn eq(&self, other: &Self) -> bool {
        self.uses == other.uses
    }
}

impl Eq for IdempotencyKeyTable {}

/// The undo record of one [`IdempotencyKeyTable::apply`].
#[derive(Debug)]
pub(crate) struct IdempotencyKeyTableUndo {
    /// Oldest first.
    forgotten: Vec<IdempotencyKeyRecord>,
    has_inserted: bool,
}

impl IdempotencyKeyTableUndo {
    /// The keys that the change has removed, oldest first.
    pub(crate) fn forgotten(&self) -> &[IdempotencyKeyRecord] {
        &self.forgotten
    }
}

impl IdempotencyKeyTable {
    /// Number of keys.
    pub fn len(&self) -> usize {
        self.uses.len()
    }

    /// Whether there is no key.
    pub fn is_empty(&self) -> bool {
        self.uses.is_empty()
    }

    /// The time of the oldest key.
    pub fn oldest(&self) -> Option<UnixMicros> {
        self.uses.front().map(|oldest| oldest.time)
    }

    /// The first operation of the oldest key.
    pub(crate) fn first_index(&self) -> Option<OperationIndex> {
        self.uses.front().map(|oldest| oldest.first)
    }

    /// The use of a key. Only a submission forgets keys, so it may no longer be [alive](IdempotencyKeyRecord::is_alive).
    pub fn get(&self, key: IdempotencyDigest) -> Option<&IdempotencyKeyRecord> {
        let at = self.numbers.get(&key)?.wrapping_sub(self.first_number);
        self.uses.get(at as usize)
    }

    /// Whether a leader accepts a new key at `time`. Only the leader checks this: it is not a rule of the replicated state.
    ///
    /// The new key must evict no key that is younger than [`KEY_AGE_MIN`]. A burst that used up all that space would stop every client
    /// until its keys are old. So half of the table is held back, in equal shares for the steps to come: the keys of the last `step` steps
    /// leave one share free for each of the other steps. That rejects neither a burst of half the table, nor an even rate that the table
    /// can hold. The result depends on the table alone, so a new leader continues at the same pace.
    pub(crate) fn has_space(&self, time: UnixMicros, limit: usize) -> bool {
        let share = limit / HELD_BACK_DIVISOR / STEPS as usize;
        let mut step = 1;
        while step <= STEPS {
            let allowed = limit - share * (STEPS - step) as usize;
            let Some(oldest_allowed) = self.len().checked_sub(allowed).and_then(|at| self.uses.get(at))
            else {
                return true;
            };
            let age = (time - oldest_allowed.time).as_micros() / KEY_STEP.as_micros();
            let age = u32::try_from(age).unwrap_or(u32::MAX);
            if age < step {
                return false;
            }
            // The steps up to this age allow more keys, and so would look at keys that are at least as old.
            step = age.saturating_add(1);
        }
        true
    }

    /// Applies a submission at `time`, with the use of its key if it has a key. Returns `None` if nothing has changed.
    pub(crate) fn apply(
        &mut self,
        time: UnixMicros,
        used: Option<IdempotencyKeyRecord>,
        limit: usize,
    ) -> Option<Box<IdempotencyKeyTableUndo>> {
        let mut forgotten = Vec::new();
        while self.uses.front().is_some_and(|oldest| !oldest.is_alive(time)) {
            forgotten.extend(self.pop_oldest());
        }
        // No leader appends a key twice. If an entry repeats a key nevertheless, the first use stays.
        let used = used.filter(|used| !self.numbers.contains_key(&used.stamp.key));
        if let Some(used) = used {
            if self.len() >= limit {
                forgotten.extend(self.pop_oldest());
            }
            self.push(used);
        }
        let has_inserted = used.is_some();
        (has_inserted || !forgotten.is_empty()).then(|| {
            Box::new(IdempotencyKeyTableUndo {
                forgotten,
                has_inserted,
            })
        })
    }

    /// Undoes the latest change that has not been undone.
    pub(crate) fn revert(&mut self, undo: &IdempotencyKeyTableUndo) {
        if let Some(used) = self.uses.pop_back_if(|_| undo.has_inserted) {
            self.numbers.remove(&used.stamp.key);
        }
        for &used in undo.forgotten.iter().rev() {
            self.first_number = self.first_number.wrapping_sub(1);
            self.numbers.insert(used.stamp.key, self.first_number);
            self.uses.push_front(used);
        }
    }

    fn push(&mut self, used: IdempotencyKeyRecord) {
        let at = u32::try_from(self.len()).expect("keys are bounded");
        self.numbers
            .insert(used.stamp.key, self.first_number.wrapping_add(at));
        self.uses.push_back(used);
    }

    fn pop_oldest(&mut self) -> Option<IdempotencyKeyRecord> {
        let oldest = self.uses.pop_front()?;
        self.numbers.remove(&oldest.stamp.key);
        self.first_number = self.first_number.wrapping_add(1);
        Some(oldest)
    }

    /// Appends the keys after the first `done` until they take `bytes`, and returns how many are done then. Each is encoded as the hashes
    /// of key and content, `first u64, time u64`.
    pub(crate) fn encode_after(&self, mut done: usize, bytes: usize, out: &mut Vec<u8>) -> usize {
        let most = out.len().saturating_add(bytes);
        for used in self.uses.range(done..) {
            used.stamp.encode(out);
            out.put_u64_le(used.first.0);
            out.put_u64_le(used.time.0);
            done += 1;
            if out.len() >= most {
                break;
            }
        }
        done
    }

    /// Decodes the next key of a log that ends with that operation and time.
    pub(crate) fn decode_next(
        &mut self,
        from: &mut Bytes,
        (last_index, last_time): (OperationIndex, UnixMicros),
    ) -> Result<(), LogDecodeError> {
        let used = IdempotencyKeyRecord {
            stamp: IdempotencyKeyFingerprint::decode(from)?,
            first: OperationIndex(get_u64(from)?),
            time: UnixMicros(get_u64(from)?),
        };
        let (index, time) = self
            .uses
            .back()
            .map_or_default(|previous| (previous.first, previous.time));
        let is_in_order =
            index < used.first && used.first <= last_index && (time..=last_time).contains(&used.time);
        if !is_in_order || self.numbers.contains_key(&used.stamp.key) {
            return Err(LogDecodeError::Field("idempotency key"));
        }
        self.push(used);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const LIMIT: usize = 3;
    const MINUTE: u64 = 60_000_000;

    fn used(key: u64, first: u64, minute: u64) -> IdempotencyKeyRecord {
        IdempotencyKeyRecord {
            stamp: IdempotencyKeyFingerprint {
                key: IdempotencyDigest([key, 0]),
                content: IdempotencyDigest([0, 0]),
            },
            first: OperationIndex(first),
            time: UnixMicros(minute * MINUTE),
        }
    }

    #[test]
    fn a_key_stays_for_a_minute_and_at_most_for_a_day() {
        let mut keys = IdempotencyKeyTable::default();
        for key in 1..=3 {
            keys.apply(UnixMicros(MINUTE), Some(used(key, key, 1)), LIMIT);
        }
        let has_space = [2 * MINUTE - 1, 2 * MINUTE].map(|time| keys.has_space(UnixMicros(time), LIMIT));
        assert_eq!(has_space, [false, true]);
        let end = (24 * 60 + 1) * MINUTE;
        let is_known = [end - 1, end].map(|time| {
            keys.get(IdempotencyDigest([1, 0]))
                .unwrap()
                .is_alive(UnixMicros(time))
        });
        assert_eq!(is_known, [true, false]);
        keys.apply(UnixMicros(end), None, LIMIT);
        assert!(keys.is_empty());
    }

    /// A table with ten keys in each share.
    const PACED_LIMIT: usize = 12_000;

    /// Offers so many new keys at the beginning of each step, and returns how many are accepted in each.
    fn accepted(offers: impl IntoIterator<Item = usize>) -> Vec<usize> {
        let mut keys = IdempotencyKeyTable::default();
        let mut count = 0;
        let mut accepted = Vec::new();
        for (offered, step) in offers.into_iter().zip(0..) {
            let time = UnixMicros(step * MINUTE / u64::from(STEPS));
            let mut taken = 0;
            while taken < offered && keys.has_space(time, PACED_LIMIT) {
                taken += 1;
                count += 1;
                let used = IdempotencyKeyRecord {
                    time,
                    ..used(count, count, 0)
                };
                let undo = keys.apply(time, Some(used), PACED_LIMIT).unwrap();
                assert!(undo.forgotten().iter().all(|old| time - old.time >= KEY_AGE_MIN));
            }
            accepted.push(taken);
        }
        accepted
    }

    #[test]
    fn overload_gets_half_the_table_at_once_and_the_rest_evenly() {
        let minute = [vec![6_010], vec![10; 599]].concat();
        assert_eq!(minute.iter().sum::<usize>(), PACED_LIMIT);
        assert_eq!(accepted([usize::MAX; 1_800]), minute.repeat(3));
    }

    #[test]
    fn even_rate_that_the_table_can_hold_is_never_refused() {
        let offers = [PACED_LIMIT / 600; 1_800];
        assert_eq!(accepted(offers), offers);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]

        #[test]
        fn every_step_has_space_for_its_share(phases in prop::collection::vec((0..200usize, 1..300usize), 1..8)) {
            let offers = phases.into_iter().flat_map(|(offered, steps)| vec![offered; steps]);
            for (offered, accepted) in offers.clone().zip(accepted(offers)) {
                prop_assert!(accepted >= offered.min(10));
            }
        }
    }

    proptest! {
        #[test]
        fn every_change_is_undone_and_every_state_is_decoded(steps in prop::collection::vec((0..6u64, 0..900u64), 1..30)) {
            let mut keys = IdempotencyKeyTable::default();
            let mut minute = 0;
            let mut history = Vec::new();
            for ((key, later), first) in steps.into_iter().zip(1..) {
                minute += later;
                let before = keys.clone();
                let used = used(key, first, minute);
                history.push((before, keys.apply(used.time, Some(used), LIMIT)));
                prop_assert!(keys.len() <= LIMIT && keys.get(used.stamp.key).is_some_and(|found| found.is_alive(used.time)));
                let mut bytes = Vec::new();
                let mut decoded = IdempotencyKeyTable::default();
                keys.encode_after(0, usize::MAX, &mut bytes);
                let mut from = Bytes::from(bytes);
                while !from.is_empty() {
                    decoded.decode_next(&mut from, (used.first, used.time)).unwrap();
                }
                prop_assert_eq!(&decoded, &keys);
            }
            for (before, undo) in history.into_iter().rev() {
                if let Some(undo) = undo {
                    keys.revert(&undo);
                }
                prop_assert_eq!((&keys, &keys.numbers), (&before, &before.numbers));
            }
        }
    }
}
