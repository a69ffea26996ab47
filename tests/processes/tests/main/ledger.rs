//! A Python ledger behind each replicator. The total of all accounts stays constant, and each transfer is applied once,
//! while processes are killed.

use processes::cluster::{TestCluster, TestClusterConfig, kill_together};
use processes::ledger::{
    self, ACCOUNTS, LedgerJournalEntry, LedgerTransferGenerator, OPENING_BALANCE, PythonInterpreter,
};
use processes::load::{WorkloadOutcomes, WriteWorkload};
use processes::machines::{ExampleStateMachine, StateMachineProcesses};
use processes::seed;
use processes::wait::eventually;
use raftlog_client::{Client, Options as ClientOptions, WaitFor};
use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_chacha::ChaCha8Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use test_support::variables;
use tokio::time::sleep;

const NODES: u32 = 3;
const CLIENTS: u64 = 6;
/// The longest pause of a client between two transfers.
const PAUSE_MAX: Duration = Duration::from_millis(20);

/// Sets for how many seconds processes are killed.
const SECONDS: &str = "RAFT_TEST_LEDGER_SECONDS";
const SECONDS_DEFAULT: u64 = 15;

/// Processes that are killed at the same time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum KillTarget {
    Ledger(u32),
    Replicator(u32),
    Node(u32),
    /// A node with its replicator and its ledger.
    Pod(u32),
    AllLedgers,
    Everything,
    /// A ledger that also loses its directory.
    LedgerWithData(u32),
}

impl KillTarget {
    fn draw(random: &mut ChaCha8Rng) -> Self {
        let node = random.random_range(1..=NODES);
        let victims = [
            Self::Ledger(node),
            Self::Ledger(node),
            Self::Replicator(node),
            Self::Replicator(node),
            Self::Node(node),
            Self::Pod(node),
            Self::AllLedgers,
            Self::Everything,
            Self::LedgerWithData(node),
        ];
        *victims.choose(random).expect("there are some")
    }

    fn ledgers(self) -> BTreeSet<u32> {
        match self {
            Self::Ledger(node) | Self::Pod(node) | Self::LedgerWithData(node) => [node].into(),
            Self::AllLedgers | Self::Everything => (1..=NODES).collect(),
            Self::Replicator(_) | Self::Node(_) => BTreeSet::new(),
        }
    }

    fn replicators(self) -> BTreeSet<u32> {
        match self {
            Self::Replicator(node) | Self::Pod(node) => [node].into(),
            Self::Everything => (1..=NODES).collect(),
            _ => BTreeSet::new(),
        }
    }

    fn nodes(self) -> BTreeSet<u32> {
        match self {
            Self::Node(node) | Self::Pod(node) => [node].into(),
            Self::Everything => (1..=NODES).collect(),
            _ => BTreeSet::new(),
        }
    }
}

/// Three nodes, replicators and ledgers.
struct LedgerClusterFixture {
    cluster: TestCluster,
    machines: StateMachineProcesses,
}

impl LedgerClusterFixture {
    async fn start(python: PythonInterpreter) -> Self {
        // Snapshots are frequent, so that ledgers without data are restored from them.
        let mut options = TestClusterConfig::quick()
            .of(NODES)
            .with_node_flags(&["--snapshot-every-operations", "400"]);
        let mut machines = StateMachineProcesses::beside(&mut options, ExampleStateMachine::Ledger(python));
        machines.start_all();
        let cluster = TestCluster::start(options).await;
        Self { cluster, machines }
    }

    fn client(&self) -> Client {
        self.cluster.client(ClientOptions {
            timeout: Duration::from_mins(1),
            ..ClientOptions::default()
        })
    }

    async fn open_accounts(&self) {
        let session = self.client().session("bank", 1).expect("a session");
        for number in 0..ACCOUNTS {
            let operation = format!("open {} {OPENING_BALANCE}", ledger::account(number));
            let opened = session.submit_and_wait(operation, WaitFor::Executed).await;
            let result = opened.expect("it is committed").result;
            assert_eq!(result.as_deref(), Some(&b"done"[..]));
        }
    }

