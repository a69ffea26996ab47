//! The operations that are neither executed nor dropped nor skipped, in a queue for each subject.
//!
//! A delivery *claims* the first operations of a queue, and no other delivery gets any of that queue until it has released them all. A queue
//! is *held* while its first operation is parked, or waits for room to be parked. The parked operations of a queue precede the others.
//! A queue is *paused* while a command that has changed it is not durable.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, HashMap, VecDeque};
use std::sync::Arc;

use raftlog_model::ids::OperationIndex;
use raftlog_planted::plant;
use raftlog_replicate_log::LogOperation;
use raftlog_time::MonotonicTime;

use super::config::{DeliveryBatchCapacity, DeliverySchedulerConfig};
use super::parking::{ParkedOperationMetadata, ParkedRetryStatus, ParkedState, SchedulerParkingChange};

/// Identifies a queue.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum DeliveryQueueKey {
    /// Empty for operations without a subject.
    Subject(Arc<str>),
    /// A held operation without a subject.
    Alone(OperationIndex),
}

/// A claimed operation. It has to be [released](SchedulerBacklog::release), even if it has left the backlog meanwhile.
#[derive(Debug)]
pub(super) struct ClaimedBacklogOperation {
    pub(super) key: DeliveryQueueKey,
    pub(super) operation: LogOperation,
}

/// The state of the first operation of a held queue.
#[derive(Debug, Clone, Default)]
pub(super) struct ParkedQueueHeadState {
    pub(super) status: ParkedRetryStatus,
    /// The attempts that count towards their limit.
    pub(super) counted: u64,
    /// The time of the next attempt, in the state `Retrying`.
    pub(super) due: MonotonicTime,
}

#[derive(Debug)]
struct DeliveryBacklogEntry {
    key: DeliveryQueueKey,
    weight: usize,
    /// Absent once the operation is parked: the store has it then.
    operation: Option<Box<LogOperation>>,
}

#[derive(Debug, Default)]
struct SubjectDeliveryQueue {
    /// Ascending. Empty only while there are claims or pauses.
    indexes: VecDeque<OperationIndex>,
    /// The number of claims that are not released yet. A reservation counts as one claim.
    claims: usize,
    pauses: usize,
    hold: Option<Box<ParkedQueueHeadState>>,
    listed: Option<DeliveryWaitListEntry>,
}

impl SubjectDeliveryQueue {
    fn is_free(&self) -> bool {
        self.claims == 0 && self.pauses == 0
    }
}

/// The list in which a free queue waits for a delivery, with its first operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DeliveryWaitListEntry {
    Ready(OperationIndex),
    Released(OperationIndex),
    Retry(MonotonicTime, OperationIndex),
}

#[derive(Debug, Default)]
struct DeliveryWaitLists {
    /// Queues that are not held.
    ready: BTreeSet<OperationIndex>,
    /// Held queues in the state `ReadIndexWaitPhase`: a command has asked for a retry, or the previous first operation has left the queue. The name
    /// has nothing to do with the release of a claim.
    released: BTreeSet<OperationIndex>,
    /// Held queues in the state `Retrying`.
    retries: BTreeSet<(MonotonicTime, OperationIndex)>,
}

impl DeliveryWaitLists {
    fn relist(&mut self, queue: &mut SubjectDeliveryQueue) {
        let is_free = queue.is_free();
        plant!(SubjectTwiceAtATime, let is_free = is_free || (queue.hold.is_none() && queue.pauses == 0));
        let first = queue.indexes.front().filter(|_| is_free);
        let listing = first.and_then(|&first| match &queue.hold {
            None => Some(DeliveryWaitListEntry::Ready(first)),
            Some(hold) => match hold.status.state {
                ParkedState::Waiting => Some(DeliveryWaitListEntry::Released(first)),
                ParkedState::Retrying => Some(DeliveryWaitListEntry::Retry(hold.due, first)),
                ParkedState::GivenUp => None,
            },
        });
        if listing == queue.listed {
            return;
        }
        match std::mem::replace(&mut queue.listed, listing) {
            Some(DeliveryWaitListEntry::Ready(first)) => self.ready.remove(&first),
            Some(DeliveryWaitListEntry::Released(first)) => self.released.remove(&first),
            Some(DeliveryWaitListEntry::Retry(due, first)) => self.retries.remove(&(due, first)),
            None => false,
        };
        match listing {
            Some(DeliveryWaitListEntry::Ready(first)) => self.ready.insert(first),
            Some(DeliveryWaitListEntry::Released(first)) => self.released.insert(first),
            Some(DeliveryWaitListEntry::Retry(due, first)) => self.retries.insert((due, first)),
            None => false,
        };
    }
}

