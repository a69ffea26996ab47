//! Feature levels with two versions in one cluster. Members of the newer version support [`FeatureLevel::REHEARSED`].

use proptest::prelude::*;

use super::*;
use Change::{AddLearner, Remove};

const SECOND: Duration = Duration::from_secs(1);
const FIRST: FeatureLevel = FeatureLevel::FIRST;
const REHEARSED: FeatureLevel = FeatureLevel::REHEARSED;

impl Cluster {
    /// A cluster in which the members `later` run the newer version.
    fn of_versions(voters: u64, later: &[u64]) -> Self {
        Self::with(voters, |config| {
            if later.contains(&config.id.get()) {
                config.supports = Supports::REHEARSAL;
            } else {
                config.supports = Supports::UNSTATED;
            }
            config.feature_level_delay = Duration::ZERO;
        })
        .with_replicators()
    }

    /// Restarts a member with the version that supports these levels.
    pub(super) fn install_version(&mut self, n: u64, supports: Supports) {
        let config = Config {
            supports,
            ..self.members[&n].config().clone()
        };
        let raft = member(n, self.voters, config, &self.disks[&n], self.now);
        self.members.insert(n, raft);
        self.connect_replicator(n, Some(FeatureLevel::LATEST));
    }

    pub(super) fn levels(&self) -> Vec<FeatureLevel> {
        self.members
            .values()
            .map(|raft| raft.committed_feature_level())
            .collect()
    }

    /// Log index at which the level is raised in a member's log.
    fn raised_at(&self, n: u64) -> Option<u64> {
        let raises = |entry: &&Entry| matches!(entry.payload, Payload::FeatureLevel(_));
        let entry = self.disks[&n].entries.iter().find(raises)?;
        Some(entry.log_index.0)
    }

    fn unsupported_level_notices(&self) -> Vec<String> {
        let is_unsupported = |notice: &&Notice| matches!(notice, Notice::FeatureLevelUnsupported { .. });
        self.notices
            .iter()
            .filter(is_unsupported)
            .map(ToString::to_string)
            .collect()
    }
}

