//! Finds the first operation at which logs differ. A running hash covers all operations up to its index, so logs with the same
//! hash at an index are equal up to it, and a binary search finds the first difference.

use std::collections::BTreeMap;

/// The range of operations that a replicator holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ReplicaLogRange {
    /// Index of the first operation; 0 if it holds none.
    pub(super) first: u64,
    pub(super) commit: u64,
    /// The running hash at the commit index, combined with the attributes hash.
    pub(super) hash: u64,
}

/// Position of a replicator in `--replicators`.
pub(super) type ReplicaIndex = usize;

/// Looks up the running hash of an operation that a replicator holds. It is `None` if the operation has expired.
pub(super) trait RunningHashLookup {
    async fn hash(&mut self, replica: ReplicaIndex, index: u64) -> anyhow::Result<Option<u64>>;
}

/// The first operation at which logs differ.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LogDivergence {
    pub(super) index: u64,
    /// The logs may differ at an earlier operation that is no longer held.
    pub(super) at_the_latest: bool,
    /// Groups of replicators that agree at this index, the largest first.
    pub(super) sides: Vec<Vec<ReplicaIndex>>,
    /// The first group is a majority of all replicators.
    pub(super) has_majority: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct LogComparisonOutcome {
    /// Replicators whose logs agree as far as they can be compared.
    pub(super) agree: Vec<ReplicaIndex>,
    pub(super) differences: Vec<LogDivergence>,
    /// Replicators that could not be compared, with the reason.
    pub(super) excluded: BTreeMap<ReplicaIndex, String>,
}

/// A replicator that cannot be compared, with the reason.
type ExcludedReplica = (ReplicaIndex, String);

/// Compares the logs of the replicators that responded. `total` also counts those that did not.
pub(super) async fn compare(
    logs: &BTreeMap<ReplicaIndex, ReplicaLogRange>,
    total: usize,
    hashes: &mut impl RunningHashLookup,
) -> LogComparisonOutcome {
    let mut comparison = LogComparison { logs, hashes };
    let mut outcome = LogComparisonOutcome {
        agree: logs.keys().copied().collect(),
        ..LogComparisonOutcome::default()
    };
    loop {
        match comparison.first_difference_among(&outcome.agree, total).await {
            Ok(None) => return outcome,
            Ok(Some(difference)) => {
                // The replicators of the majority may still differ at a later operation.
                let minority = usize::from(difference.has_majority);
                let differing: Vec<ReplicaIndex> = difference
                    .sides
                    .iter()
                    .skip(minority)
                    .flatten()
                    .copied()
                    .collect();
                outcome.agree.retain(|replica| !differing.contains(replica));
                outcome.differences.push(difference);
            }
            Err((replica, why)) => {
                outcome.agree.retain(|agrees| *agrees != replica);
                outcome.excluded.insert(replica, why);
            }
        }
    }
}

struct LogComparison<'a, H> {
    logs: &'a BTreeMap<ReplicaIndex, ReplicaLogRange>,
    hashes: &'a mut H,
}

