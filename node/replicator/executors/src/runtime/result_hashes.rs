//! Hashes of the results that the state machine gave for its last operations. Replicas whose results differ have diverged.
//!
//! They are kept in memory only. After a restart of this process or a change of the cluster, the results of earlier operations are
//! unknown. After a restore, the results of the operations in the snapshot are unknown.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use raftlog_model::ids::{ClusterId, OperationIndex};
use raftlog_proto::v1;
use xxhash_rust::xxh3::xxh3_64;

/// Maximum number of operations whose results are remembered, with 8 bytes each.
const OPERATIONS_MAX: usize = 100_000;
/// Stands for an unknown result. A result that has this hash counts as unknown, too.
const UNKNOWN: u64 = 0;

/// Clones share the same hashes.
#[derive(Debug, Clone, Default)]
pub struct ApplyResultHashCache {
    kept: Arc<Mutex<RecentApplyResultHashes>>,
    metrics: ApplyResultHashMetrics,
}

raftlog_metrics::declare! {
    struct ApplyResultHashMetrics {
        /// Times that the state machine applied operations again with other results than before
        changed: Counter = "raft_replicator_results_changed",
        /// The first operation whose result now differs from the one that the state machine gave first; 0 if there is none
        changed_index: Gauge = "raftlog_replicator_changed_result_index",
        /// 1 if the state machine declares that the results of members may differ
        may_differ: Gauge = "raft_replicator_results_may_differ",
    }
}

/// The hashes that a client asked for.
#[derive(Debug, Default, PartialEq)]
pub struct ApplyResultHashesResponse {
    /// The state machine declares that the results of members may differ.
    pub may_differ: bool,
    /// Ascending by index, without unknown results.
    pub results: Vec<v1::ResultHashes>,
}

/// The state that a state machine reports when it connects.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StateMachineHandshakeInfo {
    pub(crate) cluster: ClusterId,
    /// The last operation that the state includes.
    pub(crate) applied: OperationIndex,
    /// The state includes operations that were never sent from here: it is a copy of another state.
    pub(crate) is_foreign: bool,
    /// The results of members may differ.
    pub(crate) may_differ: bool,
}

#[derive(Debug, Default)]
struct RecentApplyResultHashes {
    /// The cluster of the operations.
    cluster: Option<ClusterId>,
    may_differ: bool,
    /// Random, and new whenever the state is replaced or goes back. It is 0 for a state that is older than this process.
    state_id: u64,
    /// The last operation that the state includes. Later hashes belong to a state that was lost, and are only
    /// kept to be compared when those operations are applied again.
    applied: OperationIndex,
    /// Index of the first hash.
    first: OperationIndex,
    /// The hashes of consecutive operations.
    hashes: VecDeque<u64>,
    /// The first hashes of operations whose results have changed since, at most [`OPERATIONS_MAX`]. Clients may have acted on those
    /// results, so an entry stays until its operation gives that result again.
    acknowledged: BTreeMap<OperationIndex, u64>,
}

impl RecentApplyResultHashes {
    fn attach(&mut self, attached: StateMachineHandshakeInfo) {
        let is_unrelated = attached.is_foreign || self.cluster != Some(attached.cluster);
        let is_inherited = self.cluster.is_none() && attached.applied > OperationIndex(0);
        if is_unrelated && !is_inherited || attached.applied < self.applied {
            self.state_id = rand::random();
        }
        if is_unrelated {
            self.hashes.clear();
            self.acknowledged.clear();
        }
        self.cluster = Some(attached.cluster);
        self.may_differ = attached.may_differ;
        self.applied = attached.applied;
    }

    /// Index after the last hash.
    fn end(&self) -> OperationIndex {
        self.first.saturating_add(self.hashes.len() as u64)
    }

