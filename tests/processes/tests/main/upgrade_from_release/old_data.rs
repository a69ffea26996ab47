//! The data of every release end at level 6 with all their events, whether they are opened in place or restored.
//!
//! The data name the ports 5001 to 5003, which nodes may call. So these tests have a network of their own.

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::machines::{ExampleStateMachine, StateMachineProcesses};
use processes::released::{self, LAST_RELEASE, ReleasedBinaries, install_current};
use processes::wait::{WAIT_TIMEOUT, eventually, poll};
use processes::{events, network, volume};
use raftlog_proto::v1::Role;
use serde_json::Value;

use super::{LATEST_LEVEL, RELEASED_LEVEL, raise, raise_by_command};
use crate::http_api::client::TestHttpClient;
use crate::recover::recover;

/// Three members with the key-value store, and, in most releases, their archive.
const KEY_VALUE_STORE: &str = "data.tar.xz";
const KEY_VALUE_OPERATIONS: usize = 8_004;
/// Three members with `--retain-all`, their archive, and the file `operations`, which lists their events.
const EVENT_STORE: &str = "events.tar.xz";
/// The first fields of each line of that file.
const LISTED_FIELDS: [&str; 7] = ["index", "term", "time", "subject", "headers", "submitter", "data"];

/// Three stopped members with the data of a release.
struct ReleasedStore {
    cluster: TestCluster,
    /// `None` in an event store.
    machines: Option<StateMachineProcesses>,
    /// The directory `tests/released/COMMIT`.
    release: PathBuf,
}

impl ReleasedStore {
    async fn unpack(release: PathBuf, file: &str) -> Self {
        let packed = release.join(file);
        eprintln!("{}", packed.display());
        let mut options = TestClusterConfig::quick().of(3);
        let mut machines = None;
        if file == KEY_VALUE_STORE {
            machines = Some(StateMachineProcesses::beside(
                &mut options,
                ExampleStateMachine::KeyValue,
            ));
        } else {
            options = options.with_retain_all();
            // Its parked operations need these flags.
            let flags = [
                "--execute-on=leader",
                "--on-failure=park",
                "--parallel=8",
                "--executor=exec",
                r#"--exec-command=["true"]"#,
            ];
            options.replicator_flags.extend(flags.map(str::to_owned));
        }
        let cluster = TestCluster::prepare(options).await;
        released::unpack_data(&packed, cluster.directory());
        if let Some(machines) = &mut machines {
            for member in cluster.numbers() {
                let stored = cluster.directory().join(format!("kv{member}"));
                fs::rename(stored, machines.of(member).directory()).unwrap();
            }
        }
        Self {
            cluster,
            machines,
            release,
        }
    }

    fn start(&mut self, members: &[u32]) {
        for &member in members {
            if let Some(machines) = &mut self.machines
                && !machines.of(member).is_running()
            {
                machines.of(member).start();
            }
            self.cluster.replicator(member).start();
            self.cluster.node(member).start();
        }
    }

    /// Starts members, and checks that they have exactly level 6 once they are ready.
    async fn open(&mut self, members: &[u32]) {
        self.start(members);
        self.cluster.wait_until_nodes_are_ready(members).await;
        for &member in members {
            let status = self.cluster.status(member).await.unwrap();
            assert_eq!(status.feature_level, RELEASED_LEVEL, "node {member}");
        }
    }

    /// Deletes the data of member 1, and returns the flags with which a restore writes its node's directory.
    fn lose_first_member(&mut self) -> [String; 4] {
        self.cluster.node(1).delete_directory();
        self.cluster.replicator(1).delete_directory();
        if let Some(machines) = &mut self.machines {
            machines.of(1).delete_directory();
        }
        let directory = format!("--data-dir={}", self.cluster.node(1).directory().display());
        [&directory, "--id=1", "--yes", "--output=json"].map(str::to_owned)
    }

