//! A cluster with its clients, and the faults that it is exposed to.

use crate::fault::{FaultGenerator, NemesisFault, NemesisFaultRound, NodeGroup};
use crate::replacement::LostPodReplacement;
use processes::accounts::{self, ConditionalAppendWorkload, RecordedAppend, RecordedAppendOutcome};
use processes::api;
use processes::certificates::TestCertificates;
use processes::cluster::{RestartableProcess, TestCluster, TestClusterConfig, kill_together};
use processes::curl::CurlWorkload;
use processes::drivers::{BuiltSdkTestDriver, SdkLanguage};
use processes::events;
use processes::history::{IndeterminateOperation, ObservedReplicatorOperation};
use processes::key_value::{self, KeyValueQueryClients, KeyValueWriteGenerator, RecordedKeyValueWrites};
use processes::linearizability::{self, LinearizabilityHistory};
use processes::links::InjectedPacketLosses;
use processes::load::WriteWorkload;
use processes::machines::{ExampleStateMachine, StateMachineProcesses};
use processes::network::LinuxNamespaceNetwork;
use processes::readers::ReadWorkload;
use rand_chacha::ChaCha8Rng;
use rustix::process::Signal;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tempfile::TempDir;

const SUBMITTERS: u64 = 8;
const READERS: u64 = 4;
/// Time limit for progress after the faults. A follower waits for the maximum of the election timeout (600 ms here),
/// several times if votes are split. TCP repeats lost packets after a time that grows with the duration of the fault,
/// unless the connection is closed before.
const PROGRESS_WITHIN: Duration = Duration::from_secs(10);
/// Time limit for execution after the faults. A replicator connects to its state machine again after 5 s at most, and
/// may need the same time to detect that it was killed.
const EXECUTES_WITHIN: Duration = Duration::from_secs(20);
const READY_WITHIN: Duration = Duration::from_secs(30);
/// A shorter run goes on for up to this time while a fault of links has had no effect, as when it hit only killed nodes.
pub(crate) const PROLONGED_MAX: Duration = Duration::from_secs(45);

/// The executor of the replicators.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NemesisExecutorKind {
    /// Prints operations.
    Log,
    /// Applies operations to a key-value store next to each replicator.
    KeyValue,
}

/// Field order is drop order: processes end before their network does.
#[derive(Debug)]
pub(crate) struct NemesisRun {
    cluster: TestCluster,
    stores: Option<KeyValueWorkload>,
    load: WriteWorkload,
    readers: ReadWorkload,
    /// Only without stores, which would not understand their operations.
    accounts: Option<ConditionalAppendWorkload>,
    /// Also only without stores.
    curls: Option<CurlWorkload>,
    network: LinuxNamespaceNetwork,
    all: NodeGroup,
    /// The replacement of a lost pod.
    replacement: Option<LostPodReplacement>,
    coverage: FaultCoverage,
    // The processes read it until they end.
    _certificates: TempDir,
}

/// The key-value stores, and the clients that query them.
#[derive(Debug)]
struct KeyValueWorkload {
    machines: StateMachineProcesses,
    query_clients: KeyValueQueryClients,
}

impl KeyValueWorkload {
    /// Checks the responses of stores, and their final contents. Returns the log.
    async fn check(
        self,
        cluster: &mut TestCluster,
        history: &LinearizabilityHistory,
    ) -> Vec<ObservedReplicatorOperation> {
        let queries = self.query_clients.finish().await;
        let logs = cluster.settled_logs(&cluster.numbers()).await;
        if let Err(violation) = linearizability::check(history, &logs) {
            panic!("{violation:#?}");
        }
        let log = logs.into_values().next().expect("a cluster has a replicator");
        let written = RecordedKeyValueWrites {
            acknowledged: history.acknowledged.clone(),
            indeterminate: history.indeterminate.clone(),
        };
        if let Err(violation) = key_value::check(&log, &written, &queries) {
            panic!("{violation:#?}");
        }
        for node in cluster.numbers() {
            let mut client = api::operations(cluster.address(node));
            // Otherwise another member would serve the query.
            let status = api::status_from(&mut client).await.expect("the node answers");
            let store = status
                .replicator
                .and_then(|replicator| replicator.executor)
                .unwrap_or_default();
            assert!(
                store.connected && store.minority_result_index == 0,
                "store {node}: {store:?}"
            );
            for (key, expected) in key_value::values(&log) {
                let response = api::query(&mut client, &format!("get {key}"), true).await;
                let response = response.unwrap_or_else(|status| panic!("store {node}: {status}"));
                let expected = expected.map_or("none".to_owned(), |value| format!("value {value}"));
                assert_eq!(response.result, expected, "{key} in store {node}");
            }
        }
        let results = written.acknowledged.iter().filter(|told| told.result.is_some());
        println!(
            "{} results and {} answers of stores",
            results.count(),
            queries.len()
        );
        log
    }
}

