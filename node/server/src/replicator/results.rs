//! Passes the results of operations from this node's replicator to the clients that wait for them.
//!
//! A client waits for a committed operation. The result is requested at once, and the replicator responds when it has executed the
//! operation, so that the node does not need to poll. If the stream to the replicator breaks, the node requests all outstanding results
//! again on the next stream.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use raftlog_model::ids::OperationIndex;
use raftlog_proto::v1::ExecutionOutcomes;
use raftlog_replicate_log::NotExecutedReason;
use tokio::sync::{Notify, oneshot};

use crate::telemetry::metrics::UnsignedGauge;

/// Maximum number of clients that wait at the same time.
pub(crate) const WAITING_MAX: usize = 1 << 15;
/// Maximum number of outstanding results: the replicator accepts no more requests on a stream.
const OUTSTANDING_MAX: usize = 1 << 16;
/// Maximum number of results that a message requests.
const REQUESTED_MAX: usize = 4_096;

type ExecutionOutcomeSender = oneshot::Sender<OperationExecutionOutcome>;

/// The outcome of an operation that the replicator is done with.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct OperationExecutionOutcome {
    /// `None` without a known result.
    pub(crate) result: Option<Bytes>,
    /// Whether the operation was skipped instead of executed; `None` if that is unknown.
    pub(crate) skipped: Option<bool>,
    /// Why the operation was not executed; `None` if it was.
    pub(crate) not_executed: Option<NotExecutedReason>,
}

/// The clients that wait for results. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct ExecutionResultWaiters {
    waiting: Arc<Mutex<ResultWaitersState>>,
    /// Notified when there are results to request.
    wanted: Arc<Notify>,
    count: UnsignedGauge,
}

#[derive(Debug, Default)]
struct ResultWaitersState {
    /// The waiting clients of each outstanding result. The list is empty if all clients of a requested result have cancelled.
    senders: BTreeMap<OperationIndex, Vec<ExecutionOutcomeSender>>,
    /// Number of waiting clients.
    count: usize,
    /// Results that are not requested yet on the current stream.
    unrequested: BTreeSet<OperationIndex>,
    /// The replicator has reported its executor on the current stream. That shows that it has accepted the stream, and takes requests.
    takes_requests: bool,
    /// The outcomes that the replicator has reported last on the current stream, which it does before it reports their operations as executed.
    outcomes: Option<Arc<ExecutionOutcomes>>,
}

impl ResultWaitersState {
    fn add(&mut self, index: OperationIndex, response: ExecutionOutcomeSender) -> bool {
        if self.count >= WAITING_MAX {
            self.remove_disconnected_clients();
        }
        if self.count >= WAITING_MAX {
            return false;
        }
        let outstanding = self.senders.len();
        match self.senders.entry(index) {
            Entry::Occupied(mut responses) => responses.get_mut().push(response),
            Entry::Vacant(_) if outstanding >= OUTSTANDING_MAX => return false,
            Entry::Vacant(vacant) => {
                vacant.insert(vec![response]);
                self.unrequested.insert(index);
            }
        }
        self.count += 1;
        true
    }

    fn remove_disconnected_clients(&mut self) {
        let unrequested = &self.unrequested;
        self.senders.retain(|index, responses| {
            responses.retain(|response| !response.is_closed());
            !responses.is_empty() || !unrequested.contains(index)
        });
        self.count = self.senders.values().map(Vec::len).sum();
        let responses = &self.senders;
        self.unrequested.retain(|index| responses.contains_key(index));
    }

    fn take(&mut self, index: OperationIndex) -> Vec<ExecutionOutcomeSender> {
        self.unrequested.remove(&index);
        let responses = self.senders.remove(&index).unwrap_or_default();
        self.count -= responses.len();
        responses
    }
}

impl ExecutionResultWaiters {
    pub(crate) fn new(count: UnsignedGauge) -> Self {
        Self {
            waiting: Arc::default(),
            wanted: Arc::default(),
            count,
        }
    }

