//! The walk through due schedules. A list of operations stands for the index and for the node.
#![allow(clippy::unwrap_used, reason = "helpers of tests")]

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use raftlog_model::attributes::{EncodedSubjectAndHeaders, OperationAttributes};
use raftlog_model::clock::{ClockCorrections, LogTimeError};
use raftlog_model::ids::{OperationIndex, Term};
use raftlog_proto::v1::ScheduleWalkObstacle;
use raftlog_replicate_log::proposal::{
    AppendRejection, LogEnd, ProposalAnswer, ProposalOutcome, ProposedChange, ReplicatorProposal,
};
use raftlog_replicate_log::schedule::{
    CURSOR_SUBJECT, ScheduleCursor, ScheduleKey, ScheduleRecord, ScheduleSeries, ScheduleSetting,
    ScheduleTime,
};
use raftlog_replicate_log::{ConsumersControl, LogOperation};
use raftlog_schedules::{
    ScheduleEffect, ScheduleQuery, ScheduleQueryResult, ScheduleWalkLimits, ScheduleWalker,
};
use raftlog_time::{MonotonicTime, UnixMicros};

const LIMITS: ScheduleWalkLimits = ScheduleWalkLimits {
    keys_max: 32,
    firings_max: 8,
    batch_bytes: 1 << 20,
    cursor_keys: 32,
    cursor_interval: Duration::from_secs(10),
};
/// Each effect takes this long.
const STEP: Duration = Duration::from_millis(10);

struct ScheduleWalkFixture {
    walker: ScheduleWalker,
    now: MonotonicTime,
    time: UnixMicros,
    corrections: ClockCorrections,
    log: Vec<LogOperation>,
    /// The node settles at most this many firings of a batch.
    accepted_max: usize,
    writes_per_step: usize,
    visited_keys: usize,
    read_settings: usize,
    /// The obstacle and the reached time of each batch.
    reports: Vec<(ScheduleWalkObstacle, Option<UnixMicros>)>,
}

impl ScheduleWalkFixture {
    fn new() -> Self {
        let mut fixture = Self {
            walker: ScheduleWalker::new(LIMITS),
            now: MonotonicTime(0),
            time: UnixMicros(0),
            corrections: ClockCorrections::default(),
            log: Vec::new(),
            accepted_max: usize::MAX,
            writes_per_step: 0,
            visited_keys: 0,
            read_settings: 0,
            reports: Vec::new(),
        };
        fixture.begin_epoch();
        fixture
    }

    fn begin_epoch(&mut self) {
        self.walker.control(self.now, &ConsumersControl::Begin(1));
    }

    fn append(&mut self, subject: &str, data: Bytes) {
        self.log.push(LogOperation {
            index: OperationIndex(self.log.len() as u64 + 1),
            term: Term(1),
            running_hash: 0,
            data,
            attributes: Some(OperationAttributes {
                envelope: EncodedSubjectAndHeaders::new(subject, []).unwrap(),
                time: self.time,
                ..OperationAttributes::default()
            }),
            is_erased: false,
            expired_operations: 0,
        });
    }

    fn set(&mut self, job: u64, second: u64) {
        self.set_time(job, ScheduleTime::AtMicros(second * 1_000_000));
    }

    fn set_time(&mut self, job: u64, time: ScheduleTime) {
        let setting = ScheduleRecord::Setting(ScheduleSetting {
            time,
            series: None,
            headers: BTreeMap::new(),
            data: "x".into(),
        });
        self.append(&format!("$schedule/jobs/{job}#run"), setting.encode());
        self.walker.schedule_indexed();
    }

    fn cancel(&mut self, job: u64) {
        self.append(
            &format!("$schedule/jobs/{job}#run"),
            ScheduleRecord::Cancelled.encode(),
        );
    }

    fn fired(&self) -> Vec<u64> {
        let jobs = self
            .log
            .iter()
            .filter_map(|it| it.subject().strip_prefix("jobs/"));
        jobs.map(|job| job.parse().unwrap()).collect()
    }

    fn count(&self, subject: &str) -> usize {
        self.log.iter().filter(|it| it.subject() == subject).count()
    }

    fn run_seconds(&mut self, seconds: u64) {
        let end = self.now + Duration::from_secs(seconds);
        while self.now < end {
            self.step();
        }
    }

