//! The rounds of one epoch.
//!
//! The walk passes a schedule once the node has answered that its firing is committed or superseded. The operation that supersedes it may
//! be uncommitted. That is safe because the node takes batches only in the term of their epoch: a later cursor follows that operation in
//! the same log, and cannot be committed without it.

use std::collections::BTreeMap;
use std::time::Duration;

use raftlog_model::clock::ClockCorrections;
use raftlog_model::ids::OperationIndex;
use raftlog_planted::plant;
use raftlog_proto::v1::ScheduleWalkObstacle;
use raftlog_replicate_log::LogOperation;
use raftlog_replicate_log::proposal::{
    LogEnd, ProposalAnswer, ProposalId, ProposalOutcome, ProposedChange, ReplicatorProposal,
};
use raftlog_replicate_log::schedule::{ScheduleFiring, ScheduleKey, ScheduleSeries, firing_of};
use raftlog_replicate_log::schedule_batch::DueScheduleBatch;
use raftlog_series::SeriesCalendarCache;
use raftlog_time::{MonotonicTime, UnixMicros};

use crate::ScheduleWalkLimits;
use crate::cursor::{ScheduleCursorTracker, key_after};
use crate::held::HeldSchedules;
use crate::pacing::WriterTurn;
use crate::query::{ScheduleQuery, ScheduleQueryResult};

/// The pause after a round that has reached the log time, or has met an obstacle. A schedule is up to this much late.
const ROUND_INTERVAL: Duration = Duration::from_millis(50);
/// During the turn of writers, the node is asked for the end of its log at this interval.
const TURN_INTERVAL: Duration = Duration::from_millis(5);
/// The factor by which a round visits more or fewer keys than the previous.
const KEYS_FACTOR: usize = 2;

#[derive(Debug)]
pub(crate) enum ScheduleWalkRequest {
    Query(ScheduleQuery),
    Batch(DueScheduleBatch),
}

#[derive(Debug)]
enum ScheduleWalkPhase {
    PausedUntil(MonotonicTime),
    /// An empty batch was sent.
    AwaitsTime,
    AwaitsIndexing,
    AwaitsKeys,
    AwaitsSettings(ScheduleRoundPlan),
    AwaitsOutcome(ScheduleRoundPlan),
}

#[derive(Debug)]
struct ScheduleRoundPlan {
    /// The schedules of the batch.
    keys: Vec<ScheduleKey>,
    /// The position once they are settled.
    end: ScheduleKey,
    visited: usize,
    /// Keys from `end` on may be due too.
    has_backlog: bool,
    /// The number of keys for the next round, if this one succeeds.
    next_key_count: usize,
    /// The number of operations in the batch, once that is sent.
    operations: u64,
}

#[derive(Debug)]
pub(crate) struct ScheduleWalk {
    epoch: u64,
    last_proposal: u64,
    /// The proposal that has no answer yet.
    unanswered: Option<ProposalId>,
    limits: ScheduleWalkLimits,
    phase: ScheduleWalkPhase,
    /// The request that the next poll returns.
    request: Option<ScheduleWalkRequest>,
    cursor: ScheduleCursorTracker,
    /// The log time of this round.
    time: UnixMicros,
    corrections: ClockCorrections,
    /// The last round has left no backlog. Only then does the walk go back to held schedules, so that they cannot starve later ones.
    has_caught_up: bool,
    /// The end of the node's log at that time.
    through: OperationIndex,
    round_began: MonotonicTime,
    /// The number of keys to visit. It grows among cancelled schedules, and shrinks if a round does work in vain.
    key_count: usize,
    turn: Option<WriterTurn>,
    reached_time: Option<UnixMicros>,
    obstacle: ScheduleWalkObstacle,
    calendars: SeriesCalendarCache,
    /// The first series that waits because it has no next time, as with a zone that only another version knows.
    undated: Option<ScheduleKey>,
}

impl ScheduleWalk {
    pub(crate) fn begin(now: MonotonicTime, epoch: u64, limits: ScheduleWalkLimits) -> Self {
        Self {
            epoch,
            last_proposal: 0,
            unanswered: None,
            limits,
            phase: ScheduleWalkPhase::PausedUntil(now),
            request: None,
            cursor: ScheduleCursorTracker::new(now, limits),
            time: UnixMicros(0),
            corrections: ClockCorrections::default(),
            has_caught_up: false,
            through: OperationIndex(0),
            round_began: now,
            key_count: limits.keys_max,
            turn: None,
            reached_time: None,
            obstacle: ScheduleWalkObstacle::Unspecified,
            calendars: SeriesCalendarCache::default(),
            undated: None,
        }
    }

    pub(crate) fn deadline(&self) -> MonotonicTime {
        match self.phase {
            ScheduleWalkPhase::PausedUntil(end) => end,
            _ => MonotonicTime::NEVER,
        }
    }

    pub(crate) fn poll(&mut self, now: MonotonicTime) -> Option<ScheduleWalkRequest> {
        if now < self.deadline() {
            return self.request.take();
        }
        self.phase = ScheduleWalkPhase::AwaitsTime;
        let mut batch = self.batch_of(Vec::new());
        batch.cursor = self.cursor.take_due_cursor(now);
        Some(ScheduleWalkRequest::Batch(batch))
    }

