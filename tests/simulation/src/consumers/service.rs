//! A service whose pods work for one consumer as the workers of the SDKs do: each declares the consumer, has one numbered pull at a time,
//! extends its leases, and repeats an acknowledgement until that is answered.
//!
//! Its versions have different filters and delays, and are rolled out pod by pod. Handlers fail and hang, and some operations kill their
//! pod, which then starts again with its own version and another name. Pulls and their answers get lost or come late.

use std::time::Duration;

use raftlog_consumers::{ConsumerRejection, Request, Response};
use raftlog_proto::v1::consumer_start::At;
use raftlog_proto::v1::{self, ConsumerFilter, ConsumerOrder, LeaseAction};
use raftlog_time::MonotonicTime;

use super::clients::{Clients, Errand, settings_of};
use super::steering::{DELAYS_MILLISECONDS, Scenario};
use crate::coverage::{Coverage, Seen};

/// A pod repeats a call that has got no answer this long after the wait that it has asked for.
const ANSWER_WAIT: Duration = Duration::from_secs(2);
/// The time until a pod repeats a call that was refused, or an acknowledgement without an answer.
const REPEAT_WAIT: Duration = Duration::from_millis(200);
/// No pod acts twice at the same time.
const TICK: Duration = Duration::from_millis(1);
const ATTEMPT_TIMEOUT_MILLISECONDS: u64 = 1_500;
/// Long enough to be stored.
const LONG_DELAY_MILLISECONDS: u64 = 12_000;

/// Subjects and prefixes, each sorted.
type Entries = [&'static [&'static str]; 2];

const VERSIONS: [Version; 9] = [
    Version::TAKING_ALL,
    Version::named([&["s0"], &[]]),
    Version::named([&["s0", "s2"], &[]]),
    Version::named([&["s0", "s1", "s3"], &[]]),
    Version::named([&[], &["s1"]]),
    Version::named([&["s2"], &["s1"]]),
    Version::named([&[], &["s"]]),
    Version {
        is_named: true,
        entries: None,
        delay_milliseconds: None,
    },
    Version {
        is_named: false,
        entries: Some([&["s0"], &["s1"]]),
        delay_milliseconds: None,
    },
];

#[derive(Debug, Clone, Copy)]
pub(super) struct Version {
    is_named: bool,
    /// `None` if it declares no filter, and takes whatever the consumer has.
    entries: Option<Entries>,
    pub(super) delay_milliseconds: Option<u64>,
}

impl Version {
    pub(super) const TAKING_ALL: Self = Self::named([&[], &[]]);

    const fn named(entries: Entries) -> Self {
        Self {
            is_named: true,
            entries: Some(entries),
            delay_milliseconds: None,
        }
    }

    pub(super) fn any(clients: &mut Clients) -> Self {
        let mut version = clients.one_of(&VERSIONS);
        if clients.scenario == Scenario::Steered {
            let delay = Some(clients.one_of(&DELAYS_MILLISECONDS));
            version.delay_milliseconds = clients.one_of(&[None, delay, delay, delay]);
        }
        version
    }

    pub(super) fn filter(self) -> Option<ConsumerFilter> {
        let texts = |texts: &[&str]| texts.iter().copied().map(str::to_owned).collect::<Vec<_>>();
        self.entries.map(|[subjects, prefixes]| ConsumerFilter {
            subjects: texts(subjects),
            prefixes: texts(prefixes),
        })
    }
}

/// The pod that has made a call, and the number of its latest declaration or pull at that time.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sender {
    pod: u64,
    call: u64,
}

/// A lease at its pod.
#[derive(Debug)]
struct Task {
    number: u64,
    token: String,
    indexes: Vec<u64>,
    /// When its handler returns, or kills the pod.
    ends_at: MonotonicTime,
    /// When the pod next extends or answers it.
    due_at: MonotonicTime,
    kills: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Declaring,
    Pulling,
    /// It has given up its pull, and ends when its leases are answered.
    Draining,
}

