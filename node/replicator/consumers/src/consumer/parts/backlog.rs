//! The operations of a consumer that are not done: those in its open queues, and the matches after its position.
//!
//! The position **passes** a match by handing it to its queue, which caches it if the [budget](crate::consumer::budget) allows. A queue
//! reads the other operations again when it needs them, so a long or failing queue costs no memory. With
//! [groups](super::groups), a match may pass through the backlog of its group on the way.

use std::sync::Arc;

use raftlog_consumer_model::calls::ConsumerRejection;
use raftlog_consumer_model::filter;
use raftlog_consumer_model::settings::{DeliveryOrder, ValidatedConsumerSettings};
use raftlog_model::ids::OperationIndex;
use raftlog_planted::plant;
use raftlog_proto::v1::{ConsumerFilter, LoggedOperation};
use raftlog_time::{MonotonicTime, UnixMicros};

use super::groups::GroupSlot;
use super::queue::{ActiveDeliveryQueueState, CachedOperation, OpenQueue};
use super::queues::{ActiveDeliveryQueueTable, DeliveryQueueSchedulingClass, QueueAllowance};
use super::read_ahead::ReadAheadBuffer;
use crate::ConsumerContext;
use crate::consumer::budget::{ONE_QUEUE_DIVISOR, PASSED_DIVISOR};
use crate::consumer::delay;
use crate::read::SurveyedGroup;

/// The position that passes a match to its queue.
#[derive(Debug, Clone, Copy)]
pub(crate) enum MatchSource {
    Consumer,
    /// That of the backlog of a group.
    Group(GroupSlot),
}

/// Where a match is kept when the position passes it.
#[derive(Debug, Clone, Copy)]
pub(crate) enum BacklogOperationPlacement {
    /// Its queue caches it, unless the queue lacks earlier operations.
    InCache,
    /// A refill has to read it again.
    OnlyInLog,
}

impl BacklogOperationPlacement {
    pub(crate) fn in_cache_if(caches: bool) -> Self {
        if caches { Self::InCache } else { Self::OnlyInLog }
    }
}

/// How the position treats a match that its queue would cache if the caches were not full.
#[derive(Debug, Clone, Copy)]
pub(crate) enum CacheFullPolicy {
    /// The position waits for room, which saves reading the match again.
    Wait,
    /// The position passes the match without caching it, because a pull needs a queue that comes after it.
    Pass,
}

/// Operations after the position that no member keeps.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RetentionGap {
    /// The members keep the operations from this index on.
    pub(crate) first_retained: OperationIndex,
    /// The next scan looks for the missing operations at this time.
    pub(crate) retry_at: MonotonicTime,
}

/// Keeps the [invariant of consumers](crate): only [`Self::pass`], [`Self::pass_to_groups`] and [`Self::pass_surveyed`] move a position
/// past a match, and they hand it to its queue, or to the backlog of its group.
#[derive(Debug)]
pub(crate) struct DeliveryBacklog {
    /// The order of a consumer never changes.
    order: DeliveryOrder,
    /// The matches after the position, which also determine the position.
    pub(crate) read_ahead: ReadAheadBuffer,
    pub(crate) queues: ActiveDeliveryQueueTable,
    /// The filters of the present workers at the last review. Empty if there is no worker, or one that takes everything.
    served_filters: Vec<Arc<ConsumerFilter>>,
    /// A pull, a status or a checkpoint needs to know the matches up to and including this committed index. A scan whose first index is
    /// above it has no end, and waits for a match.
    wanted_through: OperationIndex,
    /// Set if the last scan found that its operations are gone.
    gap: Option<RetentionGap>,
    /// The position has passed a match since the last checkpoint.
    has_passed_match: bool,
}

impl DeliveryBacklog {
    pub(crate) fn new(
        settings: &ValidatedConsumerSettings,
        position: OperationIndex,
        queues_max: usize,
    ) -> Self {
        let mut queues = ActiveDeliveryQueueTable::default();
        if let Some(grouping) = &settings.grouping {
            queues.configure_groups(grouping);
        }
        queues.allowance = QueueAllowance {
            queues_max,
            places: 0,
        };
        Self {
            order: settings.order,
            read_ahead: ReadAheadBuffer::after(position),
            queues,
            served_filters: Vec::new(),
            wanted_through: OperationIndex(0),
            gap: None,
            has_passed_match: false,
        }
    }

