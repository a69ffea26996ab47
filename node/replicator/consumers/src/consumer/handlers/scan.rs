//! A **scan** reads the matches after the position. With groups, a **survey** may take its place, so that the position passes a long backlog
//! without reading it.

use std::num::NonZeroU32;

use raftlog_consumer_model::settings::ValidatedConsumerSettings;
use raftlog_model::ids::OperationIndex;
use raftlog_planted::plant;
use raftlog_proto::v1::LoggedOperation;
use raftlog_time::MonotonicTime;

use crate::ConsumerContext;
use crate::consumer::budget::{READ_BYTES_MAX, SCAN_DIVISOR, SCHEDULED_BYTES};
use crate::consumer::parts::backlog::{DeliveryBacklog, RetentionGap};
use crate::consumer::parts::checkpoints::ConsumerCheckpointTracker;
use crate::consumer::parts::prefetch::PrefetchPolicy;
use crate::consumer::parts::reads::{ConsumerReadState, IDLE_INTERVAL};
use crate::consumer::parts::schedule::ConsumerWakeupSchedule;
use crate::consumer::{Consumer, delay};
use crate::read::{ConsumerReadRequest, ConsumerReadResult};

/// The size of a scan of an inactive consumer.
const IDLE_SCAN_BYTES: usize = 16 << 10;
/// The same with groups, whose position passes all matches even then.
const IDLE_GROUPS_SCAN_BYTES: usize = 256 << 10;

pub(crate) struct ConsumerLogScanHandler<'a> {
    settings: &'a ValidatedConsumerSettings,
    checkpoints: &'a ConsumerCheckpointTracker,
    prefetch: &'a PrefetchPolicy,
    schedule: &'a ConsumerWakeupSchedule,
    backlog: &'a mut DeliveryBacklog,
    reads: &'a mut ConsumerReadState,
}

impl<'a> ConsumerLogScanHandler<'a> {
    pub(crate) fn of(consumer: &'a mut Consumer) -> Self {
        Self {
            settings: &consumer.settings,
            checkpoints: &consumer.checkpoints,
            prefetch: &consumer.prefetch,
            schedule: &consumer.schedule,
            backlog: &mut consumer.backlog,
            reads: &mut consumer.reads,
        }
    }

    /// Begins a scan if more matches are wanted, and no suitable scan is in progress.
    pub(crate) fn begin_read(&mut self, now: MonotonicTime, budget: usize, context: &mut ConsumerContext) {
        if self.backlog.read_ahead.first_scheduled().is_some() {
            return;
        }
        let is_active = self.schedule.is_active();
        let finds_groups = self.backlog.is_finding_groups(self.backlog.wanted_through());
        let is_wanted = if is_active {
            self.backlog.read_ahead.bytes() <= self.prefetch.look_ahead(budget)
        } else {
            self.backlog.read_ahead.first().is_none() && (finds_groups || self.reads.is_idle_scan_due(now))
        };
        let bytes = if is_active {
            let bytes_max = if self.backlog.read_ahead.last_scan_hit_scheduled() {
                SCHEDULED_BYTES
            } else {
                READ_BYTES_MAX
            };
            (budget / SCAN_DIVISOR).min(bytes_max)
        } else if finds_groups {
            IDLE_GROUPS_SCAN_BYTES
        } else {
            IDLE_SCAN_BYTES
        };
        let from = self.backlog.read_ahead.scanned() + 1;
        let to = Some(self.backlog.wanted_through()).filter(|wanted| *wanted >= from);
        if is_wanted && self.backlog.gap().is_none_or(|gap| now >= gap.retry_at) {
            let survey_depth = self.survey_depth();
            self.reads
                .begin_scan(self.settings, from, to, bytes, survey_depth, context);
        }
    }

    /// The depth of the groups, if the position may pass further matches unread. With a delay, it has to know the time of each.
    fn survey_depth(&self) -> Option<NonZeroU32> {
        let may_pass = self.checkpoints.is_stored() && self.backlog.read_ahead.first().is_none();
        let grouping = self.settings.grouping.as_ref()?;
        (may_pass && self.settings.delay.is_zero()).then_some(grouping.depth())
    }

    pub(crate) fn read_completed(
        &mut self,
        now: MonotonicTime,
        read: &ConsumerReadRequest,
        found: ConsumerReadResult,
        context: &ConsumerContext,
    ) {
        // The result of a scan that was replaced is not needed.
        if !self.reads.end_scan(read) || read.from != self.backlog.read_ahead.scanned() + 1 {
            return;
        }
        match found {
            ConsumerReadResult::Operations { operations, through } => {
                if !operations.is_empty() {
                    self.reads.set_next_idle_scan(now + IDLE_INTERVAL);
                }
                self.add_matches(operations, through, context);
            }
            ConsumerReadResult::Survey { groups, through } => {
                let is_usable = |groups: &Vec<_>| {
                    self.survey_depth().is_some() && self.backlog.has_room_for_surveyed(groups)
                };
                match groups.filter(is_usable) {
                    Some(groups) => self.backlog.pass_surveyed(groups, through),
                    None => self.reads.forgo_surveys(through),
                }
            }
            ConsumerReadResult::Gone { first } => {
                plant!(GoneSkipped, return self.add_matches(vec![], first - 1, context));
                self.backlog.note_gap(RetentionGap {
                    first_retained: first,
                    retry_at: now + IDLE_INTERVAL,
                });
            }
            ConsumerReadResult::Count(_)
            | ConsumerReadResult::Due { .. }
            | ConsumerReadResult::Damaged
            | ConsumerReadResult::Failed => {}
        }
    }

    fn add_matches(
        &mut self,
        matches: Vec<LoggedOperation>,
        through: OperationIndex,
        context: &ConsumerContext,
    ) {
        let due_through = delay::due_through(self.settings, context);
        self.backlog
            .add_matches(matches, through, due_through, self.settings);
    }
}
