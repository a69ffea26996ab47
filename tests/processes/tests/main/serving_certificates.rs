//! Several certificates for clients.

use processes::certificates::TestCertificates;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::wait::eventually;
use std::fs;
use std::time::SystemTime;

#[test_support::test]
async fn nodes_start_with_a_wrong_certificate_if_the_next_is_good() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let certificates = TestCertificates::create(&directory.path().join("certificates"));
    certificates.client("other", SystemTime::now());
    let read = |name: &str| fs::read_to_string(certificates.path(name)).expect("the file exists");
    certificates.write("own.crt", &read("peer.crt"));
    certificates.write("own.key", &read("client-other.key"));
    let both = |kind: &str| {
        ["own", "peer"]
            .map(|name| certificates.path(&format!("{name}.{kind}")).display().to_string())
            .join(",")
    };
    let mut options = TestClusterConfig::quick().of(1);
    options.node_flags.extend(certificates.flags());
    for (flag, value) in [
        ("--serving-cert", both("crt")),
        ("--serving-key", both("key")),
        ("--tls-peers", "require".to_owned()),
        ("--tls-clients", "allow".to_owned()),
    ] {
        options.node_flags.extend([flag.to_owned(), value]);
    }
    let cluster = TestCluster::start(options).await;
    let leader = cluster.leader().await;
    let problem = async || {
        let status = cluster.status(leader).await.map_err(|status| status.to_string());
        status.map(|status| status.security_problem)
    };
    let reported = problem().await.expect("a status");
    assert!(
        reported.contains("own.key is not the key") && reported.contains("clients get that in"),
        "{reported}"
    );

    certificates.write("own.key", &read("peer.key"));
    eventually("the corrected pair", async || {
        let now = problem().await?;
        now.is_empty().then_some(()).ok_or(now)
    })
    .await;
}