    pub(crate) fn position(&self) -> OperationIndex {
        self.read_ahead.position()
    }

    /// The position for the operations of a subject: that of its group if this has a backlog, and otherwise the consumer's.
    pub(crate) fn position_of(&self, subject: &str) -> OperationIndex {
        let backlog = self.queues.groups.backlog_of_subject(subject);
        backlog.map_or(self.position(), |backlog| backlog.next() - 1)
    }

    pub(crate) fn has_groups(&self) -> bool {
        self.queues.groups.grouping().is_some()
    }

    /// The matches after a position, as far as they are in memory.
    pub(crate) fn matches(&self, source: MatchSource) -> Option<&ReadAheadBuffer> {
        match source {
            MatchSource::Consumer => Some(&self.read_ahead),
            MatchSource::Group(slot) => Some(&self.queues.groups.backlog(slot)?.matches),
        }
    }

    /// The next match that a position can pass to its queue. No match overtakes the backlog of its group.
    pub(crate) fn first(&self, source: MatchSource) -> Option<&CachedOperation> {
        let first = self.matches(source)?.first()?;
        let overtakes = matches!(source, MatchSource::Consumer)
            && self.queues.groups.backlog_of_subject(&first.queue).is_some();
        plant!(MatchOvertakesGroup, let overtakes = false);
        (!overtakes).then_some(first)
    }

    pub(super) fn has_passed_match(&self) -> bool {
        self.has_passed_match
    }

    /// Notes that a checkpoint has taken all changes so far.
    pub(super) fn mark_stored(&mut self) {
        self.has_passed_match = false;
        self.queues.is_edited = false;
    }

    pub(crate) fn wanted_through(&self) -> OperationIndex {
        self.wanted_through
    }

    /// Has scans find the matches up to this committed index.
    pub(crate) fn want_through(&mut self, index: OperationIndex) {
        self.wanted_through = self.wanted_through.max(index);
    }

    /// Whether a scan may find further matches that are wanted and due.
    pub(crate) fn has_unscanned(&self) -> bool {
        self.read_ahead.lacks_due_through(self.wanted_through)
    }

    /// Takes the matches that a scan has found up to `through`.
    pub(crate) fn add_matches(
        &mut self,
        operations: Vec<LoggedOperation>,
        through: OperationIndex,
        due_through: UnixMicros,
        settings: &ValidatedConsumerSettings,
    ) {
        self.gap = None;
        self.read_ahead.extend(operations, through, due_through, settings);
    }

    pub(crate) fn gap(&self) -> Option<RetentionGap> {
        self.gap
    }

    pub(crate) fn note_gap(&mut self, gap: RetentionGap) {
        self.gap = Some(gap);
    }

    /// Forgets the results of all scans after the position.
    pub(crate) fn forget_scans(&mut self) {
        self.read_ahead = ReadAheadBuffer::after(self.position());
        self.gap = None;
    }

    /// Like [`Self::forget_scans`], and also forgets how far they were wanted.
    pub(crate) fn restart_scans(&mut self) {
        self.forget_scans();
        self.wanted_through = OperationIndex(0);
    }

    pub(crate) fn cached_bytes(&self) -> usize {
        self.read_ahead.bytes()
            + self.read_ahead.scheduled_bytes()
            + self.queues.cached_bytes()
            + self.queues.groups.cached_bytes()
    }

    /// Frees the operations that the consumer's position has passed.
    pub(crate) fn empty_caches(&mut self) {
        self.queues.groups.empty_caches();
        if self.queues.cached_bytes() > 0 {
            for subject in self.queues.select(|_, queue| !queue.cached.is_empty()) {
                self.queues.edit(&subject, OpenQueue::rewind);
            }
        }
    }