#[derive(Debug, Default)]
pub(super) struct SchedulerBacklog {
    entries: BTreeMap<OperationIndex, DeliveryBacklogEntry>,
    /// Never iterated, so that runs are reproducible.
    queues: HashMap<DeliveryQueueKey, SubjectDeliveryQueue>,
    lists: DeliveryWaitLists,
    /// The operations of held queues that are not parked yet.
    to_park: BTreeSet<OperationIndex>,
    parked: usize,
    parked_bytes: usize,
    /// The sum of the pauses of all queues.
    pauses: usize,
    /// The number of queues that have ended so far.
    ended_queues: u64,
}

impl SchedulerBacklog {
    /// Begins with these parked operations, in ascending order.
    pub(super) fn new(parked: Vec<ParkedOperationMetadata>) -> Self {
        let mut backlog = Self::default();
        for entry in parked {
            let key = match entry.subject.as_str() {
                "" => DeliveryQueueKey::Alone(entry.index),
                subject => {
                    let key = backlog.key(subject);
                    plant!(ParkedOvertaken, let key = backlog.key(&format!("{subject}?")));
                    key
                }
            };
            backlog.parked += 1;
            backlog.parked_bytes += entry.weight;
            let queue = backlog.queues.entry(key.clone()).or_default();
            queue.indexes.push_back(entry.index);
            queue.hold.get_or_insert_with(|| {
                Box::new(ParkedQueueHeadState {
                    counted: entry.status.attempts,
                    status: entry.status,
                    due: MonotonicTime::default(),
                })
            });
            backlog.lists.relist(queue);
            let parked = DeliveryBacklogEntry {
                key,
                weight: entry.weight,
                operation: None,
            };
            backlog.entries.insert(entry.index, parked);
        }
        backlog
    }

    /// The key of a subject. If the subject has a queue, the key shares the text of that queue's key.
    fn key(&self, subject: &str) -> DeliveryQueueKey {
        let key = DeliveryQueueKey::Subject(subject.into());
        self.queues
            .get_key_value(&key)
            .map_or(key, |(known, _)| known.clone())
    }

    /// Adds an operation after all operations of its subject.
    pub(super) fn push(&mut self, operation: LogOperation) {
        let key = self.key(operation.subject());
        let index = operation.index;
        let queue = self.queues.entry(key.clone()).or_default();
        assert!(
            queue.indexes.back().is_none_or(|last| *last < index),
            "operation {index} is the last of its subject"
        );
        queue.indexes.push_back(index);
        if queue.hold.is_some() {
            self.to_park.insert(index);
        }
        self.lists.relist(queue);
        let entry = DeliveryBacklogEntry {
            key,
            weight: operation.weight(),
            operation: Some(Box::new(operation)),
        };
        self.entries.insert(index, entry);
    }

    /// Removes an operation. Returns its data, unless it was parked. If it was the first of a held queue, the next operation may be
    /// attempted, and the queue stays held only if that operation is parked.
    pub(super) fn remove(&mut self, index: OperationIndex) -> Option<Box<LogOperation>> {
        let entry = self
            .entries
            .remove(&index)
            .expect("the operation is in the backlog");
        if entry.operation.is_none() {
            self.parked -= 1;
            self.parked_bytes -= entry.weight;
        }
        self.to_park.remove(&index);
        let queue = self
            .queues
            .get_mut(&entry.key)
            .expect("an operation has its queue");
        let position = queue.indexes.binary_search(&index);
        queue
            .indexes
            .remove(position.expect("an operation is in its queue"));
        if position == Ok(0) && queue.hold.take().is_some() {
            if queue
                .indexes
                .front()
                .is_some_and(|next| !self.to_park.contains(next))
            {
                queue.hold = Some(Box::default());
            } else {
                for later in &queue.indexes {
                    self.to_park.remove(later);
                }
            }
        }
        self.update(&entry.key, |_| {});
        entry.operation
    }

    fn update(&mut self, key: &DeliveryQueueKey, change: impl FnOnce(&mut SubjectDeliveryQueue)) {
        let queue = self
            .queues
            .get_mut(key)
            .expect("operations, claims and pauses keep their queue");
        change(queue);
        self.lists.relist(queue);
        if queue.is_free() && queue.indexes.is_empty() {
            self.queues.remove(key);
            self.ended_queues += 1;
        }
    }

    pub(super) fn release(&mut self, key: &DeliveryQueueKey) {
        self.update(key, |queue| queue.claims -= 1);
    }

