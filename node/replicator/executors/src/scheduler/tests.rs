//! Exact sequences of attempts. The simulator checks the invariants under faults.

use std::collections::VecDeque;
use std::time::Duration;

use raftlog_delivery::{DeliveryAttemptOutcomes, DeliveryFailure, DeliverySuccess};
use raftlog_model::attributes::{EncodedSubjectAndHeaders, OperationAttributes};
use raftlog_model::ids::Term;
use raftlog_replicate_log::LogOperation;

use super::*;

/// A scheduler, and an endpoint that responds to its attempts in their order.
struct DeliverySchedulerFixture {
    scheduler: DeliveryScheduler,
    now: MonotonicTime,
    log: Vec<LogOperation>,
    running: VecDeque<(DeliveryAttemptId, Vec<u64>)>,
    executed: u64,
    parked: Vec<u64>,
    responses: Vec<Result<u64, ExecutorCommandRejection>>,
}

fn config(on_failure: OnFailure) -> DeliverySchedulerConfig {
    DeliverySchedulerConfig::new(ExecutorRetryPolicy {
        wait_first: Duration::from_millis(100),
        wait_longest: Duration::from_secs(30),
        attempts_max: None,
        on_failure,
    })
}

/// Fails attempts that contain one of these operations.
fn failing(indexes: &[u64], failed: DeliveryFailure) -> impl Fn(&[u64]) -> DeliveryAttemptOutcomes {
    move |attempt| {
        let fails = attempt.iter().any(|index| indexes.contains(index));
        DeliveryAttemptOutcomes::Whole(if fails {
            Err(failed.clone())
        } else {
            Ok(DeliverySuccess::default())
        })
    }
}

fn works() -> impl Fn(&[u64]) -> DeliveryAttemptOutcomes {
    failing(&[], DeliveryFailure::transient("500"))
}

impl DeliverySchedulerFixture {
    /// Each letter is an operation with that subject; `-` has none. A capital letter is a tombstone.
    fn new(config: DeliverySchedulerConfig, subjects: &str) -> Self {
        let operation = |(index, subject): (u64, char)| LogOperation {
            index: OperationIndex(index),
            term: Term(1),
            running_hash: 0,
            data: "op".into(),
            attributes: Some(OperationAttributes {
                envelope: EncodedSubjectAndHeaders::new(
                    subject.to_ascii_lowercase().to_string().trim_matches('-'),
                    [],
                )
                .unwrap(),
                ..OperationAttributes::default()
            }),
            is_erased: subject.is_uppercase(),
            expired_operations: 0,
        };
        let limit = DeliveryBatchByteLimit {
            bytes: |_| 0,
            bytes_max: 0,
        };
        let takeover = SchedulerTakeover {
            may_park: true,
            ..SchedulerTakeover::default()
        };
        let mut fixture = Self {
            scheduler: DeliveryScheduler::new(config, limit, takeover),
            now: MonotonicTime(0),
            log: (1..).zip(subjects.chars()).map(operation).collect(),
            running: VecDeque::new(),
            executed: 0,
            parked: Vec::new(),
            responses: Vec::new(),
        };
        fixture.handle(DeliverySchedulerEvent::Committed(fixture.log.clone()));
        fixture
    }

    fn handle(&mut self, event: DeliverySchedulerEvent) {
        self.scheduler.handle(self.now, event);
        self.apply_effects();
    }

    fn apply_effects(&mut self) {
        let effects = self.scheduler.effects(self.now);
        let report = self.scheduler.report().unwrap_or_default();
        self.executed = report.executed.map_or(self.executed, u64::from);
        self.responses
            .extend(report.responses.into_iter().map(|(_, response)| response));
        for change in report.changes {
            match change {
                SchedulerParkingChange::Parked { operation, .. } => self.parked.push(operation.index.0),
                SchedulerParkingChange::Executed(index) | SchedulerParkingChange::Dropped(index) => {
                    self.parked.retain(|it| *it != index.0);
                }
                SchedulerParkingChange::Status { .. } | SchedulerParkingChange::Skipped(_) => {}
            }
        }
        for effect in effects {
            let log = self.log.iter().cloned();
            match effect {
                DeliverySchedulerEffect::Attempt { id, operations, .. } => {
                    self.running
                        .push_back((id, operations.iter().map(|it| it.index.0).collect()));
                }
                DeliverySchedulerEffect::Load(indexes) => self.handle(DeliverySchedulerEvent::Loaded(
                    log.filter(|it| indexes.contains(&it.index)).collect(),
                )),
                DeliverySchedulerEffect::LookAhead(from) => {
                    self.handle(DeliverySchedulerEvent::LookedAhead(
                        log.filter(|it| it.index >= from).collect(),
                    ));
                }
                DeliverySchedulerEffect::RecordDeadLetter { operation, .. } => {
                    let index = operation.index;
                    let result = Ok(());
                    self.handle(DeliverySchedulerEvent::DeadLetterRecorded { index, result });
                }
                DeliverySchedulerEffect::Notice(_) => {}
            }
        }
    }