    /// Adds the results of the operations up to `applied`: a hash for each operation since the previous call,
    /// or none. Returns the first operation that was applied before with another result.
    fn put(&mut self, applied: OperationIndex, hashes: &[u64]) -> Option<OperationIndex> {
        let before = std::mem::replace(&mut self.applied, applied);
        if hashes.is_empty() {
            self.forget(before.saturating_add(1), applied);
            return None;
        }
        let first = applied.saturating_sub(hashes.len() as u64).saturating_add(1);
        let gap = usize::try_from(first.since(self.end())).unwrap_or(usize::MAX);
        if self.hashes.is_empty() || gap >= OPERATIONS_MAX {
            self.hashes.clear();
            self.first = first;
        } else {
            self.hashes.extend(std::iter::repeat_n(UNKNOWN, gap));
        }
        let again = usize::try_from(self.end().since(first)).unwrap_or(usize::MAX);
        let (again, new) = hashes.split_at(again.min(hashes.len()));
        let mut changed = None;
        for (index, &hash) in first.through(applied).zip(again) {
            let is_first_result_again = self.acknowledged.get(&index) == Some(&hash);
            if is_first_result_again {
                self.acknowledged.remove(&index);
            }
            // Earlier operations are too old to be remembered.
            let Some(kept) = self.at(index) else { continue };
            let before = std::mem::replace(kept, hash);
            if !is_first_result_again && before != hash && before != UNKNOWN {
                changed.get_or_insert(index);
                if self.acknowledged.len() < OPERATIONS_MAX {
                    self.acknowledged.entry(index).or_insert(before);
                }
            }
        }
        self.hashes.extend(new);
        let excess = self.hashes.len().saturating_sub(OPERATIONS_MAX);
        self.hashes.drain(..excess);
        self.first = self.first.saturating_add(excess as u64);
        changed
    }

    fn at(&mut self, index: OperationIndex) -> Option<&mut u64> {
        let offset = usize::try_from(index.checked_since(self.first)?).ok()?;
        self.hashes.get_mut(offset)
    }

    /// Operations were applied without results.
    fn forget(&mut self, from: OperationIndex, to: OperationIndex) {
        for index in from.max(self.first).through(to.min(self.end())) {
            if let Some(kept) = self.at(index) {
                *kept = UNKNOWN;
            }
        }
    }

    /// The hashes of the operations from `from` on that the state includes, and the index of the first.
    fn since(&mut self, from: OperationIndex) -> (OperationIndex, Vec<u64>) {
        let from = from.max(self.first);
        let offset = |index: OperationIndex| usize::try_from(index - self.first).unwrap_or(usize::MAX);
        let begin = offset(from);
        let end = offset(self.applied.saturating_add(1).clamp(self.first, self.end()));
        let hashes = self.hashes.make_contiguous().get(begin..end);
        (from, hashes.unwrap_or_default().to_vec())
    }
}

impl ApplyResultHashCache {
    fn kept(&self) -> MutexGuard<'_, RecentApplyResultHashes> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The state machine has connected.
    pub(crate) fn attach(&self, attached: StateMachineHandshakeInfo) {
        self.metrics.may_differ.set(i64::from(attached.may_differ));
        self.kept().attach(attached);
    }

    /// A snapshot up to this operation replaces the state. It may be of another member, whose results may have differed. Later operations
    /// are applied again, and have to give the same results.
    pub(crate) fn restored(&self, index: OperationIndex) {
        let mut kept = self.kept();
        kept.forget(OperationIndex(0), index);
        kept.applied = index;
        kept.state_id = rand::random();
    }

    /// The first operation whose result differs from its first result, unless results may differ. Also sets the metric.
    pub(crate) fn first_changed(&self) -> Option<OperationIndex> {
        let kept = self.kept();
        let first = kept
            .acknowledged
            .keys()
            .next()
            .copied()
            .filter(|_| !kept.may_differ);
        let index = first.map_or(0, |index| i64::try_from(index.0).unwrap_or(i64::MAX));
        self.metrics.changed_index.set(index);
        first
    }

    /// Adds the results of the operations up to `applied`: a result for each operation since the previous
    /// call, or none. Returns the first operation that was applied before with another result.
    pub(crate) fn put(
        &self,
        applied: OperationIndex,
        results: &[(OperationIndex, Bytes)],
    ) -> Option<OperationIndex> {
        // Hashed before the lock is taken.
        let hashes: Vec<u64> = results.iter().map(|(_, result)| xxh3_64(result)).collect();
        let changed = self.kept().put(applied, &hashes);
        changed.inspect(|_| {
            self.metrics.changed.inc();
        })
    }

    /// The known results of `cluster` from an operation on.
    pub fn known(&self, cluster: Option<ClusterId>, from: OperationIndex) -> ApplyResultHashesResponse {
        let mut kept = self.kept();
        if kept.cluster.is_none() || kept.cluster != cluster {
            return ApplyResultHashesResponse::default();
        }
        let may_differ = kept.may_differ;
        let (first, hashes) = kept.since(from);
        drop(kept);
        let results = runs(first, &hashes);
        ApplyResultHashesResponse { may_differ, results }
    }

