//! Exact sequences of attempts. The simulator checks the invariants under faults.

use std::collections::VecDeque;
use std::time::Duration;

use raftlog_application::attributes::{Attributes, Envelope};
use raftlog_delivery::{AttemptOutcomes, DeliveryFailure, DeliverySuccess};
use raftlog_raft::ids::Term;
use raftlog_replicate_log::LogOperation;

use super::*;

/// A scheduler, and an endpoint that answers its attempts in their order.
struct Rig {
    scheduler: Scheduler,
    now: MonotonicTime,
    log: Vec<LogOperation>,
    running: VecDeque<(AttemptId, Vec<u64>)>,
    executed: u64,
    parked: Vec<u64>,
    answers: Vec<Result<u64, Refused>>,
}

fn config(on_failure: OnFailure) -> Config {
    Config::new(Policy {
        wait_first: Duration::from_millis(100),
        wait_longest: Duration::from_secs(30),
        attempts_max: None,
        on_failure,
    })
}

/// Fails attempts that contain one of these operations.
fn failing(indexes: &[u64], failed: DeliveryFailure) -> impl Fn(&[u64]) -> AttemptOutcomes {
    move |attempt| {
        let fails = attempt.iter().any(|index| indexes.contains(index));
        AttemptOutcomes::Whole(if fails {
            Err(failed.clone())
        } else {
            Ok(DeliverySuccess::default())
        })
    }
}

fn works() -> impl Fn(&[u64]) -> AttemptOutcomes {
    failing(&[], DeliveryFailure::transient("500"))
}

impl Rig {
    /// Each letter is an operation with that subject; `-` has none. A capital letter is a stub.
    fn new(config: Config, subjects: &str) -> Self {
        let operation = |(index, subject): (u64, char)| LogOperation {
            index: OperationIndex(index),
            term: Term(1),
            running_hash: 0,
            data: "op".into(),
            attributes: Some(Attributes {
                envelope: Envelope::new(subject.to_ascii_lowercase().to_string().trim_matches('-'), [])
                    .unwrap(),
                ..Attributes::default()
            }),
            is_erased: subject.is_uppercase(),
        };
        let limit = BatchLimit {
            bytes: |_| 0,
            bytes_max: 0,
        };
        let takeover = Takeover {
            may_park: true,
            ..Takeover::default()
        };
        let mut rig = Self {
            scheduler: Scheduler::new(config, limit, takeover),
            now: MonotonicTime(0),
            log: (1..).zip(subjects.chars()).map(operation).collect(),
            running: VecDeque::new(),
            executed: 0,
            parked: Vec::new(),
            answers: Vec::new(),
        };
        rig.handle(Event::Committed(rig.log.clone()));
        rig
    }

    fn handle(&mut self, event: Event) {
        self.scheduler.handle(self.now, event);
        self.carry_out();
    }

    fn carry_out(&mut self) {
        let effects = self.scheduler.effects(self.now);
        let report = self.scheduler.report().unwrap_or_default();
        self.executed = report.executed.map_or(self.executed, u64::from);
        self.answers
            .extend(report.answers.into_iter().map(|(_, answer)| answer));
        for change in report.changes {
            match change {
                Change::Parked { operation, .. } => self.parked.push(operation.index.0),
                Change::Executed(index) | Change::Dropped(index) => self.parked.retain(|it| *it != index.0),
                Change::Status { .. } | Change::Skipped(_) => {}
            }
        }
        for effect in effects {
            let log = self.log.iter().cloned();
            match effect {
                Effect::Attempt { id, operations, .. } => {
                    self.running
                        .push_back((id, operations.iter().map(|it| it.index.0).collect()));
                }
                Effect::Load(indexes) => self.handle(Event::Loaded(
                    log.filter(|it| indexes.contains(&it.index)).collect(),
                )),
                Effect::LookAhead(from) => {
                    self.handle(Event::LookedAhead(log.filter(|it| it.index >= from).collect()));
                }
                Effect::Record { operation, .. } => {
                    let index = operation.index;
                    let result = Ok(());
                    self.handle(Event::Recorded { index, result });
                }
                Effect::Notice(_) => {}
            }
        }
    }

    /// Answers up to `count` attempts, and returns them.
    fn answer(&mut self, count: usize, endpoint: impl Fn(&[u64]) -> AttemptOutcomes) -> String {
        let mut attempts = Vec::new();
        while attempts.len() < count {
            if let Some((id, indexes)) = self.running.pop_front() {
                let answer = endpoint(&indexes);
                let random = 1.0;
                attempts.push(indexes.iter().map(u64::to_string).collect::<Vec<_>>().join("+"));
                self.handle(Event::Answered { id, answer, random });
            } else if let Some(time) = self.scheduler.wake_at(self.now) {
                self.now = time;
                self.carry_out();
            } else {
                break;
            }
        }
        attempts.join(" ")
    }

    fn unconfirmed(&mut self, command: Command) -> Result<u64, Refused> {
        self.handle(Event::Command(CommandId(1), command));
        self.answers.pop().unwrap()
    }

