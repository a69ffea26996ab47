//! The reviews of one epoch, and their proposals.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raftlog_model::ids::OperationIndex;
use raftlog_planted::plant;
use raftlog_proto::v1::{self, PrefixExpiryState};
use raftlog_replicate_log::expiry::{
    CUTOFFS_MAX, ExpiryCutoffs, ExpiryRecord, ExpiryReviewRequest, ExpiryRule,
};
use raftlog_replicate_log::proposal::ProposalOutcome;
use raftlog_replicate_log::schedule::SCHEDULE_PREFIX;
use raftlog_time::{MonotonicTime, UnixMicros, milliseconds};

use crate::consumers::{ConsumerProgress, ConsumersByName};
use crate::examination::{CutoffAdvance, CutoffSchedule, ExpiryOutlook, RuleExamination};
use crate::query::{ExpiryEffect, ExpiryQuery, ExpiryQueryId, ExpiryQueryResult};

/// A rule rests this many times as long as its examination has taken, unless its cutoff may move earlier. A count of a long history is slow.
const REST_FACTOR: u32 = 20;
/// While space is short, a cutoff moves this many times as often. Each move takes a part of the node's reserve.
const FULL_DISK_SPEEDUP: u32 = 4;

/// The state of expiry that outlasts an epoch.
#[derive(Debug, Default)]
pub struct ExpiryContext {
    /// The cutoffs that the reads of this replicator obey.
    pub cutoffs: Arc<ExpiryCutoffs>,
    /// The node's latest request, until its review begins.
    pub request: Option<Arc<ExpiryReviewRequest>>,
    /// The effects that the driver has yet to take.
    pub effects: Vec<ExpiryEffect>,
    last_query: ExpiryQueryId,
}

/// Why a consumer must not start at an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StartRejection {
    /// It would miss operations up to this cutoff.
    Expired(OperationIndex),
    /// The replicator may not have the cutoffs of earlier epochs yet.
    CutoffsUnknown,
}

/// The progress of consumers that has to be stored before a cutoff can move.
#[derive(Debug, Default)]
pub struct ProgressToStore {
    /// Positions that have passed only other subjects may be stored below this operation, and hold it back.
    pub held: OperationIndex,
    /// A checkpoint is worth a part of the node's reserve.
    pub needs_checkpoint: bool,
}

/// The state of a rule that only this epoch knows.
#[derive(Debug, Default)]
struct ExpiryRuleProgress {
    moved_at: UnixMicros,
    /// The next examination waits for this log time.
    rests_until: UnixMicros,
    outlook: ExpiryOutlook,
}

#[derive(Debug)]
struct ExpiryReview {
    request: Arc<ExpiryReviewRequest>,
    /// The rules that it has yet to examine.
    rules: Vec<ExpiryRule>,
    advances: Vec<CutoffAdvance>,
}

#[derive(Debug, Default)]
enum ExpiryPlannerPhase {
    #[default]
    Idle,
    ReadingRecord(Arc<ExpiryReviewRequest>),
    /// The examination began at this time.
    Examining(ExpiryReview, Box<RuleExamination>, MonotonicTime),
    /// The review waits for its turn among the checkpoints.
    Reviewed(ExpiryReview),
    /// The node has not answered the proposal yet.
    Proposed,
}

/// The reviews of one epoch.
#[derive(Debug, Default)]
pub struct ExpiryPlanner {
    epoch: u64,
    phase: ExpiryPlannerPhase,
    /// The cutoffs of earlier epochs are known once the replicator has committed this operation.
    awaited_commit: Option<OperationIndex>,
    /// The latest record in the log, as of the review in progress. Each of its rules has the time of its announcement.
    record: ExpiryRecord,
    is_record_current: bool,
    /// The cutoffs of `record`, or of a later proposal.
    proposed: ExpiryCutoffs,
    progress: BTreeMap<String, ExpiryRuleProgress>,
    /// What the next checkpoints have to store.
    pub to_store: ProgressToStore,
    /// The log or a disk is too full for ordinary checkpoints.
    pub is_full: bool,
}

