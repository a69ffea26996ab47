//! A state machine beside schedules and expiry. Each job is a step of a counter, which stops if a step is lost or out of order.

use std::collections::BTreeMap;

use processes::cluster::TestCluster;
use processes::machines::{ExampleStateMachine, StateMachineProcesses, query_locally};
use processes::volume::TestVolume;
use processes::wait::eventually;

use super::{archive, lose_all_data};
use crate::consumers::ConsumerHttpClient;
use crate::executor_features::{
    EXPIRING_JOBS, JOBS, VOLUME_MEBIBYTES, add_voter, append, noise, schedule, wait_until_freed,
};
use crate::sealed_history::on_volumes;

struct ExpiringCounterFixture {
    cluster: TestCluster,
    machines: StateMachineProcesses,
    steps: usize,
    volumes: BTreeMap<u32, TestVolume>,
}

impl ExpiringCounterFixture {
    /// Has state machines for two further members.
    async fn start(nodes: u32) -> Self {
        let volumes = TestVolume::mount_each(nodes, VOLUME_MEBIBYTES);
        let mut options = on_volumes(&volumes).with_node_flags(&EXPIRING_JOBS).of(nodes + 2);
        let volume_directories = std::mem::take(&mut options.volumes);
        let mut machines = StateMachineProcesses::beside(&mut options, ExampleStateMachine::KeyValue);
        options.volumes = volume_directories;
        machines.start_all();
        let cluster = TestCluster::start(options.of(nodes)).await;
        append(&cluster, "jobs/counter", "put steps 0").await;
        Self {
            cluster,
            machines,
            steps: 0,
            volumes,
        }
    }

    async fn append_jobs(&mut self, jobs: usize) {
        for step in self.steps..self.steps + jobs {
            append(
                &self.cluster,
                "jobs/counter",
                &format!("cas steps {step} {}", step + 1),
            )
            .await;
            append(&self.cluster, "jobs/noise", &format!("get {}", noise())).await;
        }
        self.steps += jobs;
    }

    async fn remind(&self, name: &str, after: &str) {
        schedule(
            &self.cluster,
            &format!("reminders/{name}"),
            after,
            &format!("put {name} fired"),
        )
        .await;
    }

    async fn wait_for(&self, nodes: &[u32], query: &str, expected: &str) {
        for &node in nodes {
            eventually(
                &format!("state machine {node} to answer {expected}"),
                async || {
                    let result = query_locally(&self.cluster, node, query).await?.result;
                    (result == expected).then_some(()).ok_or(format!("{result:?}"))
                },
            )
            .await;
        }
    }

    /// Checks the counter, and that each of these reminders has fired once.
    async fn check(&self, nodes: &[u32], reminders: &[&str]) {
        self.wait_for(nodes, "get steps", &format!("value {}", self.steps))
            .await;
        for name in reminders {
            self.wait_for(nodes, &format!("get {name}"), "value fired").await;
            let subject = format!("reminders/{name}");
            let read = self
                .cluster
                .raftctl(&["watch", "--subject", &subject, "--output=raw"])
                .await;
            assert_eq!(read.expect(0, &[]).text(), format!("put {name} fired\n"));
        }
        self.wait_for(nodes, "count", &(reminders.len() + 1).to_string())
            .await;
    }

    async fn lose_state(&mut self, node: u32) {
        self.machines.of(node).kill().await;
        self.machines.of(node).delete_directory();
        self.machines.of(node).start();
    }
}

