//! raftctl behind a port-forward or a load balancer: the addresses that the members advertise lead nowhere.

use std::fs;

use processes::binaries;
use processes::certificates::TestCertificates;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::process::{self, FinishedProcess, TestProcess};
use processes::wait::eventually;
use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;
use test_support::requirements;

use crate::console;

const RULES: &str = "
peers: require
clients: allow
rules:
  - {who: {commonName: writer}, may: [submit]}
  - {who: {commonName: reader}, may: [read]}
";

/// Three nodes that advertise unused ports to clients.
async fn start(options: TestClusterConfig) -> TestCluster {
    let mut cluster = TestCluster::prepare(options.of(3).with_node_flags(&["--advertise", "NOWHERE"])).await;
    for number in 1..=3_u16 {
        let node = number.into();
        let nowhere = format!("127.0.0.1:{}", cluster.spare_port(number));
        cluster
            .node(node)
            .change_arguments(|flag| flag.replace("NOWHERE", &nowhere));
    }
    cluster.start_all();
    cluster.wait_until_ready().await;
    cluster
}

/// Runs raftctl with the flags of a caller.
async fn raftctl(caller: &[String], line: &str) -> FinishedProcess {
    let arguments: Vec<&str> = caller.iter().map(String::as_str).chain(line.split(' ')).collect();
    process::run(binaries::path("raftctl"), &arguments, b"").await
}

async fn json(caller: &[String], line: &str) -> Value {
    let finished = raftctl(caller, &format!("{line} -o json")).await;
    serde_json::from_str(&finished.text()).expect("-o json is JSON")
}

fn at(port: u16) -> Vec<String> {
    vec!["--endpoints".to_owned(), format!("127.0.0.1:{port}")]
}

/// Waits until the cluster is healthy for a caller, and returns the report.
async fn healthy(caller: &[String]) -> Value {
    let report = json(caller, "health --wait --timeout 20s").await;
    assert!(
        report["healthy"] == true && report["available"] == true,
        "{report}"
    );
    report
}

/// On a busy host, the others may have elected a leader by now.
async fn expect_not_named(caller: &[String], killed: u32) {
    let report = json(caller, "health").await;
    assert_ne!(report["leader"], killed, "{report}");
    assert!(
        report["available"] == false || report["leader"].is_u64(),
        "{report}"
    );
}

#[test_support::test]
async fn one_follower_shows_all_members_to_a_caller_without_permissions() {
    let directory = tempfile::tempdir().unwrap();
    let certificates = TestCertificates::create(directory.path());
    let mut cluster = start(secured(&certificates)).await;
    let leader = cluster.leader().await;
    let others = cluster.others(&[leader]);
    let caller = at(cluster.port(others[0]));
    let report = healthy(&caller).await;
    assert!(report["leader"] == leader && report["ready"] == 3, "{report}");
    raftctl(&caller, "explain")
        .await
        .expect(0, &["nodes 1, 2 and 3 are ready"]);
    raftctl(&caller, "member list").await.expect(0, &["leader"]);
    let roles = raftctl(&caller, "status -o raw").await.text();
    assert!(
        roles.lines().count() == 3 && roles.contains(&format!("{leader} leader")),
        "{roles}"
    );

    cluster.replicator(others[1]).kill().await;
    eventually("the member without a replicator to be reported", async || {
        let report = json(&caller, "health").await;
        let is_reported = report["available"] == true && report["findings"][0]["nodes"][0] == others[1];
        is_reported.then_some(()).ok_or(report.to_string())
    })
    .await;
    cluster.node(leader).kill().await;
    expect_not_named(&caller, leader).await;
}

fn secured(certificates: &TestCertificates) -> TestClusterConfig {
    certificates.write("access.yaml", RULES);
    let mut options = TestClusterConfig::with_timings("5s..6s", "100ms");
    options.node_flags.extend(certificates.flags());
    let access = certificates.path("access.yaml").display().to_string();
    options.with_node_flags(&["--access", &access])
}