fn begin_query(query: ExpiryQuery, context: &mut ExpiryContext) {
    context.last_query.0 += 1;
    context
        .effects
        .push(ExpiryEffect::Query(context.last_query, query));
}

impl ExpiryPlanner {
    /// The planner of the epoch with this number.
    pub fn new(epoch: u64, context: &ExpiryContext) -> Self {
        let request = context.request.as_deref();
        let later_record = request.and_then(|request| request.later_record.as_ref());
        Self {
            epoch,
            awaited_commit: request.map(|request| request.commit),
            proposed: later_record.map_or_default(|record| record.cutoffs.clone()),
            ..Self::default()
        }
    }

    /// Rejects a start at the operation `first` if that is not above the cutoff which `cutoff_in` selects.
    pub fn check_start(
        &self,
        first: OperationIndex,
        cutoff_in: impl Fn(&ExpiryCutoffs) -> OperationIndex,
        context: &ExpiryContext,
    ) -> Result<(), StartRejection> {
        let cutoff = cutoff_in(&context.cutoffs).max(cutoff_in(&self.proposed));
        plant!(StartBelowProposedCutoff, let cutoff = cutoff_in(&context.cutoffs));
        if first <= cutoff {
            return Err(StartRejection::Expired(cutoff));
        }
        if self.awaited_commit.is_some_and(|commit| first <= commit) {
            return Err(StartRejection::CutoffsUnknown);
        }
        Ok(())
    }

    /// Begins the review that the node has asked for, unless another is in progress.
    pub fn poll(
        &mut self,
        now: MonotonicTime,
        commit: OperationIndex,
        consumers: &ConsumersByName<impl ConsumerProgress>,
        context: &mut ExpiryContext,
    ) {
        self.awaited_commit.take_if(|awaited| *awaited <= commit);
        let Some(request) = context.request.take_if(|request| self.may_begin(request)) else {
            return;
        };
        self.phase = ExpiryPlannerPhase::Idle;
        if !self.is_record_current
            && let Some(record) = &request.later_record
        {
            self.record_found(record.clone());
        }
        if self.is_record_current {
            self.begin_review(now, request, consumers, context);
        } else {
            begin_query(ExpiryQuery::LatestRecord(request.commit), context);
            self.phase = ExpiryPlannerPhase::ReadingRecord(request);
        }
    }

    /// A request that ends earlier replaces the review in progress, whose queries may wait for operations that a full disk holds back.
    fn may_begin(&self, next: &ExpiryReviewRequest) -> bool {
        match &self.phase {
            ExpiryPlannerPhase::Idle => true,
            ExpiryPlannerPhase::ReadingRecord(request)
            | ExpiryPlannerPhase::Examining(ExpiryReview { request, .. }, ..) => next.commit < request.commit,
            ExpiryPlannerPhase::Reviewed(_) | ExpiryPlannerPhase::Proposed => false,
        }
    }

    fn record_found(&mut self, record: ExpiryRecord) {
        self.record = record;
        // No successor has them, and that is no change to propose.
        self.record.unfinished.clear();
        self.proposed.clone_from(&self.record.cutoffs);
        self.is_record_current = true;
    }

    /// Takes the result of an [`ExpiryEffect::Query`].
    pub fn query_completed(
        &mut self,
        now: MonotonicTime,
        id: ExpiryQueryId,
        result: ExpiryQueryResult,
        consumers: &ConsumersByName<impl ConsumerProgress>,
        context: &mut ExpiryContext,
    ) {
        if id != context.last_query {
            return;
        }
        match (std::mem::take(&mut self.phase), result) {
            (ExpiryPlannerPhase::ReadingRecord(request), ExpiryQueryResult::Record(record, time)) => {
                self.record_found(record.appended_at(time.0));
                self.begin_review(now, request, consumers, context);
            }
            (ExpiryPlannerPhase::ReadingRecord(_), _) => self.respond(Vec::new(), context),
            (ExpiryPlannerPhase::Examining(mut review, mut examination, began), result) => {
                if let Some(query) = examination.proceed(result, consumers) {
                    begin_query(query, context);
                    self.phase = ExpiryPlannerPhase::Examining(review, examination, began);
                } else {
                    self.end_examination(*examination, now - began, &mut review);
                    self.continue_review(now, review, consumers, context);
                }
            }
            (other, _) => self.phase = other,
        }
    }