    /// Checks that a member has all operations of the release, and nothing else.
    async fn assert_whole(&self, member: u32) {
        if self.machines.is_some() {
            let log = events::log(self.cluster.replicator_address(member)).await;
            assert_eq!(log.len(), KEY_VALUE_OPERATIONS);
            let lines: Vec<_> = log.iter().flat_map(|it| [&it.data[..], b"\n"]).collect();
            let expected = fs::read_to_string(self.release.join("operations.sha256")).unwrap();
            assert_eq!(sha256(&lines.concat()), expected.trim(), "member {member}");
            assert_eq!(self.query("get key3000").await, "value again3000");
            return;
        }
        let listed = fs::read_to_string(self.cluster.directory().join("operations")).unwrap();
        let http = TestHttpClient::at(self.cluster.address(member));
        let served = eventually("a leader to confirm the read", async || {
            let response = http.get("/v1/operations").await;
            if response.status == 503 {
                Err(format!("{response:?}"))
            } else {
                Ok(response.lines())
            }
        })
        .await;
        assert_eq!(served.len(), listed.lines().count(), "member {member}");
        for (operation, line) in served.iter().zip(listed.lines()) {
            let expected: Vec<Value> = serde_json::from_str(line).unwrap();
            let fields = LISTED_FIELDS.map(|name| operation[name].clone());
            assert_eq!(fields, expected[..fields.len()], "member {member}");
        }
    }

    async fn query(&self, query: &str) -> String {
        let response = self.cluster.raftctl(&["query", "-o", "raw", query]).await;
        response.expect(0, &[]).text().trim_end().to_owned()
    }

    /// Checks that only a command leads beyond level 6, and that the log continues.
    async fn raise_and_append(&self) {
        let before = self.cluster.status(1).await.unwrap().commit_index;
        raise_by_command(&self.cluster, RELEASED_LEVEL).await;
        self.cluster.wait_for_level(1, LATEST_LEVEL).await;
        let submit = [
            "submit",
            "--subject=new",
            "--unchanged-since",
            &before.to_string(),
        ];
        let appended = self
            .cluster
            .raftctl(&[&submit[..], &["-o", "raw", "put new 1"]].concat())
            .await;
        assert_eq!(appended.expect(0, &[]).text().trim(), (before + 1).to_string());
    }
}

fn sha256(bytes: &[u8]) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, bytes);
    digest.as_ref().iter().fold(String::new(), |mut text, byte| {
        write!(text, "{byte:02x}").unwrap();
        text
    })
}

/// Runs a test with these data of each release that has them.
fn for_each_store(files: &[&str], test: impl AsyncFn(ReleasedStore)) {
    network::run_isolated(Box::pin(async {
        for file in files {
            for release in released::releases_with(file) {
                test(ReleasedStore::unpack(release, file).await).await;
            }
        }
    }));
}

async fn open_with_a_majority(mut store: ReleasedStore) {
    store.open(&[1, 2]).await;
    store.assert_whole(1).await;
    store.open(&[3]).await;
    store.assert_whole(3).await;
    store.raise_and_append().await;

    // Operations from level 1 stay without a time.
    let attributes_from = store.cluster.status(1).await.unwrap().attributes_from;
    let log = events::log(store.cluster.replicator_address(1)).await;
    assert!(
        log.iter()
            .all(|it| (it.time_micros > 0) == (it.index >= attributes_from))
    );
    assert_eq!(log.last().unwrap().subject, "new");
}

