//! Tenants whose certificates have the same common name, a tenant with the prefix `$`, and tenants that leave responses unread.

use std::cell::{Cell, OnceCell};

use futures::future::join_all;
use processes::certificates::TestCertificates;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::released::{ReleasedBinaries, upgrade_at_once};
use processes::wait::eventually;
use raftlog_proto::FILTERS_MAX;
use serde_json::{Value, json};

use crate::consumers::ConsumerHttpClient;
use crate::http_api::client::{TestHttpClient, metric};

const RULES: &str = "
peers: require
clients: allow
anonymous: []
rules:
  - {who: {dnsName: billing.example}, may: [submit, consume, read], prefixes: [orders/]}
  - {who: {dnsName: mailer.example}, may: [submit, consume, read], prefixes: [orders/]}
  - {who: {dnsName: ops.example}, may: [admin]}
";

fn options(certificates: &TestCertificates) -> TestClusterConfig {
    certificates.write("access.yaml", RULES);
    let mut options = TestClusterConfig::quick().of(1);
    options.node_flags.extend(certificates.flags());
    let access = certificates.path("access.yaml").display().to_string();
    options.node_flags.extend(["--access".to_owned(), access]);
    options
}

fn tenant(cluster: &TestCluster, certificates: &TestCertificates, name: &str) -> TestHttpClient {
    let client = certificates.client_with_dns_name("workload", &format!("{name}.example"));
    TestHttpClient::at(cluster.address(1)).with_tls(&client)
}

fn orders() -> Value {
    json!({"prefixes": ["orders/"], "start": "first"})
}

#[test_support::test]
async fn rules_tell_owners_apart_and_consumers_of_level_4_keep_working() {
    let release = ReleasedBinaries::unpack();
    let directory = tempfile::tempdir().unwrap();
    let certificates = TestCertificates::create(directory.path());
    let options = options(&certificates);
    let mut cluster = release.start_at_level_4(options).await;
    let [billing, mailer, ops] =
        ["billing", "mailer", "ops"].map(|name| tenant(&cluster, &certificates, name));
    let early = ConsumerHttpClient::new(&billing, "early").create(orders()).await;
    assert_eq!(early.status().await["owner"], "cn:workload");

    upgrade_at_once(&mut cluster).await;
    let late = ConsumerHttpClient::new(&billing, "late").create(orders()).await;
    assert_eq!(
        late.status().await["owner"],
        "certificate:cn:workload,dns:billing.example"
    );
    let index = billing.append("orders/1", "placed").await;
    assert_eq!(early.consume(1).await, [index]);
    ConsumerHttpClient::new(&ops, "early")
        .request("PUT", json!({"owner": "dns:billing.example"}))
        .await
        .json(200);

    cluster.kill_all().await;
    cluster.start_all();
    cluster.wait_until_ready().await;
    assert_eq!(late.consume(1).await, [index]);
    early.request("PUT", orders()).await.json(200);
    for name in ["early", "late"] {
        for (line, body) in [
            ("PUT", orders()),
            ("GET", Value::Null),
            ("POST /pull?wait=0s", Value::Null),
            ("DELETE", Value::Null),
        ] {
            let problem = ConsumerHttpClient::new(&mailer, name)
                .request(line, body)
                .await
                .problem(403, "FORBIDDEN");
            assert!(!problem.to_string().contains("{who:"), "{problem}");
        }
    }
    let problem = mailer
        .get("/v1/operations?prefix=mail/")
        .await
        .problem(403, "FORBIDDEN");
    assert!(
        problem.to_string().contains("{who: {dnsName: mailer.example}"),
        "{problem}"
    );
}

/// The test counts the pages that were served before, so it does not depend on the speed of the host.
#[test_support::test]
async fn pages_of_subjects_do_not_wait_behind_all_unread_pages_of_another_client() {
    const UNREAD: usize = 60;
    const LONG: &str = "/v1/subjects?prefix=orders/long/&data=true";
    let directory = tempfile::tempdir().unwrap();
    let certificates = TestCertificates::create(directory.path());
    let cluster = TestCluster::start(options(&certificates)).await;
    let [billing, mailer] = ["billing", "mailer"].map(|name| tenant(&cluster, &certificates, name));
    for number in 0..4 {
        billing
            .append(&format!("orders/long/{number}"), "x".repeat(1_000_000))
            .await;
    }
    billing.append("orders/short/1", "x".repeat(20_000)).await;

    // The window of HTTP/2 holds a page back, unlike the buffers of a socket.
    let idle = billing.clone().with_http2().await;
    let line = format!("GET {LONG}");
    let begun = Cell::new(0);
    let unread = join_all((0..UNREAD).map(|_| async {
        let response = idle.open(&line, &[], "").await;
        begun.set(begun.get() + 1);
        response
    }));
    let others = async {
        eventually("all requests at the node", async || {
            let arrived = metric(&cluster, 1, "raftlog_node_watchers").await + begun.get() as u64;
            (arrived >= UNREAD as u64)
                .then_some(())
                .ok_or(arrived.to_string())
        })
        .await;
        let short = billing
            .get("/v1/subjects?prefix=orders/short/&data=true")
            .await
            .json(200);
        assert_eq!(short["subjects"][0]["subject"], "orders/short/1");
        let served_before = OnceCell::new();
        let on_begin = || {
            served_before.get_or_init(|| begun.get());
        };
        let long = mailer.get_despite_full_buffers(LONG, on_begin).await.json(200);
        assert_eq!(long["subjects"].as_array().unwrap().len(), 4);
        served_before.into_inner().unwrap()
    };
    tokio::select! {
        _ = unread => panic!("the pages waited for all unread pages"),
        served_before = others => assert!(served_before < UNREAD / 2, "{served_before} pages came first"),
    }
}

