//! The reads of a consumer that are in progress, and when the next may begin.

use std::num::NonZeroU32;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use raftlog_consumer_model::settings::ValidatedConsumerSettings;
use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::erasure::ERASE_SUBJECT;
use raftlog_time::MonotonicTime;

use super::refill_slots::RefillSlots;
use crate::consumer::budget::READ_BYTES_MAX;
use crate::effect::ConsumerEffect;
use crate::read::{
    ConsumerGeneration, ConsumerReadPurpose, ConsumerReadRequest, ConsumerReadResult, OperationSelection,
    SubjectSelection,
};
use crate::{AT_ONCE, ConsumerContext};

/// An inactive consumer waits this long after a scan that has found matches. Any consumer waits this long before it looks again for
/// operations that are gone.
pub(crate) const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// The wait after a read has failed.
const FAILURE_WAIT: Duration = Duration::from_millis(100);
/// A scan that waits for a match is replaced if the size that is wanted now differs from its own by more than this factor.
const SCAN_RESIZE_FACTOR: usize = 2;

/// All reads in progress are of the current generation. There is at most one scan, one read of erasures, and the refills that their
/// [slots](RefillSlots) permit.
#[derive(Debug)]
pub(crate) struct ConsumerReadState {
    consumer: Arc<str>,
    generation: ConsumerGeneration,
    scan: Option<ConsumerReadRequest>,
    /// The operations up to here have to be read, because their survey had no groups, or too many.
    unsurveyed_through: OperationIndex,
    /// An inactive consumer does not scan before this time.
    idle_until: MonotonicTime,
    /// After a failed read, no scan or refill begins before this time.
    failed_until: MonotonicTime,
    /// The first index of the last read that has met a damaged chunk, and when that was.
    damage: Option<(OperationIndex, MonotonicTime)>,
    pub(crate) of_queues: RefillSlots,
    pub(crate) of_backlogs: RefillSlots,
    is_reading_erasures: bool,
    /// The budget at the last poll.
    budget: usize,
}

impl ConsumerReadState {
    /// Begins a generation.
    pub(crate) fn new(consumer: Arc<str>, context: &mut ConsumerContext) -> Self {
        Self {
            consumer,
            generation: context.next_generation(),
            scan: None,
            unsurveyed_through: OperationIndex(0),
            idle_until: AT_ONCE,
            failed_until: AT_ONCE,
            damage: None,
            of_queues: RefillSlots::default(),
            of_backlogs: RefillSlots::default(),
            is_reading_erasures: false,
            budget: 0,
        }
    }

    /// Cancels the reads of a consumer that ends.
    pub(crate) fn cancel(&self, context: &mut ConsumerContext) {
        context.effects.push(ConsumerEffect::CancelReads(self.generation));
    }

    /// Cancels the reads, and begins the next generation.
    pub(crate) fn restart(&mut self, context: &mut ConsumerContext) {
        self.cancel(context);
        *self = Self::new(Arc::clone(&self.consumer), context);
    }

    /// Like [`Self::restart`], but keeps the budget.
    pub(crate) fn abandon(&mut self, context: &mut ConsumerContext) {
        let budget = self.budget;
        self.restart(context);
        self.budget = budget;
    }

    pub(crate) fn budget(&self) -> usize {
        self.budget
    }

    pub(crate) fn set_budget(&mut self, budget: usize) {
        self.budget = budget;
    }

    pub(crate) fn request(
        &self,
        purpose: ConsumerReadPurpose,
        selection: OperationSelection,
        from: OperationIndex,
        to: Option<OperationIndex>,
        bytes_max: usize,
    ) -> ConsumerReadRequest {
        assert!(to.is_none_or(|to| from <= to), "a read has a range");
        ConsumerReadRequest {
            consumer: Arc::clone(&self.consumer),
            generation: self.generation,
            purpose,
            selection,
            from,
            to,
            bytes_max: bytes_max.clamp(1, READ_BYTES_MAX),
            survey_depth: None,
        }
    }

    /// Whether a result will arrive for this read.
    pub(crate) fn awaits(&self, read: &ConsumerReadRequest) -> bool {
        read.generation == self.generation
    }

    /// Notes the result of any read of this generation.
    pub(crate) fn note_result(
        &mut self,
        now: MonotonicTime,
        read: &ConsumerReadRequest,
        found: &ConsumerReadResult,
    ) {
        self.note_damage(now, read, found);
        if matches!(found, ConsumerReadResult::Damaged | ConsumerReadResult::Failed) {
            self.failed_until = now + FAILURE_WAIT;
        }
        if let ConsumerReadResult::Operations { through, .. } | ConsumerReadResult::Survey { through, .. } =
            *found
        {
            assert!(
                read.from <= through && read.to.is_none_or(|to| through <= to),
                "a result is within its read"
            );
        }
    }

