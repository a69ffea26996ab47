//! Waits until the replicator is done with the operations of a stream.
//!
//! Usually the executed index shows that. But an executor that works on several subjects at a time can be done with an operation *early*,
//! while an operation of another subject blocks the executed index. The stream then requests the outcome of each operation.

use std::collections::BTreeMap;
use std::time::Duration;

use raftlog_model::ids::OperationIndex;
use tonic::Status;

use super::runs::OrderedAppendStreamResults;
use crate::grpc::operations::OperationsService;

/// The stream waits this long for the executed index before it asks for outcomes. The index usually arrives in time, and is far cheaper.
const INDEX_WAIT: Duration = Duration::from_millis(50);
/// A stream asks for this many outcomes at a time, so that it leaves slots for other clients.
const AWAITED_MAX: usize = 256;

/// For each operation, whether it was skipped; `None` if that is unknown.
pub(super) type SkippedByIndex = BTreeMap<u64, Option<bool>>;

impl OperationsService {
    /// Waits until the replicator is done with the operations. Returns their outcomes if the executed index has not reached them by then.
    pub(super) async fn wait_until_done(
        &self,
        ready: &OrderedAppendStreamResults,
    ) -> Result<Option<SkippedByIndex>, Status> {
        tokio::select! {
            biased;
            executed = self.wait_until_executed(ready.highest) => executed.map(|()| None),
            Some(skipped) = self.done_early(ready) => Ok(Some(skipped)),
        }
    }

    /// Asks for the outcome of each operation. Returns `None` if too many clients wait for outcomes, and never returns if the executor
    /// works in log order.
    async fn done_early(&self, ready: &OrderedAppendStreamResults) -> Option<SkippedByIndex> {
        loop {
            tokio::time::sleep(INDEX_WAIT).await;
            // Only an executor that can be done early reports `completed_operations`.
            let executor = &self.core.published().replicator.executor;
            if executor
                .as_ref()
                .is_some_and(|executor| executor.completed_operations > 0)
            {
                break;
            }
        }
        let indexes: Vec<_> = ready.indexes().collect();
        let mut skipped = SkippedByIndex::new();
        for indexes in indexes.chunks(AWAITED_MAX) {
            let awaited = indexes
                .iter()
                .map(|index| self.results.wait_for(OperationIndex(*index)));
            for (index, outcome) in indexes.iter().zip(awaited.collect::<Option<Vec<_>>>()?) {
                skipped.insert(*index, outcome.await.ok()?.skipped);
            }
        }
        Some(skipped)
    }
}