    /// Moves the position of a consumer with groups past all matches, unless one finds no room for the backlog of its group.
    pub(crate) fn pass_to_groups(&mut self, budget: usize) {
        loop {
            self.pass_open_queues(MatchSource::Consumer, budget, CacheFullPolicy::Pass);
            if self.has_too_many_groups() {
                return;
            }
            let Some(first) = self.read_ahead.pop() else {
                return;
            };
            self.has_passed_match = true;
            self.queues.groups.append(first);
        }
    }

    /// Whether all these groups have a backlog, or can get one.
    pub(crate) fn has_room_for_surveyed(&self, groups: &[SurveyedGroup]) -> bool {
        let names = groups.iter().map(|group| group.name.as_str());
        let new = names.filter(|name| self.queues.groups.backlog_of_subject(name).is_none());
        self.queues.has_room_for_backlogs(new)
    }

    /// Moves the position past the matches that a survey has found up to `through`. No earlier match may be left.
    pub(crate) fn pass_surveyed(&mut self, mut groups: Vec<SurveyedGroup>, through: OperationIndex) {
        self.gap = None;
        self.has_passed_match |= !groups.is_empty();
        let count = groups.iter().map(|group| group.count).sum();
        self.read_ahead.pass_unread(count, through);
        // New groups get their turns in the order of the log.
        groups.sort_unstable_by_key(|group| group.first);
        for group in &groups {
            self.queues.groups.append_unread(group);
        }
    }

    /// Whether the position waits because the group of the next match cannot get a backlog.
    pub(crate) fn has_too_many_groups(&self) -> bool {
        let subject = self.first(MatchSource::Consumer).map(|first| &*first.queue);
        let grouped = subject.zip(self.queues.groups.grouping());
        grouped.is_some_and(|(subject, grouping)| {
            !self.queues.has_room_for_backlogs([grouping.group_of(subject)])
        })
    }

    /// Whether scans may still find further groups up to this commit index.
    pub(crate) fn is_finding_groups(&self, commit: OperationIndex) -> bool {
        self.has_groups() && self.is_scanning_through(commit) && !self.has_too_many_groups()
    }

    /// Moves a position past the next matches for as long as their queues are open.
    pub(crate) fn pass_open_queues(
        &mut self,
        source: MatchSource,
        budget: usize,
        when_full: CacheFullPolicy,
    ) {
        while let Some(first) = self.first(source) {
            let Some(queue) = self.queues.get(&first.queue) else {
                if self.queues.dormant.get(&first.queue).is_none() {
                    return;
                }
                self.pass(source, BacklogOperationPlacement::OnlyInLog);
                continue;
            };
            let would_cache = queue.is_complete() && queue.is_healthy() && budget > 0;
            let is_long = queue.cached_bytes >= budget / ONE_QUEUE_DIVISOR;
            let is_full = self.queues.cached_bytes() >= budget / PASSED_DIVISOR;
            let waits = match self.order {
                DeliveryOrder::Subject => is_full && !is_long && matches!(when_full, CacheFullPolicy::Wait),
                // There is no other queue to find after the match.
                DeliveryOrder::Log => is_long,
            };
            if would_cache && waits {
                return;
            }
            let caches = would_cache && !is_long && !is_full;
            self.pass(source, BacklogOperationPlacement::in_cache_if(caches));
        }
    }

    /// Moves a position past one match of an open queue, even if the caches are full. Each lease does that, because refills can keep the
    /// caches full for long, and the subjects after that match would starve.
    pub(crate) fn pass_one(&mut self, source: MatchSource, budget: usize) {
        let first = self
            .first(source)
            .filter(|_| self.order == DeliveryOrder::Subject);
        if let Some(queue) = first.and_then(|first| self.queues.get(&first.queue)) {
            let has_room =
                queue.cached_bytes < budget / ONE_QUEUE_DIVISOR && self.queues.cached_bytes() < budget;
            let caches = queue.is_healthy() && has_room;
            self.pass(source, BacklogOperationPlacement::in_cache_if(caches));
        }
    }

