//! The replicated state follows the feature level in the log. Members of the newer version support [`FeatureLevel::REHEARSED`].

use proptest::prelude::*;
use raftlog_model::parked::ParkedOperationSet;
use raftlog_time::UnixMicros;

use super::append::submission;
use super::table::checkpoint;
use super::*;
use crate::OwnEntry;

const FIRST: FeatureLevel = FeatureLevel::FIRST;
const LATEST: FeatureLevel = FeatureLevel::LATEST;
const REHEARSED: FeatureLevel = FeatureLevel::REHEARSED;

#[test]
fn leader_raises_the_level_once_all_members_support_it() {
    let mut cluster = RaftTestCluster::of_versions(3, &[1, 2]);
    let leader = cluster.elect();
    cluster.submit(leader, 1);
    cluster.request_raise(leader);
    cluster.run(10 * SECOND);
    assert_eq!(cluster.levels(), [LATEST; 3], "member 3 runs the older version");
    cluster.install_version(3, FeatureLevelRange::REHEARSAL);
    cluster.run(5 * SECOND);
    let leader = cluster.elect();
    cluster.request_raise(leader);
    cluster.submit(leader, 2);
    cluster.run(2 * SECOND);
    assert_eq!(cluster.levels(), [REHEARSED; 3]);
    let at = cluster.raised_at(leader).unwrap();
    let states: Vec<&ReplicatedState> = cluster
        .members
        .values()
        .map(|raft| raft.log().replicated_state())
        .collect();
    for replicated_state in &states {
        assert_eq!(
            replicated_state.rehearsed,
            (cluster.members[&leader].log().last().index - at).0,
            "the new rule applies after the entry"
        );
        assert_eq!(*replicated_state, states[0]);
    }
    let notices: Vec<String> = cluster.notices.iter().map(ToString::to_string).collect();
    let line = format!(
        "Leader Node {leader} raises the cluster's feature level from 7 to 8, as every member supports it"
    );
    assert_eq!(notices.iter().filter(|notice| **notice == line).count(), 1);
    for n in 1..=3 {
        cluster.restart(n);
        assert_eq!(
            cluster.members[&n].feature_level(),
            REHEARSED,
            "the log holds the level"
        );
    }
}

#[test]
fn level_is_rewound_with_its_entry() {
    let mut cluster = RaftTestCluster::of_versions(3, &[1, 2, 3]);
    cluster.lost = |message| match &message.body {
        ReplicaMessageBody::AppendEntries(append) => append
            .entries
            .iter()
            .any(|entry| matches!(entry.payload, Payload::FeatureLevel(_))),
        _ => false,
    };
    let old = cluster.elect();
    cluster.request_raise(old);
    cluster.isolated.insert(old);
    let raft = &cluster.members[&old];
    assert_eq!(
        (raft.feature_level(), raft.committed_feature_level()),
        (REHEARSED, LATEST)
    );
    cluster.submit(old, 2);
    assert!(
        matches!(cluster.responses[&2], Err(ProposalRejection::NotAppended(_))),
        "the older version could not read an entry of the new level"
    );
    // The other members continue with the older version.
    for n in cluster.followers(old) {
        cluster.install_version(n, FeatureLevelRange::default());
    }
    cluster.lost = |_| false;
    let new = cluster.elect();
    cluster.submit(new, 1);
    cluster.isolated.clear();
    cluster.run(5 * SECOND);
    assert_eq!(cluster.members[&old].feature_level(), LATEST);
    assert_eq!(
        cluster.members[&old].log().replicated_state(),
        cluster.members[&new].log().replicated_state()
    );
    assert_eq!(
        cluster.unsupported_level_notices(),
        [""; 0],
        "no member sees a level that it does not support"
    );
}

#[test]
fn leader_appends_nothing_of_its_own_or_of_clients_before_it_serves() {
    let mut cluster =
        RaftTestCluster::founded_with(3, |config| config.bootstrap_wait = Duration::from_mins(1));
    let leader = cluster.elect();
    let operations = submission(1, &["a"], &[]).operations.unwrap();
    let Payload::ConsumerCheckpoint(changes) = checkpoint("a", "1") else {
        panic!("a checkpoint")
    };
    let attempts = |cluster: &mut RaftTestCluster, id| {
        let now = cluster.now;
        let raft = cluster.raft(leader);
        raft.set_wall_clock(now, UnixMicros(1 << 50));
        let appended = [
            OwnEntry::Mark {
                through: OperationIndex(0),
                parked: Some(&ParkedOperationSet::default()),
            },
            OwnEntry::Checkpoint {
                changes: &changes,
                may_use_reserve: false,
            },
            OwnEntry::Tick,
            OwnEntry::Outputs {
                after: 0,
                operations: &operations,
            },
            OwnEntry::ScheduleCursor(&operations),
        ]
        .map(|entry| raft.append_own(now, entry).is_ok());
        cluster.append(leader, vec![submission(id, &["b"], &[])]);
        (appended, cluster.responses[&id].is_ok())
    };
    assert_eq!(attempts(&mut cluster, 1), ([false; 5], false));
    assert_eq!(cluster.members[&leader].log().last().index, LogIndex(1));
    cluster = cluster.with_replicators();
    cluster.deliver();
    assert_eq!(attempts(&mut cluster, 2), ([true; 5], true));
}

proptest! {
    /// The state matches the remaining log wherever the level is raised, truncated and raised again; a state decoded
    /// from a snapshot applies entries alike.
    #[test]
    fn rules_change_after_the_entry_that_raises_the_level(before in 0..10u64, behind in 0..10u64, cut in 1..21u64) {
        let payloads = |at: u64| if at == before + 1 { Payload::FeatureLevel(REHEARSED) } else { Payload::Noop };
        let mut log = ReplicaLog::new(ReplicatedState::new(configuration(3)), 1 << 20);
        let extend = |log: &mut ReplicaLog| {
            for at in (log.last().index + 1).through(LogIndex(before + 1 + behind)) {
                log.push(log.replicated_state().next_entry(at, Term(1), payloads(at.0)));
            }
        };
        extend(&mut log);
        let whole = log.replicated_state().clone();
        prop_assert_eq!((whole.feature_level, whole.rehearsed), (REHEARSED, behind));
        log.truncate(LogIndex(cut.min(log.last().index.0)));
        let left = log.last().index.0;
        let expected = if left > before { (REHEARSED, left - before - 1) } else { (FIRST, 0) };
        prop_assert_eq!((log.replicated_state().feature_level, log.replicated_state().rehearsed), expected);
        let mut bytes = Vec::new();
        log.replicated_state().encode(&mut bytes);
        let restored = ReplicatedState::decode(bytes.into(), LogIndex(left)).unwrap();
        prop_assert_eq!(&restored, log.replicated_state());
        let mut over = ReplicaLog::after_snapshot(log.last(), restored, 1 << 20);
        for log in [&mut log, &mut over] {
            extend(log);
            prop_assert_eq!(log.replicated_state(), &whole);
        }
    }
}

#[test]
fn level_never_decreases() {
    let mut log = ReplicaLog::new(ReplicatedState::new(configuration(3)), 1 << 20);
    for (to, good) in [
        (FeatureLevel::new(2).unwrap(), false),
        (REHEARSED, true),
        (REHEARSED, false),
        (FIRST, false),
    ] {
        let entry =
            log.replicated_state()
                .next_entry(log.last().index + 1, Term(1), Payload::FeatureLevel(to));
        assert_eq!(log.append(entry).is_ok(), good);
    }
}