impl<H: RunningHashLookup> LogComparison<'_, H> {
    async fn first_difference_among(
        &mut self,
        replicas: &[ReplicaIndex],
        total: usize,
    ) -> Result<Option<LogDivergence>, ExcludedReplica> {
        // The longest log overlaps with every other log.
        let Some(&longest) = replicas.iter().max_by_key(|replica| self.held(**replica).commit) else {
            return Ok(None);
        };
        let mut first = None;
        for &other in replicas.iter().filter(|&&other| other != longest) {
            if let Some(found) = self.first_difference(longest, other).await? {
                first = Some(first.map_or(found, |first: (u64, bool)| first.min(found)));
            }
        }
        let Some((index, at_the_latest)) = first else {
            return Ok(None);
        };
        // The logs also differ at all later indexes. At this index, logs that begin after the difference can be compared as
        // well.
        let first = replicas.iter().map(|&replica| self.held(replica).first);
        let compared_at = first.max().unwrap_or(0).max(index);
        let mut sides: BTreeMap<u64, Vec<ReplicaIndex>> = BTreeMap::new();
        for &replica in replicas {
            if has_hash(self.held(replica), compared_at) {
                let hash = self.hash(replica, compared_at).await?;
                let hash =
                    hash.ok_or_else(|| (replica, format!("index {compared_at} has expired meanwhile")))?;
                sides.entry(hash).or_default().push(replica);
            }
        }
        let mut sides: Vec<Vec<ReplicaIndex>> = sides.into_values().collect();
        sides.sort_by_key(|side| std::cmp::Reverse(side.len()));
        let has_majority = sides.first().is_some_and(|side| side.len() * 2 > total);
        Ok(Some(LogDivergence {
            index,
            at_the_latest,
            sides,
            has_majority,
        }))
    }

    /// The first index at which two logs are known to differ, and whether they may differ earlier.
    async fn first_difference(
        &mut self,
        longer: ReplicaIndex,
        other: ReplicaIndex,
    ) -> Result<Option<(u64, bool)>, ExcludedReplica> {
        let ranges = [self.held(longer), self.held(other)];
        let [long, short] = ranges;
        let last = short.commit;
        if last == 0 {
            return Ok(None);
        }
        if !has_hash(long, last) {
            let why = format!(
                "holds operations up to index {last}, the others from {} on",
                long.first
            );
            return Err((other, why));
        }
        let Some(hash) = self.hash(longer, last).await? else {
            let why = format!("holds operations only up to index {last}, which has expired at the others");
            return Err((other, why));
        };
        if hash == short.hash {
            return Ok(None);
        }
        let begin = ranges.map(|held| if held.first == 0 { held.commit } else { held.first });
        let begin = begin.into_iter().max().unwrap_or(last);
        let mut equal = begin - 1;
        let mut may_differ_earlier = begin > 1;
        let mut differs = last;
        while differs - equal > 1 {
            let middle = equal + (differs - equal) / 2;
            let hashes = self
                .hash(longer, middle)
                .await?
                .zip(self.hash(other, middle).await?);
            // An expired operation cannot be compared, but a later hash covers it.
            if hashes.is_none_or(|(one, another)| one == another) {
                may_differ_earlier = hashes.is_none();
                equal = middle;
            } else {
                differs = middle;
            }
        }
        Ok(Some((differs, may_differ_earlier)))
    }

    async fn hash(&mut self, replica: ReplicaIndex, index: u64) -> Result<Option<u64>, ExcludedReplica> {
        let held = self.held(replica);
        if index == held.commit {
            return Ok(Some(held.hash));
        }
        let found = self.hashes.hash(replica, index).await;
        found.map_err(|why| (replica, format!("{why:#}")))
    }

    fn held(&self, replica: ReplicaIndex) -> ReplicaLogRange {
        *self
            .logs
            .get(&replica)
            .expect("only those that answered are compared")
    }
}

