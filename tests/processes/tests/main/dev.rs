//! `raftctl dev`, and the test helper of the Rust SDK. The helpers of the other SDKs are tested in their languages.

use std::net::SocketAddr;
use std::process::Stdio;

use processes::binaries;
use processes::process::{self, FinishedProcess, TestProcess};
use processes::wait::eventually;
use raftlog_client::testing::DevServer;
use raftlog_client::{Append, NewOperation};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::expired_reads::wait_until_expired;
use crate::http_api::client::TestHttpClient;

async fn raftctl(arguments: &[&str]) -> FinishedProcess {
    process::run(binaries::path("raftctl"), arguments, b"").await
}

#[test_support::test]
async fn a_data_directory_keeps_the_log_for_a_start_on_another_port() {
    let directory = tempfile::tempdir().unwrap();
    let flags = ["--data-dir", directory.path().to_str().unwrap()];
    for index in 1..=2 {
        let server = DevServer::start_binary(binaries::path("raftctl"), &flags).unwrap();
        let client = server.client().unwrap();
        let append = Append::new([NewOperation::new("placed").subject("orders/1")]);
        let appended = client.append(append.unchanged_since("orders/1", index - 1)).await;
        assert_eq!(appended.unwrap().first_index, index);
        let first = raftctl(&["--endpoints", server.address(), "get", "1"]).await;
        assert!(first.text().contains("placed"), "{:?}", first.stderr);
        raftctl(&["dev", "--listen", "127.0.0.1:0", flags[0], flags[1]])
            .await
            .expect(1, &["in use by another raftctl dev"]);
    }
    assert!(DevServer::start_binary(binaries::path("raftctl"), &["--nonsense"]).is_err());
}

#[test_support::test]
async fn rules_act_without_a_grace_period_and_exclude_a_cap() {
    let server = DevServer::start_binary(binaries::path("raftctl"), &["--expire=jobs/=1s"]).unwrap();
    let index = http(&server).append("jobs/1", "resize").await;
    wait_until_expired(&http(&server), index).await;
    raftctl(&["dev", "--expire=a=1s", "--expire=ab=1s"])
        .await
        .expect(2, &["overlap"]);
    raftctl(&["demo", "--expire=jobs/=1s", "--retain-all=false"])
        .await
        .expect(2, &["with a cap"]);
}

fn http(server: &DevServer) -> TestHttpClient {
    TestHttpClient::at(server.address().parse::<SocketAddr>().unwrap().port().into())
}

#[test_support::test]
async fn containers_and_listed_host_names_are_accepted() {
    let server =
        DevServer::start_binary(binaries::path("raftctl"), &["--http-api-host=log.example"]).unwrap();
    for (host, status) in [
        ("host.docker.internal:5001", 200),
        ("host.containers.internal", 200),
        ("log.example", 200),
        ("other.example", 403),
    ] {
        let response = http(&server)
            .request("POST /v1/operations", &[("host", host)], "placed")
            .await;
        assert_eq!(response.status, status, "{host}");
    }
}

#[test_support::test]
async fn a_restored_directory_is_refused_with_advice_that_serves_its_log() {
    let directory = tempfile::tempdir().unwrap();
    let original = DevServer::start_binary(binaries::path("raftctl"), &[]).unwrap();
    http(&original).append("orders/1", "placed").await;
    let url = format!("--to=file://{}/archive", directory.path().display());
    raftctl(&["--endpoints", original.address(), "archive", &url, "--once"])
        .await
        .expect(0, &[]);
    let restored = directory.path().join("restored");
    let flag = format!("--data-dir={}", restored.display());
    raftctl(&[
        "archive",
        &url,
        "restore",
        &flag,
        "--id=2",
        "--peer-address",
        original.address(),
        "--client-address",
        original.address(),
        "--yes",
    ])
    .await
    .expect(0, &[]);
    drop(original);

    let node = restored.join("node");
    let dev =
        async |flag: &str| raftctl(&["dev", "--listen=127.0.0.1:0", "--stop-on-stdin-close", flag]).await;
    dev(&flag).await.expect(1, &["empty log", node.to_str().unwrap()]);
    let parent = format!("--data-dir={}", directory.path().display());
    dev(&parent)
        .await
        .expect(0, &["warning", restored.to_str().unwrap()]);

    let files: Vec<_> = restored.read_dir().unwrap().map(Result::unwrap).collect();
    std::fs::create_dir(&node).unwrap();
    for file in files {
        std::fs::rename(file.path(), node.join(file.file_name())).unwrap();
    }
    let server = DevServer::start_binary(binaries::path("raftctl"), &[&flag]).unwrap();
    assert_eq!(http(&server).append("orders/1", "paid").await, 2);
    raftctl(&["--endpoints", server.address(), "get", "1"])
        .await
        .expect(0, &["placed"]);
}