/// Counts faults and their effects, so that a fault without effect is noticed.
#[derive(Debug, Default)]
struct FaultCoverage {
    faults: BTreeMap<&'static str, u64>,
    packets_lost: u64,
    disks_full: u64,
    members_replaced: u64,
}

impl NemesisRun {
    /// Starts everything and waits until it is ready.
    pub(crate) async fn start(
        mut network: LinuxNamespaceNetwork,
        all: NodeGroup,
        executor: NemesisExecutorKind,
        sdks: Vec<(SdkLanguage, BuiltSdkTestDriver)>,
        seed: u64,
        pause_max: Duration,
    ) -> Self {
        // The complete logs are checked at the end, so no log is compacted.
        let flags = ["--snapshot-every-bytes", "64MiB"];
        let mut options = TestClusterConfig {
            hosts: network.hosts(),
            volumes: network.disks(),
            ..TestClusterConfig::quick().with_node_flags(&flags)
        };
        // Members of the other cluster connect without TLS.
        let certificates = tempfile::tempdir().expect("a temporary directory");
        if executor == NemesisExecutorKind::Log {
            let hosts = options.hosts.values();
            let names = hosts.flat_map(|host| [host.address, host.peer_address]);
            let names = names.map(|address| address.to_string()).collect();
            let flags = TestCertificates::for_members(certificates.path(), names).flags();
            options.node_flags.extend(flags);
            options
                .node_flags
                .extend(["--tls-peers", "require"].map(str::to_owned));
            // The output is checked against the log, which has operations with subjects.
            options = options.with_replicator_flags(&["--executor=log"]);
        }
        let mut machines = (executor == NemesisExecutorKind::KeyValue)
            .then(|| StateMachineProcesses::beside(&mut options, ExampleStateMachine::KeyValue));
        let mut cluster = TestCluster::prepare(options).await;
        let ports: Vec<(u32, u16)> = all.iter().map(|&node| (node, cluster.port(node))).collect();
        network.relay(&ports).await;
        if let Some(machines) = &mut machines {
            machines.start_all();
        }
        cluster.start_all();
        cluster.wait_until_ready().await;
        let nodes = cluster.addresses();
        let load = match executor {
            NemesisExecutorKind::Log => {
                let mut load =
                    WriteWorkload::start_with_pauses("nemesis", &nodes, SUBMITTERS, seed, pause_max);
                // Shorter than many faults, so that calls time out.
                let timeout = Duration::from_secs(2);
                let client = cluster.client(raftlog_client::Options {
                    timeout,
                    ..Default::default()
                });
                load.add_callers(&client, 2, seed);
                load
            }
            NemesisExecutorKind::KeyValue => WriteWorkload::start_with_commands(
                "nemesis",
                &nodes,
                SUBMITTERS,
                seed,
                pause_max,
                KeyValueWriteGenerator::default,
            ),
        };
        let pods: Vec<_> = all
            .iter()
            .map(|&node| (node, cluster.address(node), cluster.replicator_address(node)))
            .collect();
        let readers = ReadWorkload::start(&pods, READERS, load.began(), seed);
        let curls = (executor == NemesisExecutorKind::Log)
            .then(|| CurlWorkload::start(&nodes, load.began(), seed, 10 * pause_max));
        let accounts = (executor == NemesisExecutorKind::Log)
            .then(|| ConditionalAppendWorkload::start(&pods, sdks, load.began(), seed, 10 * pause_max));
        let nodes: Vec<_> = pods.iter().map(|&(node, at, _)| (node, at)).collect();
        let stores = machines.map(|machines| KeyValueWorkload {
            machines,
            query_clients: KeyValueQueryClients::start(&nodes, READERS, load.began(), seed),
        });
        Self {
            cluster,
            stores,
            load,
            readers,
            accounts,
            curls,
            network,
            all,
            replacement: None,
            coverage: FaultCoverage::default(),
            _certificates: certificates,
        }
    }

