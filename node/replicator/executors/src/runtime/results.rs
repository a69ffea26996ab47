//! Results of operations, for clients that wait for them: kept in memory by operation index, at most 64 KiB
//! each and 64 MiB in all, and dropped oldest first. A restarted replicator has none, as it does not execute
//! operations again for their results.
//!
//! The executors `http` and `exec` may finish operations ahead of the executed index. Their clients get a response at once.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use raftlog_model::ids::OperationIndex;
use raftlog_proto::RESULT_BYTES_MAX;
use raftlog_proto::v1::ExecutionOutcomes;
use raftlog_replicate_log::OperationResult;

/// Bytes of all results together.
const KEPT_BYTES_MAX: usize = 64 << 20;
/// Dropping early results makes room down to this size. It frees a quarter at once, because each time it has to go through the results
/// that were dropped before.
const AFTER_DROP_BYTES: usize = KEPT_BYTES_MAX / 4 * 3;
/// Bytes of results in one message.
const MESSAGE_BYTES: usize = 1 << 20;
/// Approximate size of a result without its bytes.
const FIXED_BYTES: usize = 64;

/// Clones share the same results.
#[derive(Debug, Clone, Default)]
pub(crate) struct ExecutionResultCache {
    kept: Arc<Mutex<RecentExecutionResults>>,
    metrics: ResultCacheMetrics,
}

raftlog_metrics::declare! {
    struct ResultCacheMetrics {
        /// Bytes of the results that are kept for clients
        bytes: Gauge = "raft_replicator_results_bytes",
        /// Results dropped to make room for newer results
        dropped: Counter = "raft_replicator_results_dropped",
        /// Results not kept because they were too long
        too_long: Counter = "raft_replicator_results_too_long",
    }
}

/// Ascending by index, with gaps for operations without a result.
#[derive(Debug, Default)]
struct RecentExecutionResults {
    results: VecDeque<(OperationIndex, Bytes)>,
    /// Operations after the executed index that are done: at most the window of the scheduler.
    early: BTreeMap<OperationIndex, OutOfOrderExecution>,
    /// The size of `results` and `early`.
    bytes: usize,
}

/// An operation that is done, although the executed index has not reached it.
#[derive(Debug)]
enum OutOfOrderExecution {
    Executed(Option<Bytes>),
    /// The operation is parked, dropped or skipped. The outcomes say which.
    Settled,
}

impl OutOfOrderExecution {
    fn into_result(self) -> Option<Bytes> {
        match self {
            Self::Executed(result) => result,
            Self::Settled => None,
        }
    }
}

impl RecentExecutionResults {
    /// Subtracts the size of an entry that has left `early` from `bytes`. Returns its result.
    fn uncount(&mut self, early: Option<OutOfOrderExecution>) -> Option<Bytes> {
        let result = early?.into_result()?;
        self.bytes -= result.len() + FIXED_BYTES;
        Some(result)
    }

    /// Drops early results, oldest first, until `bytes` more fit into [`AFTER_DROP_BYTES`]. Returns their number.
    fn drop_early(&mut self, bytes: usize) -> u64 {
        let mut dropped = 0;
        for early in self.early.values_mut() {
            if self.bytes + bytes <= AFTER_DROP_BYTES {
                break;
            }
            if let OutOfOrderExecution::Executed(result) = early
                && let Some(result) = result.take()
            {
                self.bytes -= result.len() + FIXED_BYTES;
                dropped += 1;
            }
        }
        dropped
    }

    fn drop_first(&mut self) -> bool {
        let Some((_, result)) = self.results.pop_front() else {
            return false;
        };
        self.bytes -= result.len() + FIXED_BYTES;
        true
    }

    fn get(&self, index: OperationIndex) -> Option<Bytes> {
        let at = self
            .results
            .binary_search_by_key(&index, |(index, _)| *index)
            .ok()?;
        self.results.get(at).map(|(_, result)| result.clone())
    }

    /// Drops results from `index` on first: an executor that went back executes those operations again.
    fn put(&mut self, index: OperationIndex, result: Bytes) {
        while let Some((_, replaced)) = self.results.pop_back_if(|(last, _)| *last >= index) {
            self.bytes -= replaced.len() + FIXED_BYTES;
        }
        self.bytes += result.len() + FIXED_BYTES;
        self.results.push_back((index, result));
    }
}

impl ExecutionResultCache {
    fn kept(&self) -> MutexGuard<'_, RecentExecutionResults> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Keeps results, given by ascending index. A result that is too long is not kept.
    pub(super) fn put(&self, results: impl IntoIterator<Item = (OperationIndex, Bytes)>) {
        let mut kept = self.kept();
        for (index, result) in results {
            if result.len() > RESULT_BYTES_MAX {
                self.metrics.too_long.inc();
                continue;
            }
            kept.put(index, result);
            while kept.bytes > KEPT_BYTES_MAX && kept.drop_first() {
                self.metrics.dropped.inc();
            }
        }
        self.publish(&kept);
    }

