//! A **bulk change** may concern every queue. In a large table, it is applied in steps, so that deliveries go on meanwhile.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use raftlog_model::ids::OperationIndex;
use raftlog_proto::v1::RetryQueuesRequest;
use raftlog_replicate_log::erasure::ErasureSelection;
use raftlog_time::MonotonicTime;

use super::queues::ActiveDeliveryQueueTable;

const STEP_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug, Clone)]
pub(crate) enum BulkQueueChange {
    /// The command with this number retries all queues. It is not committed before its last step.
    Retry(u64, Arc<RetryQueuesRequest>),
    /// The erasures up to this index.
    Erasures(OperationIndex, Arc<[ErasureSelection]>),
}

pub(crate) struct BulkChangeStep {
    pub(crate) change: BulkQueueChange,
    /// Their queues may be active, dormant or closed.
    pub(crate) subjects: Vec<Arc<str>>,
    pub(crate) is_last: bool,
}

#[derive(Debug, Default)]
pub(crate) struct PendingBulkChanges {
    /// Only the first is in progress. At most one has erasures, and each of the others has a call that waits for its commit.
    changes: VecDeque<BulkQueueChange>,
    next_step: MonotonicTime,
}

impl PendingBulkChanges {
    pub(crate) fn push(&mut self, change: BulkQueueChange) {
        self.changes.push_back(change);
    }

    pub(crate) fn has_command(&self) -> bool {
        self.changes
            .iter()
            .any(|change| matches!(change, BulkQueueChange::Retry(..)))
    }

    pub(crate) fn has_erasures(&self) -> bool {
        self.changes
            .iter()
            .any(|change| matches!(change, BulkQueueChange::Erasures(..)))
    }

    pub(crate) fn deadline(&self) -> Option<MonotonicTime> {
        self.changes.front().map(|_| self.next_step)
    }

    /// Takes a step of about `rows` dormant queues, if one is due. The first step of a change also has the active queues.
    pub(crate) fn take_step(
        &mut self,
        now: MonotonicTime,
        queues: &mut ActiveDeliveryQueueTable,
        rows: usize,
    ) -> Option<BulkChangeStep> {
        let change = self.changes.front().filter(|_| now >= self.next_step)?.clone();
        self.next_step = now + STEP_INTERVAL;
        let mut subjects = Vec::new();
        if !queues.dormant.is_walking() {
            queues.dormant.begin_walk();
            subjects.extend(queues.select(|_, _| true));
        }
        subjects.extend(queues.dormant.continue_walk(rows));
        subjects.sort_unstable();
        subjects.dedup();
        let is_last = !queues.dormant.is_walking();
        if is_last {
            self.changes.pop_front();
        }
        Some(BulkChangeStep {
            change,
            subjects,
            is_last,
        })
    }
}