#[test_support::test]
fn a_majority_opens_the_key_value_store_of_every_release() {
    for_each_store(&[KEY_VALUE_STORE], open_with_a_majority);
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
fn a_majority_opens_the_event_store_of_every_release() {
    for_each_store(&[EVENT_STORE], open_with_a_majority);
}

/// Returns as soon as a node leads, which then appends the raise within milliseconds.
async fn wait_for_election(cluster: &TestCluster) {
    let elected = poll(WAIT_TIMEOUT, Duration::from_millis(1), async || {
        for node in cluster.numbers() {
            let status = cluster.status(node).await;
            if status.is_ok_and(|it| it.role() == Role::Leader) {
                return Ok(());
            }
        }
        Err("no node leads".to_owned())
    });
    elected.await.unwrap();
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
fn kills_during_the_raise_lose_nothing() {
    for_each_store(&[KEY_VALUE_STORE, EVENT_STORE], async |mut store| {
        let members = store.cluster.numbers();
        for _ in 0..3 {
            store.start(&members);
            wait_for_election(&store.cluster).await;
            store.cluster.kill_all().await;
        }
        store.open(&members).await;
        for member in members {
            store.assert_whole(member).await;
        }
        store.raise_and_append().await;
    });
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
fn a_survivor_of_every_release_is_recovered() {
    for_each_store(&[KEY_VALUE_STORE, EVENT_STORE], async |mut store| {
        let replicator = store.cluster.replicator(1).directory().display().to_string();
        let flags = ["--as-single-voter", "--yes", "--replicator-data-dir", &replicator];
        recover(store.cluster.node(1).directory(), &flags)
            .await
            .expect(0, &[]);
        store.open(&[1]).await;
        store.assert_whole(1).await;
        store.raise_and_append().await;
    });
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
fn the_archive_of_every_release_is_restored() {
    for_each_store(&[KEY_VALUE_STORE, EVENT_STORE], async |mut store| {
        let archive = store.cluster.directory().join("archive");
        // The first release has no archives.
        if !archive.exists() {
            return;
        }
        let from = format!("--from=file://{}", archive.display());
        let replicator = store.cluster.replicator(1).directory().display().to_string();
        let flags = store.lose_first_member();
        let mut restore = vec!["archive", "restore", &from, "--replicator-data-dir", &replicator];
        restore.extend(flags.iter().map(String::as_str));
        store.cluster.raftctl(&restore).await.expect(0, &[]);
        store.open(&[1]).await;
        if store.machines.is_some() {
            // Without `--retain-all`, the restored log begins at the archived snapshot.
            let status = store.cluster.status(1).await.unwrap();
            assert_eq!(status.commit_index, KEY_VALUE_OPERATIONS as u64);
            assert_eq!(store.query("get key3000").await, "value again3000");
            assert_eq!(store.query("get key5000").await, "value value5000");
        } else {
            store.assert_whole(1).await;
        }
        store.raise_and_append().await;
    });
}

/// Copies the newest snapshot of a node, which has the format of `raftctl snapshot save`.
fn save_snapshot(directory: &Path) -> PathBuf {
    let prefix = directory.join("snapshot-").display().to_string();
    let mut files = volume::files(directory).into_keys();
    let newest = files.rfind(|file| file.display().to_string().starts_with(&prefix));
    let saved = directory.with_file_name("saved.snapshot");
    fs::copy(newest.unwrap(), &saved).unwrap();
    saved
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
fn a_snapshot_of_every_release_is_restored() {
    for_each_store(&[KEY_VALUE_STORE], async |mut store| {
        let saved = save_snapshot(store.cluster.node(1).directory());
        let flags = store.lose_first_member();
        let mut restore = vec!["snapshot", "restore", saved.to_str().unwrap()];
        restore.extend(flags.iter().map(String::as_str));
        let restored = store.cluster.raftctl(&restore).await;
        let report: Value = serde_json::from_slice(&restored.expect(0, &[]).stdout).unwrap();
        store.open(&[1]).await;
        assert_eq!(
            report["index"],
            store.cluster.status(1).await.unwrap().commit_index
        );
        assert_eq!(store.query("get key1").await, "value again1");
        assert_eq!(store.query("get key5000").await, "value value5000");
        store.raise_and_append().await;
    });
}

/// Under the last release, an event store of an earlier one stays below level 6 until a command raises it.
#[test_support::test]
fn a_new_member_below_level_6_says_what_to_do_and_the_raise_cures_it() {
    const ADVICE: &str = "raftctl feature-level raise";
    let binaries = ReleasedBinaries::unpack();
    network::run_isolated(Box::pin(async {
        let mut releases = released::releases_with(EVENT_STORE).into_iter();
        let earlier = releases.find(|it| !it.ends_with(LAST_RELEASE)).unwrap();
        let mut store = ReleasedStore::unpack(earlier, EVENT_STORE).await;
        for member in store.cluster.numbers() {
            binaries.install(&mut store.cluster, member);
        }
        store.start(&[1, 2, 3]);
        let cluster = &mut store.cluster;
        cluster.wait_until_ready().await;
        let leader = cluster.leader_among(&[1, 2, 3]).await;
        assert!(leader.feature_level < RELEASED_LEVEL, "{leader:?}");

        let upgraded = cluster.others(&[leader.node])[0];
        cluster.node(upgraded).terminate().await;
        cluster.replicator(upgraded).terminate().await;
        install_current(cluster, upgraded);
        // A member of this version that leads raises the level by itself.
        cluster
            .node(upgraded)
            .change_arguments(|flag| flag.replace("300ms..600ms", "20s..21s"));
        cluster.start_all();
        let level = format!("the cluster is at feature level {}", leader.feature_level);
        cluster
            .wait_until_unready(upgraded, &[&level, "only from level 6", ADVICE])
            .await;
        eventually("the advice of explain", async || {
            let explained = cluster.raftctl(&["explain"]).await.text();
            explained.contains(ADVICE).then_some(()).ok_or(explained)
        })
        .await;

        let said = raise(cluster).await;
        assert!(
            said.contains(&format!("from {} to 6", leader.feature_level)),
            "{said}"
        );
        cluster.wait_until_ready().await;
        store.assert_whole(upgraded).await;
    }));
}