    fn publish(&self, kept: &RecentExecutionResults) {
        self.metrics
            .bytes
            .set(i64::try_from(kept.bytes).unwrap_or(i64::MAX));
    }

    /// Keeps the results of operations that were executed in any order. `executed` is the new executed index, if it has moved.
    pub(crate) fn finish(
        &self,
        results: Vec<(OperationIndex, Option<Bytes>)>,
        executed: Option<OperationIndex>,
    ) {
        let mut kept = self.kept();
        for (index, mut result) in results {
            if result.take_if(|result| result.len() > RESULT_BYTES_MAX).is_some() {
                self.metrics.too_long.inc();
            }
            let bytes = result.as_ref().map_or(0, |result| result.len() + FIXED_BYTES);
            while kept.bytes + bytes > KEPT_BYTES_MAX && kept.drop_first() {
                self.metrics.dropped.inc();
            }
            if kept.bytes + bytes > KEPT_BYTES_MAX {
                // Early results fill the cache. The oldest are evicted, as their clients have most likely received them.
                self.metrics.dropped.inc_by(kept.drop_early(bytes));
            }
            kept.bytes += bytes;
            let replaced = kept.early.insert(index, OutOfOrderExecution::Executed(result));
            kept.uncount(replaced);
        }
        while let Some(first) = kept
            .early
            .first_entry()
            .filter(|first| Some(*first.key()) <= executed)
        {
            let (index, early) = first.remove_entry();
            if let Some(result) = kept.uncount(Some(early)) {
                kept.put(index, result);
            }
        }
        self.publish(&kept);
    }

    /// The outcome of an operation that is not executed is known, although the executed index may not have reached it.
    pub(crate) fn settle(&self, index: OperationIndex) {
        let mut kept = self.kept();
        let replaced = kept.early.insert(index, OutOfOrderExecution::Settled);
        kept.uncount(replaced);
    }

    /// The executor holds no operations: another replicator decides about those after the executed index.
    pub(crate) fn released(&self) {
        let mut kept = self.kept();
        while let Some((_, early)) = kept.early.pop_first() {
            kept.uncount(Some(early));
        }
        self.publish(&kept);
    }

    /// Responses to the requests in `wanted` for operations that are done, such as all up to `executed`, in messages of a bounded size.
    pub(crate) fn responses(
        &self,
        wanted: &mut AwaitedExecutionResults,
        executed: OperationIndex,
        outcomes: &ExecutionOutcomes,
    ) -> Vec<Vec<OperationResult>> {
        let mut due = wanted.take(executed);
        if due.is_empty() && wanted.unchecked.is_empty() {
            return Vec::new();
        }
        let kept = self.kept();
        let early = wanted
            .unchecked
            .drain(..)
            .filter(|index| kept.early.contains_key(index));
        due.extend(early.filter(|index| wanted.indexes.remove(index)));
        if due.is_empty() {
            return Vec::new();
        }
        let mut messages = Vec::new();
        let mut message = Vec::new();
        let mut bytes = 0;
        for index in due {
            let (result, skipped) = match kept.early.get(&index) {
                Some(OutOfOrderExecution::Executed(result)) => (result.clone(), Some(false)),
                _ => (kept.get(index), outcomes.is_skipped(index.0)),
            };
            let result_bytes = result.as_ref().map_or(0, Bytes::len);
            bytes += result_bytes + FIXED_BYTES;
            if bytes > MESSAGE_BYTES && !message.is_empty() {
                messages.push(std::mem::take(&mut message));
                bytes = result_bytes + FIXED_BYTES;
            }
            message.push(OperationResult {
                index,
                result,
                skipped,
                not_executed: None,
            });
        }
        messages.push(message);
        messages
    }

    pub(crate) fn register(&self, registry: &mut Registry) {
        self.metrics.register(registry);
    }
}

/// Results that a node waits for on its stream.
#[derive(Debug, Default)]
pub struct AwaitedExecutionResults {
    indexes: BTreeSet<OperationIndex>,
    /// The awaited operations that may be done ahead of the executed index, until the next responses are built.
    unchecked: Vec<OperationIndex>,
    /// Further results, which wait until the node has said what other leaders have done.
    postponed: BTreeSet<OperationIndex>,
}

impl AwaitedExecutionResults {
    /// The most results that a stream may wait for. A node that asks for more is at fault.
    pub(super) const MAX: usize = 1 << 16;

    /// Returns whether the limit still holds.
    pub fn add(&mut self, indexes: impl IntoIterator<Item = OperationIndex>) -> bool {
        let added = indexes.into_iter().filter(|index| self.indexes.insert(*index));
        self.unchecked.extend(added);
        self.len() <= Self::MAX
    }

    /// These responses were not sent. They are due again while the executed index is at or beyond them.
    pub(crate) fn put_back(&mut self, indexes: impl IntoIterator<Item = OperationIndex>) {
        self.indexes.extend(indexes);
    }

    /// These results wait for [`AwaitedExecutionResults::resume_postponed`].
    pub fn postpone(&mut self, indexes: impl IntoIterator<Item = OperationIndex>) {
        self.postponed.extend(indexes);
    }

