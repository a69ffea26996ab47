//! The schedules of tenants, over HTTP and with raftctl.

use std::time::SystemTime;

use processes::address::ServiceAddress;
use processes::certificates::TestCertificates;
use processes::cluster::TestClusterConfig;
use processes::{binaries, process};
use serde_json::{Value, json};

use super::{prepare_with, raftctl_arguments};
use crate::http_api::client::TestHttpClient;

/// The prefixes of `other` match the text `$schedule/acme/1#hush`, or its end, but not the subject `acme/1`.
const RULES: &str = "
peers: require
clients: allow
rules:
  - {who: {commonName: acme}, may: [submit, read], prefixes: [acme/]}
  - {who: {commonName: other}, may: [submit, read], prefixes: [other/, 'acme/1#', '$']}
  - {who: {commonName: ops}, may: [admin]}
  - {who: {commonName: producer}, may: [submit]}
  - {who: {commonName: supplier}, may: [submit], prefixes: [acme/]}
  - {who: {commonName: supplier}, may: [read], prefixes: [other/, '$']}
";
const SCHEDULE: &str = "/v1/schedules?subject=acme/1&name=hush";

#[test_support::test]
async fn tenants_see_set_and_cancel_only_their_own_schedules() {
    let options = TestClusterConfig::quick().of(1);
    let (mut cluster, certificates, _directory) = prepare_with(options, RULES).await;
    cluster.start_all();
    cluster.wait_until_ready().await;
    let at = cluster.address(1);
    let [acme, other, ops] = ["acme", "other", "ops"]
        .map(|name| TestHttpClient::at(at).with_tls(&certificates.client(name, SystemTime::now())));

    let set = format!("PUT {SCHEDULE}&after=7d");
    let key = [("idempotency-key", "k")];
    let receipt = acme.request(&set, &key, "later").await.json(200);
    assert!(receipt["due_time"].is_string(), "{receipt}");
    assert_eq!(acme.request(&set, &key, "later").await.json(200), receipt);
    bad_input_is_rejected_with_its_reason(&acme).await;
    another_tenant_has_no_access(&other, &receipt["index"]).await;

    let pending = json!({"subject": "acme/1", "name": "hush", "due_time": receipt["due_time"], "index": receipt["index"]});
    for (client, query) in [(&acme, "?subject=acme/1"), (&acme, "?prefix=acme/"), (&ops, "")] {
        let page = client.get(&format!("/v1/schedules{query}")).await.json(200);
        assert_eq!(page, json!({"schedules": [pending], "next": null}));
    }
    for (prefix, is_listed) in [("", false), ("$", true)] {
        let page = ops.get(&format!("/v1/subjects?prefix={prefix}")).await.json(200);
        assert_eq!(page.to_string().contains("hush"), is_listed, "{page}");
    }
    for cancelled in [true, false] {
        let response = acme.request(&format!("DELETE {SCHEDULE}"), &[], "").await;
        assert_eq!(response.json(200), json!({"cancelled": cancelled}));
    }
    a_past_time_fires_and_recurs_once(&acme).await;
    a_cancellation_shares_the_condition_of_its_submission(&acme).await;
    raftctl_sets_shows_and_cancels(at, &certificates).await;
}

#[test_support::test]
async fn only_a_client_that_may_read_learns_that_a_series_is_equal() {
    let (mut cluster, certificates, _directory) = super::prepare(3, RULES).await;
    cluster.start_all();
    cluster.wait_until_ready().await;
    let leader = cluster.leader().await;
    let declare = async |node, name, data: &'static str| {
        let client = certificates.client(name, SystemTime::now());
        let client = TestHttpClient::at(cluster.address(node)).with_tls(&client);
        let line = format!("PUT {SCHEDULE}&cron=0+12+29+2+*");
        client.request(&line, &[], data).await.json(200)
    };
    let mut expected = declare(leader, "acme", "1234").await;
    for node in [leader, cluster.others(&[leader])[0]] {
        for name in ["producer", "supplier"] {
            for guess in ["1234", "0000", "1234"] {
                expected["index"] = json!(expected["index"].as_u64().unwrap() + 1);
                assert_eq!(declare(node, name, guess).await, expected, "{name} {guess}");
            }
        }
        assert_eq!(declare(node, "acme", "1234").await["unchanged"], true);
    }
}

async fn bad_input_is_rejected_with_its_reason(acme: &TestHttpClient) {
    for (parameters, reason) in [
        ("", "one of after, at and cron"),
        ("&after=30", "unit"),
        ("&at=2030-01-01T00:00:00", "offset"),
        ("&at=2030-01-01T00:00:00Z&after=1s", "both"),
        ("&after=4000d", "years"),
        ("%23x&after=1s", "name"),
    ] {
        let problem = acme
            .request(&format!("PUT {SCHEDULE}{parameters}"), &[], "x")
            .await
            .json(400);
        assert!(
            problem["detail"].as_str().unwrap().contains(reason) && problem["appended"] == "no",
            "{problem}"
        );
    }
}