    /// Causes faults for `length`, checks that the cluster recovers in time, and checks all responses to clients.
    pub(crate) async fn finish(mut self, random: ChaCha8Rng, length: Duration) {
        // The other clients get responses meanwhile, even if the faults of a short run let few through.
        self.load.wait_for_acknowledgements(500).await;
        let mut drawing = FaultGenerator::new(&self.cluster.numbers(), random);
        if self.stores.is_some() {
            drawing = drawing.with_machines();
        }
        let began = Instant::now();
        while began.elapsed() < length || (began.elapsed() < PROLONGED_MAX && self.lacks_effect()) {
            self.replace().await;
            let round = drawing.round(self.readers.leader(), self.replacement.is_some());
            println!("{:6.2} s: {round:?}", began.elapsed().as_secs_f64());
            self.apply(&round).await;
        }
        self.recover().await;
        self.show_coverage();
        let mut told = self.load.finish().await;
        let attempts = match self.accounts.take() {
            Some(accounts) => Some(accounts.finish().await),
            None => None,
        };
        told.indeterminate
            .extend(attempts.iter().flatten().flat_map(possibly_appended));
        if let Some(curls) = self.curls.take() {
            let of_curl = curls.finish().await;
            let acknowledged = of_curl.acknowledged.len();
            let unknown = of_curl.indeterminate.len();
            println!(
                "curl: {acknowledged} acknowledged, {} refused, {unknown} unknown",
                of_curl.rejected
            );
            told.acknowledged.extend(of_curl.acknowledged);
            told.indeterminate.extend(of_curl.indeterminate);
        }
        let seen = self.readers.finish().await;
        let queries = seen.queries.len();
        let history = LinearizabilityHistory {
            acknowledged: told.acknowledged,
            indeterminate: told.indeterminate,
            reads: [seen.reads, seen.queries].concat(),
            statuses: seen.statuses,
        };
        let log = match self.stores.take() {
            Some(stores) => stores.check(&mut self.cluster, &history).await,
            None => self.cluster.check_linearizability(&history).await,
        };
        if let Some(attempts) = &attempts {
            check_accounts(&self.cluster, attempts).await;
        }
        let terms = log.last().map_or(0, |last| last.term);
        println!(
            "{} operations in the log, {} of them acknowledged; {} reads, {queries} of them queries, {} views; the last term is {terms}",
            log.len(),
            history.acknowledged.len(),
            history.reads.len(),
            history.statuses.len(),
        );
    }

    async fn apply(&mut self, round: &NemesisFaultRound) {
        let mut losses = InjectedPacketLosses::default();
        for fault in &round.faults {
            for (link, percent) in fault.losses(&self.all) {
                losses.lose(link, percent);
            }
            for (link, delay) in fault.delays(&self.all) {
                self.network.delays().set(link, delay);
            }
        }
        self.network.set_losses(&losses);
        for fault in &round.faults {
            self.start_fault(fault).await;
        }
        tokio::time::sleep(round.duration).await;
        self.count(round).await;
        self.network.delays().clear();
        self.network.set_losses(&InjectedPacketLosses::default());
        for fault in &round.faults {
            self.end_fault(fault);
        }
        self.start_killed_programs(round);
        tokio::time::sleep(round.recovery_time).await;
    }

    async fn count(&mut self, round: &NemesisFaultRound) {
        self.coverage.packets_lost += self.network.dropped();
        for fault in &round.faults {
            *self.coverage.faults.entry(fault.name()).or_default() += 1;
            if let NemesisFault::FullDisks(group) = fault {
                for &node in group {
                    let status = self.cluster.status(node).await;
                    self.coverage.disks_full += u64::from(status.is_ok_and(|status| status.disk_full));
                }
            }
        }
    }

    /// Whether links were cut without a lost packet, or delayed without late data.
    fn lacks_effect(&self) -> bool {
        let has_occurred = |name: &str| self.coverage.faults.contains_key(name);
        let were_cut = ["partition", "mute", "deaf", "loss"]
            .into_iter()
            .any(has_occurred);
        (were_cut && self.coverage.packets_lost == 0)
            || (has_occurred("delay") && self.network.delays().delayed_chunks() == 0)
    }

    /// Prints the coverage, and checks that faults had an effect.
    fn show_coverage(&self) {
        let FaultCoverage {
            faults,
            packets_lost,
            disks_full,
            members_replaced,
        } = &self.coverage;
        let late = self.network.delays().delayed_chunks();
        println!(
            "{faults:?}; {packets_lost} packets lost, {late} pieces late, {disks_full} disks said to be full, \
             {members_replaced} members replaced"
        );
        let of = |names: &[&str]| names.iter().any(|name| faults.contains_key(name));
        assert!(
            !of(&["partition", "mute", "deaf", "loss"]) || *packets_lost > 0,
            "links were cut, but no packet was lost"
        );
        assert!(!of(&["delay"]) || late > 0, "links were delayed, but no data");
        let lost = faults.get("lose pod").copied().unwrap_or_default();
        assert_eq!(*members_replaced, lost, "every lost pod is replaced");
    }