    fn step(&mut self) {
        self.now = self.now + STEP;
        self.time = self.time + STEP;
        for _ in 0..self.writes_per_step {
            self.append("other", "x".into());
        }
        match self.walker.poll(self.now) {
            Some(ScheduleEffect::Query(id, query)) => {
                let result = self.run_query(query);
                self.walker.query_completed(self.now, id, result);
            }
            Some(ScheduleEffect::Propose(proposal)) => self.settle(proposal),
            None => assert!(self.walker.deadline() > self.now),
        }
    }

    fn settle(&mut self, proposal: ReplicatorProposal) {
        let id = proposal.id();
        let ProposedChange::Firings(batch) = proposal.change else {
            panic!("{proposal:?}")
        };
        assert!(batch.firings.len() <= LIMITS.firings_max);
        self.reports.push((batch.obstacle, batch.reached_time));
        let settled = batch.firings.len().min(self.accepted_max);
        let outcome = if settled == batch.firings.len() {
            ProposalOutcome::Committed
        } else {
            ProposalOutcome::ended_by(AppendRejection::Blocked, settled)
        };
        let firings = batch
            .firings
            .into_iter()
            .take(settled)
            .map(|firing| firing.operations);
        for submission in firings.chain(batch.cursor.map(ScheduleCursor::operation)) {
            for (envelope, data) in submission.iter() {
                self.append(envelope.subject(), data);
            }
        }
        let log_end = LogEnd {
            index: OperationIndex(self.log.len() as u64),
            time: self.time,
            corrections: self.corrections,
        };
        self.walker
            .answered(self.now, &ProposalAnswer { id, outcome, log_end });
    }

    fn at(&self, index: OperationIndex) -> &LogOperation {
        &self.log[usize::try_from(index.0).unwrap() - 1]
    }

    fn is_latest(&self, index: OperationIndex) -> bool {
        let subject = self.at(index).subject();
        !self
            .log
            .iter()
            .any(|it| it.index > index && it.subject() == subject)
    }

    fn run_query(&mut self, query: ScheduleQuery) -> ScheduleQueryResult {
        match query {
            ScheduleQuery::NewOperations { first, last } => {
                let cursors = self.log.iter().filter_map(ScheduleCursor::of);
                let key = cursors.map(|cursor| cursor.key).max().unwrap_or_default();
                ScheduleQueryResult::NewOperations {
                    first_time: self.at(first).attributes.as_ref().unwrap().time,
                    last_time: self.at(last).attributes.as_ref().unwrap().time,
                    cursor: ScheduleCursor { cluster: 1, key },
                }
            }
            ScheduleQuery::DueKeys {
                from,
                time,
                through,
                count,
            } => {
                let mut keys: Vec<_> = self.log.iter().filter_map(ScheduleKey::of).collect();
                keys.retain(|key| *key >= from && key.time <= time && key.index <= through);
                keys.sort_unstable();
                keys.truncate(count);
                self.visited_keys += keys.len();
                let latest = keys.iter().filter(|key| self.is_latest(key.index));
                ScheduleQueryResult::DueKeys {
                    latest: latest.map(|key| (*key, self.at(key.index).weight())).collect(),
                    visited: keys.len(),
                    last: keys.last().copied(),
                }
            }
            ScheduleQuery::Settings(indexes) => {
                self.read_settings += indexes.len();
                ScheduleQueryResult::Settings(
                    indexes.into_iter().map(|index| self.at(index).clone()).collect(),
                )
            }
        }
    }
}

#[test]
fn walk_does_nothing_without_schedules() {
    let mut fixture = ScheduleWalkFixture::new();
    assert!(fixture.walker.poll(fixture.now).is_none());
    assert_eq!(fixture.walker.deadline(), MonotonicTime::NEVER);
}

#[test]
fn schedules_fire_in_order_although_the_node_takes_only_parts_of_batches() {
    let mut fixture = ScheduleWalkFixture::new();
    fixture.set(99, 1_000);
    for job in (10..20).chain(0..10) {
        fixture.set(job, 1 + job / 10);
    }
    fixture.accepted_max = 0;
    fixture.run_seconds(3);
    fixture.accepted_max = 3;
    fixture.run_seconds(3);
    assert_eq!(fixture.fired(), (0..20).collect::<Vec<u64>>());
}

#[test]
fn cancelled_schedules_are_visited_once_and_never_read() {
    let mut fixture = ScheduleWalkFixture::new();
    for job in 0..64 {
        fixture.set(job, 1);
        fixture.cancel(job);
    }
    // The first cursor stays at the time of the cancellations, and the second passes them.
    for cursors in [1, 2, 2] {
        fixture.run_seconds(11);
        assert_eq!(fixture.count(CURSOR_SUBJECT), cursors);
    }
    fixture.begin_epoch();
    fixture.run_seconds(1);
    assert_eq!((fixture.visited_keys, fixture.read_settings), (64, 0));
}

