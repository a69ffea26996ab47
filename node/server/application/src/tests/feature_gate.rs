//! The record of the first use of a feature of level 6, in which members of version 0.5.0 have to agree with this version.

use std::sync::Arc;

use raftlog_model::table::{KvTableGroupChange, ReplicatedKvTableDelta};
use raftlog_time::UnixMicros;

use super::append::submission;
use super::*;
use crate::OwnEntry;
use crate::feature_gate::{ArchiverVersion, FeatureGateState, StoredArchiverCall};

impl RaftTestCluster {
    fn set_hour(&mut self, hour: u64) {
        let now = self.now;
        for n in 1..=self.voters {
            let wall_clock = UnixMicros(now.0) + Duration::from_hours(1_000 + hour);
            self.raft(n).set_wall_clock(now, wall_clock);
        }
    }

    fn store_key(&mut self, n: u64, key: &'static str) {
        let change = KvTableGroupChange {
            name: "mail".into(),
            clears: false,
            values: [(key.into(), Some("value".into()))].into(),
        };
        let now = self.now;
        let changes = &Arc::new(ReplicatedKvTableDelta(vec![change]));
        self.raft(n)
            .append_own(
                now,
                OwnEntry::Checkpoint {
                    changes,
                    may_use_reserve: false,
                },
            )
            .unwrap();
        self.flush(n);
        self.deliver();
    }

    fn gate_in_snapshot(&self, n: u64) -> FeatureGateState {
        gate_in_snapshot(self.members[&n].log())
    }

    fn replace_leader(&mut self, old: u64) -> u64 {
        self.isolated.insert(old);
        let new = self.elect();
        self.isolated.clear();
        self.run(5 * SECOND);
        new
    }
}

/// The state of the gate, as a snapshot brings it back.
fn gate_in_snapshot(log: &ReplicaLog) -> FeatureGateState {
    let mut bytes = Vec::new();
    log.replicated_state().encode(&mut bytes);
    let decoded = ReplicatedState::decode(bytes.into(), log.last().index).unwrap();
    assert_eq!(decoded.feature_gate, log.replicated_state().feature_gate);
    decoded.feature_gate
}

pub(super) fn started() -> (RaftTestCluster, u64) {
    let mut cluster = RaftTestCluster::new(3).with_replicators();
    cluster.set_hour(0);
    let leader = cluster.elect();
    (cluster, leader)
}

#[test]
fn stored_call_of_an_archiver_is_replayed_and_survives_a_snapshot() {
    for version in [ArchiverVersion::Old, ArchiverVersion::Current] {
        let call = StoredArchiverCall {
            version,
            time: UnixMicros(1_700_000_000_000_000),
        };
        let mut log = ReplicaLog::new(first_state(configuration(3), FeatureLevel::SERVED_MIN), 1 << 20);
        let entry = log
            .replicated_state()
            .next_entry(LogIndex(1), Term(1), Payload::ArchiverCall(call));
        log.append(entry).unwrap();
        assert_eq!(gate_in_snapshot(&log), FeatureGateState::Called(call));
    }
}

#[test]
fn the_first_use_counts_once_it_is_committed() {
    let (mut cluster, first) = started();
    cluster.store_key(first, "q");
    cluster.append(first, vec![submission(1, &["$erase"], &[])]);
    assert_eq!(cluster.gate_in_snapshot(first), FeatureGateState::Unused);
    cluster.isolated.insert(first);
    cluster.store_key(first, "m");
    assert_eq!(cluster.gate_in_snapshot(first), FeatureGateState::Used);
    assert!(!cluster.members[&first].log().state().may_have_schedules());
    let second = cluster.replace_leader(first);
    assert_eq!(cluster.gate_in_snapshot(first), FeatureGateState::Unused);

    cluster.append(second, vec![submission(2, &["$expire"], &[])]);
    assert!(cluster.members[&first].log().state().may_have_schedules());
}

#[test]
fn a_schedule_is_a_use_at_any_position_in_its_submission() {
    let (mut cluster, leader) = started();
    cluster.append(leader, vec![submission(2, &["a", "$schedule/a#b"], &[])]);
    assert_eq!(cluster.outcome(2), Some(Ok(1)));
    assert_eq!(cluster.gate_in_snapshot(leader), FeatureGateState::Used);
}
