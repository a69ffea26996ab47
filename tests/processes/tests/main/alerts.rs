//! The chart's alerts in a real Prometheus, with a second in place of each minute, while parts of a cluster fail.

use std::collections::{BTreeSet, VecDeque};
use std::fs;
use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;
use std::time::{Duration, SystemTime};

use processes::cluster::{LinuxNamespaceHost, TestCluster, TestClusterConfig};
use processes::http;
use processes::load::WriteWorkload;
use processes::process::TestProcess;
use processes::volume::TestVolume;
use processes::wait::{eventually, holds_for};
use serde_json::{Value, json};
use test_support::{alerts, requirements};

use crate::{failing_snapshots, situations};

const ALERTS: &str = include_str!("../../../../charts/raft-operator/files/alerts/cluster.yaml");
const DASHBOARD: &str = include_str!("../../../../charts/raft-operator/files/dashboard.json");

struct TestPrometheus {
    port: u16,
    _process: TestProcess,
}

impl TestPrometheus {
    /// Watches all members of the cluster, with the labels that the chart's `PodMonitor` sets.
    fn start(cluster: &TestCluster, binary: &Path) -> Self {
        let directory = cluster.directory().join("prometheus");
        fs::create_dir(&directory).expect("a directory for Prometheus");
        let write = |name: &str, content: &str| {
            fs::write(directory.join(name), content).expect("a file for Prometheus");
        };
        let target = |port: u16, node: u32| {
            let labels =
                json!({"namespace": "shop", "raftcluster": "demo", "pod": format!("demo-{}", node - 1)});
            json!({"targets": [format!("127.0.0.1:{port}")], "labels": labels})
        };
        let targets: Vec<Value> = cluster
            .numbers()
            .into_iter()
            .flat_map(|node| {
                [
                    target(cluster.http_port(node), node),
                    target(cluster.replicator_http_port(node), node),
                ]
            })
            .collect();
        write("alerts.yaml", &alerts::with_short_durations(ALERTS));
        let configuration = json!({
            "global": {"scrape_interval": "500ms", "scrape_timeout": "500ms", "evaluation_interval": "500ms"},
            "rule_files": ["alerts.yaml"],
            "scrape_configs": [{"job_name": "raft", "static_configs": targets}],
        });
        write("prometheus.yaml", &configuration.to_string());
        let port = cluster.spare_port(0);
        let arguments = [
            format!("--config.file={}", directory.join("prometheus.yaml").display()),
            format!("--storage.tsdb.path={}", directory.join("data").display()),
            format!("--web.listen-address=127.0.0.1:{port}"),
        ];
        Self {
            port,
            _process: TestProcess::spawn("prometheus", binary, &arguments),
        }
    }

    async fn get(&self, path: &str) -> Result<Value, String> {
        let response = http::get(self.port, path).await?;
        serde_json::from_str(&response.body).map_err(|error| format!("{error}: {response:?}"))
    }

    /// The present series of a query.
    async fn query(&self, query: &str) -> Vec<Value> {
        let escaped: Vec<String> = query.bytes().map(|byte| format!("%{byte:02x}")).collect();
        let path = format!("/api/v1/query?query={}", escaped.concat());
        let response = eventually("an answer of Prometheus", async || self.get(&path).await).await;
        response["data"]["result"]
            .as_array()
            .cloned()
            .unwrap_or_else(|| panic!("{query}: {response}"))
    }

    /// Waits until the targets that respond are exactly this many.
    async fn wait_for_targets(&self, expected: usize) {
        eventually("Prometheus to reach the processes", async || {
            let response = self.get("/api/v1/targets").await?;
            let targets = response["data"]["activeTargets"].as_array().ok_or("no targets")?;
            let up = targets.iter().filter(|target| target["health"] == "up").count();
            if up == expected {
                Ok(())
            } else {
                Err(response.to_string())
            }
        })
        .await;
    }

    /// Names of the alerts that fire.
    async fn firing(&self) -> Result<BTreeSet<String>, String> {
        let response = self.get("/api/v1/alerts").await?;
        let alerts = response["data"]["alerts"].as_array().ok_or("no alerts")?;
        let firing = alerts.iter().filter(|alert| alert["state"] == "firing");
        Ok(firing
            .map(|alert| {
                let description = alert["annotations"]["description"].as_str().unwrap_or_default();
                assert!(
                    description
                        .to_lowercase()
                        .contains("cluster demo in namespace shop")
                        && !description.contains("error expanding"),
                    "{alert}"
                );
                alert["labels"]["alertname"]
                    .as_str()
                    .unwrap_or_default()
                    .to_owned()
            })
            .collect())
    }