    fn confirm(&mut self) {
        self.handle(Event::Confirmed(CommandId(1)));
    }

    fn command(&mut self, command: Command) -> Result<u64, Refused> {
        let answer = self.unconfirmed(command);
        self.confirm();
        answer
    }
}

#[test]
fn by_default_a_failure_holds_up_all_subjects() {
    let mut rig = Rig::new(config(OnFailure::Stop), "abc");
    assert_eq!(
        rig.answer(8, failing(&[2], DeliveryFailure::transient("500"))),
        "1 2 2 2 2 2 2 2"
    );
    assert_eq!(rig.now, MonotonicTime(6_300_000));
    assert_eq!(rig.scheduler.status().failure.map(|it| it.attempts), Some(7));
    assert_eq!(rig.answer(9, works()), "2 3");
    assert_eq!(rig.scheduler.status(), Status::default());
}

#[test]
fn other_subjects_overtake_but_the_executed_index_waits() {
    let config = Config {
        parallel: 2,
        ..config(OnFailure::Stop)
    };
    let mut rig = Rig::new(config, "aab--");
    assert_eq!(
        rig.answer(5, failing(&[1], DeliveryFailure::transient("500"))),
        "1 3 4 5 1"
    );
    assert_eq!(rig.executed, 0);
    assert_eq!(rig.answer(9, works()), "1 2");
    assert_eq!(rig.executed, 5);
}

#[test]
fn batches_share_the_subjects_among_the_parallel_attempts() {
    let config = Config {
        parallel: 2,
        batch: Some(4),
        ..config(OnFailure::Stop)
    };
    assert_eq!(Rig::new(config, "abababa").answer(9, works()), "1+3+5+7 2+4+6");
}

#[test]
fn a_batch_is_retried_whole_and_halved_when_it_is_rejected() {
    let config = Config {
        batch: Some(8),
        ..config(OnFailure::Skip)
    };
    let mut rig = Rig::new(config, "abababab");
    assert_eq!(
        rig.answer(2, failing(&[3], DeliveryFailure::transient("500"))),
        "1+2+3+4+5+6+7+8 1+2+3+4+5+6+7+8"
    );
    let attempts = rig.answer(9, failing(&[3], DeliveryFailure::permanent("400")));
    assert_eq!(attempts, "1+2+3+4+5+6+7+8 1+2+3+4 1+2 3+4 3 4+5+6+7+8");
    assert_eq!(rig.executed, 8);
}

#[test]
fn lines_after_a_failed_line_of_their_subject_are_repeated_unless_it_is_skipped() {
    let config = Config {
        batch: Some(8),
        ..config(OnFailure::Skip)
    };
    for (failed, expected) in [
        (DeliveryFailure::transient("again"), "1 3"),
        (DeliveryFailure::permanent("no"), ""),
    ] {
        let mut rig = Rig::new(config, "aba");
        let outcomes = vec![
            Err(failed),
            Ok(DeliverySuccess::default()),
            Ok(DeliverySuccess::default()),
        ];
        assert_eq!(
            rig.answer(1, |_| AttemptOutcomes::Each(outcomes.clone())),
            "1+2+3"
        );
        assert_eq!(rig.answer(9, works()), expected);
        assert_eq!(rig.executed, 3);
    }
}

#[test]
fn a_failing_subject_is_parked_after_another_has_succeeded() {
    let mut rig = Rig::new(config(OnFailure::Park), "aabab");
    assert_eq!(
        rig.answer(8, failing(&[1], DeliveryFailure::transient("500"))),
        "1 1 1 1 1 3 1 5"
    );
    assert_eq!((rig.executed, &rig.parked[..]), (5, &[1, 2, 4][..]));
    assert_eq!(rig.scheduler.status(), Status::default());
    assert_eq!(rig.answer(9, works()), "1 2 4");
    assert!(rig.parked.is_empty());
}

#[test]
fn an_outage_that_begins_after_a_later_operation_has_succeeded_parks_nothing() {
    let config = Config {
        parallel: 4,
        ..config(OnFailure::Park)
    };
    let mut rig = Rig::new(config, "abc");
    rig.running.rotate_right(1);
    assert_eq!(rig.answer(1, works()), "3");
    rig.answer(100, failing(&[1, 2], DeliveryFailure::no_response("down")));
    assert_eq!((rig.executed, &rig.parked[..]), (0, &[][..]));
    assert!(rig.scheduler.status().failure.is_some());
    rig.answer(9, works());
    assert_eq!((rig.executed, &rig.parked[..]), (3, &[][..]));
}

#[test]
fn neither_an_outage_nor_its_end_parks_anything() {
    let mut rig = Rig::new(config(OnFailure::Park), "abcabc");
    rig.answer(100, failing(&[1, 2, 3], DeliveryFailure::no_response("down")));
    assert!(rig.scheduler.status().failure.is_some());
    rig.answer(1, works());
    let recovered = rig.now;
    rig.answer(9, works());
    assert_eq!((rig.executed, rig.now), (6, recovered), "no backoff is left");
    assert!(rig.parked.is_empty());
}

