//! The examination of one rule: a sequence of queries that finds its next cutoff, the consumer that holds it back, and the operations that
//! expire next. Consumers go on meanwhile, so the cutoff is [checked again](CutoffAdvance::is_still_safe) when it is proposed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raftlog_model::ids::OperationIndex;
use raftlog_planted::plant;
use raftlog_proto::v1;
use raftlog_replicate_log::expiry::{ExpiryCutoffs, ExpiryReviewRequest, ExpiryRule};
use raftlog_replicate_log::schedule::SCHEDULE_PREFIX;
use raftlog_time::{UnixMicros, milliseconds};

use crate::consumers::{ConsumerProgress, ConsumersByName, FinishedBounds};
use crate::query::{ExpiryQuery, ExpiryQueryResult, KeptOperationSpan, TimedOperationIndex};

/// The operations of this many queues of a consumer are counted in the log. Each further queue counts as one operation.
const COUNTED_RANGES_MAX: usize = 10_000;

/// When the cutoff of a rule may move, in log time.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CutoffSchedule {
    /// The end of the grace period.
    pub(crate) acts_at: UnixMicros,
    /// The earliest time of the next move. It is not before `acts_at`.
    pub(crate) moves_at: UnixMicros,
    /// The time between two moves.
    pub(crate) pace: Duration,
}

/// A higher cutoff for a prefix.
#[derive(Debug)]
pub(crate) struct CutoffAdvance {
    pub(crate) prefix: String,
    pub(crate) cutoff: OperationIndex,
    /// The number of operations that it adds.
    pub(crate) operations: u64,
    /// How many of them each consumer has not finished.
    pub(crate) unfinished: Vec<(Arc<str>, u64)>,
    /// The consumers at the beginning of the examination.
    bounds: BTreeMap<Arc<str>, FinishedBounds>,
}

/// The findings of an examination for the status.
#[derive(Debug, Default)]
pub(crate) struct ExpiryOutlook {
    pub(crate) next_time: UnixMicros,
    pub(crate) next_operations: Option<u64>,
    pub(crate) hold: Option<v1::ExpiryHold>,
}

/// The operations that the query in progress is about.
#[derive(Debug)]
enum ExaminationStage {
    /// The kept operations of this prefix, which has that cutoff. Only the examination of its schedules has this stage and the next.
    Owners(String, OperationIndex),
    /// The schedules that are not pending.
    FinishedSchedules,
    /// The operations that all consumers have finished.
    Finished,
    /// The first that a consumer may still need.
    Held,
    /// The operations that have reached the second age.
    Overdue,
    /// The overdue operations that these consumers have not finished. Each has a number of queues that the query leaves out.
    Unfinished(KeptOperationSpan, Vec<(Arc<str>, u64)>),
    /// The operations that expire at the next move.
    Upcoming,
}

#[derive(Debug)]
pub(crate) struct RuleExamination {
    pub(crate) rule: ExpiryRule,
    request: Arc<ExpiryReviewRequest>,
    schedule: CutoffSchedule,
    stage: ExaminationStage,
    /// The cutoff does not pass this index.
    through: OperationIndex,
    /// The schedules of the prefix need an examination too.
    pub(crate) has_schedules: bool,
    pub(crate) advance: CutoffAdvance,
    pub(crate) outlook: ExpiryOutlook,
}

impl CutoffAdvance {
    /// Whether no consumer has come to need an operation up to the cutoff since the examination began.
    pub(crate) fn is_still_safe(&self, consumers: &ConsumersByName<impl ConsumerProgress>) -> bool {
        plant!(CutoffNotCheckedAgain, return true);
        consumers.iter().all(|(name, consumer)| {
            let before = self
                .bounds
                .get(name)
                .map_or(OperationIndex::MAX, |bounds| bounds.lower());
            consumer.bounds(&self.prefix).lower() >= before.min(self.cutoff)
        })
    }
}