#[derive(Debug)]
struct Pod {
    id: u64,
    version: Version,
    stage: Stage,
    /// The number of its latest declaration or pull. It ignores the answers to earlier ones.
    last_call: u64,
    /// The number of the last pull whose answer it has taken.
    last_answered: u64,
    /// When it gives up its latest declaration or pull, if that has no answer yet, and makes the next.
    call_at: MonotonicTime,
    tasks: Vec<Task>,
}

impl Pod {
    fn worker(&self) -> String {
        if self.version.is_named {
            format!("pod-{}", self.id)
        } else {
            String::new()
        }
    }

    fn drain(&mut self) {
        self.stage = Stage::Draining;
        self.call_at = MonotonicTime::NEVER;
    }
}

#[derive(Debug)]
pub(super) struct Service {
    pub(super) consumer: &'static str,
    order: ConsumerOrder,
    max_attempts: u32,
    /// The version that is being rolled out.
    target: Version,
    replicas: usize,
    pods: Vec<Pod>,
    last_pod: u64,
    /// The pulls that are held up on their way, each with the time of its arrival.
    late_pulls: Vec<(MonotonicTime, Errand)>,
    /// During faults, an operation kills its pod if its index is a multiple of this, and none does if it is 0.
    kills_of: u64,
    /// During faults, one in this many handlers hangs.
    hangs_of: u32,
}

impl Service {
    /// Takes over one of the consumers, and starts its pods.
    pub(super) fn new(clients: &mut Clients) -> Self {
        let (consumer, order) = clients.leave_to_service();
        let mut service = Self {
            consumer,
            order,
            max_attempts: clients.one_of(&[0, 1, 1, 3]),
            target: Version::TAKING_ALL,
            replicas: clients.one_of(&[1, 2, 3]),
            pods: Vec::new(),
            last_pod: 0,
            late_pulls: Vec::new(),
            kills_of: clients.one_of(&[0, 30, 150]),
            hangs_of: clients.one_of(&[5, 40]),
        };
        service.roll_out(MonotonicTime(0), Version::any(clients), clients);
        service
    }

    /// Replaces all pods at once.
    pub(super) fn roll_out(&mut self, now: MonotonicTime, version: Version, clients: &mut Clients) {
        self.pods.iter_mut().for_each(Pod::drain);
        self.target = version;
        for _ in 0..self.replicas {
            self.start(now, version, clients);
        }
    }

    /// Replaces the oldest pod. Sometimes that begins the deployment of another version.
    pub(super) fn roll_one(&mut self, now: MonotonicTime, clients: &mut Clients) {
        if clients.is_calm || clients.goes_wrong(3) {
            self.target = Version::any(clients);
        }
        if let Some(oldest) = self.pods.iter_mut().find(|pod| pod.stage != Stage::Draining) {
            oldest.drain();
        }
        self.start(now, self.target, clients);
    }

    fn start(&mut self, now: MonotonicTime, version: Version, clients: &mut Clients) {
        self.last_pod += 1;
        self.pods.push(Pod {
            id: self.last_pod,
            version,
            stage: Stage::Declaring,
            last_call: 0,
            last_answered: 0,
            call_at: now + TICK + clients.span(400),
            tasks: Vec::new(),
        });
    }

    /// When a pod next does something.
    pub(super) fn deadline(&self) -> MonotonicTime {
        let tasks = self
            .pods
            .iter()
            .flat_map(|pod| &pod.tasks)
            .map(|task| task.due_at);
        let calls = self.pods.iter().map(|pod| pod.call_at);
        let late = self.late_pulls.iter().map(|(at, _)| *at);
        tasks
            .chain(calls)
            .chain(late)
            .fold(MonotonicTime::NEVER, Ord::min)
    }

