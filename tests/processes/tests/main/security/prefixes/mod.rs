//! Clients that are limited to prefixes, at the ports of nodes and replicators.

mod answers;
mod schedules;
mod tags;
mod versions;

use std::time::{Duration, SystemTime};

use processes::address::ServiceAddress;
use processes::certificates::TestCertificates;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::events::{request, submission};
use processes::{binaries, http, process};
use raftlog_proto::v1::operation_log_client::OperationLogClient;
use raftlog_proto::v1::operations_client::OperationsClient;
use raftlog_proto::v1::{AppendRequest, SubmissionOutcome, WaitFor, WatchRequest, WatchResponse};
use raftlog_proto::{error::reason_of, reason};
use raftlog_tls::TlsClient;
use serde_json::{Value, json};
use tempfile::TempDir;
use tonic::{Code, Status, Streaming};

use super::tokens::MockTokenIssuer;
use super::{channel, is_rejected};
use crate::consumers::ConsumerHttpClient;
use crate::http_api::client::TestHttpClient;

const RULES: &str = "
peers: require
clients: allow
tokens: {audience: raftlog.io/shop/orders}
rules:
  - {who: {commonName: acme}, may: [submit, read, consume], prefixes: [acme/, shared/acme/]}
  - {who: {commonName: acme}, may: [read], prefixes: [prices/]}
  - {who: {commonName: globex}, may: [submit, read, consume], prefixes: [globex/, acmex/, shared/globex/]}
  - {who: {commonName: careless}, may: [read], prefixes: [tenant1]}
  - {who: {commonName: viewer}, may: [read]}
  - {who: {commonName: producer}, may: [submit]}
  - {who: {commonName: ops}, may: [admin]}
  - {who: {serviceAccount: shop/checkout}, may: [read]}
";

/// A cluster whose nodes and replicators have the file `access.yaml`. It is not started.
async fn prepare(members: u32, rules: &str) -> (TestCluster, TestCertificates, TempDir) {
    prepare_with(
        TestClusterConfig::with_timings("3s..4s", "100ms").of(members),
        rules,
    )
    .await
}

async fn prepare_with(
    mut options: TestClusterConfig,
    rules: &str,
) -> (TestCluster, TestCertificates, TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let certificates = TestCertificates::create(&directory.path().join("certificates"));
    certificates.write("access.yaml", rules);
    for flags in [&mut options.node_flags, &mut options.replicator_flags] {
        flags.extend(certificates.flags());
        let access = certificates.path("access.yaml").display().to_string();
        flags.extend(["--access".to_owned(), access]);
    }
    (TestCluster::prepare(options).await, certificates, directory)
}

async fn append(
    at: ServiceAddress,
    client: &TlsClient,
    request: AppendRequest,
) -> Result<Vec<SubmissionOutcome>, Status> {
    let mut operations = OperationsClient::new(channel(at, client).await);
    Ok(operations.append(request).await?.into_inner().outcomes)
}

/// Appends one operation, and returns its index.
async fn append_one(at: ServiceAddress, client: &TlsClient, subject: &str) -> Result<u64, Status> {
    let outcomes = append(at, client, request([submission(&[(subject, "paid")], &[])])).await?;
    Ok(outcomes[0].first_index)
}

async fn watch(
    at: ServiceAddress,
    client: &TlsClient,
    prefix: &str,
    token: &str,
) -> Result<Streaming<WatchResponse>, Status> {
    let request = WatchRequest {
        subject_prefixes: vec![prefix.to_owned()],
        resume_token: token.to_owned(),
        ..WatchRequest::default()
    };
    let mut log = OperationLogClient::new(channel(at, client).await);
    Ok(log.watch(request).await?.into_inner())
}

/// The resume token of the operation with this index, once the watch has sent it.
async fn token_of(watch: &mut Streaming<WatchResponse>, index: u64) -> String {
    loop {
        let operations = watch.message().await.unwrap().unwrap().operations;
        if let Some(found) = operations.into_iter().find(|it| it.index == index) {
            return found.resume_token;
        }
    }
}

