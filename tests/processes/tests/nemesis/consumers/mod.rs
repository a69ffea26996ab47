//! Consumers under kills, a partition and the replacement of every member. Each fault hits the leader, which
//! serves the consumers, and lasts until writer and workers have made progress.

mod check;

use crate::replacement::LostPodReplacement;
use crate::run::wipe;
use check::{RecordedHandlerCall, check_calls};
use processes::address::ServiceAddress;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::links::InjectedPacketLosses;
use processes::network::LinuxNamespaceNetwork;
use processes::wait::eventually;
use processes::{api, events};
use raftlog_client::consumer::{ConsumerOrder, Delivery, HandlerError, Start, Worker};
use raftlog_client::{Client, Error, LoggedOperation};
use raftlog_proto::{error, reason};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;

pub(crate) const NODES: u32 = 3;

const SUBJECTS: [&str; 5] = ["orders/1", "orders/2", "orders/3", FAILING, "users/1"];
/// The mailer fails on this subject until all faults are over.
const FAILING: &str = "orders/bad";
/// The pause of the writer between two submissions, which keeps the load light.
const PAUSE: Duration = Duration::from_millis(100);
/// The only reasons that a fault of members explains. A broken connection has none.
const REASONS_OF_FAULTS: [&str; 5] = [
    "",
    reason::NO_LEADER,
    reason::NOT_APPENDED,
    reason::LEADERSHIP_LOST,
    reason::FORWARD_BROKEN,
];

/// A consumer, and the application behind it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum NemesisConsumerKind {
    /// Gets all subjects.
    Billing,
    /// Gets the orders, and fails on one of them.
    Mailer,
    /// Has no worker until all faults are over. The whole log is its only queue.
    Dead,
}

impl NemesisConsumerKind {
    const ALL: [Self; 3] = [Self::Billing, Self::Mailer, Self::Dead];

    fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    /// The queue of a subject, if the service gets it.
    fn queue(self, subject: &str) -> Option<&str> {
        match self {
            Self::Billing => Some(subject),
            Self::Mailer => subject.starts_with("orders/").then_some(subject),
            Self::Dead => Some(""),
        }
    }

    /// The concurrency is below the number of subjects, so that queues move between workers.
    fn worker(self) -> Worker {
        let worker = Worker::new(self.name(), Start::First)
            .concurrency(2)
            .lease_timeout(Duration::from_secs(3))
            .backoff(Duration::from_millis(100), Duration::from_millis(500));
        match self {
            Self::Billing => worker,
            Self::Mailer => worker.prefix("orders/"),
            Self::Dead => worker.order(ConsumerOrder::Log),
        }
    }
}

/// The submissions and calls that the writer and the workers have seen.
#[derive(Debug, Default)]
struct ConsumerObservations {
    /// The subjects and data of acknowledged operations, by index.
    acknowledged: BTreeMap<u64, (&'static str, String)>,
    /// The numbers of failed submissions, by reason.
    failures: BTreeMap<String, u64>,
    /// In the order of their beginning.
    calls: BTreeMap<NemesisConsumerKind, Vec<RecordedHandlerCall>>,
    is_mailer_repaired: bool,
}

type SharedConsumerObservations = Arc<Mutex<ConsumerObservations>>;

/// Field order is drop order: processes end before their network does.
struct ConsumerNemesisRun {
    tasks: JoinSet<Result<(), Error>>,
    cluster: TestCluster,
    network: LinuxNamespaceNetwork,
    seen: SharedConsumerObservations,
    stop_workers: watch::Sender<()>,
}

pub(crate) async fn run(network: LinuxNamespaceNetwork) {
    let mut run = ConsumerNemesisRun::start(network).await;
    let (stop_writer, stopped) = watch::channel(());
    let writer = tokio::spawn(write(run.cluster.addresses(), Arc::clone(&run.seen), stopped));
    run.wait_for_progress("the start").await;
    run.kill().await;
    run.partition().await;
    for node in 1..=NODES {
        run.replace(node).await;
    }
    stop_writer.send_replace(());
    writer.await.unwrap();
    run.finish().await;
}

impl ConsumerNemesisRun {
    async fn start(mut network: LinuxNamespaceNetwork) -> Self {
        let flags = ["--snapshot-every-operations", "100"];
        let mut cluster = TestCluster::prepare(TestClusterConfig {
            hosts: network.hosts(),
            volumes: network.disks(),
            ..TestClusterConfig::with_timings("600ms..1200ms", "150ms")
                .of(NODES)
                .with_node_flags(&flags)
        })
        .await;
        let ports: Vec<(u32, u16)> = (1..=NODES).map(|node| (node, cluster.port(node))).collect();
        network.relay(&ports).await;
        cluster.start_all();
        cluster.wait_until_ready().await;
        let mut run = Self {
            tasks: JoinSet::new(),
            cluster,
            network,
            seen: SharedConsumerObservations::default(),
            stop_workers: watch::Sender::new(()),
        };
        // This worker declares its consumer, pulls nothing, and dies.
        let client = run.client();
        let idle = NemesisConsumerKind::Dead.worker().concurrency(0);
        let declared = eventually("the dead consumer to exist", async || {
            let consumer = client.get_consumer(NemesisConsumerKind::Dead.name()).await;
            consumer.map_err(|error| error.to_string())
        });
        let consumed = client.consume(idle, declared, |_| async { Ok(()) }).await;
        consumed.unwrap();
        run.start_workers(NemesisConsumerKind::Billing);
        run.start_workers(NemesisConsumerKind::Mailer);
        run
    }