    /// Moves a position past the next match, and opens its queue if necessary.
    pub(crate) fn pass(&mut self, source: MatchSource, keep: BacklogOperationPlacement) {
        let Some(first) = self.first(source) else {
            return;
        };
        let subject = Arc::clone(&first.queue);
        let index = first.index();
        let time = first.time();
        let was_open = self.queues.contains(&subject);
        // The queue comes first, because a group with neither a queue nor a backlog is removed.
        if !was_open {
            let mut queue = OpenQueue::new(self.queues.next_turn(), index, time, index - 1);
            queue.is_unserved = self.is_unserved(&subject);
            queue.depth.is_tracked = true;
            self.queues.open(&subject, queue);
        }
        let first = match source {
            MatchSource::Consumer => self.read_ahead.pop(),
            MatchSource::Group(slot) => {
                let popped = self.queues.groups.edit_backlog(slot, |backlog| {
                    backlog.feeds_open_queues = was_open;
                    backlog.pop()
                });
                popped.flatten()
            }
        };
        let first = first.expect("the source has a first match");
        self.has_passed_match = true;
        self.queues.edit(&subject, |queue| {
            if queue.is_complete() {
                match keep {
                    BacklogOperationPlacement::InCache if !queue.is_unserved => queue.push(first),
                    BacklogOperationPlacement::InCache | BacklogOperationPlacement::OnlyInLog => {
                        // The queue has no unread operation before this one, so its refill can begin here.
                        queue.read_through = index - 1;
                        queue.find_next();
                    }
                }
            }
            queue.last = index;
            queue.depth.count += 1;
        });
        if self.lacks_active_room(source) {
            self.queues.suspend_idle();
        }
    }

    /// Whether the queue of the next match could be opened if others became dormant.
    pub(crate) fn lacks_active_room(&self, source: MatchSource) -> bool {
        let lacks_room = |first: &CachedOperation| self.queues.lacks_active_room_for(&first.queue);
        self.first(source).is_some_and(lacks_room) && self.unopened_queue(source).is_some()
    }

    /// The queue of the next match, if this position has to open it. With groups, only their backlogs open queues.
    pub(crate) fn unopened_queue(&self, source: MatchSource) -> Option<&str> {
        if matches!(source, MatchSource::Consumer) && self.has_groups() {
            return None;
        }
        let queue = &*self.first(source)?.queue;
        (!self.queues.contains(queue)).then_some(queue)
    }

    /// Whether the next match belongs to a queue that is not open, and can be opened.
    pub(crate) fn can_open(&self, source: MatchSource) -> bool {
        let group = match source {
            MatchSource::Consumer => None,
            MatchSource::Group(slot) => self.queues.groups.get(slot),
        };
        self.unopened_queue(source)
            .is_some_and(|queue| self.queues.has_room_for(queue))
            && !group.is_some_and(|group| self.queues.is_crowded_by(group))
    }

    /// Whether a position waits because the queue of the next match cannot be opened.
    pub(crate) fn is_table_full(&self, source: MatchSource) -> bool {
        self.unopened_queue(source).is_some() && !self.can_open(source)
    }

    /// Whether a ready queue waits for a refill of its next operation, which need not have begun. Queues whose next operation is gone do
    /// not count.
    pub(crate) fn is_refilling(&self) -> bool {
        self.queues.count(&[
            DeliveryQueueSchedulingClass::Unread,
            DeliveryQueueSchedulingClass::UnreadRetry,
            DeliveryQueueSchedulingClass::Reading,
        ]) > 0
    }

    /// With the order `log`: the only queue, if a read has to tell whether the operation at which it has failed still matches.
    pub(crate) fn queue_to_check(&self) -> Option<&OpenQueue> {
        let queue = self.queues.get("")?;
        let has_operation = queue.next <= queue.last;
        (queue.is_unchecked && queue.has_failed() && !queue.is_leased() && has_operation).then_some(queue)
    }

    /// Whether reads may still bring operations up to this commit index.
    pub(crate) fn is_reading_through(&self, commit: OperationIndex) -> bool {
        self.is_refilling() || self.is_scanning_through(commit)
    }

