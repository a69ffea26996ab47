//! Builds each target of `deploy/Dockerfile`, and runs it in a container runtime.

use processes::containers::{RunningContainer, TestContainerd};
use processes::ports::ReservedPorts;
use processes::wait::eventually;
use processes::{api, http};
use rustix::process::Signal;
use std::fs;

const USER: &str = "65532";

#[test_support::test]
async fn images_run_a_single_node_cluster() {
    let mut containerd = TestContainerd::start().await;
    let (node_image, node_configuration) = containerd.build("raft-node").await;
    let (replicator_image, replicator_configuration) = containerd.build("raft-replicator").await;
    for (configuration, target) in [
        (&node_configuration, "raft-node"),
        (&replicator_configuration, "raft-replicator"),
    ] {
        assert_eq!(configuration["User"], format!("{USER}:{USER}"));
        assert_eq!(configuration["Labels"]["org.opencontainers.image.title"], target);
        assert_eq!(configuration["Entrypoint"][0], format!("/{target}"));
    }

    let ports = ReservedPorts::claim();
    let local = |offset| format!("127.0.0.1:{}", ports.at(offset));
    let environment = [
        ("RAFT_ID", "1".to_owned()),
        ("REPLICATOR_LISTEN", local(1)),
        ("REPLICATOR_HTTP_LISTEN", local(2)),
        ("RAFT_REPLICATOR_NAME", "q4node1".to_owned()),
    ];
    let mut replicator = containerd
        .run("q4node1", &replicator_image, &environment, &[])
        .await;
    let environment = [
        ("RAFT_ID", "1".to_owned()),
        ("RAFT_LISTEN", local(3)),
        ("RAFT_HTTP_LISTEN", local(4)),
        ("RAFT_PEERS", format!("1={}", local(3))),
        ("RAFT_REPLICATOR", format!("http://{}", local(1))),
    ];
    let mut node = containerd.run("node1", &node_image, &environment, &[]).await;
    for offset in [2, 4] {
        eventually("the containers to be ready", async || {
            let response = http::get(ports.at(offset), "/readyz").await?;
            if response.status == 200 {
                Ok(())
            } else {
                Err(response.body)
            }
        })
        .await;
    }
    for container in [&node, &replicator] {
        assert_eq!(user(container), USER, "{} runs as root", container.client.name());
    }

    let response = api::submit(ports.at(3), "from a container")
        .await
        .expect("a cluster of one commits");
    assert_eq!(response.index, 1);
    replicator
        .client
        .wait_for_line("Node 1 executes op=from a container at index=1")
        .await;
    let health = ["/raftctl", "--endpoints", &local(3), "health"];
    containerd
        .run_to_end("health", &node_image, &health)
        .await
        .expect(0, &[]);

    let listen = local(5);
    let command = ["/raftctl", "dev", "--listen", &listen];
    let mut dev = containerd.run("dev", &node_image, &[], &command).await;
    let ready = format!(r#"{{"address": "{listen}"}}"#);
    dev.client.wait_for_line(&ready).await;
    let response = api::submit(ports.at(5), "to raftctl dev").await;
    assert_eq!(response.expect("it is ready").index, 1);

    for container in [&mut node, &mut replicator, &mut dev] {
        container.client.signal(Signal::TERM);
        let status = container.client.wait().await;
        assert!(
            status.success(),
            "{} ended with {status}",
            container.client.name()
        );
    }
}

/// The effective user of the container's first process.
fn user(container: &RunningContainer) -> String {
    let status = fs::read_to_string(format!("/proc/{}/status", container.id)).expect("the container runs");
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("Uid:"))
        .expect("every process has a user");
    line.split_whitespace()
        .nth(1)
        .expect("there is an effective user")
        .to_owned()
}