#[test]
fn walk_goes_back_if_the_next_operation_has_an_earlier_time_than_was_reported() {
    let mut fixture = ScheduleWalkFixture::new();
    fixture.set(1, 4);
    fixture.cancel(1);
    fixture.run_seconds(5);
    fixture.time = UnixMicros(0);
    fixture.set(2, 1);
    fixture.run_seconds(2);
    assert_eq!(fixture.fired(), [2]);
}

#[test]
fn backlog_leaves_writers_half_of_the_work_or_of_the_time() {
    let steps_for_backlog = |writes_per_step: usize| {
        let mut fixture = ScheduleWalkFixture::new();
        fixture.writes_per_step = writes_per_step;
        for job in 0..80 {
            fixture.set(job, 0);
        }
        let mut steps = 0_usize;
        while fixture.fired().len() < 80 {
            fixture.step();
            steps += 1;
            assert!(steps < 1_000);
        }
        steps
    };
    // Ten batches take four steps each, after the first request for the time.
    assert_eq!(steps_for_backlog(0), 41);
    assert_eq!(steps_for_backlog(3), 41, "busy writers have had their share");
    assert_eq!(steps_for_backlog(1), 41 + 9 * 4);
}

#[test]
fn wrong_log_time_fires_nothing_early_and_holds_up_no_later_schedule() {
    const SECOND: u64 = 1_000_000;
    // After a leap, the clocks are right to show the new time, so a date has come.
    for (is_lead, fired_at_once) in [(false, &[2, 3][..]), (true, &[3])] {
        let mut fixture = ScheduleWalkFixture::new();
        fixture.set_time(1, ScheduleTime::AfterMicros(10 * SECOND));
        fixture.set(2, 10);
        fixture.time = UnixMicros(7_200 * SECOND);
        let corrections = &mut fixture.corrections;
        let error = if is_lead {
            &mut corrections.lead
        } else {
            &mut corrections.leaps[0]
        };
        *error = LogTimeError {
            noticed: fixture.time,
            size: Duration::from_hours(2),
        };
        fixture.set_time(3, ScheduleTime::AfterMicros(SECOND));
        fixture.run_seconds(5);
        assert_eq!(fixture.fired(), fired_at_once);
        // The cursor of the last firing has not passed the others.
        fixture.begin_epoch();
        fixture.run_seconds(4);
        assert_eq!(fixture.fired(), fired_at_once);
        fixture.run_seconds(2);
        assert_eq!(fixture.fired().len(), 3);
    }
}

#[test]
fn series_with_an_unknown_zone_waits_for_another_leader_and_is_reported() {
    const DUE: UnixMicros = UnixMicros(1_000_000);
    let yearly = |time_zone: &str| {
        ScheduleRecord::Setting(ScheduleSetting {
            time: ScheduleTime::AtMicros(DUE.0),
            series: Some(ScheduleSeries {
                cron: "@yearly".to_owned(),
                time_zone: time_zone.to_owned(),
                follows: None,
            }),
            headers: BTreeMap::new(),
            data: "x".into(),
        })
        .encode()
    };
    for is_cancelled in [false, true] {
        let mut fixture = ScheduleWalkFixture::new();
        fixture.append("$schedule/jobs/1#run", yearly("Mars/Olympus"));
        fixture.set(2, 1);
        fixture.set(3, 2);
        fixture.run_seconds(3);
        assert_eq!(fixture.fired(), [2, 3]);
        assert!(fixture.is_latest(OperationIndex(1)), "the series is pending");
        fixture.reports.clear();
        fixture.run_seconds(70);
        fixture.reports.dedup();
        assert_eq!(fixture.reports, [(ScheduleWalkObstacle::NoNextTime, Some(DUE))]);

        if is_cancelled {
            fixture.cancel(1);
            fixture.run_seconds(70);
        } else {
            // For the next leader, the zone is like any other.
            fixture.log[0].data = yearly("UTC");
            fixture.begin_epoch();
            fixture.run_seconds(1);
        }
        assert_eq!(fixture.count("jobs/1"), usize::from(!is_cancelled));
        let (obstacle, reached) = fixture.reports.pop().unwrap();
        assert!(obstacle == ScheduleWalkObstacle::Unspecified && reached > Some(DUE));
    }
}