impl RuleExamination {
    /// Also returns the first query. The examination of schedules must only begin if their cutoff may move.
    pub(crate) fn begin(
        rule: &ExpiryRule,
        cutoffs: &ExpiryCutoffs,
        schedule: CutoffSchedule,
        request: &Arc<ExpiryReviewRequest>,
        consumers: &ConsumersByName<impl ConsumerProgress>,
    ) -> (Self, ExpiryQuery) {
        let cutoff = cutoffs.of_subject(rule.prefix());
        let bounds = consumers
            .iter()
            .map(|(name, consumer)| (Arc::clone(name), consumer.bounds(rule.prefix())));
        let mut examination = Self {
            rule: rule.clone(),
            request: Arc::clone(request),
            schedule,
            stage: ExaminationStage::Finished,
            through: request.commit,
            has_schedules: false,
            advance: CutoffAdvance {
                prefix: rule.prefix().to_owned(),
                cutoff,
                operations: 0,
                unfinished: Vec::new(),
                bounds: bounds.collect(),
            },
            outlook: ExpiryOutlook {
                next_time: schedule.moves_at.max(request.time),
                ..ExpiryOutlook::default()
            },
        };
        let query = if let Some(owners) = rule.prefix().strip_prefix(SCHEDULE_PREFIX) {
            examination.query_owners(owners, cutoffs.of_subject(owners))
        } else if examination.may_move() {
            examination.query_finished()
        } else if schedule.acts_at <= request.time {
            examination.query_held()
        } else {
            examination.query_upcoming()
        };
        (examination, query)
    }

    /// Takes the result of the last query. Returns the next query, or `None` at the end.
    pub(crate) fn proceed(
        &mut self,
        result: ExpiryQueryResult,
        consumers: &ConsumersByName<impl ConsumerProgress>,
    ) -> Option<ExpiryQuery> {
        if let ExpiryQueryResult::Span(span) = &result {
            self.has_schedules |= span.has_schedules && !self.rule.prefix().starts_with(SCHEDULE_PREFIX);
        }
        match (
            std::mem::replace(&mut self.stage, ExaminationStage::Upcoming),
            result,
        ) {
            (ExaminationStage::Owners(prefix, cutoff), ExpiryQueryResult::Span(span)) => {
                if span.first.is_some() {
                    self.through = self.through.min(cutoff);
                }
                Some(self.query_finished_schedules(prefix))
            }
            (ExaminationStage::FinishedSchedules, ExpiryQueryResult::FinishedThrough(index, behind)) => {
                self.outlook.hold = behind.map(|first| self.hold(String::new(), index + 1, first));
                plant!(PendingScheduleExpires, let index = self.through);
                self.through = self.through.min(index);
                Some(self.query_finished())
            }
            (ExaminationStage::Finished, ExpiryQueryResult::Span(span)) => {
                self.expire(span, self.rule.after());
                Some(self.query_held())
            }
            (ExaminationStage::Held, ExpiryQueryResult::Span(span)) => Some(self.held_found(span.first)),
            (ExaminationStage::Overdue, ExpiryQueryResult::Span(span)) => {
                self.query_unfinished(span, consumers)
            }
            (ExaminationStage::Unfinished(span, names), ExpiryQueryResult::Counts(counts)) => {
                self.expire(span, self.rule.at_latest()?)?;
                let totals = names
                    .into_iter()
                    .zip(counts)
                    .map(|((name, further), count)| (name, count + further));
                self.advance
                    .unfinished
                    .extend(totals.filter(|(_, count)| *count > 0));
                Some(self.query_held())
            }
            (ExaminationStage::Upcoming, ExpiryQueryResult::Span(span)) => self.upcoming_found(span),
            _ => None,
        }
    }

    /// Whether the cutoff would have moved if the progress of consumers were stored.
    pub(crate) fn awaits_checkpoint(&self) -> bool {
        let is_finished = |hold: &v1::ExpiryHold| {
            !hold.consumer.is_empty()
                && self
                    .advance
                    .bounds
                    .values()
                    .all(|bounds| bounds.present.0 >= hold.index)
        };
        self.may_move() && self.advance.operations == 0 && self.outlook.hold.as_ref().is_some_and(is_finished)
    }

    fn may_move(&self) -> bool {
        self.schedule.moves_at <= self.request.time
    }

    fn finished_through(&self) -> OperationIndex {
        let bounds = self.advance.bounds.values().map(|bounds| bounds.lower());
        let before_parked = self.first_parked().map(|first| first.saturating_sub(1));
        bounds.chain(before_parked).fold(self.through, Ord::min)
    }

    /// The first operation of the prefix that the executor has parked.
    fn first_parked(&self) -> Option<OperationIndex> {
        self.request.first_parked.get(&self.advance.prefix).copied()
    }

    fn has_reached(&self, operation: TimedOperationIndex, age: Duration) -> bool {
        self.request.corrections.time_at_age(operation.time, age) <= self.request.time
    }

    /// The operations whose time is at most the result have this age.
    fn aged_through(&self, age: Duration) -> UnixMicros {
        self.request.corrections.aged_through(self.request.time, age)
    }

    fn span(&self, after: OperationIndex, through: OperationIndex, old_through: UnixMicros) -> ExpiryQuery {
        ExpiryQuery::Span {
            prefix: self.advance.prefix.clone(),
            after,
            through,
            old_through,
        }
    }