    /// Responds to up to `count` attempts, and returns them.
    fn respond(&mut self, count: usize, endpoint: impl Fn(&[u64]) -> DeliveryAttemptOutcomes) -> String {
        let mut attempts = Vec::new();
        while attempts.len() < count {
            if let Some((id, indexes)) = self.running.pop_front() {
                let response = endpoint(&indexes);
                let random = 1.0;
                attempts.push(indexes.iter().map(u64::to_string).collect::<Vec<_>>().join("+"));
                self.handle(DeliverySchedulerEvent::AttemptFinished {
                    id,
                    outcomes: response,
                    random,
                });
            } else if let Some(time) = self.scheduler.wake_at(self.now) {
                self.now = time;
                self.apply_effects();
            } else {
                break;
            }
        }
        attempts.join(" ")
    }

    fn unconfirmed(&mut self, command: ExecutorAdminCommand) -> Result<u64, ExecutorCommandRejection> {
        self.handle(DeliverySchedulerEvent::Command(ExecutorCommandId(1), command));
        self.responses.pop().unwrap()
    }

    fn confirm(&mut self) {
        self.handle(DeliverySchedulerEvent::Confirmed(ExecutorCommandId(1)));
    }

    fn command(&mut self, command: ExecutorAdminCommand) -> Result<u64, ExecutorCommandRejection> {
        let response = self.unconfirmed(command);
        self.confirm();
        response
    }
}

#[test]
fn by_default_a_failure_holds_up_all_subjects() {
    let mut fixture = DeliverySchedulerFixture::new(config(OnFailure::Stop), "abc");
    assert_eq!(
        fixture.respond(8, failing(&[2], DeliveryFailure::transient("500"))),
        "1 2 2 2 2 2 2 2"
    );
    assert_eq!(fixture.now, MonotonicTime(6_300_000));
    assert_eq!(fixture.scheduler.status().failure.map(|it| it.attempts), Some(7));
    assert_eq!(fixture.respond(9, works()), "2 3");
    assert_eq!(fixture.scheduler.status(), DeliverySchedulerStatus::default());
}

#[test]
fn other_subjects_overtake_but_the_executed_index_waits() {
    let config = DeliverySchedulerConfig {
        parallel: 2,
        ..config(OnFailure::Stop)
    };
    let mut fixture = DeliverySchedulerFixture::new(config, "aab--");
    assert_eq!(
        fixture.respond(5, failing(&[1], DeliveryFailure::transient("500"))),
        "1 3 4 5 1"
    );
    assert_eq!(fixture.executed, 0);
    assert_eq!(fixture.respond(9, works()), "1 2");
    assert_eq!(fixture.executed, 5);
}

#[test]
fn batches_share_the_subjects_among_the_parallel_attempts() {
    let config = DeliverySchedulerConfig {
        parallel: 2,
        batch: Some(4),
        ..config(OnFailure::Stop)
    };
    assert_eq!(
        DeliverySchedulerFixture::new(config, "abababa").respond(9, works()),
        "1+3+5+7 2+4+6"
    );
}

#[test]
fn a_batch_is_retried_whole_and_halved_when_it_is_rejected() {
    let config = DeliverySchedulerConfig {
        batch: Some(8),
        ..config(OnFailure::Skip)
    };
    let mut fixture = DeliverySchedulerFixture::new(config, "abababab");
    assert_eq!(
        fixture.respond(2, failing(&[3], DeliveryFailure::transient("500"))),
        "1+2+3+4+5+6+7+8 1+2+3+4+5+6+7+8"
    );
    let attempts = fixture.respond(9, failing(&[3], DeliveryFailure::permanent("400")));
    assert_eq!(attempts, "1+2+3+4+5+6+7+8 1+2+3+4 1+2 3+4 3 4+5+6+7+8");
    assert_eq!(fixture.executed, 8);
}

