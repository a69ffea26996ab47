//! Workers that fail, crash, hang, answer late and repeat themselves, and an owner who gives any command.

use std::collections::BTreeMap;
use std::time::Duration;

use raftlog_consumers::{ConsumerRejection, Request, Response};
use raftlog_proto::v1::consumer_start::At;
use raftlog_proto::v1::{self, ConsumerOrder, LeaseAction};
use raftlog_raft::ids::OperationIndex;
use raftlog_time::MonotonicTime;
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;

use super::erasure::quoting;
use super::service::Sender;
use super::steering::Scenario;
use crate::coverage::{Coverage, Seen};

const LEASE_TIMEOUT_MILLISECONDS: u64 = 2_000;
pub(super) const LEASE_TIMEOUT: Duration = Duration::from_millis(LEASE_TIMEOUT_MILLISECONDS);

/// A call of a client.
#[derive(Debug)]
pub(crate) struct Errand {
    pub(super) name: &'static str,
    pub(super) request: Request,
    /// The number of the lease that each acknowledgement is meant for.
    pub(super) leases: Vec<u64>,
    /// Set if a pod of the service makes the call.
    pub(super) sender: Option<Sender>,
}

/// The settings that all declarations of a consumer have in common, and a start.
pub(super) fn settings_of(order: ConsumerOrder, start: At) -> v1::ConsumerSettings {
    v1::ConsumerSettings {
        order: order.into(),
        start: Some(v1::ConsumerStart { at: Some(start) }),
        lease_timeout_milliseconds: Some(LEASE_TIMEOUT_MILLISECONDS),
        backoff_min_milliseconds: Some(50),
        backoff_max_milliseconds: Some(1_000),
        ..Default::default()
    }
}

/// Who works for a consumer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Staff {
    /// The workers of its team, which have no names.
    Team,
    /// The pods of the [service](super::service).
    Service,
    /// The pods, and the workers of the team until it is calm.
    Both,
}

/// A lease at its worker.
#[derive(Debug, Clone)]
struct Held {
    number: u64,
    token: String,
    indexes: Vec<u64>,
    /// The error for each operation with a secret that the worker has not done.
    errors: BTreeMap<u64, String>,
    answer_at: MonotonicTime,
}

/// The workers and the owner of one consumer.
#[derive(Debug)]
struct Team {
    name: &'static str,
    order: ConsumerOrder,
    staff: Staff,
    held: Vec<Held>,
    /// The workers say nothing before this time.
    away_until: MonotonicTime,
    /// The owner leaves parked queues alone until it is calm, so that retention passes them.
    is_neglected: bool,
    /// The repair that the owner makes after the last answer.
    repair: Option<Repair>,
}

#[derive(Debug)]
enum Repair {
    Declare,
    /// To the index that the refusal advises.
    Reset(OperationIndex),
    Drop(Vec<u64>),
}

#[derive(Debug)]
pub(crate) struct Clients {
    pub(crate) random: ChaCha8Rng,
    /// Workers acknowledge everything at once, and the owner only repairs.
    pub(crate) is_calm: bool,
    pub(super) scenario: Scenario,
    filters: [&'static str; 3],
    teams: Vec<Team>,
    /// One in this many leases fails, and one in this many turns has a command that starts again or changes settings.
    fails_of: u32,
    changes_of: u32,
    now: MonotonicTime,
    last_lease: u64,
}

impl Clients {
    pub(super) fn new(mut random: ChaCha8Rng, filters: [&'static str; 3]) -> Self {
        let teams = ["one", "two"].map(|name| Team {
            name,
            order: if random.random_bool(0.25) {
                ConsumerOrder::Log
            } else {
                ConsumerOrder::Subject
            },
            staff: Staff::Team,
            held: Vec::new(),
            away_until: MonotonicTime(0),
            is_neglected: random.random_bool(0.4),
            repair: Some(Repair::Declare),
        });
        Self {
            fails_of: [2, 4, 20][random.random_range(0..3)],
            changes_of: [20, 100, 1_000][random.random_range(0..3)],
            random,
            is_calm: false,
            scenario: Scenario::Plain,
            filters,
            teams: teams.into(),
            now: MonotonicTime(0),
            last_lease: 0,
        }
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &'static str> {
        self.teams.iter().map(|team| team.name)
    }

    /// Has the service work for the first consumer, whose owner then uses `force` too. Returns the name and the order of that consumer.
    pub(super) fn leave_to_service(&mut self) -> (&'static str, ConsumerOrder) {
        let staff = self.one_of(&[Staff::Service, Staff::Service, Staff::Both]);
        let team = &mut self.teams[0];
        team.staff = staff;
        (team.name, team.order)
    }

    /// True once in `of` cases, but never when it is calm.
    pub(crate) fn goes_wrong(&mut self, of: u32) -> bool {
        !self.is_calm && self.random.random_ratio(1, of)
    }

    pub(crate) fn one_of<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.random.random_range(0..choices.len())]
    }

