//! Reads the operations of the backlogs of groups again, because they were not cached when the position passed them.
//!
//! If the operations of many groups are interleaved, one read with the consumer's filter serves all of them, and such reads sweep the log
//! from the backlog that is furthest behind. If that brings little, each backlog is read by the prefix of its group, and those
//! with the next turns first.

use std::sync::Arc;

use raftlog_consumer_model::grouping::SHALLOW_GROUP;
use raftlog_consumer_model::settings::ValidatedConsumerSettings;
use raftlog_model::ids::OperationIndex;
use raftlog_planted::plant;
use raftlog_time::MonotonicTime;

use crate::ConsumerContext;
use crate::consumer::Consumer;
use crate::consumer::budget::REFILL_ALL_DIVISOR;
use crate::consumer::parts::backlog::{DeliveryBacklog, RetentionGap};
use crate::consumer::parts::groups::{GroupBacklog, GroupBacklogList, GroupSlot};
use crate::consumer::parts::reads::{ConsumerReadState, IDLE_INTERVAL};
use crate::effect::ConsumerEffect;
use crate::read::{ConsumerReadPurpose, ConsumerReadRequest, ConsumerReadResult};

pub(crate) struct GroupRefillHandler<'a> {
    settings: &'a ValidatedConsumerSettings,
    backlog: &'a mut DeliveryBacklog,
    reads: &'a mut ConsumerReadState,
}

impl<'a> GroupRefillHandler<'a> {
    pub(crate) fn of(consumer: &'a mut Consumer) -> Self {
        Self {
            settings: &consumer.settings,
            backlog: &mut consumer.backlog,
            reads: &mut consumer.reads,
        }
    }

    /// Begins the refills that are needed. Pulls wait for those of the `awaited` groups.
    pub(crate) fn begin_reads(
        &mut self,
        now: MonotonicTime,
        awaited: &[Arc<str>],
        context: &mut ConsumerContext,
    ) {
        while let Some(read) = self.next_refill(now, awaited) {
            context.effects.push(ConsumerEffect::Read(read));
        }
    }

    /// Returns the next refill, if one may begin, and counts it as in progress.
    fn next_refill(&mut self, now: MonotonicTime, awaited: &[Arc<str>]) -> Option<ConsumerReadRequest> {
        let groups = &self.backlog.queues.groups;
        let slots = &self.reads.of_backlogs;
        let low = groups
            .first_low()
            .filter(|_| slots.may_refill() && groups.has_cache_room());
        if let Some(slot) = low.filter(|_| slots.may_refill_all()) {
            return self.refill_all(slot);
        }
        let wanted = slots
            .may_refill()
            .then(|| groups.next_to_refill())
            .flatten()
            .or(low);
        // The next two begin even if the caches are full. One at a time keeps the memory bounded, and a search for operations that are gone
        // may take long.
        let mut awaited = awaited.iter().filter_map(|name| groups.slot_of(name));
        let awaited = awaited.find(|slot| groups.backlog(*slot).is_some_and(GroupBacklog::awaits_refill));
        let awaited = awaited.filter(|_| !slots.has_refills() || wanted.is_some());
        let gone = groups.list(GroupBacklogList::Gone).first();
        let gone = gone.filter(|(retry_at, _)| *retry_at <= now.0 && !slots.has_refills());
        self.refill(awaited.or(gone.map(|(_, slot)| *slot)).or(wanted)?)
    }

    fn refill_all(&mut self, first: GroupSlot) -> Option<ConsumerReadRequest> {
        let (name, from) = self.mark_reading(first)?;
        self.reads.of_backlogs.begin_refill_all();
        Some(self.reads.request(
            ConsumerReadPurpose::RefillAllBacklogs(name),
            self.settings.selection(),
            from,
            Some(self.backlog.position()),
            self.reads.budget() / REFILL_ALL_DIVISOR,
        ))
    }

    fn refill(&mut self, slot: GroupSlot) -> Option<ConsumerReadRequest> {
        let (name, from) = self.mark_reading(slot)?;
        let groups = &self.backlog.queues.groups;
        let backlog = groups.backlog(slot)?;
        let bytes = if &*name == SHALLOW_GROUP {
            // Its result has the operations of other groups too.
            self.reads.budget() / REFILL_ALL_DIVISOR
        } else {
            groups.share_bytes().saturating_sub(backlog.matches.bytes())
        };
        let selection = self.settings.selection_of_group(&name);
        self.reads.of_backlogs.skip_refill_all();
        self.reads.of_backlogs.begin_refill();
        let purpose = ConsumerReadPurpose::RefillBacklog(name);
        Some(
            self.reads
                .request(purpose, selection, from, Some(backlog.last), bytes),
        )
    }

    /// Returns the name of the group, and the first unread index of its backlog.
    fn mark_reading(&mut self, slot: GroupSlot) -> Option<(Arc<str>, OperationIndex)> {
        let groups = &mut self.backlog.queues.groups;
        let from = groups.edit_backlog(slot, |backlog| {
            backlog.is_reading = true;
            backlog.matches.scanned() + 1
        })?;
        Some((Arc::clone(&groups.get(slot)?.name), from))
    }

    /// Returns the slot of the group, if its backlog continues at this index.
    fn end_reading(&mut self, name: &str, from: OperationIndex) -> Option<GroupSlot> {
        let groups = &mut self.backlog.queues.groups;
        let slot = groups.slot_of(name)?;
        let continues = groups.edit_backlog(slot, |backlog| {
            backlog.is_reading = false;
            backlog.matches.scanned() + 1 == from
        })?;
        plant!(GroupTakesOutdatedRead, let continues = true);
        continues.then_some(slot)
    }

    pub(crate) fn refilled(
        &mut self,
        now: MonotonicTime,
        name: &str,
        from: OperationIndex,
        found: ConsumerReadResult,
    ) {
        self.reads.of_backlogs.end_refill();
        let Some(slot) = self.end_reading(name, from) else {
            return;
        };
        match found {
            ConsumerReadResult::Operations { operations, through } => {
                let groups = &mut self.backlog.queues.groups;
                let bytes_max = groups.share_bytes();
                let is_own = |subject: &str| self.settings.group_of(subject) == Some(name);
                let own = operations.into_iter().filter(|it| is_own(&it.subject));
                groups.edit_backlog(slot, |backlog| backlog.refill(own, through, bytes_max));
            }
            ConsumerReadResult::Gone { first } => {
                let gap = RetentionGap {
                    first_retained: first,
                    retry_at: now + IDLE_INTERVAL,
                };
                self.backlog
                    .queues
                    .groups
                    .edit_backlog(slot, |backlog| backlog.gap = Some(gap));
            }
            ConsumerReadResult::Count(_)
            | ConsumerReadResult::Due { .. }
            | ConsumerReadResult::Survey { .. }
            | ConsumerReadResult::Damaged
            | ConsumerReadResult::Failed => {}
        }
    }

    /// Takes the result of a refill of all backlogs, which has begun at that of the group with this name.
    pub(crate) fn refilled_all(&mut self, name: &str, from: OperationIndex, found: ConsumerReadResult) {
        self.end_reading(name, from);
        let ConsumerReadResult::Operations { operations, through } = found else {
            self.reads.of_backlogs.end_refill_all(0, 0);
            return;
        };
        let count = operations.len();
        let used = self.backlog.queues.groups.sweep(from..=through, operations);
        self.reads.of_backlogs.end_refill_all(used, count);
    }
}
