//! The features that an application on a `RaftClusterHandle` uses: the HTTP API, and delivery that parks a failing subject.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};

use kubernetes_tests::command::try_run;
use kubernetes_tests::installation::OperatorInstallation;
use kubernetes_tests::raft_cluster::{RaftClusterHandle, open_spec};
use kubernetes_tests::receiver::HttpDeliveryReceiverPod;
use kubernetes_tests::requirements::{self, ImagesUnderTest};
use kubernetes_tests::wait::eventually;
use serde_json::json;

use crate::plugin::KubectlPluginShell;

pub(crate) fn curl_submits_and_a_failing_subject_is_parked_and_retried(images: &ImagesUnderTest) {
    let python = requirements::image("ledger", images.ledger.as_deref());
    let installed = OperatorInstallation::new("applications", images);
    let receiver = HttpDeliveryReceiverPod::rejecting(&installed, python, "bad");
    let secret = "--from-literal=secret=whsec_MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=";
    installed.kubectl(&["create", "secret", "generic", "webhook", secret]);
    let mut spec = open_spec(3);
    spec["httpApi"] = json!({"hosts": ["events.example.org"], "corsOrigins": ["https://shop.example.org"]});
    let http = json!({
        "url": HttpDeliveryReceiverPod::url(), "parallel": 4, "signingSecretName": "webhook",
        "retry": {"onFailure": "Park", "parkedMax": "2Mi", "backoff": {"max": "1s"}},
    });
    spec["replicator"] = json!({"executeOn": "leader", "executor": {"http": http}});
    let cluster = RaftClusterHandle::create(&installed, "demo", &spec);
    cluster.until_ready(3);

    let forward = PortForward::open(&installed);
    let service = format!("Host: demo.{}", installed.namespace());
    for (subject, header) in [
        ("bad", service.as_str()),
        ("bad", "Host: events.example.org"),
        ("good", "Origin: https://shop.example.org"),
    ] {
        let response = forward.curl(
            &format!("?subject={subject}"),
            &["--header", header, "--data", subject],
        );
        assert!(response.contains("\"index\""), "{header}: {response}");
    }
    for header in ["Host: other.example.org", "Origin: https://other.example.org"] {
        let response = forward.curl("", &["--header", header, "--data", "refused"]);
        assert!(response.contains("\"reason\""), "{header}: {response}");
    }
    assert_eq!(forward.curl("", &[]).lines().count(), 3);

    let until_taken = |expected: &[&str]| {
        eventually(&format!("{expected:?} at the endpoint"), || {
            let taken = receiver.accepted()?;
            let operations = taken.values().flatten().map(|(_, operation)| operation);
            operations
                .eq(expected)
                .then_some(())
                .ok_or_else(|| format!("{taken:?}"))
        });
    };
    until_taken(&["good"]);
    let parked = cluster.until("OperationsParked", true);
    assert_eq!(parked.reason, "GivenUp");
    assert!(cluster.condition("Ready").unwrap().is_true);
    let shell = KubectlPluginShell::new(&installed);
    let (_, printed) = parked.message.split_once("kubectl raft ").unwrap();
    shell.expect(printed, 0, "given-up");
    shell.expect("executor demo resume", 3, "execution has not stopped");
    receiver.repair();
    shell.expect("parked demo retry --all", 0, "Retrying 2 parked operations");
    until_taken(&["bad", "bad"]);
    cluster.until("OperationsParked", false);
}

/// A port-forward to the Service of the cluster, which ends when this is dropped.
pub(crate) struct PortForward {
    process: Child,
    pub(crate) address: String,
}

impl PortForward {
    pub(crate) fn open(installed: &OperatorInstallation) -> Self {
        let mut process = Command::new("kubectl")
            .args(["--namespace", installed.namespace()])
            .args(["port-forward", "--address=127.0.0.1", "service/demo", ":5001"])
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut first = String::new();
        BufReader::new(process.stdout.as_mut().unwrap())
            .read_line(&mut first)
            .unwrap();
        let address = first.split(' ').find(|word| word.starts_with("127.0.0.1:"));
        let address = address.unwrap_or_default().to_owned();
        Self { process, address }
    }

    fn curl(&self, query: &str, arguments: &[&str]) -> String {
        let url = format!("{}/v1/operations{query}", self.address);
        let flags = [
            "--silent",
            "--show-error",
            "--noproxy",
            "*",
            "--max-time",
            "60",
            &url,
        ];
        try_run("curl", &[&flags, arguments].concat()).unwrap()
    }
}

impl Drop for PortForward {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