    /// Ends a review that has changes, and returns its record. All checkpoints and commands have to be committed.
    pub fn propose(
        &mut self,
        consumers: &ConsumersByName<impl ConsumerProgress>,
        context: &ExpiryContext,
    ) -> Option<ExpiryRecord> {
        let ExpiryPlannerPhase::Reviewed(review) = &mut self.phase else {
            return None;
        };
        let advances = std::mem::take(&mut review.advances);
        let request = Arc::clone(&review.request);
        let mut record = self.successor(&request, context);
        for advance in advances {
            if !has_room_for(&advance.prefix, &record.cutoffs) || !advance.is_still_safe(consumers) {
                continue;
            }
            record.expire(&advance.prefix, advance.cutoff, advance.operations);
            for (consumer, operations) in &advance.unfinished {
                record.note_unfinished(&advance.prefix, consumer, *operations);
            }
            self.progress.entry(advance.prefix).or_default().moved_at = request.time;
        }
        if record == self.record {
            self.phase = ExpiryPlannerPhase::Idle;
            return None;
        }
        assert!(
            record.cutoffs.includes(&self.record.cutoffs) || raftlog_planted::planted_bug().is_some(),
            "cutoffs never decrease"
        );
        self.proposed.merge(&record.cutoffs);
        self.phase = ExpiryPlannerPhase::Proposed;
        Some(record)
    }

    /// Takes the answer to the last proposal of the epoch, and ignores it if that was a checkpoint.
    pub fn answered(&mut self, outcome: ProposalOutcome, context: &mut ExpiryContext) {
        if !matches!(self.phase, ExpiryPlannerPhase::Proposed) {
            return;
        }
        self.phase = ExpiryPlannerPhase::Idle;
        // Only a later request has the present rules, and a commit index that includes the new record.
        context.request = None;
        if outcome == ProposalOutcome::Committed {
            self.is_record_current = false;
        } else {
            self.proposed.clone_from(&self.record.cutoffs);
        }
    }

    /// The next record before any cutoff moves. After a recovery, members may have higher cutoffs than the log.
    fn successor(&self, request: &ExpiryReviewRequest, context: &ExpiryContext) -> ExpiryRecord {
        let mut record = self.record.with_rules(&request.rules);
        record.cutoffs.merge(&context.cutoffs);
        record.cutoffs.merge(&request.member_cutoffs);
        plant!(RetiredCutoffDropped if request.rules.is_empty(), record.cutoffs = ExpiryCutoffs::new());
        record
    }

    fn begin_review(
        &mut self,
        now: MonotonicTime,
        request: Arc<ExpiryReviewRequest>,
        consumers: &ConsumersByName<impl ConsumerProgress>,
        context: &mut ExpiryContext,
    ) {
        let is_due = |rule: &&ExpiryRule| self.has_rested(rule, request.time);
        let rules = request.rules.iter().filter(is_due).cloned().collect();
        let review = ExpiryReview {
            request,
            rules,
            advances: Vec::new(),
        };
        self.continue_review(now, review, consumers, context);
    }

    fn has_rested(&self, rule: &ExpiryRule, time: UnixMicros) -> bool {
        self.progress
            .get(rule.prefix())
            .is_none_or(|progress| progress.rests_until <= time)
    }

