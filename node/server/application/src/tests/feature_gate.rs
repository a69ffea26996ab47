//! The gate for the features of level 6.

use std::sync::Arc;

use raftlog_time::UnixMicros;

use super::append::submission;
use super::*;
use crate::feature_gate::ArchiverVersion::{self, Current, Old};
use crate::feature_gate::{ArchiverCall, FeatureGateBlocker, FeatureGateState};
use crate::schedule::ScheduleUse;
use crate::table::{KvTableGroupChange, ReplicatedKvTableDelta};

impl RaftTestCluster {
    fn set_hour(&mut self, hour: u64) {
        let now = self.now;
        for n in 1..=self.voters {
            let wall_clock = UnixMicros(now.0) + Duration::from_hours(1_000 + hour);
            self.raft(n).set_wall_clock(now, wall_clock);
        }
    }

    /// Returns whether the call has caused an entry.
    fn archiver_calls(&mut self, n: u64, version: ArchiverVersion, age: Duration) -> bool {
        self.run(2 * SECOND);
        let now = self.now;
        let call = ArchiverCall {
            version,
            name: "nightly".into(),
            noted_at: now,
            age_when_noted: age,
        };
        self.raft(n).archiver_called(now, call);
        let is_stored = self.raft(n).store_archiver_call(now);
        self.flush(n);
        self.deliver();
        is_stored
    }

    fn gate_blocker(&self, n: u64) -> Option<FeatureGateBlocker> {
        self.members[&n].feature_gate_blocker(self.now)
    }

    fn store_key(&mut self, n: u64, key: &'static str) {
        let change = KvTableGroupChange {
            name: "mail".into(),
            clears: false,
            values: [(key.into(), Some("value".into()))].into(),
        };
        let now = self.now;
        assert!(
            self.raft(n)
                .append_checkpoint(now, &Arc::new(ReplicatedKvTableDelta(vec![change])))
        );
        self.flush(n);
        self.deliver();
    }

    /// The state of the gate, as a snapshot brings it back.
    fn gate_in_snapshot(&self, n: u64) -> FeatureGateState {
        let log = self.members[&n].log();
        let mut bytes = Vec::new();
        log.replicated_state().encode(&mut bytes);
        let decoded = ReplicatedState::decode(bytes.into(), log.last().index).unwrap();
        assert_eq!(decoded.feature_gate, log.replicated_state().feature_gate);
        decoded.feature_gate
    }

    fn replace_leader(&mut self, old: u64) -> u64 {
        self.isolated.insert(old);
        let new = self.elect();
        self.isolated.clear();
        self.run(5 * SECOND);
        new
    }
}

pub(super) fn started() -> (RaftTestCluster, u64) {
    let mut cluster = RaftTestCluster::new(3).with_replicators();
    cluster.set_hour(0);
    let leader = cluster.elect();
    assert_eq!(cluster.gate_blocker(leader), None);
    (cluster, leader)
}

#[test]
fn an_old_archiver_closes_the_gate_for_48_hours_under_any_leader() {
    let (mut cluster, first) = started();
    assert!(!cluster.archiver_calls(first, Current, Duration::ZERO));
    assert!(cluster.archiver_calls(first, Old, Duration::ZERO));
    assert!(!cluster.archiver_calls(first, Old, Duration::ZERO));
    assert!(
        cluster
            .gate_blocker(first)
            .unwrap()
            .to_string()
            .contains("(nightly)")
    );

    let second = cluster.replace_leader(first);
    assert!(matches!(
        cluster.gate_in_snapshot(second),
        FeatureGateState::Called(_)
    ));
    cluster.set_hour(47);
    assert_eq!(
        cluster.gate_blocker(second),
        Some(FeatureGateBlocker::OldArchiver { name: None })
    );
    cluster.set_hour(48);
    assert_eq!(cluster.gate_blocker(second), None);
    assert!(cluster.archiver_calls(second, Old, Duration::ZERO));
}

#[test]
fn only_a_later_call_of_a_newer_archiver_opens_the_gate() {
    let (mut cluster, first) = started();
    cluster.archiver_calls(first, Old, Duration::ZERO);
    assert!(!cluster.archiver_calls(first, Current, Duration::from_hours(1)));
    assert!(cluster.gate_blocker(first).is_some());
    assert!(cluster.archiver_calls(first, Current, Duration::ZERO));

    let second = cluster.replace_leader(first);
    assert!(!cluster.archiver_calls(second, Old, Duration::from_hours(1)));
    assert_eq!(cluster.gate_blocker(second), None);
}

#[test]
fn a_call_below_level_6_is_not_stored() {
    let mut cluster = RaftTestCluster::new(3);
    cluster.set_hour(0);
    let leader = cluster.elect();
    assert!(!cluster.archiver_calls(leader, Old, Duration::ZERO));
    assert_eq!(cluster.gate_blocker(leader), Some(FeatureGateBlocker::Level));
}

#[test]
fn the_first_use_counts_once_it_is_committed_and_keeps_the_gate_open() {
    let (mut cluster, first) = started();
    cluster.store_key(first, "q");
    cluster.append(first, vec![submission(1, &["$erase"], &[])]);
    assert_eq!(cluster.gate_in_snapshot(first), FeatureGateState::Unused);
    cluster.isolated.insert(first);
    cluster.store_key(first, "m");
    assert_eq!(cluster.gate_in_snapshot(first), FeatureGateState::Used);
    assert!(!cluster.members[&first].log().state().rejects_old_archivers());
    let second = cluster.replace_leader(first);
    assert_eq!(cluster.gate_in_snapshot(first), FeatureGateState::Unused);

    cluster.append(second, vec![submission(2, &["$expire"], &[])]);
    assert!(!cluster.archiver_calls(second, Old, Duration::ZERO));
    assert!(cluster.members[&first].log().state().rejects_old_archivers());
    assert_eq!(cluster.gate_blocker(second), None);
    let rejected = cluster.members[&second].archiver_call().unwrap();
    assert!(rejected.shows_old_archiver(cluster.now));
    assert!(!rejected.shows_old_archiver(cluster.now + Duration::from_hours(48)));
}

#[test]
fn a_schedule_needs_the_gate_and_uses_it_at_any_position_in_its_submission() {
    let with_schedule = |id| Proposal {
        schedule_use: ScheduleUse::Cancels,
        ..submission(id, &["a", "$schedule/a#b"], &[])
    };
    let (mut cluster, leader) = started();
    cluster.archiver_calls(leader, Old, Duration::ZERO);
    cluster.append(leader, vec![with_schedule(1)]);
    let gated = ProposalRejection::SchedulesGated(cluster.gate_blocker(leader).unwrap());
    assert_eq!(cluster.outcome(1), Some(Err(gated)));

    cluster.archiver_calls(leader, Current, Duration::ZERO);
    cluster.append(leader, vec![with_schedule(2)]);
    assert_eq!(cluster.outcome(2), Some(Ok(1)));
    assert_eq!(cluster.gate_in_snapshot(leader), FeatureGateState::Used);
}
