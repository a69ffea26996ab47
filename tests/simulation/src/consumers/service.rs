//! A service whose pods work for one consumer as the workers of the SDKs do: each declares the consumer, has one numbered pull at a time,
//! extends its leases, and repeats an acknowledgement until it gets a response.
//!
//! Its versions have different filters and delays, and are rolled out pod by pod. Handlers fail and hang, and some operations kill their
//! pod, which then starts again with its own version and another name. Pulls and their responses get lost or come late.

use std::time::Duration;

use raftlog_consumer_model::calls::{ConsumerRejection, Request, Response};
use raftlog_proto::v1::consumer_start::At;
use raftlog_proto::v1::{self, ConsumerFilter, ConsumerOrder, LeaseAction};
use raftlog_time::MonotonicTime;

use super::clients::{SimConsumerCall, SimConsumerClients, settings_of};
use super::management::{ConsumerSimScenario, DELAYS_MILLISECONDS};
use crate::coverage::{CoveragePoint, SimCoverage};

/// A pod repeats a call that has got no response this long after the wait that it has asked for.
const RESPONSE_WAIT: Duration = Duration::from_secs(2);
/// The time until a pod repeats a call that was rejected, or an acknowledgement without a response.
const RETRY_WAIT: Duration = Duration::from_millis(200);
/// No pod acts twice at the same time.
const TICK: Duration = Duration::from_millis(1);
const ATTEMPT_TIMEOUT_MILLISECONDS: u64 = 1_500;
/// Long enough to be stored.
const LONG_DELAY_MILLISECONDS: u64 = 12_000;

/// Subjects and prefixes, each sorted.
type SimFilterEntries = [&'static [&'static str]; 2];

const VERSIONS: [SimWorkerDeploymentRevision; 9] = [
    SimWorkerDeploymentRevision::TAKING_ALL,
    SimWorkerDeploymentRevision::named([&["s0"], &[]]),
    SimWorkerDeploymentRevision::named([&["s0", "s2"], &[]]),
    SimWorkerDeploymentRevision::named([&["s0", "s1", "s3"], &[]]),
    SimWorkerDeploymentRevision::named([&[], &["s1"]]),
    SimWorkerDeploymentRevision::named([&["s2"], &["s1"]]),
    SimWorkerDeploymentRevision::named([&[], &["s"]]),
    SimWorkerDeploymentRevision {
        is_named: true,
        entries: None,
        delay_milliseconds: None,
    },
    SimWorkerDeploymentRevision {
        is_named: false,
        entries: Some([&["s0"], &["s1"]]),
        delay_milliseconds: None,
    },
];

#[derive(Debug, Clone, Copy)]
pub(super) struct SimWorkerDeploymentRevision {
    is_named: bool,
    /// `None` if it declares no filter, and takes whatever the consumer has.
    entries: Option<SimFilterEntries>,
    pub(super) delay_milliseconds: Option<u64>,
}

impl SimWorkerDeploymentRevision {
    pub(super) const TAKING_ALL: Self = Self::named([&[], &[]]);

    const fn named(entries: SimFilterEntries) -> Self {
        Self {
            is_named: true,
            entries: Some(entries),
            delay_milliseconds: None,
        }
    }