    /// Begins the next examination, or else responds to the node.
    fn continue_review(
        &mut self,
        now: MonotonicTime,
        mut review: ExpiryReview,
        consumers: &ConsumersByName<impl ConsumerProgress>,
        context: &mut ExpiryContext,
    ) {
        while let Some(rule) = review.rules.pop() {
            if let Some(schedule) = self.schedule(&rule, &review.request) {
                let (examination, query) =
                    RuleExamination::begin(&rule, &self.record.cutoffs, schedule, &review.request, consumers);
                begin_query(query, context);
                self.phase = ExpiryPlannerPhase::Examining(review, Box::new(examination), now);
                return;
            }
        }
        self.respond(self.status(&review.request, &context.cutoffs), context);
        let has_changes =
            !review.advances.is_empty() || self.successor(&review.request, context) != self.record;
        if has_changes && !review.request.is_blocked {
            self.phase = ExpiryPlannerPhase::Reviewed(review);
        }
    }

    fn end_examination(&mut self, examination: RuleExamination, took: Duration, review: &mut ExpiryReview) {
        self.to_store.needs_checkpoint |= examination.awaits_checkpoint();
        let RuleExamination {
            rule,
            advance,
            outlook,
            has_schedules,
            ..
        } = examination;
        if let Some(hold) = &outlook.hold {
            self.to_store.held = self.to_store.held.max(OperationIndex(hold.index));
        }
        let time = review.request.time;
        let rested = time + took.saturating_mul(REST_FACTOR).min(self.pace(&rule));
        let progress = self.progress.entry(advance.prefix.clone()).or_default();
        progress.rests_until = if outlook.next_time > time {
            rested.min(outlook.next_time)
        } else {
            rested
        };
        progress.outlook = outlook;
        if advance.operations > 0 {
            review.advances.push(advance);
        }
        if has_schedules {
            let of_schedules = rule.within(SCHEDULE_PREFIX);
            let may_move = self
                .schedule(&of_schedules, &review.request)
                .is_some_and(|it| it.moves_at <= time);
            if may_move && self.has_rested(&of_schedules, time) {
                review.rules.push(of_schedules);
            }
        }
    }

    fn pace(&self, rule: &ExpiryRule) -> Duration {
        if self.is_full {
            rule.step() / FULL_DISK_SPEEDUP
        } else {
            rule.step()
        }
    }

    /// When the grace period after the announcement of a rule ends; `None` if the log does not have this rule.
    fn grace_end(&self, rule: &ExpiryRule, request: &ExpiryReviewRequest) -> Option<UnixMicros> {
        let announced = match rule.prefix().strip_prefix(SCHEDULE_PREFIX) {
            Some(owners) => self
                .record
                .rule(owners)
                .filter(|it| it.rule.within(SCHEDULE_PREFIX) == *rule)?,
            None => self.record.rule(rule.prefix()).filter(|it| it.rule == *rule)?,
        };
        plant!(RuleActsWithoutGrace, return Some(UnixMicros(0)));
        Some(UnixMicros(announced.announced_micros?) + request.grace)
    }

    /// Returns `None` if the rule cannot act.
    fn schedule(&self, rule: &ExpiryRule, request: &ExpiryReviewRequest) -> Option<CutoffSchedule> {
        if request.is_blocked || !has_room_for(rule.prefix(), &self.record.cutoffs) {
            return None;
        }
        let acts_at = self.grace_end(rule, request)?.max(request.time + request.wait);
        let pace = self.pace(rule);
        let moved_at = self.progress.get(rule.prefix()).map(|progress| progress.moved_at);
        let moves_at = acts_at.max(moved_at.unwrap_or_default() + pace);
        Some(CutoffSchedule {
            acts_at,
            moves_at,
            pace,
        })
    }

    fn respond(&self, prefixes: Vec<v1::PrefixExpiry>, context: &mut ExpiryContext) {
        let epoch = self.epoch;
        context
            .effects
            .push(ExpiryEffect::Respond(v1::ExpiryReviewResponse {
                epoch,
                prefixes,
            }));
    }