    pub(crate) fn propose(&mut self, batch: DueScheduleBatch) -> ReplicatorProposal {
        assert_eq!(self.unanswered, None, "one proposal is open at a time");
        self.last_proposal += 1;
        let proposal = ReplicatorProposal {
            epoch: self.epoch,
            number: self.last_proposal,
            change: ProposedChange::Firings(batch),
        };
        self.unanswered = Some(proposal.id());
        proposal
    }

    pub(crate) fn answered(&mut self, now: MonotonicTime, answer: &ProposalAnswer) {
        if self.unanswered.take_if(|id| *id == answer.id).is_none() {
            return;
        }
        match self.pause(now) {
            ScheduleWalkPhase::AwaitsTime => self.begin_round(now, answer.log_end),
            ScheduleWalkPhase::AwaitsOutcome(plan) => {
                plant!(WalkPassesRejected, return self.finish_round(&plan));
                let settled = match answer.outcome {
                    ProposalOutcome::Committed => plan.keys.len(),
                    ProposalOutcome::PartlyCommitted(firings, _) => firings,
                    ProposalOutcome::Rejected(_) => 0,
                };
                if let Some(unsettled) = plan.keys.get(settled) {
                    self.cursor.advance(*unsettled, settled);
                    self.key_count = self.key_count.div_ceil(KEYS_FACTOR);
                    return;
                }
                self.finish_round(&plan);
                if plan.has_backlog {
                    self.turn = Some(WriterTurn::after(
                        self.round_began,
                        self.through,
                        plan.keys.len() as u64,
                        plan.operations,
                    ));
                    self.begin_round(now, answer.log_end);
                }
            }
            phase => self.phase = phase,
        }
    }

    pub(crate) fn query_completed(&mut self, now: MonotonicTime, result: ScheduleQueryResult) {
        // The result belongs to an earlier epoch, if this one has not passed on its own query yet.
        if self.request.is_some() {
            return;
        }
        match (self.pause(now), result) {
            (
                ScheduleWalkPhase::AwaitsIndexing,
                ScheduleQueryResult::NewOperations {
                    first_time,
                    last_time,
                    cursor,
                },
            ) => {
                let last = ScheduleKey {
                    time: last_time,
                    index: self.through,
                };
                self.cursor.operations_seen(first_time, last, cursor);
                self.visit_keys(now);
            }
            (
                ScheduleWalkPhase::AwaitsKeys,
                ScheduleQueryResult::DueKeys {
                    latest,
                    visited,
                    last,
                },
            ) => {
                let plan = self.plan(&latest, visited, last);
                self.read_settings(now, plan);
            }
            (ScheduleWalkPhase::AwaitsSettings(plan), ScheduleQueryResult::Settings(settings)) => {
                self.send_firings(plan, &settings);
            }
            (
                ScheduleWalkPhase::AwaitsIndexing
                | ScheduleWalkPhase::AwaitsKeys
                | ScheduleWalkPhase::AwaitsSettings(_),
                ScheduleQueryResult::Failed(obstacle),
            ) => {
                self.obstacle = obstacle;
                self.key_count = self.key_count.div_ceil(KEYS_FACTOR);
            }
            (phase, _) => self.phase = phase,
        }
    }

    /// Ends the phase, and returns it. The walk pauses unless the caller begins another phase.
    fn pause(&mut self, now: MonotonicTime) -> ScheduleWalkPhase {
        std::mem::replace(
            &mut self.phase,
            ScheduleWalkPhase::PausedUntil(now + ROUND_INTERVAL),
        )
    }

    fn begin_round(&mut self, now: MonotonicTime, log_end: LogEnd) {
        self.time = log_end.time;
        self.corrections = log_end.corrections;
        if std::mem::take(&mut self.has_caught_up) {
            self.cursor.release(self.time, &self.corrections);
        }
        self.through = log_end.index;
        let last = self.through;
        let first = self.cursor.first_unseen().unwrap_or(last);
        if first <= last {
            self.phase = ScheduleWalkPhase::AwaitsIndexing;
            self.request = Some(ScheduleWalkRequest::Query(ScheduleQuery::NewOperations {
                first,
                last,
            }));
        } else {
            self.visit_keys(now);
        }
    }

    fn visit_keys(&mut self, now: MonotonicTime) {
        self.turn.take_if(|turn| turn.is_over(now, self.through));
        if self.turn.is_some() {
            self.phase = ScheduleWalkPhase::PausedUntil(now + TURN_INTERVAL);
            return;
        }
        self.round_began = now;
        self.phase = ScheduleWalkPhase::AwaitsKeys;
        self.request = Some(ScheduleWalkRequest::Query(ScheduleQuery::DueKeys {
            from: self.cursor.position,
            time: self.time,
            through: self.through,
            count: self.key_count,
        }));
    }