    fn note_damage(&mut self, now: MonotonicTime, read: &ConsumerReadRequest, found: &ConsumerReadResult) {
        match (&read.purpose, found) {
            // A count blocks no operation, and queues are refilled singly after a refill of all has failed.
            (
                ConsumerReadPurpose::Count(_)
                | ConsumerReadPurpose::CountDue(..)
                | ConsumerReadPurpose::CountShallow(_)
                | ConsumerReadPurpose::RefillAll
                | ConsumerReadPurpose::RefillAllBacklogs(_),
                _,
            ) => {}
            (_, ConsumerReadResult::Damaged) => self.damage = Some((read.from, now)),
            (
                _,
                ConsumerReadResult::Operations { .. } | ConsumerReadResult::Survey { groups: Some(_), .. },
            ) => {
                self.damage.take_if(|(from, _)| *from == read.from);
            }
            _ => {}
        }
    }

    /// Whether the consumer waits at a damaged chunk. A read that is still needed is repeated well within [`IDLE_INTERVAL`].
    pub(crate) fn is_blocked_by_damage(&self, now: MonotonicTime) -> bool {
        self.damage.is_some_and(|(_, met)| now < met + IDLE_INTERVAL)
    }

    /// Whether a read has just failed, so that no other may begin.
    pub(crate) fn is_backing_off(&self, now: MonotonicTime) -> bool {
        now < self.failed_until
    }

    /// The times at which a read may become possible.
    pub(crate) fn deadlines(&self) -> [MonotonicTime; 2] {
        [self.idle_until, self.failed_until]
    }

    /// Whether a scan is in progress that ends without waiting for a match.
    pub(crate) fn is_scanning(&self) -> bool {
        self.scan.as_ref().is_some_and(|scan| scan.to.is_some())
    }

    /// Whether an inactive consumer may scan.
    pub(crate) fn is_idle_scan_due(&self, now: MonotonicTime) -> bool {
        now >= self.idle_until
    }

    pub(crate) fn set_next_idle_scan(&mut self, time: MonotonicTime) {
        self.idle_until = time;
    }

    /// Begins a scan, unless a suitable one is in progress.
    pub(crate) fn begin_scan(
        &mut self,
        settings: &ValidatedConsumerSettings,
        from: OperationIndex,
        to: Option<OperationIndex>,
        bytes: usize,
        survey_depth: Option<NonZeroU32>,
        context: &mut ConsumerContext,
    ) {
        // A scan with an end is never replaced. A scan that waits for a match is replaced if one with an end is needed, or one with
        // another start or size. The size changes when workers come or go.
        let scan = self.scan.as_ref();
        let sizes = bytes / SCAN_RESIZE_FACTOR..=bytes * SCAN_RESIZE_FACTOR + 1;
        let is_new = scan.is_none_or(|scan| {
            scan.to.is_none() && (to.is_some() || scan.from != from || !sizes.contains(&scan.bytes_max))
        });
        if is_new {
            let read = ConsumerReadRequest {
                survey_depth: survey_depth.filter(|_| to.is_some() && from > self.unsurveyed_through),
                ..self.request(ConsumerReadPurpose::Scan, settings.selection(), from, to, bytes)
            };
            self.scan = Some(read.clone());
            context.effects.push(ConsumerEffect::Read(read));
        }
    }

    /// Has scans read the operations up to this index.
    pub(crate) fn forgo_surveys(&mut self, through: OperationIndex) {
        self.unsurveyed_through = through;
    }

    /// Returns false if the scan was replaced.
    pub(crate) fn end_scan(&mut self, read: &ConsumerReadRequest) -> bool {
        self.scan.take_if(|scan| scan == read).is_some()
    }

    /// Begins a read of `$erase` operations, or of the tombstones of one, unless such a read is in progress.
    pub(crate) fn begin_erasures(
        &mut self,
        purpose: ConsumerReadPurpose,
        range: RangeInclusive<OperationIndex>,
        context: &mut ConsumerContext,
    ) {
        if !self.is_reading_erasures {
            self.is_reading_erasures = true;
            let selection = SubjectSelection::Subject(ERASE_SUBJECT.into()).into();
            let read = self.request(
                purpose,
                selection,
                *range.start(),
                Some(*range.end()),
                READ_BYTES_MAX,
            );
            context.effects.push(ConsumerEffect::Read(read));
        }
    }

    pub(crate) fn end_erasures(&mut self) {
        self.is_reading_erasures = false;
    }
}