    fn status(&self, request: &ExpiryReviewRequest, of_member: &ExpiryCutoffs) -> Vec<v1::PrefixExpiry> {
        let mut cutoffs = self.record.cutoffs.clone();
        cutoffs.merge(of_member);
        let mut prefixes: BTreeMap<_, _> = request
            .rules
            .iter()
            .map(|rule| (rule.prefix().to_owned(), self.status_of(rule, request)))
            .collect();
        let of_schedules = request
            .rules
            .iter()
            .filter_map(|rule| self.status_of_schedules(rule, &cutoffs));
        prefixes.extend(of_schedules.map(|status| (status.prefix.clone(), status)));
        for (prefix, cutoff) in cutoffs.iter() {
            let retired = || v1::PrefixExpiry {
                prefix: prefix.to_owned(),
                state: PrefixExpiryState::Retired.into(),
                ..Default::default()
            };
            prefixes
                .entry(prefix.to_owned())
                .or_insert_with(retired)
                .expired_through = cutoff.0;
        }
        let mut prefixes: Vec<_> = prefixes.into_values().collect();
        prefixes.sort_by_key(|status| status.prefix.starts_with(SCHEDULE_PREFIX));
        prefixes
    }

    /// The second cutoff of a rule, once it has moved or was examined. Only the first reports a grace period, so that it is reported once.
    fn status_of_schedules(&self, owners: &ExpiryRule, cutoffs: &ExpiryCutoffs) -> Option<v1::PrefixExpiry> {
        let rule = owners.within(SCHEDULE_PREFIX);
        let progress = self.progress.get(rule.prefix());
        if progress.is_none() && cutoffs.get(rule.prefix()) == OperationIndex(0) {
            return None;
        }
        let announced = self.record.rule(owners.prefix());
        Some(v1::PrefixExpiry {
            prefix: rule.prefix().to_owned(),
            state: PrefixExpiryState::Active.into(),
            rule: rule.to_string(),
            after_milliseconds: milliseconds(rule.after()),
            at_latest_milliseconds: rule.at_latest().map(milliseconds),
            expired_operations: announced
                .and_then(|it| it.expired_schedule_operations)
                .unwrap_or(0),
            hold: progress.and_then(|progress| progress.outlook.hold.clone()),
            unfinished_operations: announced
                .and_then(|it| it.unfinished_schedule_operations)
                .unwrap_or(0),
            ..Default::default()
        })
    }

    fn status_of(&self, rule: &ExpiryRule, request: &ExpiryReviewRequest) -> v1::PrefixExpiry {
        let prefix = rule.prefix();
        let state = match self.grace_end(rule, request).filter(|_| !request.is_blocked) {
            None => PrefixExpiryState::Unspecified,
            Some(_) if !has_room_for(prefix, &self.record.cutoffs) => PrefixExpiryState::TooManyPrefixes,
            Some(end) if request.time < end => PrefixExpiryState::Announced,
            Some(_) if request.wait.is_zero() => PrefixExpiryState::Active,
            Some(_) => PrefixExpiryState::Waiting,
        };
        let announced = self.record.rule(prefix);
        let progress = self.progress.get(prefix);
        let outlook = self
            .schedule(rule, request)
            .and(progress)
            .map(|progress| &progress.outlook);
        v1::PrefixExpiry {
            prefix: prefix.to_owned(),
            state: state.into(),
            rule: rule.to_string(),
            after_milliseconds: milliseconds(rule.after()),
            at_latest_milliseconds: rule.at_latest().map(milliseconds),
            expired_operations: announced.map_or(0, |it| it.expired_operations),
            next_time_micros: outlook.map_or(0, |outlook| outlook.next_time.0),
            next_operations: outlook.and_then(|outlook| outlook.next_operations),
            hold: outlook.and_then(|outlook| outlook.hold.clone()),
            unfinished_operations: announced.and_then(|it| it.unfinished_operations).unwrap_or(0),
            ..Default::default()
        }
    }
}

fn has_room_for(prefix: &str, cutoffs: &ExpiryCutoffs) -> bool {
    cutoffs.len() < CUTOFFS_MAX || cutoffs.get(prefix) > OperationIndex(0)
}