    fn waiting(&self) -> MutexGuard<'_, ResultWaitersState> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn publish(&self, waiting: &ResultWaitersState) {
        self.count.set(waiting.count as u64);
    }

    /// Waits for the result of a committed operation. Returns `None` if too many clients wait.
    pub(crate) fn wait_for(
        &self,
        index: OperationIndex,
    ) -> Option<oneshot::Receiver<OperationExecutionOutcome>> {
        let (response, result) = oneshot::channel();
        let mut waiting = self.waiting();
        let accepted = waiting.add(index, response);
        self.publish(&waiting);
        if waiting.takes_requests {
            self.wanted.notify_one();
        }
        accepted.then_some(result)
    }

    /// A new stream to the replicator is open.
    pub(crate) fn stream_opened(&self) {
        let mut waiting = self.waiting();
        waiting.takes_requests = false;
        waiting.outcomes = None;
        waiting.unrequested = waiting.senders.keys().copied().collect();
        waiting.remove_disconnected_clients();
        self.publish(&waiting);
    }

    /// The replicator has reported the status of its executor, with these outcomes.
    pub(crate) fn executor_reported(&self, outcomes: Option<ExecutionOutcomes>) {
        let mut waiting = self.waiting();
        waiting.outcomes = outcomes.map(Arc::new);
        waiting.takes_requests = true;
        self.wanted.notify_one();
    }

    /// The outcomes of the operations that the replicator has reported as executed.
    pub(crate) fn outcomes(&self) -> Option<Arc<ExecutionOutcomes>> {
        self.waiting().outcomes.clone()
    }

    /// Whether the replicator parks operations.
    pub(crate) fn may_park(&self) -> bool {
        self.waiting()
            .outcomes
            .as_ref()
            .is_some_and(|outcomes| outcomes.may_park)
    }

    /// Waits until there may be results to request.
    pub(crate) async fn wanted(&self) {
        self.wanted.notified().await;
    }

    /// The operations whose results the next message requests; the rest follows in later messages.
    pub(crate) fn take_unrequested(&self) -> Vec<OperationIndex> {
        let mut waiting = self.waiting();
        if !waiting.takes_requests {
            return Vec::new();
        }
        let mut requested = std::mem::take(&mut waiting.unrequested);
        if let Some(&rest) = requested.iter().nth(REQUESTED_MAX) {
            waiting.unrequested = requested.split_off(&rest);
            self.wanted.notify_one();
        }
        requested.into_iter().collect()
    }

    /// Passes the result of an operation to the clients that wait for it.
    pub(crate) fn complete(&self, index: OperationIndex, outcome: &OperationExecutionOutcome) {
        let mut waiting = self.waiting();
        let responses = waiting.take(index);
        self.publish(&waiting);
        drop(waiting);
        for response in responses {
            // The client may have cancelled its request.
            let _ = response.send(outcome.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;

    fn results() -> ExecutionResultWaiters {
        ExecutionResultWaiters::new(UnsignedGauge::default())
    }

    #[test]
    fn result_is_requested_once_per_stream_and_passed_to_all_clients() {
        let results = results();
        let mut first = results.wait_for(OperationIndex(5)).unwrap();
        results.stream_opened();
        assert!(
            results.take_unrequested().is_empty(),
            "the replicator has not accepted the stream yet"
        );
        results.executor_reported(None);
        let mut second = results.wait_for(OperationIndex(5)).unwrap();
        let mut third = results.wait_for(OperationIndex(3)).unwrap();
        assert_eq!(results.take_unrequested(), [OperationIndex(3), OperationIndex(5)]);
        assert!(results.take_unrequested().is_empty());
        assert_eq!(
            first.try_recv(),
            Err(TryRecvError::Empty),
            "the result has not arrived yet"
        );
        let done = OperationExecutionOutcome {
            result: Some("done".into()),
            skipped: Some(false),
            not_executed: None,
        };
        results.complete(OperationIndex(5), &done);
        results.complete(OperationIndex(4), &OperationExecutionOutcome::default());
        for result in [&mut first, &mut second] {
            assert_eq!(result.try_recv(), Ok(done.clone()));
        }
        // Outstanding results are requested again on the next stream.
        results.stream_opened();
        results.executor_reported(None);
        assert_eq!(results.take_unrequested(), [OperationIndex(3)]);
        results.complete(OperationIndex(3), &OperationExecutionOutcome::default());
        assert_eq!(third.try_recv(), Ok(OperationExecutionOutcome::default()));
        assert_eq!(results.count.get(), 0);
    }

    #[test]
    fn number_of_waiting_clients_is_limited_and_disconnected_clients_free_space() {
        let results = results();
        results.stream_opened();
        results.executor_reported(None);
        let last = OperationIndex(u64::try_from(WAITING_MAX).unwrap());
        let mut waiting: Vec<_> = (1..=last.0)
            .map(|index| results.wait_for(OperationIndex(index)).unwrap())
            .collect();
        assert!(results.wait_for(OperationIndex(1)).is_none());
        assert_eq!(
            results.take_unrequested().len(),
            REQUESTED_MAX,
            "a message requests a limited number of results"
        );
        waiting.truncate(10);
        assert!(results.wait_for(last).is_some());
        assert_eq!(results.count.get(), 11);
    }

    /// The replicator closes a stream with too many outstanding requests, and everything in progress on it is lost.
    #[test]
    fn requested_results_count_towards_the_limit_after_their_clients_disconnect() {
        let results = results();
        results.stream_opened();
        results.executor_reported(None);
        let most = OperationIndex(u64::try_from(OUTSTANDING_MAX).unwrap());
        let mut requested = 0;
        for index in 1..=most.0 {
            // The client disconnects at once.
            assert!(results.wait_for(OperationIndex(index)).is_some(), "{index}");
            requested += results.take_unrequested().len();
        }
        assert_eq!(requested, OUTSTANDING_MAX);
        assert!(results.wait_for(most + 1).is_none());
        assert!(
            results.wait_for(most).is_some(),
            "that result is already requested"
        );
        assert!(results.take_unrequested().is_empty());
        results.complete(OperationIndex(1), &OperationExecutionOutcome::default());
        let mut waiting = results.wait_for(most + 1).unwrap();
        assert_eq!(results.take_unrequested(), [most + 1]);
        // A new stream requests only the results for which clients still wait.
        results.stream_opened();
        results.executor_reported(None);
        assert_eq!(results.take_unrequested(), [most + 1]);
        results.complete(most + 1, &OperationExecutionOutcome::default());
        assert_eq!(waiting.try_recv(), Ok(OperationExecutionOutcome::default()));
        assert_eq!(results.count.get(), 0);
    }
}