    fn is_scanning_through(&self, commit: OperationIndex) -> bool {
        self.read_ahead.lacks_due_through(commit) && self.gap.is_none()
    }

    /// Returns the rejection for pulls if the position cannot move, because no member keeps the operations after it.
    pub(crate) fn out_of_range(&self) -> Option<ConsumerRejection> {
        let gap = self.gap.filter(|_| self.read_ahead.first().is_none())?;
        Some(ConsumerRejection::OutOfRange {
            from: self.read_ahead.scanned() + 1,
            first: gap.first_retained,
        })
    }

    /// Whether [`Self::release_due`] would find an operation, or one in a backlog may have become due.
    pub(crate) fn has_due(&self, settings: &ValidatedConsumerSettings, context: &ConsumerContext) -> bool {
        let due_through = delay::due_through(settings, context);
        let has_due_match = self
            .read_ahead
            .first_scheduled()
            .is_some_and(|(_, time)| time <= due_through);
        has_due_match
            || (!settings.delay.is_zero() && self.queues.groups.has_backlogs())
            || self
                .queues
                .due(DeliveryQueueSchedulingClass::Scheduled, due_through.0)
                .is_some()
    }

    /// Makes the operations that have become due available for leases.
    pub(crate) fn release_due(&mut self, settings: &ValidatedConsumerSettings, context: &ConsumerContext) {
        let due_through = delay::due_through(settings, context);
        self.read_ahead.release(due_through, settings);
        self.queues
            .release_due(DeliveryQueueSchedulingClass::Scheduled, due_through.0);
    }

    /// Has a queue that was chosen for a lease wait if its next operation is not due. Returns whether it waits.
    pub(crate) fn wait_if_scheduled(&mut self, subject: &Arc<str>, due_through: UnixMicros) -> bool {
        let first = self.queues.get(subject).and_then(|queue| queue.cached.front());
        let Some(time) = first
            .map(CachedOperation::time)
            .filter(|time| *time > due_through)
        else {
            return false;
        };
        self.queues.edit(subject, |queue| {
            queue.state = ActiveDeliveryQueueState::Scheduled { time };
            queue.rewind();
        });
        true
    }

    /// Takes the filters of the present workers, and marks the queues that they leave unserved. Returns whether the filters have changed.
    pub(crate) fn set_served_filters(&mut self, served: Vec<Arc<ConsumerFilter>>) -> bool {
        if served == self.served_filters {
            return false;
        }
        self.served_filters = served;
        let dormant = self
            .queues
            .select_dormant(|row| row.is_unserved != self.is_unserved(row.subject()));
        for subject in self.queues.select(|_, _| true).into_iter().chain(dormant) {
            let is_unserved = self.is_unserved(&subject);
            self.queues.edit(&subject, |queue| {
                if is_unserved && !queue.is_leased() {
                    queue.rewind();
                }
                queue.is_unserved = is_unserved;
            });
        }
        true
    }

    /// Whether workers are present, and none of them has the queue with this subject.
    pub(crate) fn is_unserved(&self, subject: &str) -> bool {
        self.order == DeliveryOrder::Subject
            && !self.served_filters.is_empty()
            && !self
                .served_filters
                .iter()
                .any(|own| filter::matches(own, subject))
    }

    /// Whether workers are present, and none of them has a subject of the group with this name.
    pub(crate) fn is_group_unserved(&self, name: &str) -> bool {
        let mut filters = self.served_filters.iter();
        !self.served_filters.is_empty() && !filters.any(|own| filter::overlaps_group(own, name))
    }

    /// The entries of the filter of which no present worker has any subject.
    pub(crate) fn unserved_entries(&self, settings: &ValidatedConsumerSettings) -> Option<ConsumerFilter> {
        if self.served_filters.is_empty() {
            return None;
        }
        filter::select_entries(&settings.filter, |entry| {
            let mut shared = self
                .served_filters
                .iter()
                .map(|own| filter::intersection(own, entry));
            shared.all(|shared| shared.is_none())
        })
    }
}