async fn end_of(mut watch: Streaming<WatchResponse>) -> Status {
    loop {
        match watch.message().await {
            Ok(message) => assert!(message.is_some(), "a watch ends with an error"),
            Err(status) => return status,
        }
    }
}

/// The flags with which `raftctl` reaches a node, and the rest of its arguments.
fn raftctl_arguments(at: ServiceAddress, certificates: &TestCertificates, rest: &str) -> Vec<String> {
    let directory = certificates.path("").display().to_string();
    let all = format!("--endpoints=https://{at} --cacert=DIR/peer-ca.crt {rest}");
    all.split(' ').map(|it| it.replace("DIR/", &directory)).collect()
}

#[test_support::test]
async fn tenants_share_a_log() {
    // An import warns of the cap.
    let options = TestClusterConfig::with_timings("3s..4s", "100ms")
        .of(3)
        .with_cap();
    let (mut cluster, certificates, _directory) = prepare_with(options, RULES).await;
    let issuer = MockTokenIssuer::create();
    for node in cluster.numbers() {
        for data in [
            cluster.node(node).directory().to_owned(),
            cluster.replicator(node).directory().to_owned(),
        ] {
            std::fs::create_dir_all(&data).unwrap();
            std::fs::write(data.join("token-keys.json"), &issuer.published).unwrap();
        }
    }
    cluster.start_all();
    cluster.wait_until_ready().await;
    let follower = cluster.others(&[cluster.leader().await])[0];
    let warns = |line: &str| line.contains("prefix tenant1, which also matches tenant10");
    let node = cluster.node(follower).process();
    node.wait_for_line_after(0, "a warning of the prefix", warns)
        .await;

    submissions_are_checked_one_by_one(cluster.address(follower), &certificates).await;
    answers::reveal_nothing_of_others(&cluster, &certificates).await;
    tokens_have_times_instead_of_hashes(&cluster, &certificates).await;
    tags::stay_within_prefixes(cluster.address(follower), &certificates).await;

    let ports = [
        cluster.http_port(follower),
        cluster.replicator_http_port(follower),
    ];
    for (port, hash) in ports.into_iter().zip(["running_hash", "commit_hash"]) {
        let status: Value = serde_json::from_str(&http::get(port, "/status").await.unwrap().body).unwrap();
        assert_eq!(status.get(hash), Some(&Value::Null), "{status}");
    }
    certificates.write("token", &issuer.token(&json!({})));
    for (identity, code, words) in [
        ("--token-file=DIR/token", 0, "3 of 3 nodes agree"),
        (
            "--cert=DIR/client-acme.crt --key=DIR/client-acme.key",
            1,
            "nothing was compared",
        ),
    ] {
        let arguments = raftctl_arguments(cluster.address(1), &certificates, &format!("{identity} verify"));
        let finished = process::run(binaries::path("raftctl"), &arguments, b"").await;
        let said = finished.text() + &finished.stderr.concat();
        assert!(finished.code == code && said.contains(words), "{said}");
    }
    narrowed_rules_end_streams_and_pulls(&cluster, follower, &certificates).await;
    tenant_continues_an_import(cluster.address(follower), &certificates).await;
}

async fn tenant_continues_an_import(at: ServiceAddress, certificates: &TestCertificates) {
    let command = "--cert=DIR/client-acme.crt --key=DIR/client-acme.key import -";
    let arguments = raftctl_arguments(at, certificates, command);
    // The subject that it may only read is beyond the first submission.
    let line = |subject: &str| json!({"subject": subject, "data": "old"}).to_string() + "\n";
    let input = line("acme/many").repeat(1_100) + &line("prices/9");
    let refused = process::run(binaries::path("raftctl"), &arguments, input.as_bytes()).await;
    let said = refused.stderr.concat();
    assert!(
        refused.code != 0 && said.contains("[prices/]") && !said.contains("has reached line"),
        "{said}"
    );
    for (lines, counts) in [(2, ", 0 already"), (4, ", 2 already")] {
        let line =
            |number: u32| json!({"subject": format!("acme/{number}"), "data": "old"}).to_string() + "\n";
        let input: String = (0..lines).map(line).collect();
        let finished = process::run(binaries::path("raftctl"), &arguments, input.as_bytes()).await;
        finished.expect(
            0,
            &[
                "2 operations imported",
                counts,
                "this cluster drops old operations",
            ],
        );
    }
}