    pub(crate) fn span(&mut self, milliseconds_max: u64) -> Duration {
        Duration::from_millis(self.random.random_range(0..=milliseconds_max))
    }

    /// The next calls for one of the consumers.
    pub(crate) fn turn(
        &mut self,
        now: MonotonicTime,
        commit: OperationIndex,
        coverage: &mut Coverage,
    ) -> Vec<Errand> {
        self.now = now;
        let at = self.random.random_range(0..self.teams.len());
        let name = self.teams[at].name;
        let mut errands = Vec::new();
        let mut requests = Vec::from_iter(self.manage(at, commit));
        if self.goes_wrong(300) {
            self.teams[at].away_until = now + self.span(20_000);
        }
        let is_present = now >= self.teams[at].away_until;
        let works = match self.teams[at].staff {
            Staff::Team => is_present || self.is_calm,
            Staff::Service => false,
            Staff::Both => is_present && !self.is_calm,
        };
        if works {
            errands.extend(self.acknowledge(at, coverage));
            let (leases, max_operations) = if self.is_calm {
                (64, 500)
            } else {
                (self.one_of(&[1, 2, 50]), self.one_of(&[1, 3, 100]))
            };
            requests.push(Request::Pull(v1::PullRequest {
                name: name.into(),
                leases,
                max_operations,
                wait_milliseconds: Some(self.one_of(&[0, 0, 300])),
                max_bytes: if self.goes_wrong(10) { 1_000 } else { 0 },
                ..Default::default()
            }));
        }
        errands.extend(requests.into_iter().map(|request| Errand {
            name,
            request,
            leases: Vec::new(),
            sender: None,
        }));
        errands
    }

    fn acknowledge(&mut self, at: usize, coverage: &mut Coverage) -> Option<Errand> {
        let is_due = |held: &mut Held| self.is_calm || held.answer_at <= self.now;
        let due: Vec<_> = self.teams[at].held.extract_if(.., is_due).collect();
        let mut acks = Vec::new();
        let mut leases = Vec::new();
        for mut held in due {
            let action = if self.goes_wrong(self.fails_of) {
                use LeaseAction::{Extend, Nack, Park, Release};
                self.one_of(&[Nack, Nack, Nack, Release, Release, Extend, Extend, Park])
            } else {
                LeaseAction::Ack
            };
            let any = self.one_of(&held.indexes);
            let done_through = self.one_of(&[0, any]);
            held.errors.retain(|index, _| *index > done_through);
            // A worker that handles a lease as a batch may blame any of its operations.
            let blamed = if held.number.is_multiple_of(2) {
                held.errors.first_key_value()
            } else {
                held.errors.last_key_value()
            };
            let error = blamed.map_or("failed", |(_, error)| error.as_str());
            acks.push(v1::Acknowledgement {
                token: held.token.clone(),
                action: action.into(),
                done_through,
                delay_milliseconds: self.one_of(&[None, None, Some(0), Some(700)]),
                error: error.into(),
            });
            leases.push(held.number);
            if action == LeaseAction::Extend || self.goes_wrong(10) {
                self.hold(at, held, coverage);
            }
        }
        let name = self.teams[at].name;
        let request = Request::Acknowledge(v1::AcknowledgeRequest {
            name: name.into(),
            acks,
        });
        (!leases.is_empty()).then_some(Errand {
            name,
            request,
            leases,
            sender: None,
        })
    }

    /// The worker answers later, unless it crashes.
    fn hold(&mut self, at: usize, held: Held, coverage: &mut Coverage) {
        if self.goes_wrong(30) {
            return coverage.count(Seen::WorkerCrashed);
        }
        let takes = if self.goes_wrong(self.fails_of * 2) {
            6_000
        } else {
            200
        };
        let answer_at = self.now + self.span(takes);
        if answer_at > self.now + LEASE_TIMEOUT {
            coverage.count(Seen::WorkerHung);
        }
        self.teams[at].held.push(Held { answer_at, ..held });
    }