/// Whether the replicator can report the running hash at an index.
pub(super) fn has_hash(held: ReplicaLogRange, index: u64) -> bool {
    index == held.commit || (held.first > 0 && (held.first..=held.commit).contains(&index))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first index and the running hashes of each log. Those of expired operations are 0.
    struct MockReplicaLogs(Vec<(u64, Vec<u64>)>);

    impl MockReplicaLogs {
        /// Equal logs of different lengths.
        fn equal(lengths: &[u64]) -> Self {
            Self(
                lengths
                    .iter()
                    .map(|&length| (1, (1..=length).collect()))
                    .collect(),
            )
        }

        /// Changes a log from an index on.
        fn diverged(mut self, replica: ReplicaIndex, from: u64, salt: u64) -> Self {
            let (_, hashes) = &mut self.0[replica];
            for (hash, index) in hashes.iter_mut().zip(1..) {
                if index >= from {
                    *hash = index * 1_000 + salt;
                }
            }
            self
        }

        /// Drops the operations of a log before an index.
        fn compacted(mut self, replica: ReplicaIndex, first: u64) -> Self {
            let (begin, hashes) = &mut self.0[replica];
            hashes.drain(..usize::try_from(first - 1).unwrap());
            *begin = first;
            self
        }

        async fn compare(mut self, total: usize) -> LogComparisonOutcome {
            let held = |(first, hashes): &(u64, Vec<u64>)| ReplicaLogRange {
                first: if hashes.is_empty() { 0 } else { *first },
                commit: first - 1 + hashes.len() as u64,
                hash: hashes.last().copied().unwrap_or(0),
            };
            let logs = self.0.iter().map(held).enumerate().collect();
            compare(&logs, total, &mut self).await
        }
    }

    impl RunningHashLookup for MockReplicaLogs {
        async fn hash(&mut self, replica: ReplicaIndex, index: u64) -> anyhow::Result<Option<u64>> {
            let (first, hashes) = &self.0[replica];
            let at = index.checked_sub(*first).and_then(|at| usize::try_from(at).ok());
            at.and_then(|at| hashes.get(at).copied())
                .map(|hash| (hash != 0).then_some(hash))
                .ok_or_else(|| anyhow::anyhow!("has no operation {index}"))
        }
    }

    fn difference(index: u64, sides: &[&[ReplicaIndex]], has_majority: bool) -> LogDivergence {
        LogDivergence {
            index,
            at_the_latest: false,
            sides: sides.iter().map(|side| side.to_vec()).collect(),
            has_majority,
        }
    }

    #[tokio::test]
    async fn logs_of_different_lengths_agree_if_the_longer_continues_the_shorter() {
        for lengths in [&[0, 0, 0][..], &[7, 7, 7, 7, 7], &[1, 900, 0, 899, 3], &[5]] {
            let outcome = MockReplicaLogs::equal(lengths).compare(lengths.len()).await;
            assert_eq!(outcome.agree.len(), lengths.len(), "{lengths:?}: {outcome:?}");
            assert!(
                outcome.differences.is_empty() && outcome.excluded.is_empty(),
                "{outcome:?}"
            );
        }
        let compacted = MockReplicaLogs::equal(&[50, 60, 60])
            .compacted(1, 40)
            .compacted(2, 50);
        assert_eq!(compacted.compare(3).await.agree, [0, 1, 2]);
    }

    #[tokio::test]
    async fn expired_operations_hide_no_difference() {
        for (from, index, at_the_latest) in [(15, 31, true), (35, 35, false)] {
            let mut logs = MockReplicaLogs::equal(&[40; 3]).diverged(0, from, 1);
            logs.0[2].1[9..30].fill(0);
            let expected = LogDivergence {
                at_the_latest,
                ..difference(index, &[&[1, 2], &[0]], true)
            };
            assert_eq!(logs.compare(3).await.differences, [expected]);
        }
        let mut logs = MockReplicaLogs::equal(&[20, 35, 40]);
        logs.0[2].1[9..30].fill(0);
        assert_eq!(logs.compare(3).await.agree, [1, 2]);
    }

    #[tokio::test]
    async fn first_difference_is_found_at_any_index() {
        for from in 1..=40 {
            for corrupt in 0..5 {
                let outcome = MockReplicaLogs::equal(&[40; 5])
                    .diverged(corrupt, from, 1)
                    .compare(5)
                    .await;
                let others: Vec<ReplicaIndex> = (0..5).filter(|&other| other != corrupt).collect();
                assert_eq!(
                    outcome.differences,
                    [difference(from, &[&others, &[corrupt]], true)],
                    "replica {corrupt} from {from} on"
                );
                assert_eq!(outcome.agree, others);
            }
        }
    }

    #[tokio::test]
    async fn each_diverged_replica_is_reported() {
        let outcome = MockReplicaLogs::equal(&[40, 30, 40, 35, 40])
            .diverged(0, 17, 1)
            .diverged(3, 33, 2)
            .compare(5)
            .await;
        assert_eq!(
            outcome.differences,
            [
                difference(17, &[&[1, 2, 3, 4], &[0]], true),
                difference(33, &[&[2, 4], &[3]], false)
            ],
            "replica 1 ends before index 33"
        );
    }

    #[tokio::test]
    async fn no_replica_agrees_without_a_majority() {
        let outcome = MockReplicaLogs::equal(&[9, 9]).diverged(1, 4, 1).compare(2).await;
        assert_eq!(outcome.differences.len(), 1);
        assert!(
            !outcome.differences[0].has_majority && outcome.agree.is_empty(),
            "{outcome:?}"
        );
        let outcome = MockReplicaLogs::equal(&[9, 9, 9])
            .diverged(1, 4, 1)
            .compare(5)
            .await;
        assert!(!outcome.differences[0].has_majority, "two of five: {outcome:?}");
    }

    #[tokio::test]
    async fn difference_in_dropped_operations_is_found_at_the_first_held_index() {
        let outcome = MockReplicaLogs::equal(&[40, 40, 40])
            .compacted(1, 20)
            .diverged(2, 1, 1)
            .compare(3)
            .await;
        let [found] = outcome.differences.as_slice() else {
            panic!("{outcome:?}");
        };
        assert_eq!(
            *found,
            difference(1, &[&[0, 1], &[2]], true),
            "replica 1 begins after the difference"
        );
        let outcome = MockReplicaLogs::equal(&[40, 10])
            .compacted(0, 20)
            .compare(2)
            .await;
        assert_eq!(
            outcome.excluded.keys().copied().collect::<Vec<_>>(),
            [1],
            "{outcome:?}"
        );
        let all = MockReplicaLogs::equal(&[40, 40, 40]).diverged(2, 1, 1);
        let all = all.compacted(0, 20).compacted(1, 20).compacted(2, 20);
        let outcome = all.compare(3).await;
        assert_eq!(outcome.differences[0].index, 20);
        assert!(outcome.differences[0].at_the_latest);
    }
}