    /// Pauses the queue with this operation, also for operations that join it later, until it is [unpaused](SchedulerBacklog::unpause).
    pub(super) fn pause(&mut self, index: OperationIndex) -> DeliveryQueueKey {
        let key = self.entries[&index].key.clone();
        self.update(&key, |queue| queue.pauses += 1);
        self.pauses += 1;
        key
    }

    pub(super) fn unpause(&mut self, key: &DeliveryQueueKey) {
        self.update(key, |queue| queue.pauses -= 1);
        self.pauses -= 1;
    }

    /// Whether the operation is in the backlog, and its queue is not paused.
    pub(super) fn may_attempt(&self, index: OperationIndex) -> bool {
        let entry = self.entries.get(&index);
        entry.is_some_and(|entry| self.pauses == 0 || self.queues[&entry.key].pauses == 0)
    }

    /// Claims the oldest operations of queues that are ready, and of at most `queues_max` of them, in log order.
    pub(super) fn claim_ready(
        &mut self,
        mut capacity: DeliveryBatchCapacity,
        mut queues_max: usize,
    ) -> Vec<ClaimedBacklogOperation> {
        let mut claims = Vec::new();
        // The next operation of each queue that is in the batch.
        let mut later: BinaryHeap<Reverse<OperationIndex>> = BinaryHeap::new();
        while !capacity.is_full() {
            let first = self.first_ready().filter(|_| queues_max > 0);
            let next = later.peek().map(|next| next.0);
            let Some(index) = first.into_iter().chain(next).min() else {
                break;
            };
            let entry = &self.entries[&index];
            let operation = entry.operation.as_deref().expect("a ready queue is not parked");
            if !capacity.take(operation) {
                break;
            }
            if next == Some(index) {
                later.pop();
            } else {
                queues_max -= 1;
            }
            let queue = self
                .queues
                .get_mut(&entry.key)
                .expect("an operation has its queue");
            queue.claims += 1;
            self.lists.relist(queue);
            if !capacity.is_full() {
                later.extend(queue.indexes.get(queue.claims).copied().map(Reverse));
            }
            claims.push(ClaimedBacklogOperation {
                key: entry.key.clone(),
                operation: operation.clone(),
            });
        }
        claims
    }

    /// Reserves the held queue that begins with `first`, until it is [released](SchedulerBacklog::release). Returns it with the parked operations among
    /// its first operations, which have to be loaded.
    pub(super) fn reserve(
        &mut self,
        first: OperationIndex,
        count: usize,
        bytes_max: usize,
    ) -> (DeliveryQueueKey, Vec<OperationIndex>) {
        let key = self.entries[&first].key.clone();
        self.update(&key, |queue| queue.claims += 1);
        let mut parked = Vec::new();
        let mut bytes = 0;
        for index in self.queues[&key].indexes.iter().take(count) {
            let entry = &self.entries[index];
            bytes += entry.weight;
            if entry.operation.is_some() || bytes > bytes_max && !parked.is_empty() {
                break;
            }
            parked.push(*index);
        }
        (key, parked)
    }

    /// Claims the first operations of a reserved queue, as far as their data are known. `loaded` is ascending.
    pub(super) fn claim_reserved(
        &mut self,
        key: &DeliveryQueueKey,
        loaded: &[LogOperation],
        mut capacity: DeliveryBatchCapacity,
    ) -> Vec<ClaimedBacklogOperation> {
        let data = |index: &OperationIndex| {
            self.entries[index].operation.as_deref().or_else(|| {
                let found = loaded.binary_search_by_key(index, |operation| operation.index);
                loaded.get(found.ok()?)
            })
        };
        let operations = self.queues[key].indexes.iter().map_while(data);
        let claims: Vec<_> = operations
            .take_while(|operation| capacity.take(operation))
            .map(|operation| ClaimedBacklogOperation {
                key: key.clone(),
                operation: operation.clone(),
            })
            .collect();
        self.update(key, |queue| queue.claims += claims.len());
        claims
    }

    /// Holds the queue that begins with `first`, or changes its hold. An operation without a subject gets a queue of its own.
    pub(super) fn hold(
        &mut self,
        first: OperationIndex,
        hold: ParkedQueueHeadState,
        changes: &mut Vec<SchedulerParkingChange>,
    ) {
        let entry = self
            .entries
            .get_mut(&first)
            .expect("the operation is in the backlog");
        if entry.operation.is_none() {
            changes.push(SchedulerParkingChange::Status {
                index: first,
                status: hold.status.clone(),
            });
        }
        if matches!(&entry.key, DeliveryQueueKey::Subject(subject) if subject.is_empty()) {
            let shared = std::mem::replace(&mut entry.key, DeliveryQueueKey::Alone(first));
            self.update(&shared, |queue| {
                assert_eq!(
                    queue.indexes.pop_front(),
                    Some(first),
                    "only the first operation fails"
                );
            });
            self.queues
                .entry(DeliveryQueueKey::Alone(first))
                .or_default()
                .indexes
                .push_back(first);
        }
        let queue = self.queues.get_mut(&self.entries[&first].key);
        let queue = queue.expect("an operation has its queue");
        assert_eq!(
            queue.indexes.front(),
            Some(&first),
            "only the first operation fails"
        );
        if queue.hold.replace(Box::new(hold)).is_none() {
            self.to_park.extend(&queue.indexes);
        }
        self.lists.relist(queue);
    }