    /// Checks the total of all accounts through any node.
    async fn assert_total(&self, client: &Client) {
        let total = client.query("total", false).await;
        let total = total.expect("a majority works again");
        assert_eq!(total.result, (ACCOUNTS * OPENING_BALANCE).to_string());
    }

    async fn kill_and_restart(&mut self, victim: KillTarget, away: Duration) {
        let ledgers = victim.ledgers();
        let replicators = victim.replicators();
        let nodes = victim.nodes();
        let mut programs = self.machines.of_all(&ledgers);
        programs.extend(self.cluster.nodes_of(&nodes));
        kill_together(programs).await;
        kill_together(self.cluster.replicators_of(&replicators)).await;
        if let KillTarget::LedgerWithData(node) = victim {
            self.machines.of(node).delete_directory();
        }
        sleep(away).await;
        for node in 1..=NODES {
            let running = [
                self.machines.of(node).is_running() != ledgers.contains(&node),
                self.cluster.replicator(node).is_running() != replicators.contains(&node),
                self.cluster.node(node).is_running() != nodes.contains(&node),
            ];
            assert_eq!(
                running, [true; 3],
                "a process of pod {node} ended by itself: {victim:?}"
            );
        }
        self.machines.start_all();
        self.cluster.start_all();
    }

    /// Queries the ledger of a node, without waiting for the latest operations.
    async fn stale_query(&self, node: u32, query: &str) -> Result<(String, u64), String> {
        let response = processes::machines::query_locally(&self.cluster, node, query).await?;
        Ok((
            String::from_utf8_lossy(&response.result).into_owned(),
            response.index,
        ))
    }

    /// Waits until all ledgers have executed all operations.
    async fn settle(&self) {
        let session = self.client().session("last", 1).expect("a session");
        let last = session.submit_and_wait("nothing", WaitFor::Executed).await;
        let index = last.expect("it is committed").index;
        self.cluster.wait_until_executed(index).await;
    }

    async fn journal(&self, node: u32) -> Vec<LedgerJournalEntry> {
        let mut journal: Vec<LedgerJournalEntry> = Vec::new();
        loop {
            let from = journal.last().map_or(0, |last| last.operation + 1);
            let (page, _) = self
                .stale_query(node, &format!("journal {from}"))
                .await
                .expect("a page");
            let entries = page
                .lines()
                .map(|line| LedgerJournalEntry::parse(line).expect("an entry"));
            let before = journal.len();
            journal.extend(entries);
            if journal.len() == before {
                return journal;
            }
        }
    }

    async fn balances(&self, node: u32) -> BTreeMap<String, u64> {
        let mut balances = BTreeMap::new();
        for number in 0..ACCOUNTS {
            let account = ledger::account(number);
            let (balance, _) = self
                .stale_query(node, &format!("balance {account}"))
                .await
                .expect("a balance");
            balances.insert(account, balance.parse().expect("a number"));
        }
        balances
    }

    async fn check(&self, told: &WorkloadOutcomes) {
        self.settle().await;
        let mut journals = Vec::new();
        for node in 1..=NODES {
            let journal = self.journal(node).await;
            let balances = self.balances(node).await;
            if let Err(violation) =
                ledger::check(&told.acknowledged, &told.indeterminate, &journal, &balances)
            {
                panic!("ledger {node}: {violation:#?}");
            }
            assert_eq!(balances.values().sum::<u64>(), ACCOUNTS * OPENING_BALANCE);
            journals.push(journal);
        }
        assert!(
            journals.windows(2).all(|pair| pair[0] == pair[1]),
            "ledgers differ in their journals"
        );
        let of = |result: &str| {
            let responses = told.acknowledged.iter();
            let results = responses.filter_map(|response| response.result.as_ref());
            results
                .filter(|found| found.starts_with(result.as_bytes()))
                .count()
        };
        println!(
            "{} transfers acknowledged: {} completed, {} refused, the other results lost; {} in the journal",
            told.acknowledged.len(),
            of("done"),
            of("refused"),
            journals[0].len(),
        );
        assert!(
            of("done") > 0 && of("refused") > 0,
            "no transfer was completed, or none was refused"
        );
    }
}