#[test]
fn lines_after_a_failed_line_of_their_subject_are_repeated_unless_it_is_skipped() {
    let config = DeliverySchedulerConfig {
        batch: Some(8),
        ..config(OnFailure::Skip)
    };
    for (failed, expected) in [
        (DeliveryFailure::transient("again"), "1 3"),
        (DeliveryFailure::permanent("no"), ""),
    ] {
        let mut fixture = DeliverySchedulerFixture::new(config, "aba");
        let outcomes = vec![
            Err(failed),
            Ok(DeliverySuccess::default()),
            Ok(DeliverySuccess::default()),
        ];
        assert_eq!(
            fixture.respond(1, |_| DeliveryAttemptOutcomes::Each(outcomes.clone())),
            "1+2+3"
        );
        assert_eq!(fixture.respond(9, works()), expected);
        assert_eq!(fixture.executed, 3);
    }
}

#[test]
fn a_failing_subject_is_parked_after_another_has_succeeded() {
    let mut fixture = DeliverySchedulerFixture::new(config(OnFailure::Park), "aabab");
    assert_eq!(
        fixture.respond(8, failing(&[1], DeliveryFailure::transient("500"))),
        "1 1 1 1 1 3 1 5"
    );
    assert_eq!((fixture.executed, &fixture.parked[..]), (5, &[1, 2, 4][..]));
    assert_eq!(fixture.scheduler.status(), DeliverySchedulerStatus::default());
    assert_eq!(fixture.respond(9, works()), "1 2 4");
    assert!(fixture.parked.is_empty());
}

#[test]
fn an_outage_that_begins_after_a_later_operation_has_succeeded_parks_nothing() {
    let config = DeliverySchedulerConfig {
        parallel: 4,
        ..config(OnFailure::Park)
    };
    let mut fixture = DeliverySchedulerFixture::new(config, "abc");
    fixture.running.rotate_right(1);
    assert_eq!(fixture.respond(1, works()), "3");
    fixture.respond(100, failing(&[1, 2], DeliveryFailure::no_response("down")));
    assert_eq!((fixture.executed, &fixture.parked[..]), (0, &[][..]));
    assert!(fixture.scheduler.status().failure.is_some());
    fixture.respond(9, works());
    assert_eq!((fixture.executed, &fixture.parked[..]), (3, &[][..]));
}

#[test]
fn neither_an_outage_nor_its_end_parks_anything() {
    let mut fixture = DeliverySchedulerFixture::new(config(OnFailure::Park), "abcabc");
    fixture.respond(100, failing(&[1, 2, 3], DeliveryFailure::no_response("down")));
    assert!(fixture.scheduler.status().failure.is_some());
    fixture.respond(1, works());
    let recovered = fixture.now;
    fixture.respond(9, works());
    assert_eq!(
        (fixture.executed, fixture.now),
        (6, recovered),
        "no backoff is left"
    );
    assert!(fixture.parked.is_empty());
}

#[test]
fn a_subject_that_fills_the_window_is_parked() {
    let config = DeliverySchedulerConfig {
        window: 3,
        park_after: u64::MAX,
        ..config(OnFailure::Park)
    };
    let mut fixture = DeliverySchedulerFixture::new(config, "aaaaaabb");
    assert_eq!(
        fixture.respond(8, failing(&[1], DeliveryFailure::transient("500"))),
        "1 1 1 1 1 7 1 8"
    );
    assert_eq!((fixture.executed, fixture.parked.len()), (8, 6));
}

#[test]
fn operations_that_are_given_up_wait_for_a_command() {
    let config = DeliverySchedulerConfig {
        parked_max: 3,
        ..config(OnFailure::Park)
    };
    let mut fixture = DeliverySchedulerFixture::new(config, "--aaa");
    let rejects = || failing(&[1, 3], DeliveryFailure::permanent("400"));
    assert_eq!(fixture.respond(9, rejects()), "1 2 3");
    assert_eq!((fixture.executed, &fixture.parked[..]), (4, &[1, 3, 4][..]));
    assert!(fixture.scheduler.status().is_parking_full);
    let drop =
        |index| ExecutorAdminCommand::Drop(ParkedOperationSelection::Indexes(vec![OperationIndex(index)]));
    assert_eq!(
        fixture.command(drop(2)),
        Err(ExecutorCommandRejection::NotParked(OperationIndex(2)))
    );
    assert_eq!(fixture.command(drop(3)), Ok(1));
    assert_eq!(fixture.respond(9, rejects()), "4 5");
    assert_eq!(
        fixture.command(ExecutorAdminCommand::Retry(ParkedOperationSelection::All)),
        Ok(1)
    );
    assert_eq!(fixture.respond(9, works()), "1");
    assert_eq!((fixture.executed, fixture.parked.len()), (5, 0));
}

