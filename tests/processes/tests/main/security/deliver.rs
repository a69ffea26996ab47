//! `raftctl deliver` as the pod of a `RaftConsumer` runs it: with a token and a CA in files that change.

use processes::certificates::TestCertificates;
use processes::cluster::{TestCluster, TestClusterConfig};
use raftlog_client::{Client, Credentials, Endpoint, NewOperation};
use serde_json::json;

use super::tokens::MockTokenIssuer;
use crate::raftctl_deliver::{deliver, stop, wait_for_status};

#[test_support::test]
async fn deliver_says_what_it_lacks_and_follows_its_files() {
    let directory = tempfile::tempdir().unwrap();
    let mut certificates = TestCertificates::create(&directory.path().join("certificates"));
    let rules = |may: &str| {
        format!(
            "{{peers: require, clients: allow, anonymous: [submit], tokens: {{audience: raftlog.io/shop/orders}}, \
             rules: [{{who: {{serviceAccount: shop/checkout}}, may: [{may}]}}]}}"
        )
    };
    certificates.write("access.yaml", &rules("read"));
    let mut options = TestClusterConfig::quick().of(1);
    options.node_flags.extend(certificates.flags());
    let [access, ca, token] =
        ["access.yaml", "peer-ca.crt", "token"].map(|name| certificates.path(name).display().to_string());
    options.node_flags.extend(["--access".to_owned(), access]);
    let mut cluster = TestCluster::prepare(options).await;
    let issuer = MockTokenIssuer::create();
    let data = cluster.node(1).directory().to_owned();
    std::fs::create_dir_all(&data).unwrap();
    std::fs::write(data.join("token-keys.json"), &issuer.published).unwrap();
    cluster.start_all();
    cluster.wait_until_ready().await;

    let expired = issuer.token(&json!({"exp": 1}));
    certificates.write("token", &expired);
    let port = cluster.spare_port(0);
    let flags = format!(
        "shop.mail --start first --update --all-subjects --cacert {ca} --token-file {token} --http-listen 127.0.0.1:{port} -- true"
    );
    let mut process = deliver(&cluster, &flags);
    wait_for_status(port, json!({"/problem/reason": "UNAUTHENTICATED"})).await;
    let valid = issuer.token(&json!({}));
    certificates.write("token", &valid);
    let status = wait_for_status(port, json!({"/problem/reason": "FORBIDDEN"})).await;
    assert!(
        status["problem"]["message"]
            .as_str()
            .unwrap()
            .contains("may: [consume]"),
        "{status}"
    );
    certificates.write("access.yaml", &rules("read, consume"));
    wait_for_status(port, json!({"/problem": null})).await;

    cluster.node(1).kill().await;
    certificates.replace_authority();
    certificates.issue_for_members();
    certificates.trust_only_new_ca();
    cluster.start_all();
    cluster.wait_until_ready().await;
    let nodes = Endpoint::parse_list(&cluster.address(1).to_string()).unwrap();
    let credentials = Credentials::default().with_authorities(&ca);
    let client = Client::with_credentials(nodes, raftlog_client::Options::default(), credentials).unwrap();
    client
        .append(raftlog_client::Append::new([NewOperation::new("x")]))
        .await
        .unwrap();
    wait_for_status(port, json!({"/problem": null, "/delivered": 1})).await;
    let log = stop(&mut process).await;
    assert!(!log.contains(&valid) && !log.contains(&expired), "{log}");
}