    async fn start_fault(&mut self, fault: &NemesisFault) {
        match fault {
            NemesisFault::KillNodes(group) => kill_together(self.nodes(group)).await,
            NemesisFault::KillReplicators(group) => kill_together(self.replicators(group)).await,
            NemesisFault::KillMachines(group) => kill_together(self.machines(group)).await,
            NemesisFault::KillPods(group) => {
                kill_together(self.nodes(group)).await;
                kill_together(self.replicators(group)).await;
                kill_together(self.machines(group)).await;
            }
            NemesisFault::LosePod(node) => self.lose_pod(*node).await,
            NemesisFault::FreezeNodes(group) => signal(self.nodes(group), Signal::STOP),
            NemesisFault::FreezeReplicators(group) => signal(self.replicators(group), Signal::STOP),
            NemesisFault::FreezeMachines(group) => signal(self.machines(group), Signal::STOP),
            NemesisFault::FullDisks(group) => group.iter().for_each(|&node| self.network.fill_disk(node)),
            NemesisFault::Partition(_)
            | NemesisFault::DropOutbound(_)
            | NemesisFault::DropInbound(_)
            | NemesisFault::Loss(..)
            | NemesisFault::Delay(..) => {}
        }
    }

    /// Kills a pod and deletes its data. It is started again with the other killed processes.
    async fn lose_pod(&mut self, node: u32) {
        let group = NodeGroup::from([node]);
        kill_together(self.nodes(&group)).await;
        kill_together(self.replicators(&group)).await;
        wipe(&self.network, node, self.cluster.node(node));
        wipe(&self.network, node, self.cluster.replicator(node));
        kill_together(self.machines(&group)).await;
        if let Some(stores) = &mut self.stores {
            wipe(&self.network, node, stores.machines.of(node));
        }
        self.replacement = Some(LostPodReplacement::of(node));
    }

    /// Continues the replacement of a lost pod, if any.
    async fn replace(&mut self) {
        if let Some(replacement) = &mut self.replacement
            && replacement.is_complete(&mut self.cluster).await
        {
            self.replacement = None;
            self.coverage.members_replaced += 1;
        }
    }

    /// Starts the killed processes again. No other process may have ended.
    fn start_killed_programs(&mut self, round: &NemesisFaultRound) {
        let mut nodes = NodeGroup::new();
        let mut replicators = NodeGroup::new();
        let mut machines = NodeGroup::new();
        for fault in &round.faults {
            if let NemesisFault::KillMachines(group) | NemesisFault::KillPods(group) = fault {
                machines.extend(group);
            }
            if let NemesisFault::KillNodes(group) | NemesisFault::KillPods(group) = fault {
                nodes.extend(group);
            }
            if let NemesisFault::KillReplicators(group) | NemesisFault::KillPods(group) = fault {
                replicators.extend(group);
            }
            if let NemesisFault::LosePod(node) = fault {
                nodes.insert(*node);
                replicators.insert(*node);
                machines.insert(*node);
            }
        }
        for &node in &self.all {
            let ended = !self.cluster.node(node).is_running();
            assert_eq!(ended, nodes.contains(&node), "node {node} in {round:?}");
            let ended = !self.cluster.replicator(node).is_running();
            assert_eq!(
                ended,
                replicators.contains(&node),
                "replicator {node} in {round:?}"
            );
            if let Some(stores) = &mut self.stores {
                let ended = !stores.machines.of(node).is_running();
                assert_eq!(ended, machines.contains(&node), "store {node} in {round:?}");
            }
        }
        if let Some(stores) = &mut self.stores {
            stores.machines.start_all();
        }
        self.cluster.start_all();
    }

    /// Ends a fault. Killed processes are started after all other faults have ended.
    fn end_fault(&mut self, fault: &NemesisFault) {
        match fault {
            NemesisFault::FreezeNodes(group) => signal(self.nodes(group), Signal::CONT),
            NemesisFault::FreezeReplicators(group) => signal(self.replicators(group), Signal::CONT),
            NemesisFault::FreezeMachines(group) => signal(self.machines(group), Signal::CONT),
            NemesisFault::FullDisks(group) => {
                for &node in group {
                    self.network.free_disk_space(node);
                }
            }
            _ => {}
        }
    }

