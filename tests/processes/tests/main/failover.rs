//! Leaders that are killed, paused and stopped.

use processes::api;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::seed;
use processes::wait::eventually;
use raftlog_proto::error::reason_of;
use raftlog_proto::v1::Role;
use rustix::process::Signal;
use std::time::{Duration, Instant};

const CLIENTS: u64 = 64;

/// How long a leader is paused, which is many election timeouts.
fn pause() -> Duration {
    Duration::from_secs(if crate::soak::is_full() { 10 } else { 3 })
}

#[test_support::test]
async fn acknowledged_operations_survive_killed_leaders() {
    let (seed, _) = seed::announce("failover::acknowledged_operations_survive_killed_leaders");
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    let load = cluster.load("killed", CLIENTS, seed);
    let kills = if crate::soak::is_full() { 3 } else { 2 };
    for _ in 0..kills {
        load.wait_for_acknowledgements(500).await;
        let before = cluster.leader_among(&cluster.numbers()).await;
        cluster.node(before.node).kill().await;
        let survivors = cluster.others(&[before.node]);
        let after = cluster.leader_among(&survivors).await;
        assert!(after.term > before.term, "{} after {}", after.term, before.term);
        load.wait_for_acknowledgements(500).await;
        cluster.node(before.node).start();
        cluster.wait_until_ready().await;
    }
    let history = load.stop().await;
    cluster.check_history(&history).await;
}

/// A paused leader does not know its successor. Its messages after it resumes must have no effect.
#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn a_paused_leader_steps_down_when_it_resumes() {
    let (seed, _) = seed::announce("failover::a_paused_leader_steps_down_when_it_resumes");
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    let load = cluster.load("frozen", CLIENTS, seed);
    load.wait_for_acknowledgements(500).await;
    let before = cluster.leader_among(&cluster.numbers()).await;
    let others = cluster.others(&[before.node]);

    let paused = Instant::now();
    cluster.node(before.node).process().signal(Signal::STOP);
    let after = cluster.leader_among(&others).await;
    assert!(after.term > before.term);
    load.wait_for_acknowledgements(500).await;
    tokio::time::sleep(pause().saturating_sub(paused.elapsed())).await;
    cluster.node(before.node).process().signal(Signal::CONT);

    eventually("the resumed leader to step down", async || {
        let status = cluster
            .status(before.node)
            .await
            .map_err(|error| error.to_string())?;
        let stepped_down = status.role() != Role::Leader && status.term > before.term;
        if stepped_down {
            Ok(())
        } else {
            Err(format!("{:?} of term {}", status.role(), status.term))
        }
    })
    .await;
    load.wait_for_acknowledgements(500).await;
    cluster.wait_until_ready().await;
    let history = load.stop().await;
    cluster.check_history(&history).await;
}

/// The election timeout is long, so a successor that leads earlier was elected by TimeoutNow.
#[test_support::test]
async fn a_stopping_leader_transfers_leadership_first() {
    let (seed, _) = seed::announce("failover::a_stopping_leader_transfers_leadership_first");
    let election_timeout = Duration::from_secs(6);
    let mut cluster = TestCluster::start(TestClusterConfig::with_timings("6s..8s", "500ms").of(3)).await;
    let load = cluster.load("leaving", 8, seed);
    load.wait_for_acknowledgements(100).await;
    // A terminal that closes sends SIGHUP, and the shell sends it again. Processes that were started with `nohup` ignore it, also if only
    // this test was.
    let hangup = if test_support::process::ignores_hangup() {
        Signal::POWER
    } else {
        Signal::HUP
    };
    for (round, signals) in [&[Signal::TERM][..], &[hangup, hangup]].into_iter().enumerate() {
        let before = cluster.leader_among(&cluster.numbers()).await;
        let others = cluster.others(&[before.node]);
        let leaving_port = cluster.port(before.node);

        let asked = Instant::now();
        for signal in signals {
            cluster.node(before.node).process().signal(*signal);
        }
        let forwarded = tokio::spawn(submit_until_rejected(leaving_port, round));
        let after = cluster.leader_among(&others).await;
        let took = asked.elapsed();
        assert!(took < election_timeout, "the successor took {took:?}");
        assert_eq!(after.elected_by, "transfer");
        assert_eq!(after.term, before.term + 1);

        let status = cluster.node(before.node).process().wait().await;
        assert!(status.success(), "a graceful stop ends with 0, not with {status}");
        let leaders = forwarded.await.expect("the client of the stopping node failed");
        assert!(
            leaders.contains(&after.node),
            "a stopping node forwards operations, but its answers have leaders {leaders:?}"
        );

        load.wait_for_acknowledgements(100).await;
        cluster.node(before.node).start();
        cluster.wait_until_ready().await;
    }
    let history = load.stop().await;
    cluster.check_history(&history).await;
}

/// Submits to a stopping node until it has ended, and returns the leaders in its responses. The operations of each round differ.
async fn submit_until_rejected(port: u16, round: usize) -> Vec<u32> {
    let mut leaders = Vec::new();
    for count in 0_u64.. {
        match api::submit(port, format!("while leaving {round} {count}")).await {
            Ok(response) => leaders.push(response.leader_node),
            // While there is no leader, the node rejects operations with a reason.
            Err(status) if reason_of(&status).is_some() => {}
            Err(_) => break,
        }
        leaders.dedup();
    }
    leaders
}

/// A script may not wait between stop and start, and a stopping node keeps its ports for seconds.
#[test_support::test]
async fn a_program_that_is_started_too_early_waits_for_the_end_of_the_previous_process() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    let load = cluster.load("haste", 4, 3);
    load.wait_for_acknowledgements(50).await;
    let leader = cluster.leader().await;
    assert!(cluster.node(leader).restart_before_its_end().await.success());
    assert!(
        cluster
            .replicator(leader)
            .restart_before_its_end()
            .await
            .success()
    );
    cluster.wait_until_ready().await;
    load.wait_for_acknowledgements(50).await;
    let history = load.stop().await;
    cluster.check_history(&history).await;
}

#[test_support::test]
async fn leadership_is_transferred_on_request() {
    let mut cluster = TestCluster::start(TestClusterConfig::with_timings("6s..8s", "500ms").of(3)).await;
    let load = cluster.load("transfer", 8, 3);
    for _ in 0..3 {
        load.wait_for_acknowledgements(50).await;
        let before = cluster.leader().await;
        let target = cluster.others(&[before])[1];
        let asked = Instant::now();
        cluster
            .raftctl(&["leader", "transfer", &target.to_string()])
            .await
            .expect(0, &[]);
        let after = cluster.leader_among(&cluster.numbers()).await;
        assert!(
            asked.elapsed() < Duration::from_secs(6),
            "an election timeout elapsed: {:?}",
            asked.elapsed()
        );
        assert_eq!((after.node, after.elected_by.as_str()), (target, "transfer"));
    }
    load.wait_for_acknowledgements(50).await;
    let history = load.stop().await;
    cluster.check_history(&history).await;
}