#[test]
fn leader_raises_the_level_once_all_members_support_it() {
    let mut cluster = Cluster::of_versions(3, &[1, 2]);
    let leader = cluster.elect();
    cluster.submit(leader, 1);
    cluster.run(10 * SECOND);
    assert_eq!(cluster.levels(), [FIRST; 3], "member 3 runs the older version");
    cluster.install_version(3, Supports::REHEARSAL);
    cluster.run(5 * SECOND);
    let leader = cluster.elect();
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
        "Leader Node {leader} raises the cluster's feature level from 1 to 6, as every member supports it"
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
fn single_member_raises_the_level() {
    let mut cluster = Cluster::of_versions(1, &[1]);
    cluster.elect();
    assert_eq!(cluster.levels(), [REHEARSED]);
    assert_eq!(cluster.raised_at(1), Some(2), "after the no-op of the term");
}

#[test]
fn learners_count_for_the_level_and_removed_members_do_not() {
    let mut cluster = Cluster::of_versions(3, &[1, 2]);
    let leader = cluster.elect();
    cluster.start(
        4,
        Config {
            supports: Supports::UNSTATED,
            ..Config::new(id(4))
        },
    );
    cluster.change(leader, 1, &[AddLearner(listed(4))]);
    cluster.run(2 * SECOND);
    let leader = if leader == 3 {
        let now = cluster.now;
        cluster.raft(3).transfer_leadership(now, 9, Some(1));
        cluster.flush(3);
        cluster.deliver();
        cluster.run(2 * SECOND);
        1
    } else {
        leader
    };
    cluster.change(leader, 2, &[Remove(id(3))]);
    cluster.run(5 * SECOND);
    assert!(cluster.changed[&2].is_ok());
    assert_eq!(
        cluster.members[&leader].feature_level(),
        FIRST,
        "the learner does not support it"
    );
    let supported = |n| cluster.members[&leader].supported_by(id(n));
    assert_eq!(
        (supported(4), supported(leader)),
        (Some(Supports::UNSTATED), Some(Supports::REHEARSAL))
    );
    cluster.change(leader, 3, &[Remove(id(4))]);
    cluster.run(5 * SECOND);
    assert_eq!(cluster.members[&leader].committed_feature_level(), REHEARSED);
}

#[test]
fn level_stays_until_every_member_has_responded() {
    let mut cluster = Cluster::of_versions(3, &[1, 2, 3]);
    cluster.cut_off.insert(3);
    let leader = cluster.elect();
    cluster.submit(leader, 1);
    cluster.run(10 * SECOND);
    assert_eq!(cluster.members[&leader].feature_level(), FIRST);
    assert_eq!(cluster.members[&leader].supported_by(id(3)), None);
    cluster.cut_off.clear();
    cluster.run(10 * SECOND);
    assert_eq!(cluster.levels(), [REHEARSED; 3]);
}

/// A member is downgraded after it has reported support for the newer level.
#[test]
fn member_without_the_level_neither_appends_nor_votes() {
    let mut cluster = Cluster::of_versions(3, &[1, 2, 3]);
    cluster.lost = |message| match &message.body {
        Body::AppendEntries(append) => {
            let raises = |entry: &Entry| matches!(entry.payload, Payload::FeatureLevel(_));
            message.to == id(3) && append.entries.iter().any(raises)
        }
        _ => message.to == id(3) && matches!(message.body, Body::RequestVote(_)),
    };
    let leader = cluster.elect();
    assert_ne!(leader, 3);
    let raised_at = LogIndex(cluster.raised_at(leader).unwrap());
    cluster.install_version(3, Supports::UNSTATED);
    cluster.lost = |_| false;
    cluster.submit(leader, 1);
    cluster.run(20 * SECOND);
    assert!(cluster.answers[&1].is_ok(), "the other members are a majority");
    let behind = &cluster.members[&3];
    assert!(behind.log().last().index < raised_at && behind.feature_level() == FIRST);
    assert_eq!(behind.unsupported_feature_level(), Some(REHEARSED));
    let line = "Node 3 cannot follow any more: the cluster is at feature level 6, which cannot be lowered, and this version supports \
        level 1: run a version that supports level 6";
    assert_eq!(
        cluster.unsupported_level_notices(),
        [line],
        "the notice is logged once"
    );
    let other = cluster.followers(leader).into_iter().find(|&n| n != 3).unwrap();
    cluster.cut_off.insert(leader);
    cluster.run(20 * SECOND);
    assert_eq!(
        cluster.leader(),
        None,
        "member 3 and {other} do not vote for each other"
    );
    cluster.install_version(3, Supports::REHEARSAL);
    assert_eq!(cluster.elect(), other);
    cluster.run(2 * SECOND);
    assert_eq!(cluster.members[&3].committed_feature_level(), REHEARSED);
    assert_eq!(cluster.members[&3].unsupported_feature_level(), None);
}

#[test]
fn level_is_rewound_with_its_entry() {
    let mut cluster = Cluster::of_versions(3, &[1, 2, 3]);
    cluster.lost = |message| match &message.body {
        Body::AppendEntries(append) => append
            .entries
            .iter()
            .any(|entry| matches!(entry.payload, Payload::FeatureLevel(_))),
        _ => false,
    };
    let old = cluster.elect();
    cluster.cut_off.insert(old);
    let raft = &cluster.members[&old];
    assert_eq!(
        (raft.feature_level(), raft.committed_feature_level()),
        (REHEARSED, FIRST)
    );
    cluster.submit(old, 2);
    assert!(
        matches!(cluster.answers[&2], Err(Refusal::NotAppended(_))),
        "the older version could not read an entry of the new level"
    );
    // The other members continue with the older version.
    for n in cluster.followers(old) {
        cluster.install_version(n, Supports::UNSTATED);
    }
    cluster.lost = |_| false;
    let new = cluster.elect();
    cluster.submit(new, 1);
    cluster.cut_off.clear();
    cluster.run(5 * SECOND);
    assert_eq!(cluster.members[&old].feature_level(), FIRST);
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

proptest! {
    /// The state matches the remaining log wherever the level is raised, truncated and raised again; a state decoded
    /// from a snapshot applies entries alike.
    #[test]
    fn rules_change_after_the_entry_that_raises_the_level(before in 0..10u64, behind in 0..10u64, cut in 1..21u64) {
        let payloads = |at: u64| if at == before + 1 { Payload::FeatureLevel(REHEARSED) } else { Payload::Noop };
        let mut log = Log::new(ReplicatedState::new(configuration(3)), 1 << 20);
        let extend = |log: &mut Log| {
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
        let mut over = Log::after_snapshot(log.last(), restored, 1 << 20);
        for log in [&mut log, &mut over] {
            extend(log);
            prop_assert_eq!(log.replicated_state(), &whole);
        }
    }
}

#[test]
fn level_never_decreases() {
    let mut log = Log::new(ReplicatedState::new(configuration(3)), 1 << 20);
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
