//! Results of operations, for clients that wait for them: kept in memory by operation index, at most 64 KiB
//! each and 64 MiB in all, and dropped oldest first. A restarted replicator has none, as it does not execute
//! operations again for their results.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use raftlog_proto::RESULT_BYTES_MAX;
use raftlog_proto::v1::ExecutionOutcomes;
use raftlog_raft::ids::OperationIndex;
use replicate_log::OperationResult;

/// Bytes of all results together.
const KEPT_BYTES_MAX: usize = 64 << 20;
/// Bytes of results in one message.
const MESSAGE_BYTES: usize = 1 << 20;
/// Approximate size of a result without its bytes.
const FIXED_BYTES: usize = 64;

/// Clones share the same results.
#[derive(Debug, Clone, Default)]
pub(in crate::runtime) struct Results {
    kept: Arc<Mutex<RecentResults>>,
    metrics: Metrics,
}

raftlog_metrics::declare! {
    struct Metrics {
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
struct RecentResults {
    results: VecDeque<(OperationIndex, Bytes)>,
    bytes: usize,
}

impl RecentResults {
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

impl Results {
    fn kept(&self) -> MutexGuard<'_, RecentResults> {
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
        let bytes = i64::try_from(kept.bytes).unwrap_or(i64::MAX);
        self.metrics.bytes.set(bytes);
    }

    /// Responses to the requests in `wanted` for operations up to `executed`, in messages of a bounded size.
    pub(in crate::runtime) fn answers(
        &self,
        wanted: &mut Wanted,
        executed: OperationIndex,
        outcomes: &ExecutionOutcomes,
    ) -> Vec<Vec<OperationResult>> {
        let due = wanted.take(executed);
        if due.is_empty() {
            return Vec::new();
        }
        let kept = self.kept();
        let (mut messages, mut message, mut bytes) = (Vec::new(), Vec::new(), 0);
        for index in due {
            let result = kept.get(index);
            let result_bytes = result.as_ref().map_or(0, Bytes::len);
            bytes += result_bytes + FIXED_BYTES;
            if bytes > MESSAGE_BYTES && !message.is_empty() {
                messages.push(std::mem::take(&mut message));
                bytes = result_bytes + FIXED_BYTES;
            }
            let skipped = outcomes.is_skipped(index.0);
            message.push(OperationResult {
                index,
                result,
                skipped,
            });
        }
        messages.push(message);
        messages
    }

    pub(in crate::runtime) fn register(&self, registry: &mut Registry) {
        self.metrics.register(registry);
    }
}

/// Results that a node waits for on its stream.
#[derive(Debug, Default)]
pub(in crate::runtime) struct Wanted {
    indexes: BTreeSet<OperationIndex>,
}

impl Wanted {
    /// The most results that a stream may wait for. A node that asks for more is at fault.
    pub(super) const MAX: usize = 1 << 16;

    /// Returns whether the limit still holds.
    pub(in crate::runtime) fn add(&mut self, indexes: impl IntoIterator<Item = OperationIndex>) -> bool {
        self.indexes.extend(indexes);
        self.indexes.len() <= Self::MAX
    }

    pub(in crate::runtime) fn len(&self) -> usize {
        self.indexes.len()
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
        let results = Results::default();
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
        let results = Results::default();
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
    fn a_result_is_due_once_its_operation_is_executed() {
        let mut wanted = Wanted::default();
        assert!(wanted.add([5, 2, 9].map(OperationIndex)));
        for (executed, expected) in [(1, &[][..]), (4, &[2]), (5, &[5]), (8, &[]), (20, &[9])] {
            let now: Vec<_> = wanted
                .take(OperationIndex(executed))
                .into_iter()
                .map(u64::from)
                .collect();
            assert_eq!(now, expected, "{executed}");
        }
        assert!(!wanted.add((0..=u64::try_from(Wanted::MAX).unwrap()).map(OperationIndex)));
    }
}