    /// Moves the cutoff past the old operations, if there are any. The age is checked by the time of the last of them, so that a wrong
    /// search deletes nothing.
    fn expire(&mut self, span: KeptOperationSpan, age: Duration) -> Option<()> {
        let last = span
            .last_old
            .filter(|last| last.index > self.advance.cutoff && self.has_reached(*last, age))?;
        self.advance.cutoff = last.index;
        self.advance.operations += span.old_operations;
        self.outlook.next_time = self.request.time + self.schedule.pace;
        Some(())
    }

    fn query_owners(&mut self, prefix: &str, cutoff: OperationIndex) -> ExpiryQuery {
        self.stage = ExaminationStage::Owners(prefix.to_owned(), cutoff);
        ExpiryQuery::Span {
            prefix: prefix.to_owned(),
            after: cutoff,
            through: self.through,
            old_through: UnixMicros(0),
        }
    }

    fn query_finished_schedules(&mut self, prefix: String) -> ExpiryQuery {
        self.stage = ExaminationStage::FinishedSchedules;
        ExpiryQuery::FinishedSchedules {
            prefix,
            after: self.advance.cutoff,
            through: self.through,
            old_through: self.aged_through(self.rule.after()),
        }
    }

    fn query_finished(&mut self) -> ExpiryQuery {
        self.stage = ExaminationStage::Finished;
        self.span(
            self.advance.cutoff,
            self.finished_through(),
            self.aged_through(self.rule.after()),
        )
    }

    fn query_held(&mut self) -> ExpiryQuery {
        self.stage = ExaminationStage::Held;
        let after = self.advance.cutoff.max(self.finished_through());
        self.span(after, self.through, UnixMicros(0))
    }

    fn held_found(&mut self, first: Option<TimedOperationIndex>) -> ExpiryQuery {
        let Some(held) = first.filter(|first| self.has_reached(*first, self.rule.after())) else {
            return self.query_upcoming();
        };
        if let Some(age) = self
            .rule
            .at_latest()
            .filter(|age| self.may_move() && self.has_reached(held, *age))
        {
            self.stage = ExaminationStage::Overdue;
            return self.span(self.advance.cutoff, self.through, self.aged_through(age));
        }
        let slowest = self
            .advance
            .bounds
            .iter()
            .min_by_key(|(_, bounds)| (bounds.present.min(held.index), bounds.lower()));
        let holder = match self.first_parked() {
            Some(parked) if parked <= held.index => Some(String::new()),
            _ => slowest.map(|(name, _)| name.to_string()),
        };
        if let Some(consumer) = holder {
            self.outlook.hold = Some(self.hold(consumer, held.index, held));
        }
        self.query_upcoming()
    }

    /// The operation at `index` keeps `first` and later ones from expiring.
    fn hold(&self, consumer: String, index: OperationIndex, first: TimedOperationIndex) -> v1::ExpiryHold {
        v1::ExpiryHold {
            consumer,
            index: index.0,
            held_milliseconds: milliseconds(self.request.time - (first.time + self.rule.after())),
        }
    }

    /// The operations are counted now, because no read finds them once they have expired.
    fn query_unfinished(
        &mut self,
        overdue: KeptOperationSpan,
        consumers: &ConsumersByName<impl ConsumerProgress>,
    ) -> Option<ExpiryQuery> {
        let through = overdue.last_old?.index;
        let mut names = Vec::new();
        let mut lists = Vec::new();
        for (name, consumer) in consumers {
            let mut ranges = consumer.unfinished(&self.advance.prefix, self.advance.cutoff, through);
            lists.push(ranges.by_ref().take(COUNTED_RANGES_MAX).collect());
            names.push((Arc::clone(name), ranges.count() as u64));
        }
        self.stage = ExaminationStage::Unfinished(overdue, names);
        Some(ExpiryQuery::Counts(lists))
    }

    fn query_upcoming(&mut self) -> ExpiryQuery {
        self.stage = ExaminationStage::Upcoming;
        self.span(
            self.advance.cutoff,
            self.through,
            self.request
                .corrections
                .aged_through(self.outlook.next_time, self.rule.after()),
        )
    }

    fn upcoming_found(&mut self, span: KeptOperationSpan) -> Option<ExpiryQuery> {
        let first_due = span.first.map_or_default(|first| {
            self.request
                .corrections
                .time_at_age(first.time, self.rule.after())
        });
        if self.schedule.acts_at <= self.request.time && first_due > self.outlook.next_time {
            self.outlook.next_time = first_due;
            return Some(self.query_upcoming());
        }
        self.outlook.next_operations = Some(span.old_operations);
        None
    }
}
