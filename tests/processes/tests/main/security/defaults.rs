//! What servers do when their flags say nothing, or not everything, about access.

use std::io::ErrorKind;
use std::net::TcpStream;
use std::path::Path;
use std::time::SystemTime;

use processes::certificates::TestCertificates;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::links::pod_address;
use processes::network::{self, LinuxNamespaceNetwork};
use processes::process::{self, TestProcess};
use processes::wait::eventually;
use processes::{api, binaries};
use tonic::Code;

use super::{is_rejected, submit};

const USAGE: i32 = 2;
const BOTH_WAYS: [&str; 3] = ["--tls-dir", "raftctl cert init", "--insecure"];

async fn wait_for_warning(server: &TestProcess, words: &str) {
    eventually(words, async || {
        let lines = [server.stdout(), server.stderr()].concat();
        let has_warned = lines.iter().any(|line| line.contains(words));
        has_warned.then_some(()).ok_or(format!("{lines:?}"))
    })
    .await;
}

#[test_support::test]
async fn server_without_certificates_refuses_an_address_beyond_loopback() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    for (program, flag) in [
        ("raft-node", "--listen=0.0.0.0:0"),
        ("raft-node", "--peer-listen=[::]:0"),
        ("raft-node", "--peer=1=node1.invalid:5001"),
        ("raft-node", "--advertise=node1.invalid:5001"),
        ("raft-replicator", "--listen=[::]:0"),
        ("raft-replicator", "--replicate-listen=0.0.0.0:0"),
    ] {
        let flags = [
            "--id=1",
            "--access=rules.yaml",
            flag,
            "--data-dir",
            data.to_str().unwrap(),
        ];
        let refused = process::run(binaries::path(program), &flags, b"").await;
        assert_eq!(refused.expect(USAGE, &BOTH_WAYS).stderr.len(), 1, "{refused:?}");
    }
    let flags = ["--id=1", "--tls-dir", data.to_str().unwrap()];
    let refused = process::run(binaries::path("raft-node"), &flags, b"").await;
    refused.expect(1, &["access.yaml", "raftctl cert init"]);
    assert!(!data.exists());
}

#[test_support::test]
fn servers_without_flags_are_on_loopback_until_they_are_insecure() {
    // Builds the binaries before this thread leaves the host's network.
    binaries::path("raft-node");
    let network = LinuxNamespaceNetwork::make(1, 1);
    let directory = tempfile::tempdir().unwrap();
    let launcher = network.hosts().remove(&1).unwrap().launcher;
    let on_host = |variables: &[&str], program: &str, flags: &[&str]| {
        let program = binaries::path(program).to_str().unwrap();
        let command = [variables, &[program], flags]
            .concat()
            .into_iter()
            .map(str::to_owned);
        launcher.iter().cloned().chain(command).collect::<Vec<_>>()
    };
    let start = |variables: &[&str], program: &str, flags: &[&str]| {
        let data = format!("--data-dir={}", directory.path().join(program).display());
        let command = on_host(variables, program, &[&["--id=1", &data], flags].concat());
        TestProcess::spawn(program, Path::new("env"), &command)
    };
    let raftctl =
        async |flags: &[&str]| process::run(Path::new("env"), &on_host(&[], "raftctl", flags), b"").await;
    let connect = |port: u16| {
        TcpStream::connect((pod_address(1), port))
            .map(drop)
            .map_err(|error| error.kind())
    };
    network::runtime().block_on(async {
        let mut servers = [
            start(&[], "raft-node", &["--peer=1=localhost:5001"]),
            start(&[], "raft-replicator", &[]),
        ];
        raftctl(&["health", "--wait"]).await.expect(0, &[]);
        for (server, port) in servers.iter_mut().zip([5001, 6001]) {
            wait_for_warning(server, "listens only on loopback").await;
            assert_eq!(connect(port), Err(ErrorKind::ConnectionRefused));
            server.kill().await;
        }

        let insecure = ["env", "RAFT_INSECURE=true", "REPLICATOR_INSECURE=1"];
        let peer = format!("--peer=1={}:5001", pod_address(1));
        let mut servers = [
            start(&insecure, "raft-node", &[&peer]),
            start(&insecure, "raft-replicator", &[]),
        ];
        for (server, port) in servers.iter().zip([5001, 6001]) {
            wait_for_warning(server, "is open to the network").await;
            assert_eq!(connect(port), Ok(()));
        }
        eventually("the node to store its new address", async || {
            let status = api::status((pod_address(1), 5001)).await;
            let members = status
                .map_err(|error| error.to_string())?
                .configuration
                .unwrap_or_default()
                .members;
            let has_moved = members.iter().any(|member| peer.ends_with(&member.peer_address));
            has_moved.then_some(()).ok_or(format!("{members:?}"))
        })
        .await;
        raftctl(&["submit", "after the move"]).await.expect(0, &[]);
        servers[0].kill().await;

        let rules = directory.path().join("access.yaml");
        std::fs::write(&rules, "anonymous: [submit]").unwrap();
        let mut closed = start(
            &insecure,
            "raft-node",
            &[&peer, "--access", rules.to_str().unwrap()],
        );
        eventually("health to name the open replicator", async || {
            let health = raftctl(&["health"]).await;
            let is_named = health.code != 0
                && format!("{} {:?}", health.text(), health.stderr).contains("the replicator has --insecure");
            is_named.then_some(()).ok_or(format!("{health:?}"))
        })
        .await;
        closed.kill().await;

        let mut forgotten = start(&[], "raft-node", &[]);
        assert_eq!(forgotten.wait().await.code(), Some(USAGE));
        wait_for_warning(&forgotten, "a member in the data directory").await;
    });
}

#[test_support::test]
async fn certificates_close_a_cluster_without_modes_or_rules() {
    let directory = tempfile::tempdir().unwrap();
    let certificates = TestCertificates::create(&directory.path().join("certificates"));
    let mut options = TestClusterConfig::quick().of(3);
    options.node_flags.extend(certificates.flags());
    options.replicator_flags.extend(certificates.flags());
    let mut cluster = TestCluster::start(options).await;
    let shop = certificates.client("shop", SystemTime::now());
    let anonymous = certificates.anonymous();
    for node in 1..=3 {
        let address = cluster.address(node);
        eventually("a client with a certificate to append", async || {
            submit(address, &shop, "", 0)
                .await
                .map_err(|error| error.to_string())
        })
        .await;
        let refused = submit(address, &anonymous, "", 0).await;
        is_rejected(&refused, Code::Unauthenticated, "raftctl cert issue");
    }
    let in_plaintext = cluster.raftctl(&["submit", "plaintext"]).await;
    assert!(
        format!("{in_plaintext:?}").contains("requires TLS"),
        "{in_plaintext:?}"
    );
    wait_for_warning(cluster.node(1).process(), "has certificates and no access rules").await;
    wait_for_warning(
        cluster.replicator(1).process(),
        "has certificates and no access rules",
    )
    .await;
}

#[test_support::test]
async fn node_names_the_flag_that_its_replicator_lacks() {
    let directory = tempfile::tempdir().unwrap();
    let certificates = TestCertificates::create(directory.path());
    let mut options = TestClusterConfig::quick().of(1);
    options.node_flags.extend(certificates.flags());
    let mut cluster = TestCluster::prepare(options).await;
    cluster
        .node(1)
        .change_arguments(|flag| flag.replace("http://", "https://"));
    cluster.start_all();
    wait_for_warning(
        cluster.node(1).process(),
        "give that server certificates (--tls-dir)",
    )
    .await;
    wait_for_warning(cluster.node(1).process(), "refuses clients without TLS").await;
}
