//! The kubelet replaces the token of a running application. This takes as long as a token lives, and is idle meanwhile.

use std::process::Command;
use std::time::Duration;

use kubernetes_tests::application::{self, ApplicationPod};
use kubernetes_tests::installation::OperatorInstallation;
use kubernetes_tests::raft_cluster::{RaftClusterHandle, small_spec};
use kubernetes_tests::requirements::ImagesUnderTest;
use kubernetes_tests::terminal;
use kubernetes_tests::wait::eventually;
use serde_json::json;
use test_support::wait::poll;

use crate::sdks::{SdkClientProcess, drivers};

/// The shortest lifetime of a token that Kubernetes allows.
const TOKEN_SECONDS: u64 = 600;

pub(crate) fn clients_outlive_their_first_token(images: &ImagesUnderTest) {
    let drivers = drivers();
    let installed = OperatorInstallation::new("tokens", images);
    let cluster = RaftClusterHandle::create(&installed, "demo", &small_spec(1));
    let mut manifest = application::manifest(&installed);
    let volumes = manifest["spec"]["volumes"].as_array_mut().unwrap().iter_mut();
    let sources = volumes.filter_map(|volume| volume.pointer_mut("/projected/sources")?.as_array_mut());
    let token = sources
        .flatten()
        .find_map(|source| source.get_mut("serviceAccountToken"));
    token.unwrap()["expirationSeconds"] = json!(TOKEN_SECONDS);
    let pod = ApplicationPod::start(&installed, manifest);
    let first = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&first, pod.token()).unwrap();
    cluster.until_ready(1);
    let mut clients = drivers
        .each_ref()
        .map(|driver| SdkClientProcess::start(&pod, driver, "demo:5001"));
    for client in &mut clients {
        client.append_and_read("with the first token");
    }

    let mut read = Command::new(format!("{}/raftctl", terminal::binaries()));
    read.args([
        "--endpoints=demo:5001",
        "--cacert=/var/run/secrets/raftlog.io/ca.crt",
        "--token-file",
    ]);
    read.arg(first.path()).args(["get", "1"]);
    let read_with_first_token = || {
        let output = pod.beside(&read).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr).into_owned();
        if output.status.success() {
            Ok(())
        } else {
            Err(error)
        }
    };
    eventually("a read with the first token", read_with_first_token);
    let lifetime = Duration::from_secs(TOKEN_SECONDS + 120);
    poll(
        lifetime,
        Duration::from_secs(5),
        "the first token to expire",
        || match read_with_first_token() {
            Err(error) if error.contains("expired") => Ok(()),
            other => Err(format!("{other:?}")),
        },
    );
    for client in &mut clients {
        client.append_and_read("with the next token");
    }
}