#[test]
fn stopped_execution_continues_after_resume_or_skip() {
    let mut fixture = DeliverySchedulerFixture::new(config(OnFailure::Stop), "abc");
    let rejects = || failing(&[2], DeliveryFailure::permanent("400"));
    assert_eq!(
        fixture.command(ExecutorAdminCommand::Resume),
        Err(ExecutorCommandRejection::NotStopped)
    );
    assert_eq!(fixture.respond(9, rejects()), "1 2");
    assert!(fixture.scheduler.status().is_stopped);
    assert_eq!(fixture.command(ExecutorAdminCommand::Resume), Ok(1));
    assert_eq!(fixture.respond(9, rejects()), "2");
    let failing = OperationIndex(2);
    let waiting = OperationIndex(3);
    assert_eq!(
        fixture.command(ExecutorAdminCommand::Skip(waiting)),
        Err(ExecutorCommandRejection::NotFailing(waiting))
    );
    assert_eq!(fixture.command(ExecutorAdminCommand::Skip(failing)), Ok(1));
    assert_eq!(fixture.respond(9, rejects()), "3");
    assert_eq!(fixture.executed, 3);
}

#[test]
fn only_the_subjects_of_a_drop_or_a_retry_wait_until_it_is_confirmed() {
    let first = || ParkedOperationSelection::Indexes(vec![OperationIndex(1)]);
    for (command, expected) in [
        (ExecutorAdminCommand::Drop(first()), "2 3"),
        (ExecutorAdminCommand::Drop(ParkedOperationSelection::All), "3"),
        (ExecutorAdminCommand::Retry(first()), "1 2 3"),
    ] {
        let mut fixture = DeliverySchedulerFixture::new(config(OnFailure::Park), "aa");
        assert_eq!(
            fixture.respond(9, failing(&[1], DeliveryFailure::permanent("400"))),
            "1"
        );
        fixture.unconfirmed(command).unwrap();
        fixture.log = DeliverySchedulerFixture::new(config(OnFailure::Park), "aaab").log;
        fixture.handle(DeliverySchedulerEvent::Committed(fixture.log[2..].to_vec()));
        assert_eq!(fixture.respond(9, works()), "4");
        fixture.confirm();
        assert_eq!(fixture.respond(9, works()), expected);
    }
}

#[test]
fn all_subjects_wait_until_a_skip_is_confirmed() {
    for failed in [
        DeliveryFailure::permanent("400"),
        DeliveryFailure::transient("500"),
    ] {
        let mut fixture = DeliverySchedulerFixture::new(config(OnFailure::Stop), "abc");
        assert_eq!(fixture.respond(1, failing(&[1], failed)), "1");
        assert_eq!(
            fixture.unconfirmed(ExecutorAdminCommand::Skip(OperationIndex(1))),
            Ok(1)
        );
        assert_eq!(fixture.respond(9, works()), "");
        assert_eq!(fixture.executed, 1, "below feature level 3, the mark confirms it");
        fixture.confirm();
        assert_eq!(fixture.respond(9, works()), "2 3");
    }
}

#[test]
fn stubs_count_as_executed_without_an_attempt() {
    let mut fixture = DeliverySchedulerFixture::new(config(OnFailure::Park), "AaAbB");
    assert_eq!(fixture.executed, 1);
    assert_eq!(fixture.respond(9, works()), "2 4");
    assert_eq!(fixture.executed, 5);
}

#[test]
fn a_stub_is_not_parked_behind_its_subject() {
    let mut fixture = DeliverySchedulerFixture::new(config(OnFailure::Park), "aAab");
    assert_eq!(
        fixture.respond(9, failing(&[1], DeliveryFailure::permanent("400"))),
        "1 4"
    );
    assert_eq!(fixture.parked, [1, 3]);
    assert_eq!(fixture.executed, 4);
}