    /// Returns the calls that arrive now. When it is calm, pulls ask for this wait.
    pub(super) fn act(
        &mut self,
        now: MonotonicTime,
        wait_milliseconds: u64,
        clients: &mut Clients,
        coverage: &mut Coverage,
    ) -> Vec<Errand> {
        let arrived = self.late_pulls.extract_if(.., |(at, _)| *at <= now);
        let mut errands: Vec<_> = arrived.map(|(_, errand)| errand).collect();
        for mut pod in std::mem::take(&mut self.pods) {
            if pod.tasks.iter().any(|task| task.kills && task.ends_at <= now) {
                coverage.count(Seen::WorkerKilled);
                if pod.stage != Stage::Draining {
                    self.start(now, pod.version, clients);
                }
                continue;
            }
            errands.extend(self.acknowledge(now, &mut pod, clients));
            match pod.stage {
                Stage::Declaring if pod.call_at <= now => errands.push(self.declare(now, &mut pod, clients)),
                Stage::Pulling if pod.call_at <= now => {
                    errands.extend(self.pull(now, wait_milliseconds, &mut pod, clients));
                }
                Stage::Draining if pod.tasks.is_empty() => continue,
                _ => {}
            }
            self.pods.push(pod);
        }
        errands
    }

    fn errand(&self, pod: &Pod, request: Request) -> Errand {
        Errand {
            name: self.consumer,
            request,
            leases: Vec::new(),
            sender: Some(Sender {
                pod: pod.id,
                call: pod.last_call,
            }),
        }
    }

    fn declare(&self, now: MonotonicTime, pod: &mut Pod, clients: &mut Clients) -> Errand {
        pod.last_call += 1;
        pod.call_at = now + ANSWER_WAIT;
        let sets_timeout = clients.goes_wrong(2);
        let attempt_timeout =
            clients.one_of(&[0, ATTEMPT_TIMEOUT_MILLISECONDS, ATTEMPT_TIMEOUT_MILLISECONDS]);
        let settings = v1::ConsumerSettings {
            filter: pod.version.filter(),
            delay_milliseconds: pod.version.delay_milliseconds,
            max_attempts: Some(self.max_attempts),
            attempt_timeout_milliseconds: sets_timeout.then_some(attempt_timeout),
            ..settings_of(self.order, At::First(true))
        };
        let request = v1::DeclareConsumerRequest {
            name: self.consumer.into(),
            settings: Some(settings),
            update: true,
            worker: pod.worker(),
        };
        self.errand(pod, Request::Declare(request))
    }

    /// Makes the next pull. Returns it unless it is held up.
    fn pull(
        &mut self,
        now: MonotonicTime,
        wait_milliseconds: u64,
        pod: &mut Pod,
        clients: &mut Clients,
    ) -> Option<Errand> {
        pod.last_call += 1;
        let mut request = v1::PullRequest {
            name: self.consumer.into(),
            leases: 64,
            max_operations: 500,
            wait_milliseconds: Some(wait_milliseconds),
            worker: pod.worker(),
            filter: pod.version.filter(),
            delay_milliseconds: pod.version.delay_milliseconds,
            ..Default::default()
        };
        if pod.version.is_named {
            request.number = pod.last_call;
            request.last_answered = pod.last_answered;
        }
        if !clients.is_calm {
            request.leases = clients.one_of(&[1, 4, 50]);
            request.max_operations = clients.one_of(&[1, 1, 3, 100]);
            request.wait_milliseconds = Some(clients.one_of(&[0, 300, 1_500]));
        }
        let wait = Duration::from_millis(request.wait_milliseconds.unwrap_or_default());
        let is_held_up = clients.goes_wrong(25);
        // A gateway may cut a pull short.
        pod.call_at = if is_held_up || clients.goes_wrong(10) {
            now + TICK + clients.span(300)
        } else {
            now + wait + ANSWER_WAIT
        };
        let errand = self.errand(pod, Request::Pull(request));
        if is_held_up {
            self.late_pulls.push((now + TICK + clients.span(1_500), errand));
            return None;
        }
        Some(errand)
    }