    /// Waits until these alerts fire, perhaps along with others.
    async fn expect(&self, expected: &[&str]) {
        self.provoke(expected, async || {}).await;
    }

    /// Repeats an action until these alerts fire.
    async fn provoke(&self, expected: &[&str], mut action: impl AsyncFnMut()) {
        eventually(&format!("{expected:?}"), async || {
            action().await;
            let firing = self.firing().await?;
            if expected.iter().all(|&name| firing.contains(name)) {
                Ok(())
            } else {
                Err(format!("{firing:?} fire"))
            }
        })
        .await;
    }

    async fn expect_none_for(&self, seconds: u64) {
        holds_for(Duration::from_secs(seconds), "no alert", async || {
            let fired = self
                .query(r#"last_over_time(ALERTS{alertstate="firing"}[1h])"#)
                .await;
            fired.is_empty().then_some(()).ok_or_else(|| format!("{fired:?}"))
        })
        .await;
    }

    async fn expect_none(&self) {
        eventually("no alert", async || {
            let firing = self.firing().await?;
            if firing.is_empty() {
                Ok(())
            } else {
                Err(format!("{firing:?} fire"))
            }
        })
        .await;
    }
}

#[test_support::test(Prometheus)]
async fn alerts_fire_while_members_and_executors_fail() {
    let binary = requirements::binary("prometheus");
    let mut options = TestClusterConfig::quick().of(3);
    let command = json!(["sh", "-c", r#"test "$(cat)" != poison"#]).to_string();
    let executor = [
        "--executor",
        "exec",
        "--attempts-max",
        "1",
        "--exec-command",
        &command,
    ];
    options.replicator_flags = executor.map(str::to_owned).to_vec();
    let mut cluster = TestCluster::start(options).await;
    cluster.submit(1, "harmless").await.expect("the cluster works");
    let prometheus = TestPrometheus::start(&cluster, &binary);
    prometheus.wait_for_targets(6).await;
    prometheus.expect_none().await;

    cluster.node(3).kill().await;
    prometheus.expect(&["RaftMemberDown", "RaftQuorumAtRisk"]).await;
    cluster.node(2).kill().await;
    prometheus.expect(&["RaftNoLeader"]).await;
    cluster.node(1).kill().await;
    prometheus.expect(&["RaftNodesDown"]).await;
    cluster.start_all();
    prometheus.expect_none().await;

    cluster.replicator(2).kill().await;
    prometheus.expect(&["RaftReplicatorDisconnected"]).await;
    cluster.submit(1, "poison").await.expect("the cluster works");
    prometheus.expect(&["RaftExecutionStopped"]).await;
}

#[test_support::test(Prometheus)]
async fn alerts_fire_for_a_full_disk() {
    let binary = requirements::binary("prometheus");
    let volume = TestVolume::mount(64);
    let cluster = situations::on_volume(&volume, 1).await;
    let prometheus = TestPrometheus::start(&cluster, &binary);
    volume.fill(0);
    situations::write_until_disk_is_full(&cluster).await;
    prometheus
        .expect(&["RaftDiskFull", "RaftDiskNearlyFull", "RaftSubmissionsRefused"])
        .await;
    volume.free_space();
    prometheus.expect_none().await;
}

#[test_support::test(Prometheus)]
async fn alerts_fire_for_a_stalled_disk() {
    let binary = requirements::binary("prometheus");
    let volume = TestVolume::mount_disk(256);
    let cluster = situations::on_volume(&volume, 1).await;
    let prometheus = TestPrometheus::start(&cluster, &binary);
    let frozen = volume.freeze();
    tokio::spawn(processes::api::submit(cluster.address(1), "waits"));
    prometheus.expect(&["RaftDiskSlow", "RaftCommitsSlow"]).await;
    drop(frozen);
    prometheus.expect_none().await;
}

#[test_support::test(Prometheus)]
async fn alerts_fire_for_failing_snapshots() {
    let binary = requirements::binary("prometheus");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (cluster, _) = failing_snapshots::start(directory.path()).await;
    let prometheus = TestPrometheus::start(&cluster, &binary);
    failing_snapshots::fill_log(&cluster).await;
    prometheus
        .expect(&["RaftSnapshotsFailing", "RaftSubmissionsRefused"])
        .await;
}

#[test_support::test(Prometheus)]
async fn alerts_fire_for_slow_executors_and_changing_leaders() {
    let binary = requirements::binary("prometheus");
    let cluster = situations::with_backlog(3, 2_000).await;
    let prometheus = TestPrometheus::start(&cluster, &binary);
    let mut rhythm = tokio::time::interval(Duration::from_secs(1));
    let transfer = async || {
        rhythm.tick().await;
        cluster.raftctl(&["leader", "transfer"]).await;
    };
    prometheus
        .provoke(&["RaftExecutionBehind", "RaftFrequentElections"], transfer)
        .await;
}

#[test_support::test(Prometheus)]
async fn alerts_fire_for_certificates_and_connections() {
    let binary = requirements::binary("prometheus");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (mut options, certificates) = situations::secured(directory.path(), "clients: allow");
    let week = Duration::from_hours(7 * 24);
    certificates.issue_for_members_at(SystemTime::now() + week - raftlog_tls::ca::VALIDITY);
    let host = LinuxNamespaceHost {
        address: Ipv4Addr::LOCALHOST,
        peer_address: Ipv4Addr::LOCALHOST,
        launcher: ["sh", "-c", r#"ulimit -n 256 && exec "$@""#, "sh"]
            .map(str::to_owned)
            .to_vec(),
    };
    options.hosts.insert(1, host);
    let cluster = TestCluster::start(options).await;
    let prometheus = TestPrometheus::start(&cluster, &binary);
    certificates.write("access.yaml", "rules: [");
    // The port accepts 64 connections.
    let mut connections = VecDeque::new();
    let connect = async || {
        for _ in 0..4 {
            connections.push_front(TcpStream::connect((Ipv4Addr::LOCALHOST, cluster.port(1))));
        }
        connections.truncate(100);
    };
    prometheus
        .provoke(
            &[
                "RaftCertificateExpiring",
                "RaftCertificateNotLoaded",
                "RaftConnectionsRefused",
            ],
            connect,
        )
        .await;
}

#[test_support::test(Prometheus)]
async fn a_rolling_upgrade_raises_no_alert_and_fills_the_dashboard() {
    let binary = requirements::binary("prometheus");
    // The free space on the disk of this host must not matter.
    let volumes = TestVolume::mount_each(3, 512);
    let mut options = TestClusterConfig::with_default_timings().of(3);
    options.volumes = processes::volume::directories(&volumes);
    let mut cluster = TestCluster::start(options).await;
    let prometheus = TestPrometheus::start(&cluster, &binary);
    let load =
        WriteWorkload::start_with_pauses("steady", &cluster.addresses(), 2, 1, Duration::from_millis(100));
    prometheus.wait_for_targets(6).await;
    let leader = cluster.leader().await;
    for node in cluster.others(&[leader]).into_iter().chain([leader]) {
        prometheus.expect_none_for(3).await;
        cluster.node(node).terminate().await;
        cluster.replicator(node).terminate().await;
        prometheus.expect_none_for(1).await;
        cluster.node(node).install("raft-node-later");
        cluster.start_all();
        cluster.wait_until_ready().await;
    }
    // Longer than any alert waits.
    prometheus.expect_none_for(20).await;
    cluster
        .submit(1, vec![0; (1 << 20) + 1])
        .await
        .expect_err("it is too large");
    let consumer = ["consumer", "add", "mailer", "--start", "first"];
    cluster.raftctl(&consumer).await.expect(0, &[]);
    eventually("data in all panels", async || {
        let empty = empty_panels(&prometheus).await;
        // This cluster has no certificates, no executor that can fail, no archive, and no operator.
        let expected = [
            "Certificates expire in",
            "Failures of executors per second",
            "Operations to archive",
            "Failures of the archiver",
            "Size of the archive",
            "Conditions that are true",
            "Failed steps of the operator",
        ];
        let is_expected = empty.iter().all(|title| expected.contains(&title.as_str()));
        is_expected
            .then_some(())
            .ok_or_else(|| format!("{empty:?} are empty"))
    })
    .await;
    load.stop().await;
}

/// The titles of the dashboard's panels with a query that has no result.
async fn empty_panels(prometheus: &TestPrometheus) -> Vec<String> {
    let dashboard = DASHBOARD
        .replace("$__rate_interval", "10s")
        .replace("$namespace", "shop")
        .replace("$raftcluster", "demo");
    let dashboard: Value = serde_json::from_str(&dashboard).expect("the dashboard is JSON");
    let mut empty = Vec::new();
    for panel in dashboard["panels"].as_array().expect("panels") {
        for target in panel["targets"].as_array().into_iter().flatten() {
            if prometheus
                .query(target["expr"].as_str().expect("a query"))
                .await
                .is_empty()
            {
                empty.push(panel["title"].as_str().expect("a title").to_owned());
            }
        }
    }
    empty
}