    fn client(&self) -> Client {
        self.cluster.client(raftlog_client::Options::default())
    }

    /// Starts two workers, each with its own connections.
    fn start_workers(&mut self, service: NemesisConsumerKind) {
        for worker in 1..=2 {
            let seen = Arc::clone(&self.seen);
            let handler = move |Delivery { operation, .. }| {
                let mut seen = seen.lock().unwrap();
                let has_succeeded = service != NemesisConsumerKind::Mailer
                    || operation.subject != FAILING
                    || seen.is_mailer_repaired;
                seen.calls.entry(service).or_default().push(RecordedHandlerCall {
                    worker,
                    operation,
                    has_succeeded,
                });
                std::future::ready(
                    has_succeeded
                        .then_some(())
                        .ok_or(HandlerError::from("no template")),
                )
            };
            let client = self.client();
            let mut stop = self.stop_workers.subscribe();
            self.tasks
                .spawn(async move { client.consume(service.worker(), stop.changed(), handler).await });
        }
    }

    /// Waits for new operations, and until the living services have all operations so far, except those of the failing subject.
    async fn wait_for_progress(&mut self, after: &str) {
        let last = self.wait_for_writer(after).await;
        eventually(&format!("deliveries after {after}"), async || {
            let ended = self.tasks.try_join_next();
            assert!(ended.is_none(), "a worker has ended after {after}: {ended:?}");
            let seen = self.seen.lock().unwrap();
            for service in [NemesisConsumerKind::Billing, NemesisConsumerKind::Mailer] {
                let calls = seen.calls.get(&service).into_iter().flatten();
                let delivered: BTreeSet<u64> = calls.map(|call| call.operation.index).collect();
                for (index, &(subject, _)) in seen.acknowledged.range(..=last) {
                    let is_stuck = (service, subject) == (NemesisConsumerKind::Mailer, FAILING);
                    if service.queue(subject).is_some() && !is_stuck && !delivered.contains(index) {
                        return Err(format!("{service:?} lacks operation {index} of {subject}"));
                    }
                }
            }
            Ok(())
        })
        .await;
        println!("operations up to {last} are delivered after {after}");
    }

    /// Waits for several more acknowledged submissions, and returns the last index.
    async fn wait_for_writer(&self, after: &str) -> u64 {
        let goal = self.seen.lock().unwrap().acknowledged.len() + 10 * SUBJECTS.len();
        eventually(&format!("acknowledgements after {after}"), async || {
            let seen = self.seen.lock().unwrap();
            let last = seen.acknowledged.keys().next_back().copied();
            last.filter(|_| seen.acknowledged.len() >= goal)
                .ok_or(format!("failures: {:?}", seen.failures))
        })
        .await
    }

    async fn kill(&mut self) {
        let leader = self.cluster.leader().await;
        self.cluster.node(leader).kill().await;
        self.wait_for_progress("the kill of the leader").await;
        self.restart().await;

        let leader = self.cluster.leader().await;
        self.cluster.replicator(leader).kill().await;
        self.restart().await;
        self.wait_for_progress("the kill of the leader's replicator")
            .await;

        self.cluster.kill_all().await;
        self.restart().await;
        self.wait_for_progress("the kill of all processes").await;
    }

    async fn restart(&mut self) {
        self.cluster.start_all();
        self.cluster.wait_until_ready().await;
    }

    /// Workers still reach the old leader, which takes acknowledgements that it can never commit.
    async fn partition(&mut self) {
        let leader = self.cluster.leader().await;
        let mut losses = InjectedPacketLosses::default();
        for other in self.cluster.others(&[leader]) {
            losses.lose((leader, other), 100);
            losses.lose((other, leader), 100);
        }
        self.network.set_losses(&losses);
        self.wait_for_progress("the start of the partition").await;
        assert!(self.network.dropped() > 0, "no packet was lost");
        self.network.set_losses(&InjectedPacketLosses::default());
        self.cluster.make_leader(leader).await;
        self.wait_for_progress("the return of the old leader").await;
    }

