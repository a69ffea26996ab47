//! Health and reflection over gRPC, and health, metrics and status over HTTP, on every port.

use processes::api;
use processes::binaries;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::http;
use processes::ports::ReservedPorts;
use processes::process::TestProcess;
use processes::wait::eventually;
use raftlog_proto::v1::raft_client::RaftClient;
use raftlog_proto::v1::replicator_client::ReplicatorClient;
use raftlog_proto::v1::{ReplicateLogRequest, TimeoutNowRequest};
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Stdio;
use tonic::Code;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use tonic_reflection::pb::v1::ServerReflectionRequest;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;

#[test_support::test]
async fn every_grpc_port_serves_health_and_reflection() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let table: [(u16, &[&str]); 2] = [
        (
            cluster.port(1),
            &[
                "raftlog.v1.Operations",
                "raftlog.v1.OperationLog",
                "raftlog.v1.Consumers",
                "raftlog.v1.Erasures",
                "raftlog.v1.Cluster",
                "raftlog.v1.Raft",
            ],
        ),
        (
            cluster.replicator_port(1),
            &[
                "raftlog.v1.OperationLog",
                "raftlog.v1.ResultLog",
                "raftlog.v1.Replicator",
            ],
        ),
    ];
    for (port, services) in table {
        let mut health = HealthClient::new(api::channel(port));
        for service in [""].iter().chain(services) {
            let service = (*service).to_owned();
            let response = api::call(health.check(HealthCheckRequest { service }))
                .await
                .expect("health is served");
            assert_eq!(response.status(), ServingStatus::Serving);
        }
        let reflected = reflected_services(port).await;
        for &service in services.iter().chain(&["grpc.health.v1.Health"]) {
            assert!(
                reflected.contains(service),
                "port {port} reflects {reflected:?} and not {service}"
            );
        }
    }
}

async fn reflected_services(port: u16) -> BTreeSet<String> {
    let request = ServerReflectionRequest {
        message_request: Some(MessageRequest::ListServices(String::new())),
        ..Default::default()
    };
    let mut client = ServerReflectionClient::new(api::channel(port));
    let responses = api::call(client.server_reflection_info(tokio_stream::once(request))).await;
    let response = responses
        .expect("reflection is served")
        .message()
        .await
        .expect("reflection answers");
    match response.and_then(|response| response.message_response) {
        Some(MessageResponse::ListServicesResponse(list)) => {
            list.service.into_iter().map(|service| service.name).collect()
        }
        other => panic!("no list of services but {other:?}"),
    }
}

#[test_support::test]
async fn http_serves_health_metrics_and_status() {
    let manual = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/metrics.md");
    let manual = fs::read_to_string(manual).expect("the manual is readable");
    let cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    cluster
        .submit(1, "to be counted")
        .await
        .expect("the cluster works");
    cluster.settled_logs(&cluster.numbers()).await;
    for port in [cluster.http_port(1), cluster.replicator_http_port(1)] {
        for path in ["/livez", "/readyz"] {
            let response = http::get(port, path).await.expect("HTTP is served");
            assert_eq!(response.status, 200, "{path}: {response:?}");
            assert!(!response.body.trim().is_empty(), "{path} has a reason");
        }
        let metrics = http::get(port, "/metrics").await.expect("HTTP is served");
        assert_eq!(metrics.status, 200);
        assert!(
            metrics.body.contains("# TYPE ") && metrics.body.trim_end().ends_with("# EOF"),
            "{}",
            metrics.body
        );
        let types = metrics.body.lines().filter_map(|line| {
            let name = line.strip_prefix("# TYPE ")?.split(' ').next()?;
            name.starts_with("raftlog_").then_some(name)
        });
        assert!(types.clone().next().is_some(), "{}", metrics.body);
        for name in types {
            assert!(
                manual.contains(&format!("| `{name}` |")),
                "{name} is not documented"
            );
        }
        let status = http::get(port, "/status").await.expect("HTTP is served");
        let status: serde_json::Value = serde_json::from_str(&status.body).expect("/status is JSON");
        assert!(status.is_object(), "{status}");
        assert_eq!(
            http::get(port, "/nothing/here")
                .await
                .expect("HTTP is served")
                .status,
            404
        );
    }
}

#[test_support::test]
async fn json_logs_have_one_object_with_fields_per_line() {
    let json = ["--log-format", "json"].map(str::to_owned).to_vec();
    let mut options = TestClusterConfig {
        nodes: 1,
        replicator_flags: json.clone(),
        ..TestClusterConfig::quick()
    };
    options.node_flags.extend(json);
    let mut cluster = TestCluster::start(options).await;
    cluster
        .submit(1, "a \"quoted\" operation")
        .await
        .expect("the cluster works");
    let executes = r#"Node 1 executes op=a \"quoted\" operation at index=1"#;
    cluster
        .replicator(1)
        .process()
        .wait_for_line_after(0, "the execution", |line| line.contains(executes))
        .await;
    let mut seen = [false; 3];
    for line in cluster
        .node(1)
        .outputs()
        .concat()
        .iter()
        .chain(&cluster.replicator(1).outputs().concat())
    {
        let object: serde_json::Value =
            serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"));
        assert_eq!(object["fields"]["node"], 1, "{line}");
        let message = object["message"].as_str().expect("a line has a message");
        for (at, (words, field)) in [
            ("became Leader", "term"),
            ("commitIndex=1", "index"),
            ("executes op=", "index"),
        ]
        .into_iter()
        .enumerate()
        {
            if message.contains(words) {
                assert_eq!(object["fields"][field], 1, "{line}");
                seen[at] = true;
            }
        }
    }
    assert_eq!(seen, [true; 3]);
}

