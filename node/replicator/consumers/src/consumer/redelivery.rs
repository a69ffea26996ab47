//! The [command](super::commands) that delivers the operations of one subject again. By the invariant, an open queue with a lower next
//! index is all that it takes.

use std::sync::Arc;

use raftlog_planted::plant;
use raftlog_proto::v1;
use raftlog_raft::ids::OperationIndex;
use raftlog_time::{MonotonicTime, UnixMicros};

use super::Consumer;
use super::queue::{OpenQueue, OpenQueueState};
use crate::api::{ConsumerRejection, require};
use crate::settings::DeliveryOrder;
use crate::{ConsumerContext, filter};

impl Consumer {
    /// Returns the number of queues that have changed, which is 0 or 1.
    pub(crate) fn redeliver(
        &mut self,
        now: MonotonicTime,
        command: u64,
        request: &v1::RedeliverRequest,
        context: &ConsumerContext,
    ) -> Result<u32, ConsumerRejection> {
        self.check_redelivery(request)?;
        let subject: Arc<str> = request.subject.as_str().into();
        let from = OperationIndex(request.from_index);
        let held = OpenQueueState::Held { command };
        let open = self.queues.all().get(&subject);
        plant!(RedeliveryIgnoresLease if open.is_some_and(|it| from >= it.next), return Ok(0));
        match open {
            None if self.queues.has_room_for(&subject, context.limits.queues_max) => {
                let mut queue = OpenQueue::new(held, from, UnixMicros::default(), self.read_ahead.position());
                queue.is_unserved = self.is_unserved(&subject);
                self.queues.open(&subject, queue);
            }
            None => return Err(ConsumerRejection::TooManyQueues(self.name.to_string())),
            Some(queue) if from >= queue.next && !is_in_lease(queue, from) => return Ok(0),
            Some(_) => {
                self.account_retries(now, context);
                self.queues.edit(&subject, |queue| rewind_to(queue, from, held));
                // A running lease may end before the command is committed.
                self.hold(command);
            }
        }
        self.pending_count = None;
        Ok(self.record_queue_command(now, &[subject]))
    }

    fn check_redelivery(&self, request: &v1::RedeliverRequest) -> Result<(), ConsumerRejection> {
        let name = &self.name;
        let from = request.from_index;
        let position = self.read_ahead.position();
        filter::check_queue_name(&request.subject)?;
        require(from > 0, "from is the index of an operation, and at least 1")?;
        require(
            self.settings.order == DeliveryOrder::Subject,
            &format!(
                "consumer {name} has the order log, so one subject cannot come again alone: 'raftctl consumer reset {name} --start {from}' \
                 repeats all of them"
            ),
        )?;
        require(
            filter::matches(&self.settings.filter, &request.subject),
            &format!(
                "the subject is outside the filter of consumer {name}: see 'raftctl consumer show {name}'"
            ),
        )?;
        require(
            from <= position.0,
            &format!(
                "from {from} is beyond the position of consumer {name}, {position}, and later operations come anyway: give a lower index"
            ),
        )
    }
}

/// Whether a worker could still acknowledge an operation from this index on.
fn is_in_lease(queue: &OpenQueue, from: OperationIndex) -> bool {
    let last = queue.lease.as_ref().and_then(|lease| lease.operations.back());
    last.is_some_and(|(index, _)| *index >= from)
}

/// Makes sure that the operations from this index on come after the queue's lease, however its worker responds.
fn rewind_to(queue: &mut OpenQueue, from: OperationIndex, held: OpenQueueState) {
    if from <= queue.next {
        queue.empty_lease();
    } else if let Some(lease) = &mut queue.lease {
        lease.operations.retain(|(index, _)| *index < from);
    }
    if from < queue.next {
        queue.next = from;
        queue.time = UnixMicros::default();
        queue.retained_from = None;
        // The failures were those of a later operation.
        queue.clear_failures();
        if !queue.is_leased() {
            queue.state = held;
        }
    }
    queue.rewind();
}