    /// Checks that the cluster makes progress and is ready in time after the last fault.
    async fn recover(&mut self) {
        let healed = Instant::now();
        let within = match self.stores {
            Some(_) => EXECUTES_WITHIN,
            None => PROGRESS_WITHIN,
        };
        self.load
            .wait_for_acknowledgements_within(within, SUBMITTERS + 1)
            .await;
        println!(
            "progress {:.2} s after the last fault",
            healed.elapsed().as_secs_f64()
        );
        while self.replacement.is_some() {
            assert!(
                healed.elapsed() < READY_WITHIN,
                "{:?} was not replaced",
                self.replacement
            );
            tokio::time::sleep(Duration::from_millis(100)).await;
            self.replace().await;
        }
        self.cluster.wait_until_ready().await;
        let took = healed.elapsed();
        println!("all ready {:.2} s after the last fault", took.as_secs_f64());
        assert!(took < READY_WITHIN, "not all were ready before {took:?}");
    }

    fn nodes(&mut self, group: &NodeGroup) -> Vec<&mut RestartableProcess> {
        self.cluster.nodes_of(group)
    }

    fn replicators(&mut self, group: &NodeGroup) -> Vec<&mut RestartableProcess> {
        self.cluster.replicators_of(group)
    }

    fn machines(&mut self, group: &NodeGroup) -> Vec<&mut RestartableProcess> {
        let stores = self.stores.as_mut();
        stores.map_or_else(Vec::new, |stores| stores.machines.of_all(group))
    }
}

/// The operations of a submission, for the check of linearizability. Its response has a checker of its own.
fn possibly_appended(attempt: &RecordedAppend) -> impl Iterator<Item = IndeterminateOperation> {
    attempt
        .submission
        .operations
        .iter()
        .map(|operation| IndeterminateOperation {
            data: operation.data.clone(),
            submitted_micros: attempt.submitted_micros,
        })
}

/// Checks counters, transfers and enrolments against the log of each replicator.
async fn check_accounts(cluster: &TestCluster, attempts: &[RecordedAppend]) {
    for node in cluster.numbers() {
        let log = events::log(cluster.replicator_address(node)).await;
        assert_eq!(accounts::check(attempts, &log), Ok(()), "replicator {node}");
    }
    let (enrolments, attempts): (Vec<_>, Vec<_>) = attempts.iter().partition(|it| it.read.is_some());
    show_enrolments(&enrolments);
    let committed = |operations: usize| {
        let of_this_kind = attempts
            .iter()
            .filter(|it| it.submission.operations.len() == operations);
        of_this_kind
            .filter(|it| matches!(it.outcome, RecordedAppendOutcome::Committed(_)))
            .count()
    };
    let increments = committed(1);
    let transfers = committed(2);
    let conflicts = attempts
        .iter()
        .filter(|it| matches!(it.outcome, RecordedAppendOutcome::Conflict(..)))
        .count();
    println!("{increments} increments, {transfers} transfers, {conflicts} conflicts");
    assert!(
        increments.min(transfers).min(conflicts) > 0,
        "the run has shown nothing"
    );
    for sdk in SdkLanguage::ALL {
        let responses = attempts
            .iter()
            .filter(|it| it.sdk == Some(sdk))
            .map(|it| &it.outcome);
        let committed = responses
            .clone()
            .filter(|it| matches!(it, RecordedAppendOutcome::Committed(_)))
            .count();
        println!(
            "{sdk:?} SDK: {committed} of {} submissions are committed",
            responses.count()
        );
        assert!(committed > 0, "the run has shown nothing about the {sdk:?} SDK");
    }
}

/// Prints what became of the enrolments, and checks that some have won and some have lost.
fn show_enrolments(attempts: &[&RecordedAppend]) {
    let count =
        |has: fn(&RecordedAppendOutcome) -> bool| attempts.iter().filter(|it| has(&it.outcome)).count();
    let committed = count(|it| matches!(it, RecordedAppendOutcome::Committed(_)));
    let conflicts = count(|it| matches!(it, RecordedAppendOutcome::Conflict(..)));
    println!("{committed} enrolments, {conflicts} conflicts by tags or prefixes");
    assert!(
        committed.min(conflicts) > 0,
        "the run has shown nothing about tags"
    );
}

/// Deletes the data directory of a process in a pod.
pub(crate) fn wipe(network: &LinuxNamespaceNetwork, node: u32, program: &mut RestartableProcess) {
    let directory = network.from_outside(node, program.directory());
    program.delete_directory_at(&directory);
}

fn signal(programs: Vec<&mut RestartableProcess>, signal: Signal) {
    for program in programs {
        program.process().signal(signal);
    }
}
