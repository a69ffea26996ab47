//! The error of an executor may quote an event, so only a client that may read everything gets it.

use std::fs;

use processes::certificates::TestCertificates;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::tokens::MockTokenIssuer;
use processes::wait::eventually;
use raftlog_access::status::HIDDEN;
use raftlog_proto::v1::GetStatusRequest;
use raftlog_proto::v1::operations_client::OperationsClient;
use serde_json::json;

const RULES: &str = "
peers: require
clients: allow
tokens: {audience: raftlog.io/shop/orders}
anonymous: [submit]
rules:
  - {who: {serviceAccount: shop/reader}, may: [submit, read]}
  - {who: {serviceAccount: shop/writer}, may: [submit]}
";
const DATA: &str = "card4111111111111111";

#[test_support::test]
async fn only_a_token_that_may_read_gets_the_error_in_the_status_and_while_it_waits() {
    let directory = tempfile::tempdir().unwrap();
    let certificates = TestCertificates::create(directory.path());
    certificates.write("access.yaml", RULES);
    let path = |name: &str| certificates.path(name).display().to_string();
    let mut options = TestClusterConfig::quick()
        .of(1)
        .with_node_flags(&["--access", &path("access.yaml")])
        .with_replicator_flags(&[
            "--executor=exec",
            r#"--exec-command=["sh","-c","cat >&2; exit 65"]"#,
        ]);
    options.node_flags.extend(certificates.flags());
    let mut cluster = TestCluster::prepare(options).await;
    let issuer = MockTokenIssuer::create();
    let data = cluster.node(1).directory().to_owned();
    fs::create_dir_all(&data).unwrap();
    fs::write(data.join("token-keys.json"), &issuer.published).unwrap();
    for name in ["reader", "writer"] {
        let account = format!("system:serviceaccount:shop:{name}");
        certificates.write(name, &issuer.token(&json!({"sub": account})));
    }
    cluster.start_all();
    cluster.wait_until_ready().await;
    cluster.submit(1, DATA).await.unwrap();
    let has_stopped = |status: &raftlog_proto::v1::NodeStatus| {
        let executor = status.replicator.as_ref().and_then(|it| it.executor.as_ref());
        executor.is_some_and(|it| it.stopped)
    };
    cluster.wait_for(1, "the failure", has_stopped).await;

    let waiting = "submit --wait-for executed --timeout 1s";
    for (name, shown, hidden) in [("reader", DATA, HIDDEN), ("writer", HIDDEN, DATA)] {
        for command in [
            "explain -o json".to_owned(),
            "status -o json".to_owned(),
            format!("{waiting} a"),
            format!("{waiting} --subject a a"),
        ] {
            let line = format!(
                "{command} --cacert {} --token-file {}",
                path("peer-ca.crt"),
                path(name)
            );
            let arguments: Vec<_> = line.split(' ').collect();
            // On a busy host, the time may end before the node has said why.
            eventually(&format!("the reason in '{command}' for the {name}"), async || {
                let ended = cluster.raftctl(&arguments).await;
                let said = ended.text() + &ended.stderr.join("\n");
                assert!(!said.contains(hidden), "{command} for the {name}: {said}");
                if said.contains(shown) { Ok(()) } else { Err(said) }
            })
            .await;
        }
    }
}

/// While members use plaintext, only their port keeps strangers from acting as one.
#[test_support::test]
async fn claim_to_be_a_node_counts_only_at_the_port_for_peers() {
    let directory = tempfile::tempdir().unwrap();
    let access = directory.path().join("access.yaml");
    fs::write(&access, "anonymous: [submit]").unwrap();
    let peers = format!("127.0.0.1:{}", test_support::port::reserve());
    let options = TestClusterConfig::quick()
        .of(1)
        .with_node_flags(&["--access", access.to_str().unwrap(), "--peer-listen", &peers])
        .with_replicator_flags(&[
            "--executor=exec",
            r#"--exec-command=["sh","-c","cat >&2; exit 65"]"#,
        ]);
    let cluster = TestCluster::start(options).await;
    cluster.submit(1, DATA).await.unwrap();
    let status_as_node = async |address: &str| {
        let mut client = OperationsClient::connect(format!("http://{address}"))
            .await
            .unwrap();
        let mut request = tonic::Request::new(GetStatusRequest {});
        request.metadata_mut().insert("raftlog-forwarded-by", 1.into());
        format!("{:?}", client.get_status(request).await.unwrap())
    };
    eventually("the error at the port for peers", async || {
        let status = status_as_node(&peers).await;
        status.contains(DATA).then_some(()).ok_or(status)
    })
    .await;
    let status = status_as_node(&cluster.address(1).to_string()).await;
    assert!(
        !status.contains(DATA) && status.contains("stopped: true"),
        "{status}"
    );
}