async fn submissions_are_checked_one_by_one(at: ServiceAddress, certificates: &TestCertificates) {
    let [acme, globex] = ["acme", "globex"].map(|name| certificates.client(name, SystemTime::now()));
    let mixed = request([
        submission(&[("acme/1", "a"), ("shared/globex/1", "b")], &[]),
        submission(&[("acme/1", "c")], &[("prices/1", 0), ("shared/acme/1", 0)]),
        submission(&[("acme/1", "d")], &[("globex/1", 0)]),
        submission(&[("prices/1", "e")], &[]),
        submission(&[("", "f")], &[]),
        submission(&[("shared/acme/1", "g")], &[]),
    ]);
    let expected = [
        (
            0,
            "{who: {commonName: acme}, may: [submit], prefixes: [shared/globex/]}",
        ),
        (1, ""),
        (0, "may: [read], prefixes: [globex/]}"),
        (0, "may: [submit], prefixes: [prices/]}"),
        (0, "may: [submit]}"),
        (2, ""),
    ];
    let outcomes = append(at, &acme, mixed).await.unwrap();
    assert_eq!(outcomes.len(), expected.len());
    for (outcome, (index, rule)) in outcomes.iter().zip(expected) {
        let is_rejected = outcome.error_reason == reason::FORBIDDEN && outcome.error_message.contains(rule);
        assert!(
            outcome.first_index == index && is_rejected == (index == 0),
            "{outcome:?}"
        );
    }
    let mut waiting = request([submission(&[("acme/1", "h")], &[])]);
    waiting.set_wait_for(WaitFor::Executed);
    let waiting = append(at, &acme, waiting).await.map(|_| 0);
    is_rejected(&waiting, Code::PermissionDenied, "waiting for execution");
    is_rejected(
        &append_one(at, &acme, "acme").await,
        Code::PermissionDenied,
        "prefixes: [acme]}",
    );

    // The key of one tenant says nothing to another.
    for (client, subject, index) in [
        (&globex, "globex/hush-0", 3),
        (&acme, "acme/1", 4),
        (&acme, "acme/1", 4),
    ] {
        let mut keyed = submission(&[(subject, "i")], &[]);
        "order-1".clone_into(&mut keyed.idempotency_key);
        assert_eq!(
            append(at, client, request([keyed])).await.unwrap()[0].first_index,
            index
        );
    }
    let http = TestHttpClient::at(at).with_tls(&acme);
    assert_eq!(http.get("/v1/operations/1").await.body, "c");
    http.get("/v1/operations/5").await.problem(404, "OUT_OF_RANGE");
    let filter = json!({"start": "new", "prefixes": ["acme/", "prices/"]});
    let rejected = ConsumerHttpClient::new(&http, "prices")
        .request("PUT", filter)
        .await
        .problem(403, "FORBIDDEN");
    assert!(
        rejected
            .to_string()
            .contains("may: [consume, read], prefixes: [prices/]}"),
        "{rejected}"
    );
}