#[test_support::test]
async fn parked_list_names_the_consumers_with_parked_queues() {
    let server = DevServer::start_binary(binaries::path("raftctl"), &[]).unwrap();
    let api = http(&server);
    let json = [("content-type", "application/json")];
    api.append("orders/1", "placed").await;
    raftctl(&[
        "--endpoints",
        server.address(),
        "consumer",
        "add",
        "mailer",
        "--start=first",
    ])
    .await
    .expect(0, &[]);
    let list = ["--endpoints", server.address(), "parked", "list"];
    raftctl(&list).await.expect(0, &["No operation is parked"]);

    let pulled = api
        .request("POST /v1/consumers/mailer/pull?wait=20s", &[], "")
        .await
        .json(200);
    let park = json!({"acks": [{"token": pulled["leases"][0]["token"], "action": "park"}]});
    api.request("POST /v1/consumers/mailer/ack", &json, park.to_string())
        .await
        .json(200);
    let listed = raftctl(&list).await;
    assert_eq!(listed.text(), "");
    assert_eq!(
        listed.stderr,
        [
            "Consumer mailer has 1 parked queue: see `raftctl consumer queues mailer --state parked`",
            "The executor has parked no operation"
        ]
    );
}

#[test_support::test]
async fn a_member_with_a_state_machine_leaves_nothing_after_sigterm() {
    let temporary = tempfile::tempdir().unwrap();
    let seats = binaries::path("seats").to_str().unwrap();
    let arguments = ["dev", "--listen", "127.0.0.1:0", "--state-machine", "--", seats];
    // The variables of a real node do not apply.
    let environment = [
        ("TMPDIR", temporary.path().to_str().unwrap()),
        ("RAFT_ACCESS", "/no/such/file"),
    ];
    let mut dev = TestProcess::spawn_with(
        "dev",
        binaries::path("raftctl"),
        &arguments,
        &environment,
        Stdio::null(),
    );
    let line = dev.wait_for_line_after(0, "its address", |_| true).await;
    let ready: Value = serde_json::from_str(&line).unwrap();
    let address = ready["address"].as_str().unwrap();
    let submit = [
        "--endpoints",
        address,
        "-o",
        "raw",
        "submit",
        "--wait-for",
        "executed",
        "hello",
    ];
    let submitted = raftctl(&submit).await;
    assert_eq!(submitted.code, 0, "{:?}", submitted.stderr);
    assert_ne!(submitted.text().trim(), "", "the state machine has a result");
    raftctl(&["--endpoints", address, "verify"])
        .await
        .expect(0, &["equal up to index 1"]);
    let archive = tempfile::tempdir().unwrap();
    let url = format!("--to=file://{}/archive", archive.path().display());
    raftctl(&["--endpoints", address, "archive", &url, "--once"])
        .await
        .expect(0, &[]);
    let restored = format!("--data-dir={}/restored", archive.path().display());
    raftctl(&["archive", &url, "restore", &restored, "--id=1", "--dry-run"])
        .await
        .expect(0, &["gets the newest snapshot", "--replay"]);
    raftctl(&["dev", "--listen", address])
        .await
        .expect(1, &["--listen"]);

    dev.signal(Signal::TERM);
    assert!(dev.wait().await.success(), "{:?}", dev.stderr());
    assert_eq!(dev.stdout(), [line]);
    let warnings = dev.stderr().join("\n");
    assert!(warnings.contains("/ shows the cluster"), "{warnings}");
    assert!(!warnings.contains("reads too slowly"), "{warnings}");
    assert_eq!(temporary.path().read_dir().unwrap().count(), 0);

    raftctl(&["dev", "--listen", "127.0.0.1:0", "--state-machine", "--", "false"])
        .await
        .expect(1, &["the state machine has ended"]);
}

#[test_support::test]
async fn a_state_machine_that_does_not_listen_is_reported() {
    let arguments = [
        "dev",
        "--listen=127.0.0.1:0",
        "--state-machine",
        "--",
        "sleep",
        "600",
    ];
    let mut dev = TestProcess::spawn("dev", binaries::path("raftctl"), &arguments);
    eventually("the warning", async || {
        let said = dev.stderr().join("\n");
        said.contains("STATE_MACHINE_LISTEN").then_some(()).ok_or(said)
    })
    .await;
    dev.signal(Signal::TERM);
    assert!(dev.wait().await.success(), "{:?}", dev.stderr());
    assert!(dev.stdout().is_empty(), "it was never ready");
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn the_helper_kills_a_member_that_does_not_stop() {
    let directory = tempfile::tempdir().unwrap();
    let stuck = directory.path().join("raftctl");
    let script = b"#!/bin/sh\necho '{\"address\": \"127.0.0.1:1\"}'\nexec sleep 600\n";
    // Another process writes it: a fork of this one could keep the file open, and then it could not be executed.
    let install = ["-c", r#"cat >"$0" && chmod +x "$0""#, stuck.to_str().unwrap()];
    process::run("sh".as_ref(), &install, script).await.expect(0, &[]);
    let server = DevServer::start_binary(&stuck, &[]).unwrap();
    let dropping = std::thread::spawn(|| drop(server));
    eventually("the end of the member", async || {
        dropping
            .is_finished()
            .then_some(())
            .ok_or_else(|| "it runs".to_owned())
    })
    .await;
}