    /// The member loses its directories while it leads.
    async fn replace(&mut self, node: u32) {
        self.cluster.make_leader(node).await;
        self.cluster.node(node).kill().await;
        self.cluster.replicator(node).kill().await;
        wipe(&self.network, node, self.cluster.node(node));
        wipe(&self.network, node, self.cluster.replicator(node));
        self.cluster.start_all();
        let mut replacement = LostPodReplacement::of(node);
        eventually(&format!("node {node} to be replaced"), async || {
            let is_complete = replacement.is_complete(&mut self.cluster).await;
            is_complete.then_some(()).ok_or(format!("{replacement:?}"))
        })
        .await;
        self.cluster.wait_until_ready().await;
        self.wait_for_progress(&format!("the replacement of node {node}"))
            .await;
    }

    /// Repairs the mailer and revives the dead service, which both need operations from before the first fault. Checks everything.
    async fn finish(mut self) {
        self.seen.lock().unwrap().is_mailer_repaired = true;
        self.start_workers(NemesisConsumerKind::Dead);
        let log = events::log(self.cluster.replicator_address(1)).await;
        let client = self.client();
        let last = log.last().unwrap().index;
        for service in NemesisConsumerKind::ALL {
            eventually(&format!("{service:?} to have nothing pending"), async || {
                let consumer = client.get_consumer(service.name()).await;
                let status = consumer.map_err(|error| error.to_string())?.status.unwrap();
                let is_done = status.position >= last && status.pending == Some(0);
                is_done.then_some(()).ok_or(format!("{status:?}"))
            })
            .await;
        }
        self.stop_workers.send_replace(());
        while let Some(ended) = self.tasks.join_next().await {
            ended.unwrap().unwrap();
        }
        // A submission with an unknown outcome may have been committed after the read.
        let all = events::log(self.cluster.replicator_address(1)).await;
        let seen = self.seen.lock().unwrap();
        check_writer(&seen, &log);
        for service in NemesisConsumerKind::ALL {
            let checked = check_calls(service, &seen.calls[&service], &all, last);
            let repeats = checked.unwrap_or_else(|violation| panic!("{service:?}: {violation:?}"));
            println!("{service:?} got {repeats} repeats");
        }
        let failed = seen.calls[&NemesisConsumerKind::Mailer].iter();
        assert!(failed.filter(|call| !call.has_succeeded).count() > 1);
        let billing = seen.calls[&NemesisConsumerKind::Billing].iter();
        let workers: BTreeSet<u32> = billing.map(|call| call.worker).collect();
        assert_eq!(workers.len(), 2, "the workers have not competed");
    }
}

/// Appends to all subjects, at each node in turn. It does not use the SDK, which would hide a rejection by a retry.
async fn write(nodes: Vec<ServiceAddress>, seen: SharedConsumerObservations, stop: watch::Receiver<()>) {
    for (number, &node) in nodes.iter().cycle().enumerate() {
        if stop.has_changed().unwrap_or(true) {
            return;
        }
        let data = number.to_string();
        let submission = events::submission(&SUBJECTS.map(|subject| (subject, data.as_str())), &[]);
        let response = api::call(api::operations(node).append(events::request([submission]))).await;
        let outcome = match response.map(|mut response| response.outcomes.remove(0)) {
            Ok(outcome) if outcome.error_reason.is_empty() => Ok(outcome.first_index),
            Ok(outcome) => Err(outcome.error_reason),
            Err(status) => Err(error::reason_of(&status).unwrap_or_default()),
        };
        match outcome {
            Ok(first) => {
                let operations = (first..).zip(SUBJECTS.map(|subject| (subject, data.clone())));
                seen.lock().unwrap().acknowledged.extend(operations);
            }
            Err(reason) => *seen.lock().unwrap().failures.entry(reason).or_default() += 1,
        }
        tokio::time::sleep(PAUSE).await;
    }
}

fn check_writer(seen: &ConsumerObservations, log: &[LoggedOperation]) {
    println!(
        "{} operations; failed submissions: {:?}",
        log.len(),
        seen.failures
    );
    for reason in seen.failures.keys() {
        let is_explained = REASONS_OF_FAULTS.contains(&reason.as_str());
        assert!(is_explained, "the writer was refused with {reason}");
    }
    let logged: BTreeMap<u64, _> = log.iter().map(|it| (it.index, it)).collect();
    for (index, (subject, data)) in &seen.acknowledged {
        let operation = logged[index];
        assert_eq!(
            (operation.subject.as_str(), &operation.data[..]),
            (*subject, data.as_bytes())
        );
    }
}
