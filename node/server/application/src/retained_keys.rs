//! Idempotency keys that the replicated table has forgotten by age, and that may be younger than the log time says.
//!
//! When that time jumps ahead, every member forgets keys early: that is a rule of the replicated state. But only the leader decides whether
//! a submission is a duplicate. So each member *retains* such keys: it keeps them in memory, until it has known them for their whole life
//! by its monotonic clock.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use raftlog_model::ids::OperationIndex;
use raftlog_model::submission::IdempotencyDigest;
use raftlog_time::MonotonicTime;

use crate::keys::{IdempotencyKeyRecord, IdempotencyKeyTable, KEY_AGE_MAX};

/// The commit index is sampled at most this often, which limits the samples to 1,441.
const SAMPLE_INTERVAL: Duration = Duration::from_mins(1);

/// The retained keys of one member. They were used before all keys of the table. The retained keys and the table together stay within the
/// table's limit. A snapshot does not contain them: a restart finds only those again that are forgotten while the log is replayed.
#[derive(Debug, Default)]
pub(crate) struct RetainedIdempotencyKeys {
    /// The latest use of each key.
    uses: BTreeMap<IdempotencyDigest, IdempotencyKeyRecord>,
    /// All of `uses`, and those that they have replaced, in the order of the log.
    order: VecDeque<(OperationIndex, IdempotencyDigest)>,
    /// Commit indexes after `aged`, and when this member knew them.
    commits: VecDeque<(OperationIndex, MonotonicTime)>,
    /// This member has known the operations up to here for the whole life of a key.
    aged: OperationIndex,
}

impl RetainedIdempotencyKeys {
    pub(crate) fn len(&self) -> usize {
        self.order.len()
    }

    pub(crate) fn get(&self, key: IdempotencyDigest) -> Option<&IdempotencyKeyRecord> {
        self.uses.get(&key)
    }

    /// Whether this member has not known the key for its whole life yet. This matters only for a key that has expired by the log time. Such
    /// a key still marks a duplicate if it is young, and also alive by the slowest clock: see `ReplicaLogState::key_use`.
    pub(crate) fn is_young(&self, used: &IdempotencyKeyRecord) -> bool {
        used.first > self.aged
    }

    /// Takes the keys that `table` has just forgotten. `limit` is that of the table.
    pub(crate) fn applied(
        &mut self,
        forgotten: &[IdempotencyKeyRecord],
        table: &IdempotencyKeyTable,
        limit: usize,
    ) {
        let capacity = limit.saturating_sub(table.len());
        let aged = self.aged;
        for used in forgotten.iter().filter(|used| capacity > 0 && used.first > aged) {
            self.uses.insert(used.stamp.key, *used);
            self.order.push_back((used.first, used.stamp.key));
        }
        while self.len() > capacity
            && let Some(oldest) = self.order.pop_front()
        {
            self.remove(oldest);
        }
    }

    /// The log was truncated to the operation `last`. Drops the keys that are gone, and those that are in `table` again.
    pub(crate) fn reverted(&mut self, last: OperationIndex, table: &IdempotencyKeyTable) {
        let end = table.first_index().unwrap_or(last + 1);
        while let Some(newest) = self.order.pop_back_if(|(first, _)| *first >= end) {
            self.remove(newest);
        }
    }

    /// Notes the last committed operation, and drops the keys whose life is over.
    pub(crate) fn age(&mut self, now: MonotonicTime, commit: OperationIndex) {
        let last = self.commits.back();
        if last.is_none_or(|&(index, at)| commit > index && now - at >= SAMPLE_INTERVAL) {
            self.commits.push_back((commit, now));
        }
        while let Some((aged, _)) = self.commits.pop_front_if(|(_, at)| now - *at >= KEY_AGE_MAX) {
            self.aged = aged;
            while let Some(oldest) = self.order.pop_front_if(|(first, _)| *first <= aged) {
                self.remove(oldest);
            }
        }
    }

    fn remove(&mut self, (first, key): (OperationIndex, IdempotencyDigest)) {
        if self.uses.get(&key).is_some_and(|used| used.first == first) {
            self.uses.remove(&key);
        }
    }
}

#[cfg(test)]
mod tests {
    use raftlog_model::submission::IdempotencyKeyFingerprint;
    use raftlog_time::UnixMicros;

    use super::*;

    const LIMIT: usize = 3;
    const DAY: u64 = 86_400_000_000;

    /// A table and its retained keys. Key N is used by operation N.
    #[derive(Default)]
    struct IdempotencyKeyTableFixture(IdempotencyKeyTable, RetainedIdempotencyKeys);

    impl IdempotencyKeyTableFixture {
        fn append(&mut self, key: u64, day: u64) -> crate::keys::IdempotencyKeyTableUndo {
            let used = IdempotencyKeyRecord {
                stamp: IdempotencyKeyFingerprint {
                    key: IdempotencyDigest([key, 0]),
                    content: IdempotencyDigest([0, 0]),
                },
                first: OperationIndex(key),
                time: UnixMicros(day * DAY),
            };
            let undo = self.0.apply(used.time, Some(used), LIMIT).unwrap();
            self.1.applied(undo.forgotten(), &self.0, LIMIT);
            *undo
        }

        fn known(&self) -> Vec<u64> {
            let is_known = |key: &u64| {
                let key = IdempotencyDigest([*key, 0]);
                let used = self.0.get(key).or_else(|| self.1.get(key));
                used.is_some_and(|used| self.1.is_young(used))
            };
            (1..9).filter(is_known).collect()
        }
    }

    #[test]
    fn spared_keys_give_way_to_new_keys_and_end_after_a_day() {
        let mut both = IdempotencyKeyTableFixture::default();
        for (key, day) in [(1, 0), (2, 0), (3, 1), (4, 1)] {
            both.append(key, day);
        }
        assert_eq!((both.known(), both.1.len()), (vec![2, 3, 4], 1));
        both.1.age(MonotonicTime(0), OperationIndex(3));
        both.1.age(MonotonicTime(DAY - 1), OperationIndex(4));
        assert_eq!(both.known(), [2, 3, 4]);
        both.1.age(MonotonicTime(DAY), OperationIndex(4));
        assert_eq!((both.known(), both.1.len()), (vec![4], 0));
    }

    #[test]
    fn truncated_keys_are_not_spared() {
        let mut both = IdempotencyKeyTableFixture::default();
        let undos = [(1, 0), (2, 1), (3, 2)].map(|(key, day)| both.append(key, day));
        assert_eq!((both.known(), both.1.len()), (vec![1, 2, 3], 2));
        undos[1..].iter().rev().for_each(|undo| both.0.revert(undo));
        both.1.reverted(OperationIndex(1), &both.0);
        assert_eq!((both.known(), both.1.len()), (vec![1], 0));
    }
}