    pub(super) fn any(clients: &mut SimConsumerClients) -> Self {
        let mut version = clients.one_of(&VERSIONS);
        if clients.scenario == ConsumerSimScenario::Managed {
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
pub(super) struct SimWorkerCallId {
    pod: u64,
    call: u64,
}

/// A lease that a pod holds, with its running handler.
#[derive(Debug)]
struct SimConsumerHandlerTask {
    number: u64,
    token: String,
    indexes: Vec<u64>,
    /// When its handler returns, or kills the pod.
    ends_at: MonotonicTime,
    /// When the pod next extends the lease or reports its outcome.
    due_at: MonotonicTime,
    kills: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SimWorkerPodPhase {
    Declaring,
    Pulling,
    /// The pod has abandoned its pull, and ends when it has reported the outcomes of its leases.
    Draining,
}

#[derive(Debug)]
struct SimWorkerPod {
    id: u64,
    version: SimWorkerDeploymentRevision,
    phase: SimWorkerPodPhase,
    /// The number of its latest declaration or pull. It ignores the responses to earlier ones.
    last_call: u64,
    /// The number of the last pull whose response it has taken.
    last_completed_pull: u64,
    /// When the pod abandons its latest declaration or pull, if that has no response yet, and makes the next.
    call_at: MonotonicTime,
    tasks: Vec<SimConsumerHandlerTask>,
}

impl SimWorkerPod {
    fn worker(&self) -> String {
        if self.version.is_named {
            format!("pod-{}", self.id)
        } else {
            String::new()
        }
    }

    fn drain(&mut self) {
        self.phase = SimWorkerPodPhase::Draining;
        self.call_at = MonotonicTime::NEVER;
    }
}

#[derive(Debug)]
pub(super) struct SimWorkerDeployment {
    pub(super) consumer: &'static str,
    order: ConsumerOrder,
    max_attempts: u32,
    /// The version that is being rolled out.
    target: SimWorkerDeploymentRevision,
    replicas: usize,
    pods: Vec<SimWorkerPod>,
    last_pod: u64,
    /// The pulls that are delayed in transit, each with the time of its arrival.
    late_pulls: Vec<(MonotonicTime, SimConsumerCall)>,
    /// During faults, an operation kills its pod if its index is a multiple of this, and none does if it is 0.
    kill_every: u64,
    /// During faults, one in this many handlers hangs.
    hang_one_in: u32,
}

impl SimWorkerDeployment {
    /// Takes over one of the consumers, and starts its pods.
    pub(super) fn new(clients: &mut SimConsumerClients) -> Self {
        let (consumer, order) = clients.leave_to_service();
        let mut service = Self {
            consumer,
            order,
            max_attempts: clients.one_of(&[0, 1, 1, 3]),
            target: SimWorkerDeploymentRevision::TAKING_ALL,
            replicas: clients.one_of(&[1, 2, 3]),
            pods: Vec::new(),
            last_pod: 0,
            late_pulls: Vec::new(),
            kill_every: clients.one_of(&[0, 30, 150]),
            hang_one_in: clients.one_of(&[5, 40]),
        };
        service.roll_out(
            MonotonicTime(0),
            SimWorkerDeploymentRevision::any(clients),
            clients,
        );
        service
    }

    /// Replaces all pods at once.
    pub(super) fn roll_out(
        &mut self,
        now: MonotonicTime,
        version: SimWorkerDeploymentRevision,
        clients: &mut SimConsumerClients,
    ) {
        self.pods.iter_mut().for_each(SimWorkerPod::drain);
        self.target = version;
        for _ in 0..self.replicas {
            self.start(now, version, clients);
        }
    }

    /// Replaces the oldest pod. Sometimes that begins the deployment of another version.
    pub(super) fn roll_one(&mut self, now: MonotonicTime, clients: &mut SimConsumerClients) {
        if clients.is_fault_free || clients.goes_wrong(3) {
            self.target = SimWorkerDeploymentRevision::any(clients);
        }
        if let Some(oldest) = self
            .pods
            .iter_mut()
            .find(|pod| pod.phase != SimWorkerPodPhase::Draining)
        {
            oldest.drain();
        }
        self.start(now, self.target, clients);
    }

    fn start(
        &mut self,
        now: MonotonicTime,
        version: SimWorkerDeploymentRevision,
        clients: &mut SimConsumerClients,
    ) {
        self.last_pod += 1;
        self.pods.push(SimWorkerPod {
            id: self.last_pod,
            version,
            phase: SimWorkerPodPhase::Declaring,
            last_call: 0,
            last_completed_pull: 0,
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

    /// Returns the calls that arrive now. After the faults, pulls request this wait.
    pub(super) fn act(
        &mut self,
        now: MonotonicTime,
        wait_milliseconds: u64,
        clients: &mut SimConsumerClients,
        coverage: &mut SimCoverage,
    ) -> Vec<SimConsumerCall> {
        let arrived = self.late_pulls.extract_if(.., |(at, _)| *at <= now);
        let mut errands: Vec<_> = arrived.map(|(_, errand)| errand).collect();
        for mut pod in std::mem::take(&mut self.pods) {
            if pod.tasks.iter().any(|task| task.kills && task.ends_at <= now) {
                coverage.count(CoveragePoint::WorkerKilled);
                if pod.phase != SimWorkerPodPhase::Draining {
                    self.start(now, pod.version, clients);
                }
                continue;
            }
            errands.extend(self.acknowledge(now, &mut pod, clients));
            match pod.phase {
                SimWorkerPodPhase::Declaring if pod.call_at <= now => {
                    errands.push(self.declare(now, &mut pod, clients));
                }
                SimWorkerPodPhase::Pulling if pod.call_at <= now => {
                    errands.extend(self.pull(now, wait_milliseconds, &mut pod, clients));
                }
                SimWorkerPodPhase::Draining if pod.tasks.is_empty() => continue,
                _ => {}
            }
            self.pods.push(pod);
        }
        errands
    }

    fn new_call(&self, pod: &SimWorkerPod, request: Request) -> SimConsumerCall {
        SimConsumerCall {
            name: self.consumer,
            request,
            leases: Vec::new(),
            sender: Some(SimWorkerCallId {
                pod: pod.id,
                call: pod.last_call,
            }),
        }
    }

    fn declare(
        &self,
        now: MonotonicTime,
        pod: &mut SimWorkerPod,
        clients: &mut SimConsumerClients,
    ) -> SimConsumerCall {
        pod.last_call += 1;
        pod.call_at = now + RESPONSE_WAIT;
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
            ..Default::default()
        };
        self.new_call(pod, Request::Declare(request))
    }

    /// Makes the next pull. Returns it unless it is delayed in transit.
    fn pull(
        &mut self,
        now: MonotonicTime,
        wait_milliseconds: u64,
        pod: &mut SimWorkerPod,
        clients: &mut SimConsumerClients,
    ) -> Option<SimConsumerCall> {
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
            request.last_answered = pod.last_completed_pull;
        }
        if !clients.is_fault_free {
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
            now + wait + RESPONSE_WAIT
        };
        let errand = self.new_call(pod, Request::Pull(request));
        if is_held_up {
            self.late_pulls.push((now + TICK + clients.span(1_500), errand));
            return None;
        }
        Some(errand)
    }

    /// Reports the outcomes of the leases whose handlers have returned, and extends the others that are due.
    fn acknowledge(
        &self,
        now: MonotonicTime,
        pod: &mut SimWorkerPod,
        clients: &mut SimConsumerClients,
    ) -> Option<SimConsumerCall> {
        let mut acks = Vec::new();
        let mut leases = Vec::new();
        for task in pod.tasks.iter_mut().filter(|task| task.due_at <= now) {
            let action = if now < task.ends_at {
                // The pod extends a lease even after it was lost, which must not count as a response.
                task.due_at = next_extension(now, clients).min(task.ends_at);
                LeaseAction::Extend
            } else {
                task.due_at = now + RETRY_WAIT;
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
                postpone_milliseconds: None,
            });
            leases.push(task.number);
        }
        if leases.is_empty() {
            return None;
        }
        let name = self.consumer.into();
        let request = Request::Acknowledge(v1::AcknowledgeRequest { name, acks });
        Some(SimConsumerCall {
            leases,
            ..self.new_call(pod, request)
        })
    }

    /// Records the response to a call, if one of the pods has made it. `numbers` has the number of each lease in the response.
    pub(super) fn on_response(
        &mut self,
        now: MonotonicTime,
        errand: &SimConsumerCall,
        answer: &Result<Response, ConsumerRejection>,
        numbers: &[u64],
        clients: &mut SimConsumerClients,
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
        if pod.phase == SimWorkerPodPhase::Draining
            || sender.call != pod.last_call
            || arrives_at > pod.call_at
        {
            return None;
        }
        let pause = if clients.is_fault_free { 10 } else { 500 };
        pod.call_at = arrives_at + TICK + clients.span(pause);
        match answer {
            Ok(Response::Pull(response)) => {
                pod.last_completed_pull = sender.call;
                for (lease, number) in response.leases.iter().zip(numbers) {
                    let indexes: Vec<_> = lease.operations.iter().map(|operation| operation.index).collect();
                    let kills = !clients.is_fault_free
                        && indexes.iter().any(|index| index.is_multiple_of(self.kill_every));
                    let hangs = !kills && clients.goes_wrong(self.hang_one_in);
                    let takes = match (hangs, clients.is_fault_free) {
                        (true, _) => 8_000,
                        (false, true) => 20,
                        (false, false) => 200,
                    };
                    let ends_at = arrives_at + TICK + clients.span(takes);
                    pod.tasks.push(SimConsumerHandlerTask {
                        number: *number,
                        token: lease.token.clone(),
                        indexes,
                        ends_at,
                        due_at: next_extension(arrives_at, clients).min(ends_at),
                        kills,
                    });
                }
            }
            Ok(_) => pod.phase = SimWorkerPodPhase::Pulling,
            Err(rejection) => {
                pod.call_at = arrives_at + RETRY_WAIT;
                if matches!(rejection, ConsumerRejection::NoSuchConsumer(_)) {
                    pod.phase = SimWorkerPodPhase::Declaring;
                }
            }
        }
        Some(())
    }
}

/// When a pod next extends a lease. Sometimes that is too late.
fn next_extension(now: MonotonicTime, clients: &mut SimConsumerClients) -> MonotonicTime {
    let milliseconds_max = if clients.goes_wrong(8) { 4_000 } else { 400 };
    now + RETRY_WAIT + clients.span(milliseconds_max)
}

/// The action that a pod reports when a handler has returned.
fn outcome(clients: &mut SimConsumerClients) -> LeaseAction {
    use LeaseAction::{Ack, Nack, Park, Release};
    if clients.goes_wrong(8) {
        clients.one_of(&[Nack, Nack, Nack, Release, Park])
    } else {
        Ack
    }
}