fn length() -> Duration {
    Duration::from_secs(variables::number(SECONDS).unwrap_or(SECONDS_DEFAULT))
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn each_transfer_is_applied_once_while_processes_are_killed() {
    const TEST: &str = "ledger::each_transfer_is_applied_once_while_processes_are_killed";
    let python = PythonInterpreter::find();
    let (seed, mut random) = seed::announce(TEST);
    let mut ledgers = LedgerClusterFixture::start(python).await;
    ledgers.open_accounts().await;
    let client = ledgers.client();
    let nodes = ledgers.cluster.addresses();
    let load = WriteWorkload::start_with_commands("payer", &nodes, CLIENTS, seed, PAUSE_MAX, || {
        LedgerTransferGenerator
    });
    // Some of these are completed and some are rejected, however few transfers get through between the kills.
    load.wait_for_acknowledgements(100).await;
    let began = Instant::now();
    let mut struck: BTreeMap<String, u64> = BTreeMap::new();
    while began.elapsed() < length() {
        load.wait_for_acknowledgements(random.random_range(1..40)).await;
        let victim = KillTarget::draw(&mut random);
        let away = Duration::from_millis(random.random_range(0..1_200));
        println!("{:6.2} s: {victim:?} for {away:?}", began.elapsed().as_secs_f64());
        ledgers.kill_and_restart(victim, away).await;
        *struck.entry(format!("{victim:?}")).or_default() += 1;
        if random.random_bool(0.3) {
            ledgers.assert_total(&client).await;
        }
    }
    ledgers.cluster.wait_until_ready().await;
    load.wait_for_acknowledgements(2 * CLIENTS).await;
    let told = load.finish().await;
    println!("killed: {struck:?}");
    ledgers.assert_total(&client).await;
    ledgers.check(&told).await;
}

/// Runs the Python tests of the ledger, which need the same packages.
#[test_support::test]
async fn the_python_tests_of_the_ledger_pass() {
    let python = PythonInterpreter::find();
    processes::python::expect_tests_to_pass(&python.command("sdk/examples/ledger/test_ledger.py")).await;
}

#[test_support::test]
async fn the_ledger_can_be_used_by_raftctl() {
    let python = PythonInterpreter::find();
    let ledgers = LedgerClusterFixture::start(python).await;
    let raftctl = async |arguments: &[&str]| ledgers.cluster.raftctl(arguments).await;
    let submit = ["-o", "raw", "submit", "--wait-for", "executed"];
    let operations = [
        "open alice 100",
        "open bob 0",
        "transfer rent-11 alice bob 30",
        "transfer rent-12 bob alice 31",
    ];
    let submitted = raftctl(&[&submit[..], &operations].concat()).await;
    assert_eq!(
        submitted.expect(0, &[]).text(),
        "done\ndone\ndone\nrefused: bob has 30\n"
    );
    raftctl(&["query", "balance bob"]).await.expect(0, &[]);
    assert_eq!(
        raftctl(&["-o", "raw", "query", "total"]).await.text().trim(),
        "100"
    );
    assert_eq!(
        raftctl(&["-o", "raw", "query", "journal 1"]).await.text().trim(),
        "3 rent-11 alice bob 30"
    );
    raftctl(&["query", "balance carol"])
        .await
        .expect(1, &["there is no account carol"]);
    let unknown = raftctl(&["query", "steal alice"]).await;
    assert!(
        unknown.code != 0 && unknown.stderr[0].contains("unknown query: the ledger answers"),
        "{unknown:?}"
    );
    eventually("the last of it to be executed everywhere", async || {
        let count = async |node| {
            ledgers
                .stale_query(node, "transfers")
                .await
                .map(|(count, _)| count)
        };
        let counts = [count(1).await?, count(2).await?, count(3).await?];
        counts
            .iter()
            .all(|count| count == "1")
            .then_some(())
            .ok_or(format!("{counts:?}"))
    })
    .await;
}