/// Starts a proxy for these nodes at the first spare port, with further directives for its location.
fn nginx(cluster: &TestCluster, nodes: &[u32], directives: &str) -> (TestProcess, TempDir) {
    let nginx = requirements::binary("nginx");
    let directory = tempfile::tempdir().unwrap();
    let port = cluster.spare_port(0);
    let servers: String = nodes
        .iter()
        .map(|&node| format!("server {};", cluster.address(node)))
        .collect();
    let configuration = format!(
        "daemon off; master_process off; pid nginx.pid; events {{}}
        http {{
            access_log off; client_body_temp_path body; proxy_temp_path proxy;
            fastcgi_temp_path fastcgi; scgi_temp_path scgi; uwsgi_temp_path uwsgi;
            upstream nodes {{ {servers} }}
            server {{ listen 127.0.0.1:{port} http2; location / {{ {directives} grpc_pass grpc://nodes; }} }}
        }}"
    );
    fs::write(directory.path().join("nginx.conf"), configuration).unwrap();
    let prefix = directory.path().to_str().unwrap();
    let arguments = ["-p", prefix, "-c", "nginx.conf", "-e", "stderr"];
    (TestProcess::spawn("nginx", &nginx, &arguments), directory)
}

#[test_support::test]
async fn follower_confirms_its_leader_behind_a_proxy_that_drops_unknown_metadata() {
    let check = async |permissions: &str, known: &str| {
        let directory = tempfile::tempdir().unwrap();
        let access = directory.path().join("access.yaml");
        fs::write(&access, format!("anonymous: [{permissions}]")).unwrap();
        let options = TestClusterConfig::with_timings("5s..6s", "100ms");
        let mut cluster = start(options.with_node_flags(&["--access", access.to_str().unwrap()])).await;
        let leader = cluster.leader().await;
        let directive = format!("grpc_set_header {} '';", raftlog_proto::STATUS_OF_MEMBER);
        let _nginx = nginx(&cluster, &[leader % 3 + 1], &directive);
        let caller = at(cluster.spare_port(0));
        let report = healthy(&caller).await;
        assert!(report["leader"] == leader && report["unchecked"] == 2, "{report}");
        assert!(report["notes"].to_string().contains(known), "{report}");
        assert_eq!(cluster.status(leader).await.unwrap().last_index, 0);
        cluster.node(leader).kill().await;
        expect_not_named(&caller, leader).await;
    };
    tokio::join!(
        check("submit", "was confirmed"),
        check("read", "was confirmed"),
        check("", "needs the permission"),
    );
}

/// The follower of a frozen leader has no broken connection to report, and names that leader until its election timeout.
#[test_support::test]
async fn frozen_leader_is_not_called_alive_during_a_long_election_timeout() {
    let directory = tempfile::tempdir().unwrap();
    let access = directory.path().join("access.yaml");
    fs::write(&access, "anonymous: []").unwrap();
    let options = TestClusterConfig::with_timings("7s..8s", "100ms");
    let mut cluster = start(options.with_node_flags(&["--access", access.to_str().unwrap()])).await;
    let leader = cluster.leader().await;
    let directive = format!("grpc_set_header {} '';", raftlog_proto::STATUS_OF_MEMBER);
    let _nginx = nginx(&cluster, &[leader % 3 + 1], &directive);
    let caller = at(cluster.spare_port(0));
    assert_eq!(healthy(&caller).await["leader"], leader);
    cluster.node(leader).process().signal(Signal::STOP);
    expect_not_named(&caller, leader).await;
}

#[test_support::test]
async fn page_keeps_its_members_while_a_load_balancer_changes_its_backend() {
    let cluster = start(TestClusterConfig::quick()).await;
    let port = cluster.spare_port(0);
    let _nginx = nginx(&cluster, &[1, 2, 3], "");
    let caller = at(port);
    for _ in 0..3 {
        assert_eq!(healthy(&caller).await["ready"], 3);
    }
    let arguments = [&caller[..], &["ui", "--port", "0"].map(str::to_owned)].concat();
    let mut ui = TestProcess::spawn("ui", binaries::path("raftctl"), &arguments);
    let page = console::address_of_page(&mut ui).await;
    eventually("the page to show each member at its own address", async || {
        let state = console::state(&page).await?;
        let is_shown = |number: u16| {
            let address = format!("127.0.0.1:{}", cluster.spare_port(number));
            let mut members = state["members"].as_array().into_iter().flatten();
            members.any(|it| it["node"] == number && it["address"] == *address && it["ready"] == true)
        };
        let is_fine =
            (1..=3).all(is_shown) && state["findings"][0].is_null() && state["unreadable"].is_null();
        is_fine.then_some(()).ok_or(state.to_string())
    })
    .await;
}