    /// Parks the operations of held queues up to and including `end`, in log order, while there is room.
    pub(super) fn park_more(
        &mut self,
        end: OperationIndex,
        config: &DeliverySchedulerConfig,
        changes: &mut Vec<SchedulerParkingChange>,
    ) {
        while let Some(&index) = self.to_park.first().filter(|first| **first <= end) {
            let entry = self
                .entries
                .get_mut(&index)
                .expect("the operation is in the backlog");
            let fits = self.parked < config.parked_max
                && self.parked_bytes + entry.weight <= config.parked_bytes_max;
            plant!(ParkedMaxIgnored, let fits = true);
            if !fits {
                return;
            }
            self.to_park.pop_first();
            self.parked += 1;
            self.parked_bytes += entry.weight;
            let operation = *entry.operation.take().expect("the operation is not parked yet");
            let queue = &self.queues[&entry.key];
            let hold = queue
                .hold
                .as_ref()
                .filter(|_| queue.indexes.front() == Some(&index));
            let status = hold.map_or_default(|hold| hold.status.clone());
            changes.push(SchedulerParkingChange::Parked { operation, status });
        }
    }

    /// Whether operations up to `end` wait to be parked.
    pub(super) fn waits_for_room(&self, end: OperationIndex) -> bool {
        self.to_park.first().is_some_and(|first| *first <= end)
    }

    pub(super) fn contains(&self, index: OperationIndex) -> bool {
        self.entries.contains_key(&index)
    }

    pub(super) fn is_parked(&self, index: OperationIndex) -> bool {
        self.entries
            .get(&index)
            .is_some_and(|entry| entry.operation.is_none())
    }

    /// Whether the operation is in the backlog, and not parked.
    pub(super) fn is_open(&self, index: OperationIndex) -> bool {
        self.operation(index).is_some()
    }

    /// The data of an operation that is not parked.
    pub(super) fn operation(&self, index: OperationIndex) -> Option<&LogOperation> {
        self.entries.get(&index)?.operation.as_deref()
    }

    pub(super) fn is_in(&self, index: OperationIndex, key: &DeliveryQueueKey) -> bool {
        self.entries.get(&index).is_some_and(|entry| entry.key == *key)
    }

    /// The first operation and the hold of the queue with this operation, if that queue is held.
    pub(super) fn hold_of(&self, index: OperationIndex) -> Option<(OperationIndex, &ParkedQueueHeadState)> {
        let queue = &self.queues[&self.entries.get(&index)?.key];
        Some((*queue.indexes.front()?, queue.hold.as_deref()?))
    }

    pub(super) fn has_subject(&self, subject: &str) -> bool {
        self.queues
            .contains_key(&DeliveryQueueKey::Subject(subject.into()))
    }

    /// The operations of held queues, in log order: of all, or of those with this subject. It visits the whole backlog.
    pub(super) fn held(&self, subject: Option<&str>) -> Vec<OperationIndex> {
        let is_selected = |key: &DeliveryQueueKey| match key {
            DeliveryQueueKey::Subject(own) => subject.is_none_or(|subject| subject == &**own),
            DeliveryQueueKey::Alone(_) => subject.is_none_or(str::is_empty),
        };
        let entries = self.entries.iter();
        entries
            .filter(|(index, entry)| entry.operation.is_none() || self.to_park.contains(index))
            .filter(|(_, entry)| is_selected(&entry.key))
            .map(|(index, _)| *index)
            .collect()
    }

    pub(super) fn ended_queues(&self) -> u64 {
        self.ended_queues
    }

    pub(super) fn ready_queues(&self) -> usize {
        self.lists.ready.len()
    }

    pub(super) fn first_ready(&self) -> Option<OperationIndex> {
        self.lists.ready.first().copied()
    }

    pub(super) fn first_released(&self) -> Option<OperationIndex> {
        self.lists.released.first().copied()
    }

    pub(super) fn first_retry(&self) -> Option<(MonotonicTime, OperationIndex)> {
        self.lists.retries.first().copied()
    }
}