    /// Answers the leases whose handlers have returned, and extends the others that are due.
    fn acknowledge(&self, now: MonotonicTime, pod: &mut Pod, clients: &mut Clients) -> Option<Errand> {
        let mut acks = Vec::new();
        let mut leases = Vec::new();
        for task in pod.tasks.iter_mut().filter(|task| task.due_at <= now) {
            let action = if now < task.ends_at {
                // The pod extends a lease even after it was lost, which must not count as an answer.
                task.due_at = next_extension(now, clients).min(task.ends_at);
                LeaseAction::Extend
            } else {
                task.due_at = now + REPEAT_WAIT;
                outcome(clients)
            };
            let any = clients.one_of(&task.indexes);
            acks.push(v1::Acknowledgement {
                token: task.token.clone(),
                action: action.into(),
                done_through: if clients.goes_wrong(6) { any } else { 0 },
                delay_milliseconds: clients.one_of(&[
                    None,
                    Some(0),
                    Some(700),
                    Some(LONG_DELAY_MILLISECONDS),
                ]),
                error: "failed".into(),
            });
            leases.push(task.number);
        }
        if leases.is_empty() {
            return None;
        }
        let name = self.consumer.into();
        let request = Request::Acknowledge(v1::AcknowledgeRequest { name, acks });
        Some(Errand {
            leases,
            ..self.errand(pod, request)
        })
    }

    /// Takes the answer to a call, if one of the pods has made it. `numbers` has the number of each lease in the answer.
    pub(super) fn answered(
        &mut self,
        now: MonotonicTime,
        errand: &Errand,
        answer: &Result<Response, ConsumerRejection>,
        numbers: &[u64],
        clients: &mut Clients,
    ) -> Option<()> {
        let sender = errand.sender?;
        let pod = self.pods.iter_mut().find(|pod| pod.id == sender.pod)?;
        if let Request::Acknowledge(request) = &errand.request {
            for (number, ack) in errand.leases.iter().zip(&request.acks) {
                if answer.is_ok() && ack.action() != LeaseAction::Extend && !clients.goes_wrong(20) {
                    pod.tasks.retain(|task| task.number != *number);
                }
            }
            return Some(());
        }
        let delay = if clients.goes_wrong(8) { 4_000 } else { 0 };
        let arrives_at = now + clients.span(delay);
        if pod.stage == Stage::Draining || sender.call != pod.last_call || arrives_at > pod.call_at {
            return None;
        }
        let pause = if clients.is_calm { 10 } else { 500 };
        pod.call_at = arrives_at + TICK + clients.span(pause);
        match answer {
            Ok(Response::Pull(response)) => {
                pod.last_answered = sender.call;
                for (lease, number) in response.leases.iter().zip(numbers) {
                    let indexes: Vec<_> = lease.operations.iter().map(|operation| operation.index).collect();
                    let kills =
                        !clients.is_calm && indexes.iter().any(|index| index.is_multiple_of(self.kills_of));
                    let hangs = !kills && clients.goes_wrong(self.hangs_of);
                    let takes = match (hangs, clients.is_calm) {
                        (true, _) => 8_000,
                        (false, true) => 20,
                        (false, false) => 200,
                    };
                    let ends_at = arrives_at + TICK + clients.span(takes);
                    pod.tasks.push(Task {
                        number: *number,
                        token: lease.token.clone(),
                        indexes,
                        ends_at,
                        due_at: next_extension(arrives_at, clients).min(ends_at),
                        kills,
                    });
                }
            }
            Ok(_) => pod.stage = Stage::Pulling,
            Err(refusal) => {
                pod.call_at = arrives_at + REPEAT_WAIT;
                if matches!(refusal, ConsumerRejection::NoSuchConsumer(_)) {
                    pod.stage = Stage::Declaring;
                }
            }
        }
        Some(())
    }
}

/// When a pod next extends a lease. Sometimes that is too late.
fn next_extension(now: MonotonicTime, clients: &mut Clients) -> MonotonicTime {
    let milliseconds_max = if clients.goes_wrong(8) { 4_000 } else { 400 };
    now + REPEAT_WAIT + clients.span(milliseconds_max)
}

/// What a pod says when a handler has returned.
fn outcome(clients: &mut Clients) -> LeaseAction {
    use LeaseAction::{Ack, Nack, Park, Release};
    if clients.goes_wrong(8) {
        clients.one_of(&[Nack, Nack, Nack, Release, Park])
    } else {
        Ack
    }
}
