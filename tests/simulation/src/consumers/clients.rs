//! Workers that fail, crash, hang, answer late and repeat themselves, and an owner who gives any command.

use std::time::Duration;

use raftlog_consumers::{Refusal, Request, Response};
use raftlog_proto::v1::consumer_start::At;
use raftlog_proto::v1::{self, ConsumerOrder, LeaseAction};
use raftlog_raft::ids::OperationIndex;
use raftlog_time::Time;
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;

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
}

/// A lease at its worker.
#[derive(Debug, Clone)]
struct Held {
    number: u64,
    token: String,
    indexes: Vec<u64>,
    answer_at: Time,
}

/// The workers and the owner of one consumer.
#[derive(Debug)]
struct Team {
    name: &'static str,
    order: ConsumerOrder,
    held: Vec<Held>,
    /// The workers say nothing before this time.
    away_until: Time,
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
    filters: [&'static str; 3],
    teams: Vec<Team>,
    /// One in this many leases fails, and one in this many turns has a command that starts again or changes settings.
    fails_of: u32,
    changes_of: u32,
    now: Time,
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
            held: Vec::new(),
            away_until: Time(0),
            is_neglected: random.random_bool(0.4),
            repair: Some(Repair::Declare),
        });
        Self {
            fails_of: [2, 4, 20][random.random_range(0..3)],
            changes_of: [20, 100, 1_000][random.random_range(0..3)],
            random,
            is_calm: false,
            filters,
            teams: teams.into(),
            now: Time(0),
            last_lease: 0,
        }
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &'static str> {
        self.teams.iter().map(|team| team.name)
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
    pub(crate) fn turn(&mut self, now: Time, commit: OperationIndex, coverage: &mut Coverage) -> Vec<Errand> {
        self.now = now;
        let at = self.random.random_range(0..self.teams.len());
        let name = self.teams[at].name;
        let mut errands = Vec::new();
        let mut requests = Vec::from_iter(self.manage(at, commit));
        if self.goes_wrong(300) {
            self.teams[at].away_until = now + self.span(20_000);
        }
        if self.is_calm || now >= self.teams[at].away_until {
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
            }));
        }
        errands.extend(requests.into_iter().map(|request| Errand {
            name,
            request,
            leases: Vec::new(),
        }));
        errands
    }

    fn acknowledge(&mut self, at: usize, coverage: &mut Coverage) -> Option<Errand> {
        let is_due = |held: &mut Held| self.is_calm || held.answer_at <= self.now;
        let due: Vec<_> = self.teams[at].held.extract_if(.., is_due).collect();
        let mut acks = Vec::new();
        let mut leases = Vec::new();
        for held in due {
            let action = if self.goes_wrong(self.fails_of) {
                use LeaseAction::{Extend, Nack, Park, Release};
                self.one_of(&[Nack, Nack, Nack, Release, Release, Extend, Extend, Park])
            } else {
                LeaseAction::Ack
            };
            let any = self.one_of(&held.indexes);
            acks.push(v1::Acknowledgement {
                token: held.token.clone(),
                action: action.into(),
                done_through: self.one_of(&[0, any]),
                delay_milliseconds: self.one_of(&[None, None, Some(0), Some(700)]),
                error: "failed".into(),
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
        Some(match (repair, change) {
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
                    order: self.teams[at].order.into(),
                    start: start(any),
                    lease_timeout_milliseconds: Some(LEASE_TIMEOUT_MILLISECONDS),
                    backoff_min_milliseconds: Some(50),
                    backoff_max_milliseconds: Some(1_000),
                    max_attempts: Some(self.one_of(&[0, 1, 3])),
                    owner: None,
                };
                Request::Declare(v1::DeclareConsumerRequest {
                    name,
                    settings: Some(settings),
                    update: true,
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
            (Some(Repair::Drop(indexes)), _) => Request::Drop(v1::DropOperationsRequest { name, indexes }),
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

    /// Gives a lease to a worker, and returns its number.
    pub(super) fn lease(&mut self, name: &str, lease: &v1::Lease, coverage: &mut Coverage) -> u64 {
        self.last_lease += 1;
        let held = Held {
            number: self.last_lease,
            token: lease.token.clone(),
            indexes: lease.operations.iter().map(|operation| operation.index).collect(),
            answer_at: self.now,
        };
        self.hold(self.team(name), held, coverage);
        self.last_lease
    }

    fn team(&self, name: &str) -> usize {
        self.names()
            .position(|own| own == name)
            .expect("each consumer has a team")
    }

    /// The owner gives up what is gone, and sometimes what has failed.
    pub(super) fn answered(&mut self, name: &str, answer: &Result<Response, Refusal>) {
        let repair = match answer {
            Err(Refusal::NoSuchConsumer(_)) => Repair::Declare,
            &Err(Refusal::OutOfRange { first, .. }) if self.is_calm || self.goes_wrong(10) => {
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