    fn manage(&mut self, at: usize, commit: OperationIndex) -> Option<Request> {
        let name = self.teams[at].name.to_owned();
        let any = At::Index(self.random.random_range(1..=commit.0 + 1));
        let any = self.one_of(&[At::First(true), At::New(true), any]);
        let start = |at| Some(v1::ConsumerStart { at: Some(at) });
        let repair = self.teams[at].repair.take();
        let change = self
            .goes_wrong(self.changes_of)
            .then(|| self.random.random_range(0..4));
        let has_service = self.teams[at].staff != Staff::Team;
        let force = has_service && self.goes_wrong(2);
        Some(match (repair, change) {
            // The owner's filter would replace that of the pods, which create their consumer themselves.
            (Some(Repair::Declare), _) if has_service && self.is_calm => return None,
            (Some(Repair::Declare), _) | (None, Some(0 | 1)) => {
                let [subject, other, prefix] = self.filters;
                let (subjects, prefixes) = self.one_of(&[(0, 0), (0, 0), (2, 0), (1, 1), (0, 1)]);
                let filter = v1::ConsumerFilter {
                    subjects: [subject, other]
                        .into_iter()
                        .take(subjects)
                        .map(Into::into)
                        .collect(),
                    prefixes: vec![prefix.into(); prefixes],
                };
                let settings = v1::ConsumerSettings {
                    filter: Some(filter),
                    max_attempts: Some(self.one_of(&[0, 1, 3])),
                    ..settings_of(self.teams[at].order, any)
                };
                Request::Declare(v1::DeclareConsumerRequest {
                    name,
                    settings: Some(settings),
                    update: true,
                    worker: String::new(),
                })
            }
            (Some(Repair::Reset(first)), _) => {
                // During faults, the call may reach a deposed leader, to which that index is in the future.
                let start = start(if self.is_calm {
                    At::Index(first.0)
                } else {
                    At::First(true)
                });
                Request::Reset(v1::ResetConsumerRequest { name, start })
            }
            (Some(Repair::Drop(indexes)), _) => {
                Request::Drop(v1::DropOperationsRequest { name, indexes, force })
            }
            (None, Some(2)) => Request::Reset(v1::ResetConsumerRequest {
                name,
                start: start(any),
            }),
            (None, Some(_)) => Request::Delete(v1::DeleteConsumerRequest { name }),
            (None, None) if self.teams[at].is_neglected && !self.is_calm => return None,
            (None, None) => match self.random.random_range(0..if self.is_calm { 8 } else { 24 }) {
                0 => Request::Retry(v1::RetryQueuesRequest {
                    name,
                    subjects: Vec::new(),
                    all: true,
                    force,
                }),
                1 => Request::Queues(v1::ListQueuesRequest {
                    name,
                    ..Default::default()
                }),
                2..5 => Request::Get(v1::GetConsumerRequest { name }),
                _ => return None,
            },
        })
    }

    /// Returns the number of a new lease, and gives it to a worker if one of a team has pulled it.
    pub(super) fn lease(&mut self, errand: &Errand, lease: &v1::Lease, coverage: &mut Coverage) -> u64 {
        self.last_lease += 1;
        if errand.sender.is_some() {
            return self.last_lease;
        }
        let held = Held {
            number: self.last_lease,
            token: lease.token.clone(),
            indexes: lease.operations.iter().map(|operation| operation.index).collect(),
            errors: lease
                .operations
                .iter()
                .filter_map(|operation| Some((operation.index, quoting(operation)?)))
                .collect(),
            answer_at: self.now,
        };
        self.hold(self.team(errand.name), held, coverage);
        self.last_lease
    }

    fn team(&self, name: &str) -> usize {
        self.names()
            .position(|own| own == name)
            .expect("each consumer has a team")
    }

    /// The owner gives up what is gone, and sometimes what has failed.
    pub(super) fn answered(&mut self, name: &str, answer: &Result<Response, ConsumerRejection>) {
        let repair = match answer {
            Err(ConsumerRejection::NoSuchConsumer(_)) => Repair::Declare,
            &Err(ConsumerRejection::OutOfRange { first, .. }) if self.is_calm || self.goes_wrong(10) => {
                Repair::Reset(first)
            }
            Ok(Response::Queues(listed)) => {
                let dropped = listed
                    .queues
                    .iter()
                    .filter(|queue| queue.out_of_range || self.goes_wrong(2));
                let indexes: Vec<_> = dropped.map(|queue| queue.index).collect();
                if indexes.is_empty() {
                    return;
                }
                Repair::Drop(indexes)
            }
            _ => return,
        };
        let at = self.team(name);
        self.teams[at].repair = Some(repair);
    }
}