#[test_support::test]
async fn scheduled_events_are_applied_once_through_kills_a_restore_and_a_new_member() {
    let mut fixture = ExpiringCounterFixture::start(1).await;
    for name in ["node", "replicator", "machine"] {
        fixture.remind(name, "300ms").await;
        fixture.append_jobs(JOBS / 3).await;
        let program = match name {
            "node" => fixture.cluster.node(1),
            "replicator" => fixture.cluster.replicator(1),
            _ => fixture.machines.of(1),
        };
        program.kill().await;
        program.start();
    }
    wait_until_freed(&fixture.cluster, 1, 0).await;
    fixture.lose_state(1).await;
    fixture.check(&[1], &["node", "replicator", "machine"]).await;

    fixture.remind("restore", "3s").await;
    archive(&fixture.cluster, &["--once"]).await.expect(0, &[]);
    let node = lose_all_data(&mut fixture.cluster).await;
    fixture.lose_state(1).await;
    let replicator = fixture.cluster.replicator(1).directory().display().to_string();
    let restore = [
        "restore",
        "--data-dir",
        &node,
        "--replicator-data-dir",
        &replicator,
        "--id=1",
        "--yes",
    ];
    archive(&fixture.cluster, &restore).await.expect(0, &[]);
    fixture.cluster.start_all();
    fixture.append_jobs(JOBS).await;
    wait_until_freed(&fixture.cluster, 1, 0).await;

    let added = add_voter(&mut fixture.cluster).await;
    fixture.remind("member", "100ms").await;
    fixture.append_jobs(1).await;
    fixture
        .check(
            &[1, added],
            &["node", "replicator", "machine", "restore", "member"],
        )
        .await;
    fixture.cluster.raftctl(&["verify"]).await.expect(0, &[]);
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn lagging_state_machine_passes_copied_holes_and_a_replay_is_refused() {
    let mut fixture = ExpiringCounterFixture::start(3).await;
    fixture.check(&[1, 2, 3], &[]).await;
    fixture.cluster.make_leader(1).await;
    fixture.cluster.node(3).kill().await;
    let mut freed = 0;
    for _ in 0..4 {
        fixture.append_jobs(JOBS).await;
        freed = wait_until_freed(&fixture.cluster, 2, freed).await;
    }
    fixture.remind("late", "100ms").await;
    fixture.cluster.node(3).start();
    fixture.check(&[1, 2, 3], &["late"]).await;

    fixture.cluster.replicator(2).terminate().await;
    fixture.lose_state(2).await;
    let replicator = fixture.cluster.replicator(2);
    replicator.add_argument("--replay");
    replicator.start();
    assert_eq!(replicator.process().wait().await.code(), Some(1));
    let refusal = replicator.process().stderr().concat();
    assert!(refusal.contains("has expired, and --replay"), "{refusal}");
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn full_disk_of_a_state_machine_heals_by_expiry() {
    let mut fixture = ExpiringCounterFixture::start(1).await;
    let consumer = ["consumer", "add", "late", "--start=first", "--prefix=jobs/"];
    fixture.cluster.raftctl(&consumer).await.expect(0, &[]);
    fixture.append_jobs(2 * JOBS).await;
    fixture.check(&[1], &[]).await;
    fixture.volumes[&1].fill(0);
    // On a full disk, a consumer cannot be deleted, but it can finish its jobs. Each step has two.
    let late = ConsumerHttpClient::at(&fixture.cluster, 1, "late");
    late.consume(4 * JOBS).await;
    eventually("space to delete the consumer", async || {
        let deleted = fixture.cluster.raftctl(&["consumer", "delete", "late"]).await;
        (deleted.code == 0).then_some(()).ok_or(deleted.stderr.join(" "))
    })
    .await;
    fixture.append_jobs(2 * JOBS).await;
    fixture.check(&[1], &[]).await;
}

#[test_support::test]
async fn state_machine_that_is_added_after_expiry_is_refused() {
    let volumes = TestVolume::mount_each(1, VOLUME_MEBIBYTES);
    let options = on_volumes(&volumes).with_node_flags(&EXPIRING_JOBS);
    let mut with_machine = options.clone();
    let mut machines = StateMachineProcesses::beside(&mut with_machine, ExampleStateMachine::KeyValue);
    let mut cluster = TestCluster::start(options).await;
    for _ in 0..JOBS {
        append(&cluster, "jobs/1", &noise()).await;
    }
    wait_until_freed(&cluster, 1, 0).await;
    let replicator = cluster.replicator(1);
    replicator.terminate().await;
    for flag in &with_machine.replicator_flags {
        replicator.add_argument(&flag.replace("{node}", "1"));
    }
    machines.start_all();
    replicator.start();
    assert_eq!(replicator.process().wait().await.code(), Some(1));
    let refusal = replicator.process().stderr().concat();
    assert!(
        refusal.contains("cannot be added once operations have expired"),
        "{refusal}"
    );
}