    /// The node has said what other leaders have done.
    pub fn resume_postponed(&mut self) {
        self.indexes.append(&mut self.postponed);
    }

    /// These operations are done, perhaps ahead of the executed index.
    pub(crate) fn check(&mut self, done: impl IntoIterator<Item = OperationIndex>) {
        let wanted = done.into_iter().filter(|index| self.indexes.contains(index));
        self.unchecked.extend(wanted);
    }

    pub(crate) fn len(&self) -> usize {
        self.indexes.len() + self.postponed.len()
    }

    /// Removes and returns the indexes up to `executed`.
    pub(super) fn take(&mut self, executed: OperationIndex) -> BTreeSet<OperationIndex> {
        if self.indexes.first().is_none_or(|first| *first > executed) {
            return BTreeSet::new();
        }
        let later = self.indexes.split_off(&(executed + 1));
        std::mem::replace(&mut self.indexes, later)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn result(bytes: usize) -> Bytes {
        vec![b'r'; bytes].into()
    }

    #[test]
    fn a_repeated_result_replaces_later_results_as_well() {
        let results = ExecutionResultCache::default();
        results.put([
            (OperationIndex(1), result(1)),
            (OperationIndex(3), result(3)),
            (OperationIndex(4), result(4)),
        ]);
        results.put([(OperationIndex(3), result(30))]);
        for (index, expected) in [(0, None), (1, Some(1)), (2, None), (3, Some(30)), (4, None)] {
            assert_eq!(
                results.kept().get(OperationIndex(index)).map(|found| found.len()),
                expected,
                "{index}"
            );
        }
    }

    #[test]
    fn results_are_bounded_and_dropped_oldest_first() {
        let results = ExecutionResultCache::default();
        results.put([(OperationIndex(1), result(RESULT_BYTES_MAX + 1))]);
        assert_eq!(results.kept().get(OperationIndex(1)), None);
        let fit = KEPT_BYTES_MAX / (RESULT_BYTES_MAX + FIXED_BYTES);
        let last = OperationIndex(u64::try_from(fit).unwrap() + 10);
        results.put((1..=last.0).map(|index| (OperationIndex(index), result(RESULT_BYTES_MAX))));
        assert_eq!(results.kept().get(OperationIndex(10)), None);
        assert!(results.kept().get(OperationIndex(11)).is_some() && results.kept().get(last).is_some());
        assert!(results.kept().bytes <= KEPT_BYTES_MAX);
    }

    #[test]
    fn an_operation_ahead_of_the_executed_index_is_answered_at_once() {
        let results = ExecutionResultCache::default();
        let mut wanted = AwaitedExecutionResults::default();
        let responses = |wanted: &mut AwaitedExecutionResults, executed| -> Vec<_> {
            let messages = results.responses(wanted, OperationIndex(executed), &ExecutionOutcomes::default());
            let responses = messages.into_iter().flatten();
            responses
                .map(|it| (it.index.0, it.result.map(|result| result.len())))
                .collect()
        };
        assert!(wanted.add([1, 3].map(OperationIndex)));
        assert_eq!(responses(&mut wanted, 0), []);
        let done = [3, 2].map(OperationIndex);
        results.finish(vec![(done[0], Some(result(3))), (done[1], Some(result(2)))], None);
        wanted.check(done);
        assert_eq!(responses(&mut wanted, 0), [(3, Some(3))]);
        assert!(wanted.add([OperationIndex(2)]));
        assert_eq!(responses(&mut wanted, 0), [(2, Some(2))]);
        results.finish(vec![(OperationIndex(1), None)], Some(OperationIndex(3)));
        assert!(wanted.add([OperationIndex(3)]));
        assert_eq!(responses(&mut wanted, 3), [(1, None), (3, Some(3))]);
    }

    #[test]
    fn early_results_count_towards_the_limit() {
        let results = ExecutionResultCache::default();
        let longest = result(RESULT_BYTES_MAX);
        let early = (2..3_000).map(|index| (OperationIndex(index), Some(longest.clone())));
        results.finish(early.collect(), None);
        assert!(results.kept().bytes <= KEPT_BYTES_MAX);
        results.finish(Vec::new(), Some(OperationIndex(2_999)));
        assert!(results.kept().get(OperationIndex(2)).is_none());
        assert!(results.kept().get(OperationIndex(2_999)).is_some());
    }

    #[test]
    fn a_result_is_due_once_its_operation_is_executed() {
        let mut wanted = AwaitedExecutionResults::default();
        assert!(wanted.add([5, 2, 9].map(OperationIndex)));
        for (executed, expected) in [(1, &[][..]), (4, &[2]), (5, &[5]), (8, &[]), (20, &[9])] {
            let now: Vec<_> = wanted
                .take(OperationIndex(executed))
                .into_iter()
                .map(u64::from)
                .collect();
            assert_eq!(now, expected, "{executed}");
        }
        assert!(!wanted.add((0..=u64::try_from(AwaitedExecutionResults::MAX).unwrap()).map(OperationIndex)));
    }
}