#[test_support::test]
async fn rules_of_expiry_and_schedules_are_hidden_from_a_tenant_with_the_reserved_prefix() {
    const RULE: &str = "hidden/=1d";
    let directory = tempfile::tempdir().unwrap();
    let certificates = TestCertificates::create(directory.path());
    let mut options = options(&certificates);
    certificates.write("access.yaml", &RULES.replace("[orders/]", "[orders/, $]"));
    options.node_flags.push(format!("--expire={RULE}"));
    let cluster = TestCluster::start(options).await;
    let [billing, ops] = ["billing", "ops"].map(|name| tenant(&cluster, &certificates, name));
    let (_, index) = ops.events("subject=$expire", None).await.operation().await;
    let order = billing.append("orders/1", "placed").await;

    let full_filter = vec!["subject=orders/1"; FILTERS_MAX - 1].join("&");
    for (path, status) in [
        ("operations?subject=$expire".to_owned(), 403),
        ("operations?prefix=$expire".to_owned(), 403),
        (format!("operations/{index}"), 403),
        ("subjects?prefix=$expire&data=true".to_owned(), 403),
        ("subjects?prefix=$&data=true".to_owned(), 200),
        ("operations?prefix=$ex".to_owned(), 200),
        (format!("operations?prefix=$&{full_filter}"), 200),
        (
            format!("operations?prefix=$&{full_filter}&follow=true&to={order}"),
            200,
        ),
    ] {
        for (client, expected) in [(&ops, (200, true)), (&billing, (status, false))] {
            let response = client.get(&format!("/v1/{path}")).await;
            let has_rule = String::from_utf8_lossy(&response.body).contains(RULE);
            assert_eq!((response.status, has_rule), expected, "{path}");
        }
    }
    assert!(billing.get("/v1/operations?prefix=$").await.lines().is_empty());
    let mut events = billing.events("prefix=$&prefix=orders/", None).await;
    assert_eq!(events.operation().await.1, order);
    for (client, name, has_rule) in [(&ops, "full", true), (&billing, "limited", false)] {
        let settings = json!({"prefixes": ["$"], "start": "first"});
        let consumer = ConsumerHttpClient::new(client, name).create(settings).await;
        let lease = consumer.lease("max=1").await.to_string();
        assert_eq!(lease.contains(RULE), has_rule, "{lease}");
    }

    let settings = json!({"prefixes": ["$", "$schedule/orders/"], "start": "new"});
    let consumer = ConsumerHttpClient::new(&billing, "own").create(settings).await;
    let setting = "{\"after_micros\":86400000000}\ndata";
    let foreign = ops.append("$schedule/secret%23a", setting).await;
    let own = billing.append("$schedule/orders/1%23a", setting).await;
    assert_eq!(billing.get(&format!("/v1/operations/{own}")).await.status, 200);
    assert!(!consumer.lease("max=1").await.to_string().contains("secret"));
    for (path, status) in [
        (format!("operations/{foreign}"), 403),
        ("operations?subject=$schedule/secret%23a".to_owned(), 403),
        ("operations?prefix=$schedule/".to_owned(), 403),
        ("subjects?prefix=$schedule/".to_owned(), 403),
        ("subjects?prefix=$".to_owned(), 200),
        ("operations?prefix=$s".to_owned(), 200),
        (
            format!("operations?prefix=$&{full_filter}&follow=true&to={own}"),
            200,
        ),
    ] {
        let response = billing.get(&format!("/v1/{path}")).await;
        let is_shown = String::from_utf8_lossy(&response.body).contains("secret#a");
        assert_eq!((response.status, is_shown), (status, false), "{path}");
    }
}