#[test]
fn a_subject_that_fills_the_window_is_parked() {
    let config = Config {
        window: 3,
        park_after: u64::MAX,
        ..config(OnFailure::Park)
    };
    let mut rig = Rig::new(config, "aaaaaabb");
    assert_eq!(
        rig.answer(8, failing(&[1], DeliveryFailure::transient("500"))),
        "1 1 1 1 1 7 1 8"
    );
    assert_eq!((rig.executed, rig.parked.len()), (8, 6));
}

#[test]
fn operations_that_are_given_up_wait_for_a_command() {
    let config = Config {
        parked_max: 3,
        ..config(OnFailure::Park)
    };
    let mut rig = Rig::new(config, "--aaa");
    let rejects = || failing(&[1, 3], DeliveryFailure::permanent("400"));
    assert_eq!(rig.answer(9, rejects()), "1 2 3");
    assert_eq!((rig.executed, &rig.parked[..]), (4, &[1, 3, 4][..]));
    assert!(rig.scheduler.status().is_parking_full);
    let drop = |index| Command::Drop(Selection::Indexes(vec![OperationIndex(index)]));
    assert_eq!(rig.command(drop(2)), Err(Refused::NotParked(OperationIndex(2))));
    assert_eq!(rig.command(drop(3)), Ok(1));
    assert_eq!(rig.answer(9, rejects()), "4 5");
    assert_eq!(rig.command(Command::Retry(Selection::All)), Ok(1));
    assert_eq!(rig.answer(9, works()), "1");
    assert_eq!((rig.executed, rig.parked.len()), (5, 0));
}

#[test]
fn stopped_execution_continues_after_resume_or_skip() {
    let mut rig = Rig::new(config(OnFailure::Stop), "abc");
    let rejects = || failing(&[2], DeliveryFailure::permanent("400"));
    assert_eq!(rig.command(Command::Resume), Err(Refused::NotStopped));
    assert_eq!(rig.answer(9, rejects()), "1 2");
    assert!(rig.scheduler.status().is_stopped);
    assert_eq!(rig.command(Command::Resume), Ok(1));
    assert_eq!(rig.answer(9, rejects()), "2");
    let failing = OperationIndex(2);
    let waiting = OperationIndex(3);
    assert_eq!(
        rig.command(Command::Skip(waiting)),
        Err(Refused::NotFailing(waiting))
    );
    assert_eq!(rig.command(Command::Skip(failing)), Ok(1));
    assert_eq!(rig.answer(9, rejects()), "3");
    assert_eq!(rig.executed, 3);
}

#[test]
fn only_the_subjects_of_a_drop_or_a_retry_wait_until_it_is_confirmed() {
    let first = || Selection::Indexes(vec![OperationIndex(1)]);
    for (command, expected) in [
        (Command::Drop(first()), "2 3"),
        (Command::Drop(Selection::All), "3"),
        (Command::Retry(first()), "1 2 3"),
    ] {
        let mut rig = Rig::new(config(OnFailure::Park), "aa");
        assert_eq!(
            rig.answer(9, failing(&[1], DeliveryFailure::permanent("400"))),
            "1"
        );
        rig.unconfirmed(command).unwrap();
        rig.log = Rig::new(config(OnFailure::Park), "aaab").log;
        rig.handle(Event::Committed(rig.log[2..].to_vec()));
        assert_eq!(rig.answer(9, works()), "4");
        rig.confirm();
        assert_eq!(rig.answer(9, works()), expected);
    }
}

#[test]
fn all_subjects_wait_until_a_skip_is_confirmed() {
    for failed in [
        DeliveryFailure::permanent("400"),
        DeliveryFailure::transient("500"),
    ] {
        let mut rig = Rig::new(config(OnFailure::Stop), "abc");
        assert_eq!(rig.answer(1, failing(&[1], failed)), "1");
        assert_eq!(rig.unconfirmed(Command::Skip(OperationIndex(1))), Ok(1));
        assert_eq!(rig.answer(9, works()), "");
        assert_eq!(rig.executed, 1, "below feature level 3, the mark confirms it");
        rig.confirm();
        assert_eq!(rig.answer(9, works()), "2 3");
    }
}

#[test]
fn stubs_count_as_executed_without_an_attempt() {
    let mut rig = Rig::new(config(OnFailure::Park), "AaAbB");
    assert_eq!(rig.executed, 1);
    assert_eq!(rig.answer(9, works()), "2 4");
    assert_eq!(rig.executed, 5);
}

#[test]
fn a_stub_is_not_parked_behind_its_subject() {
    let mut rig = Rig::new(config(OnFailure::Park), "aAab");
    assert_eq!(
        rig.answer(9, failing(&[1], DeliveryFailure::permanent("400"))),
        "1 4"
    );
    assert_eq!(rig.parked, [1, 3]);
    assert_eq!(rig.executed, 4);
}