/// A node and its replicator, which are configured by environment variables and have separate ports.
struct EnvConfiguredMember {
    ports: ReservedPorts,
    node: TestProcess,
    replicator: TestProcess,
    _directory: tempfile::TempDir,
}

impl EnvConfiguredMember {
    /// Starts a node and its replicator with these additional variables.
    async fn start(node: &[(&str, &str)], replicator: &[(&str, &str)]) -> Self {
        let ports = ReservedPorts::claim();
        let directory = tempfile::tempdir().expect("cannot make a temporary directory");
        let local = |offset| format!("127.0.0.1:{}", ports.at(offset));
        let location = |name| directory.path().join(name).display().to_string();
        let data = location("q4node1");
        let http = local(1);
        let listen = local(2);
        let defaults = [
            ("RAFT_ID", "1"),
            ("REPLICATOR_DATA_DIR", &data),
            ("REPLICATOR_HTTP_LISTEN", &http),
            ("REPLICATOR_LISTEN", &listen),
        ];
        let replicator = spawn("raft-replicator", &[&defaults[..], replicator].concat());
        let url = format!("http://{listen}");
        let data = location("node1");
        let http = local(3);
        let listen = local(4);
        let peers = format!("1={listen}");
        let defaults = [
            ("RAFT_ID", "1"),
            ("RAFT_DATA_DIR", &data),
            ("RAFT_HTTP_LISTEN", &http),
            ("RAFT_LISTEN", &listen),
            ("RAFT_PEERS", &peers),
            ("RAFT_REPLICATOR", &url),
            ("RAFT_ELECTION_TIMEOUT", "300ms..600ms"),
            ("RAFT_HEARTBEAT_INTERVAL", "100ms"),
        ];
        let node = spawn("raft-node", &[&defaults[..], node].concat());
        let mut pod = Self {
            ports,
            node,
            replicator,
            _directory: directory,
        };
        eventually("the pod to be ready", async || {
            assert!(
                pod.node.is_running() && pod.replicator.is_running(),
                "the pod ended"
            );
            for offset in [1, 3] {
                let response = http::get(pod.ports.at(offset), "/readyz").await?;
                if response.status != 200 {
                    return Err(response.body);
                }
            }
            Ok(())
        })
        .await;
        pod
    }

    async fn executes_an_operation(&mut self) {
        api::submit(self.ports.at(4), "an operation")
            .await
            .expect("the cluster works");
        self.replicator
            .wait_for_line("Node 1 executes op=an operation at index=1")
            .await;
    }
}

fn spawn(program: &str, environment: &[(&str, &str)]) -> TestProcess {
    // If a variable occurs twice, the last value applies.
    TestProcess::spawn_with::<&str>(program, binaries::path(program), &[], environment, Stdio::null())
}

#[test_support::test]
async fn environment_variables_can_replace_flags() {
    let mut pod = EnvConfiguredMember::start(
        &[("RAFT_REPLICATOR_NAME", "mirror")],
        &[("RAFT_REPLICATOR_NAME", "mirror")],
    )
    .await;
    pod.executes_an_operation().await;
    pod.node
        .wait_for_line("Node 1 sends RPC ReplicateLog to Node mirror")
        .await;
}

/// As on Kubernetes, the Replicator service is on a socket inside the pod, and not on the port for clients.
#[test_support::test]
async fn a_unix_socket_connects_node_and_replicator() {
    let directory = tempfile::tempdir().expect("cannot make a temporary directory");
    let url = format!("unix://{}", directory.path().join("replicate.sock").display());
    let mut pod =
        EnvConfiguredMember::start(&[("RAFT_REPLICATOR", &url)], &[("REPLICATE_LISTEN", &url)]).await;
    pod.executes_an_operation().await;
    let through_node = api::read_log(pod.ports.at(4)).await;
    assert_eq!(through_node.expect("the node reads on the socket").len(), 1);
    let mut client = ReplicatorClient::new(api::channel(pod.ports.at(2)));
    let requests = tokio_stream::once(ReplicateLogRequest::default());
    let rejected = api::call(client.replicate_log(requests))
        .await
        .expect_err("it is served elsewhere");
    assert_eq!(rejected.code(), Code::Unimplemented);
}

/// The services Raft and Cluster can be on a port that clients do not need.
#[test_support::test]
async fn peers_can_have_a_separate_port() {
    let ports = ReservedPorts::claim();
    let peer = format!("127.0.0.1:{}", ports.at(0));
    let peers = format!("1={peer}");
    let mut pod =
        EnvConfiguredMember::start(&[("RAFT_PEER_LISTEN", &peer), ("RAFT_PEERS", &peers)], &[]).await;
    pod.executes_an_operation().await;
    let timeout_now = async |port| {
        let mut client = RaftClient::new(api::channel(port));
        api::call(client.timeout_now(TimeoutNowRequest::default()))
            .await
            .expect_err("the request is invalid")
            .code()
    };
    assert_eq!(timeout_now(pod.ports.at(4)).await, Code::Unimplemented);
    assert_ne!(timeout_now(ports.at(0)).await, Code::Unimplemented);
    let reflected = reflected_services(pod.ports.at(4)).await;
    assert!(!reflected.contains("raftlog.v1.Raft"), "{reflected:?}");
}