async fn another_tenant_has_no_access(other: &TestHttpClient, index: &Value) {
    let cancellation =
        json!({"operations": [{"subject": "acme/1", "schedule": {"name": "hush", "cancel": true}}]});
    let conditional = json!({
        "operations": [{"subject": "other/1", "data": "x"}],
        "conditions": [{"subject": "$schedule/acme/1#hush", "unchanged_since": 0}],
    });
    for (line, body) in [
        (format!("PUT {SCHEDULE}&after=1s"), "x".to_owned()),
        (format!("DELETE {SCHEDULE}"), String::new()),
        ("POST /v1/submissions".to_owned(), cancellation.to_string()),
        ("POST /v1/submissions".to_owned(), conditional.to_string()),
    ] {
        other.request(&line, &[], body).await.problem(403, "FORBIDDEN");
    }
    for path in [
        "/v1/schedules",
        "/v1/schedules?subject=acme/1",
        "/v1/schedules?prefix=acme/",
        "/v1/subjects?prefix=$schedule/acme/",
        "/v1/operations?subject=$schedule/acme/1%23hush",
        &format!("/v1/operations/{index}"),
    ] {
        other.get(path).await.problem(403, "FORBIDDEN");
    }
    for route in ["schedules", "subjects", "operations"] {
        for prefix in ["$", "acme/1%23", "$schedule/acme/1%23"] {
            let response = other.get(&format!("/v1/{route}?prefix={prefix}")).await;
            let reveals = String::from_utf8_lossy(&response.body).contains("hush");
            assert!(
                [200, 403].contains(&response.status) && !reveals,
                "{route} {prefix}: {response:?}"
            );
        }
    }
}

async fn a_past_time_fires_and_recurs_once(acme: &TestHttpClient) {
    let set = "PUT /v1/schedules?subject=acme/2&name=daily";
    let past = format!("{set}&at=2020-01-01T01:00:00%2B01:00");
    let receipt = acme
        .request(&past, &[("raftlog-header-type", "due")], "run")
        .await
        .json(200);
    assert_eq!(receipt["due_time"], "2020-01-01T00:00:00.000000Z");
    let (_, index) = acme.events("subject=acme/2", None).await.operation().await;
    let fired = acme.get("/v1/operations?subject=acme/2").await.lines().remove(0);
    assert!(
        fired["data"] == "run" && fired["submitter"] == "cn:acme",
        "{fired}"
    );
    assert_eq!(
        fired["headers"],
        json!({"type": "due", "scheduled-by": receipt["index"].to_string()})
    );
    let next = format!("{set}&after=1d&schedule_unchanged_since={index}");
    for status in [200, 412] {
        acme.request(&next, &[], "run").await.json(status);
    }
}

async fn a_cancellation_shares_the_condition_of_its_submission(acme: &TestHttpClient) {
    let submit = async |body: Value| acme.request("POST /v1/submissions", &[], body.to_string()).await;
    let placed = json!({"operations": [
        {"subject": "acme/3", "data": "placed"},
        {"subject": "acme/3", "data": "cancelled", "schedule": {"name": "unpaid", "after": "1d"}},
    ]});
    let placed = submit(placed).await.json(200);
    for (unchanged_since, status, pending) in [(&json!(0), 412, 1), (&placed["first_index"], 200, 0)] {
        let paid = json!({
            "operations": [{"subject": "acme/3", "data": "paid"}, {"subject": "acme/3", "schedule": {"name": "unpaid", "cancel": true}}],
            "conditions": [{"subject": "acme/3", "unchanged_since": unchanged_since}],
        });
        submit(paid).await.json(status);
        let page = acme.get("/v1/schedules?subject=acme/3").await.json(200);
        assert_eq!(page["schedules"].as_array().unwrap().len(), pending);
    }
}

async fn raftctl_sets_shows_and_cancels(at: ServiceAddress, certificates: &TestCertificates) {
    let cancel = "schedule cancel --subject=acme/4 --name=remind";
    for (client, command, code, words) in [
        (
            "acme",
            "schedule set --subject=acme/4 --name=remind --after=2d hello",
            0,
            &["due at 20"][..],
        ),
        ("other", cancel, 3, &["FORBIDDEN"]),
        ("other", "schedule list", 3, &["list of schedules", "FORBIDDEN"]),
        (
            "acme",
            "schedule list --prefix=acme/",
            0,
            &["acme/2", "daily", "acme/4", "remind"],
        ),
        (
            "ops",
            "explain --subject=acme/4",
            0,
            &["has no operations yet", "Schedule 'remind' is pending"],
        ),
        ("acme", cancel, 0, &["is cancelled"]),
        ("acme", cancel, 0, &["was not pending"]),
    ] {
        let line =
            format!("--cert=DIR/client-{client}.crt --key=DIR/client-{client}.key {command} --timeout=1m");
        let arguments = raftctl_arguments(at, certificates, &line);
        process::run(binaries::path("raftctl"), &arguments, b"")
            .await
            .expect(code, words);
    }
}
