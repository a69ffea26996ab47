//! Computes the times that the containers of a pod get to stop.

use std::time::Duration;

use crate::crd::spec::RaftSpec;

/// A node forwards requests for this time after SIGTERM.
const FORWARDING_PERIOD: Duration = Duration::from_secs(2);
/// Additional time for requests in progress.
const DRAIN_PERIOD: Duration = Duration::from_secs(1);
/// Time for the replicator to stop after its node.
const REPLICATOR_STOP_SECONDS: u64 = 15;
/// The replicator needs its state machine for this time after SIGTERM.
const STATE_MACHINE_RELEASE_SECONDS: u64 = 1;
/// The shortest grace period: disks may be slow.
const GRACE_MIN_SECONDS: u64 = 30;

/// The time for which the replicator continues to serve its node. A leader transfers leadership within electionTimeout.min, and forwards
/// requests meanwhile.
pub fn replicator_lingers_seconds(raft: &RaftSpec) -> u64 {
    // A node refuses to start with an invalid duration, and then has no leadership to transfer.
    let transfer = raft.election_timeout.min.parse().unwrap_or_default();
    whole_seconds(transfer.max(FORWARDING_PERIOD).saturating_add(DRAIN_PERIOD))
}

/// The time for which a state machine continues to serve its replicator, so that pending operations are applied. An application may exit
/// immediately on SIGTERM, so the signal has to be delayed.
pub fn state_machine_lingers_seconds(raft: &RaftSpec) -> u64 {
    replicator_lingers_seconds(raft).saturating_add(STATE_MACHINE_RELEASE_SECONDS)
}

/// The grace period of a pod without a state machine.
pub fn grace_seconds(raft: &RaftSpec) -> u64 {
    stops_within(replicator_lingers_seconds(raft))
}

/// The grace period of a pod with a state machine, which has the same time to stop as the replicator.
pub fn state_machine_grace_seconds(raft: &RaftSpec) -> u64 {
    stops_within(state_machine_lingers_seconds(raft))
}

fn stops_within(lingers: u64) -> u64 {
    lingers
        .saturating_add(REPLICATOR_STOP_SECONDS)
        .max(GRACE_MIN_SECONDS)
}

/// The duration in seconds, rounded up.
fn whole_seconds(duration: Duration) -> u64 {
    let begun = u64::from(duration.subsec_nanos() > 0);
    duration.as_secs().saturating_add(begun)
}

#[cfg(test)]
mod tests {
    use super::super::tests::cluster;
    use super::*;

    #[test]
    fn the_replicator_serves_until_its_node_has_stopped() {
        for (min, lingers, grace) in [
            ("300ms", 3, 30),
            ("1500ms", 3, 30),
            ("2s", 3, 30),
            ("2001ms", 4, 30),
            ("5s", 6, 30),
            ("14s", 15, 30),
            ("15s", 16, 31),
            ("59m", 3_541, 3_556),
            ("soon", 3, 30),
        ] {
            let spec = format!("raft: {{electionTimeout: {{min: {min}, max: 60m}}}}");
            let raft = cluster(&spec).spec.raft;
            let times = (replicator_lingers_seconds(&raft), grace_seconds(&raft));
            assert_eq!(times, (lingers, grace), "{min}");
            let with_machine = (
                state_machine_lingers_seconds(&raft),
                state_machine_grace_seconds(&raft),
            );
            assert_eq!(with_machine, (lingers + 1, (lingers + 16).max(30)), "{min}");
        }
    }
}