    /// The state with its known results of `cluster` in an inclusive range, for the comparison among nodes.
    pub fn state(
        &self,
        cluster: Option<ClusterId>,
        from: OperationIndex,
        to: OperationIndex,
    ) -> v1::StateResults {
        let mut kept = self.kept();
        if kept.cluster.is_none() || kept.cluster != cluster {
            return v1::StateResults::default();
        }
        let (first, mut hashes) = kept.since(from);
        hashes.truncate(usize::try_from(to.saturating_add(1).since(first)).unwrap_or(usize::MAX));
        v1::StateResults {
            state_id: kept.state_id,
            applied_index: kept.applied.0,
            results_may_differ: kept.may_differ,
            results: runs(first, &hashes),
        }
    }

    pub(crate) fn register(&self, registry: &mut Registry) {
        self.metrics.register(registry);
    }
}

/// The known hashes among those of consecutive operations.
fn runs(first: OperationIndex, hashes: &[u64]) -> Vec<v1::ResultHashes> {
    let mut next = first;
    let mut results = Vec::new();
    for run in hashes.chunk_by(|left, right| (*left == UNKNOWN) == (*right == UNKNOWN)) {
        if !run.contains(&UNKNOWN) {
            results.push(v1::ResultHashes {
                first_index: next.0,
                hashes: run.to_vec(),
            });
        }
        next = next.saturating_add(run.len() as u64);
    }
    results
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(id: u64) -> ClusterId {
        ClusterId::new(id).unwrap()
    }

    fn attached(applied: OperationIndex) -> StateMachineHandshakeInfo {
        StateMachineHandshakeInfo {
            cluster: cluster(7),
            applied,
            is_foreign: false,
            may_differ: false,
        }
    }

    /// Results after `applied`, each a text.
    fn put(
        hashes: &ApplyResultHashCache,
        applied: OperationIndex,
        results: &[&'static str],
    ) -> Option<OperationIndex> {
        let results = results.iter().map(|text| Bytes::from_static(text.as_bytes()));
        let results: Vec<_> = (applied.0 + 1..).map(OperationIndex).zip(results).collect();
        let last = results.last().map_or(applied, |(index, _)| *index);
        hashes.put(last, &results)
    }

    fn runs(hashes: &ApplyResultHashCache, from: OperationIndex) -> Vec<(OperationIndex, Vec<u64>)> {
        let known = hashes.known(Some(cluster(7)), from).results;
        known
            .into_iter()
            .map(|run| (OperationIndex(run.first_index), run.hashes))
            .collect()
    }

    fn hashed(results: &[&str]) -> Vec<u64> {
        results.iter().map(|result| xxh3_64(result.as_bytes())).collect()
    }

    #[test]
    fn state_that_outlives_its_replicator_gets_no_new_id() {
        let hashes = ApplyResultHashCache::default();
        hashes.attach(StateMachineHandshakeInfo {
            is_foreign: true,
            ..attached(OperationIndex(4))
        });
        assert_eq!(hashes.kept().state_id, 0);
        hashes.attach(attached(OperationIndex(0)));
        assert_ne!(hashes.kept().state_id, 0);
    }

    #[test]
    fn operations_without_results_are_left_out() {
        let hashes = ApplyResultHashCache::default();
        assert_eq!(
            hashes.known(None, OperationIndex(0)),
            ApplyResultHashesResponse::default()
        );
        hashes.attach(attached(OperationIndex(4)));
        put(&hashes, OperationIndex(4), &["a", "b"]);
        assert_eq!(hashes.put(OperationIndex(9), &[]), None);
        put(&hashes, OperationIndex(9), &["c"]);
        assert_eq!(
            runs(&hashes, OperationIndex(0)),
            [
                (OperationIndex(5), hashed(&["a", "b"])),
                (OperationIndex(10), hashed(&["c"]))
            ]
        );
        assert_eq!(
            runs(&hashes, OperationIndex(6)),
            [
                (OperationIndex(6), hashed(&["b"])),
                (OperationIndex(10), hashed(&["c"]))
            ]
        );
        assert_eq!(
            runs(&hashes, OperationIndex(8)),
            [(OperationIndex(10), hashed(&["c"]))]
        );
        assert_eq!(runs(&hashes, OperationIndex(11)), []);
        assert_eq!(runs(&hashes, OperationIndex::MAX), []);
        assert_eq!(
            hashes.known(Some(cluster(8)), OperationIndex(0)),
            ApplyResultHashesResponse::default()
        );
        // The results of operations that the state machine applied and did not acknowledge before it was killed.
        hashes.attach(attached(OperationIndex(12)));
        put(&hashes, OperationIndex(12), &["d"]);
        assert_eq!(
            runs(&hashes, OperationIndex(9)),
            [
                (OperationIndex(10), hashed(&["c"])),
                (OperationIndex(13), hashed(&["d"]))
            ]
        );
    }

    #[test]
    fn results_of_operations_that_are_applied_again_replace_the_results_before() {
        let hashes = ApplyResultHashCache::default();
        hashes.attach(attached(OperationIndex(0)));
        put(&hashes, OperationIndex(0), &["a", "b", "c", "d"]);
        hashes.attach(attached(OperationIndex(1)));
        assert_eq!(
            runs(&hashes, OperationIndex(0)),
            [(OperationIndex(1), hashed(&["a"]))],
            "the state has lost the others"
        );
        assert_eq!(put(&hashes, OperationIndex(1), &["b"]), None);
        assert_eq!(
            put(&hashes, OperationIndex(2), &["x", "y"]),
            Some(OperationIndex(3))
        );
        assert_eq!(
            runs(&hashes, OperationIndex(0)),
            [(OperationIndex(1), hashed(&["a", "b", "x", "y"]))]
        );
        assert_eq!(hashes.metrics.changed.get(), 1);
        hashes.attach(attached(OperationIndex(2)));
        hashes.put(OperationIndex(3), &[]);
        assert_eq!(put(&hashes, OperationIndex(3), &["y"]), None);
        assert_eq!(
            runs(&hashes, OperationIndex(0)),
            [
                (OperationIndex(1), hashed(&["a", "b"])),
                (OperationIndex(4), hashed(&["y"]))
            ]
        );
    }

    #[test]
    fn changed_result_is_reported_until_the_first_result_is_back() {
        let hashes = ApplyResultHashCache::default();
        // Each state machine starts from a snapshot of the first operation.
        for (results, may_differ, expected) in [
            (["b", "c"], false, None),
            (["x", "y"], false, Some(2)),
            (["x", "y"], false, Some(2)),
            (["x", "y"], true, None),
            (["b", "z"], false, Some(3)),
            (["b", "c"], false, None),
        ] {
            hashes.restored(OperationIndex(1));
            hashes.attach(StateMachineHandshakeInfo {
                may_differ,
                ..attached(OperationIndex(1))
            });
            put(&hashes, OperationIndex(1), &results);
            assert_eq!(
                hashes.first_changed(),
                expected.map(OperationIndex),
                "{results:?}"
            );
        }
    }

    #[test]
    fn results_of_another_state_are_forgotten() {
        let foreign = StateMachineHandshakeInfo {
            is_foreign: true,
            ..attached(OperationIndex(1))
        };
        let other_cluster = StateMachineHandshakeInfo {
            cluster: cluster(8),
            ..attached(OperationIndex(1))
        };
        for replaced in [Some(foreign), Some(other_cluster), None] {
            let hashes = ApplyResultHashCache::default();
            hashes.attach(attached(OperationIndex(0)));
            put(&hashes, OperationIndex(0), &["a"]);
            match replaced {
                Some(attached) => hashes.attach(attached),
                None => hashes.restored(OperationIndex(1)),
            }
            let id = replaced.map_or(cluster(7), |attached| attached.cluster);
            let known = hashes.known(Some(id), OperationIndex(0));
            assert_eq!(known, ApplyResultHashesResponse::default(), "{replaced:?}");
        }
    }

    #[test]
    fn the_last_operations_are_remembered() {
        let max = OPERATIONS_MAX as u64;
        let mut kept = RecentApplyResultHashes::default();
        kept.attach(attached(OperationIndex(0)));
        let mut last = OperationIndex(0);
        for count in [1, max - 1, 1, 77, max, 3 * max, 5] {
            let hashes: Vec<u64> = (last.0 + 1..=last.0 + count).collect();
            last += count;
            assert_eq!(kept.put(last, &hashes), None);
            let first = last.saturating_sub(max) + 1;
            assert_eq!(
                kept.since(OperationIndex(0)),
                (first, (first.0..=last.0).collect())
            );
        }
        // An earlier operation than any that is remembered.
        kept.attach(attached(OperationIndex(5)));
        assert_eq!(kept.put(OperationIndex(6), &[99]), None);
        assert_eq!(kept.since(OperationIndex(0)).1, Vec::<u64>::new());
        // Later operations, after a gap.
        for (gap, length) in [(max - 1, max), (max, 1), (u64::MAX - 9 * max, 1)] {
            kept.attach(attached(last + gap));
            last += gap + 1;
            kept.put(last, &[last.0]);
            assert_eq!(
                kept.since(OperationIndex(0)).1.len() as u64,
                length,
                "after {gap} unknown results"
            );
        }
    }
}