async fn tokens_have_times_instead_of_hashes(cluster: &TestCluster, certificates: &TestCertificates) {
    let [acme, ops] = ["acme", "ops"].map(|name| certificates.client(name, SystemTime::now()));
    let node = cluster.address(1);
    let replicator = cluster.replicator_address(2);
    let first = append_one(node, &acme, "acme/2").await.unwrap();
    let second = append_one(node, &acme, "acme/2").await.unwrap();
    let with_time = token_of(&mut watch(node, &acme, "acme/", "").await.unwrap(), first).await;
    let with_hash = token_of(&mut watch(node, &ops, "acme/", "").await.unwrap(), first).await;
    let guess = |token: &str| format!("{}{:016x}", &token[..34], 1);
    // The response to a token with a hash does not tell whether the hash is right.
    for token in [&with_time, &with_hash, &guess(&with_hash)] {
        let mut resumed = watch(replicator, &acme, "acme/", token).await.unwrap();
        assert_eq!(
            resumed.message().await.unwrap().unwrap().operations[0].index,
            second
        );
    }
    let other_past = watch(node, &acme, "acme/", &guess(&with_time)).await.unwrap_err();
    assert_eq!(reason_of(&other_past).as_deref(), Some(reason::OTHER_PAST));

    // Event streams with the same filter share a feed, but not with another kind of client.
    let mut streams = Vec::new();
    for (client, id) in [
        (&ops, &with_hash),
        (&ops, &with_hash),
        (&acme, &with_time),
        (&acme, &with_time),
    ] {
        let mut stream = TestHttpClient::at(node)
            .with_tls(client)
            .events("prefix=acme/", Some(id))
            .await;
        assert_eq!(stream.operation().await.1, second);
        streams.push((stream, &id[..2]));
    }
    for _ in 0..2 {
        let index = append_one(node, &acme, "acme/2").await.unwrap();
        for (stream, version) in &mut streams {
            let (id, sent) = stream.operation().await;
            assert!(id.starts_with(*version) && sent == index, "{id} {sent}");
        }
    }
}

async fn narrowed_rules_end_streams_and_pulls(
    cluster: &TestCluster,
    follower: u32,
    certificates: &TestCertificates,
) {
    let [acme, viewer] = ["acme", "viewer"].map(|name| certificates.client(name, SystemTime::now()));
    let node = cluster.address(follower);
    let replicator = cluster.replicator_address(follower);
    let http = TestHttpClient::at(node).with_tls(&acme);
    let mut ending = Vec::new();
    for at in [node, replicator] {
        for (client, prefix, code) in [
            (&acme, "shared/acme/", Code::PermissionDenied),
            (&viewer, "globex/", Code::PermissionDenied),
            // It is still allowed, but has to go on without hashes.
            (&viewer, "acme/", Code::Unavailable),
        ] {
            ending.push((watch(at, client, prefix, "").await.unwrap(), code));
        }
    }
    let mut kept = watch(node, &acme, "acme/", "").await.unwrap();
    let mut events = http.events("prefix=shared/acme/", None).await;
    let settings = json!({"start": "new", "prefixes": ["shared/acme/"]});
    let pull = ConsumerHttpClient::new(&http, "narrowed")
        .create(settings)
        .await
        .waiting_pull()
        .await;

    let narrowed = RULES.replace(", shared/acme/", "");
    certificates.write(
        "access.yaml",
        &narrowed.replace("viewer}, may: [read]", "viewer}, may: [read], prefixes: [acme/]"),
    );
    let all_end = async {
        for (watch, code) in ending {
            assert_eq!(end_of(watch).await.code(), code);
        }
        let last = events.last_message().await;
        assert!(
            last.starts_with("event: problem") && last.contains("prefixes: [shared/]"),
            "{last}"
        );
        pull.await.unwrap().problem(403, "FORBIDDEN");
    };
    tokio::time::timeout(Duration::from_secs(10), all_end)
        .await
        .expect("all end within 10 s");
    let deletion = ConsumerHttpClient::new(&http, "narrowed")
        .request("DELETE", json!(null))
        .await;
    let rejected = deletion.problem(403, "FORBIDDEN").to_string();
    assert!(
        rejected.contains("may: [consume, read], prefixes: [shared/acme/]}"),
        "{rejected}"
    );
    token_of(&mut kept, append_one(node, &acme, "acme/3").await.unwrap()).await;
}