    /// Chooses the settings that fit into a batch.
    fn plan(
        &self,
        latest: &[(ScheduleKey, usize)],
        visited: usize,
        last: Option<ScheduleKey>,
    ) -> ScheduleRoundPlan {
        let limits = &self.limits;
        let mut keys = Vec::new();
        let mut bytes = 0_usize;
        for (key, weight) in latest {
            if keys.len() == limits.firings_max || bytes >= limits.batch_bytes {
                return ScheduleRoundPlan {
                    visited: keys.len(),
                    keys,
                    end: *key,
                    has_backlog: true,
                    operations: 0,
                    next_key_count: self.key_count.div_ceil(KEYS_FACTOR),
                };
            }
            keys.push(*key);
            bytes = bytes.saturating_add(*weight);
        }
        let has_room =
            keys.len() <= limits.firings_max / KEYS_FACTOR && bytes <= limits.batch_bytes / KEYS_FACTOR;
        let growth = if has_room { KEYS_FACTOR } else { 1 };
        ScheduleRoundPlan {
            keys,
            end: last.map_or(self.cursor.position, key_after),
            visited,
            has_backlog: visited == self.key_count,
            operations: 0,
            next_key_count: limits.keys_max.min(self.key_count * growth),
        }
    }

    fn read_settings(&mut self, now: MonotonicTime, plan: ScheduleRoundPlan) {
        // This round finds it again, if it is still pending.
        self.undated
            .take_if(|key| (self.cursor.position..plan.end).contains(key));
        let Some(first) = plan.keys.first() else {
            self.finish_round(&plan);
            if plan.has_backlog {
                self.phase = ScheduleWalkPhase::PausedUntil(now);
            }
            return;
        };
        self.reach(first.time);
        let mut indexes: Vec<_> = plan.keys.iter().map(|key| key.index).collect();
        indexes.sort_unstable();
        self.phase = ScheduleWalkPhase::AwaitsSettings(plan);
        self.request = Some(ScheduleWalkRequest::Query(ScheduleQuery::Settings(indexes)));
    }

    /// Only the last marker has a cursor. The node stops at the first firing that it cannot settle, so that cursor passes none.
    fn send_firings(&mut self, mut plan: ScheduleRoundPlan, settings: &[LogOperation]) {
        let mut due = BTreeMap::new();
        for setting in settings {
            if let Some(held) = HeldSchedules::of(setting, self.time, &self.corrections) {
                self.cursor.hold(held);
            } else {
                due.insert(setting.index, setting);
            }
        }
        plan.keys.retain(|key| due.contains_key(&key.index));
        let last = plan.keys.last().copied();
        let with_firing = |key: &ScheduleKey| {
            let cursor = self.cursor.cursor_at(plan.end).filter(|_| Some(*key) == last);
            plant!(CursorInEveryMarker, let cursor = self.cursor.cursor_at(plan.end));
            let firing = firing_of(due.get(&key.index)?, cursor, |series, due| {
                self.next_due_or_hold(*key, series, due)
            })?;
            Some((*key, firing))
        };
        let (keys, firings): (Vec<_>, Vec<_>) = plan.keys.iter().filter_map(with_firing).unzip();
        plan.keys = keys;
        plan.operations = firings.iter().map(|it| it.operations.count()).sum();
        self.obstacle = ScheduleWalkObstacle::Unspecified;
        self.phase = ScheduleWalkPhase::AwaitsOutcome(plan);
        self.request = Some(ScheduleWalkRequest::Batch(self.batch_of(firings)));
    }

    fn next_due_or_hold(
        &mut self,
        key: ScheduleKey,
        series: &ScheduleSeries,
        due: UnixMicros,
    ) -> Option<UnixMicros> {
        // This firing stands for all occurrences that were missed.
        let after = due.max(self.corrections.date_at(self.time));
        plant!(MissedOccurrencesAllFire, let after = due);
        let next = self
            .calendars
            .get(series)
            .ok()
            .and_then(|it| it.next_after(after));
        if next.is_none() {
            self.cursor.hold(HeldSchedules::undated(key, self.time));
            self.undated = Some(self.undated.map_or(key, |first| first.min(key)));
        }
        next
    }

    fn finish_round(&mut self, plan: &ScheduleRoundPlan) {
        self.cursor.advance(plan.end, plan.visited);
        self.key_count = plan.next_key_count;
        self.has_caught_up = !plan.has_backlog;
        self.reach(if plan.has_backlog {
            plan.end.time
        } else {
            self.time
        });
        self.obstacle = ScheduleWalkObstacle::Unspecified;
    }

    /// The time does not go back, because held schedules are not late.
    fn reach(&mut self, time: UnixMicros) {
        self.reached_time = self.reached_time.max(Some(time));
    }

    fn batch_of(&self, firings: Vec<ScheduleFiring>) -> DueScheduleBatch {
        let obstacle = match (self.obstacle, self.undated) {
            (ScheduleWalkObstacle::Unspecified, Some(_)) => ScheduleWalkObstacle::NoNextTime,
            (obstacle, _) => obstacle,
        };
        DueScheduleBatch {
            read_through: self.through,
            firings,
            cursor: None,
            reached_time: self.undated.map(|key| key.time).or(self.reached_time),
            obstacle,
        }
    }
}
