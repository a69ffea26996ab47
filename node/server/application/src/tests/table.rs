//! Checkpoints, and the table in the log and in snapshots.

use std::sync::Arc;

use bytes::Bytes;
use proptest::prelude::*;
use raftlog_model::codec::LogDecodeError;
use raftlog_model::table::{KvTableGroupChange, ReplicatedKvTable, ReplicatedKvTableDelta, TableGroup};

use super::*;
use crate::OwnEntry;
use crate::replicated_state::{EntryValidationError, ReplicatedStateDecoder, ReplicatedStateEncodeProgress};

/// Gives a group one value, or removes it if the value is empty.
fn setting(name: &str, value: &'static str) -> Arc<ReplicatedKvTableDelta> {
    let values = Some(value).filter(|value| !value.is_empty());
    let group: TableGroup = values
        .map(|value| ("key".into(), value.into()))
        .into_iter()
        .collect();
    Arc::new(ReplicatedKvTableDelta(vec![KvTableGroupChange::replacing(
        &name.into(),
        &group,
    )]))
}

pub(crate) fn checkpoint(name: &str, value: &'static str) -> Payload {
    Payload::ConsumerCheckpoint(setting(name, value))
}

fn table_of(groups: &[(&str, &'static str)]) -> ReplicatedKvTable {
    let mut table = ReplicatedKvTable::default();
    for (name, value) in groups {
        table.apply(&setting(name, value));
    }
    table
}

fn extend(
    log: &mut ReplicaLog,
    payloads: impl IntoIterator<Item = Payload>,
) -> Result<(), EntryValidationError> {
    payloads.into_iter().try_for_each(|payload| {
        log.append(
            log.replicated_state()
                .next_entry(log.last().index + 1, Term(1), payload),
        )
    })
}

fn log_with(level: FeatureLevel, groups: &[(&str, &'static str)]) -> ReplicaLog {
    let mut log = ReplicaLog::new(ReplicatedState::new(configuration(3)), 1 << 20);
    let checkpoints = groups.iter().map(|(name, value)| checkpoint(name, value));
    extend(
        &mut log,
        [Payload::FeatureLevel(level)].into_iter().chain(checkpoints),
    )
    .unwrap();
    log
}

fn encoded(state: &ReplicatedState) -> Vec<u8> {
    let mut bytes = Vec::new();
    state.encode(&mut bytes);
    bytes
}

impl RaftTestCluster {
    fn checkpoint(&mut self, n: u64, name: &str, value: &'static str) -> bool {
        let now = self.now;
        let changes = &setting(name, value);
        let is_appended = self
            .raft(n)
            .append_own(
                now,
                OwnEntry::Checkpoint {
                    changes,
                    may_use_reserve: false,
                },
            )
            .is_ok();
        self.flush(n);
        self.deliver();
        is_appended
    }

    fn committed_table(&self, n: u64) -> (ReplicatedKvTable, u64) {
        let state = self.members[&n].log().state();
        (state.committed_table(), state.committed_table_revision())
    }
}

#[test]
fn uncommitted_checkpoint_is_hidden_and_is_undone_by_a_truncation() {
    let mut cluster = RaftTestCluster::new(3).with_replicators();
    let old = cluster.elect();
    assert!(cluster.checkpoint(old, "a", "1"));
    assert!(!cluster.checkpoint(cluster.followers(old)[0], "a", "follower"));
    cluster.isolated.insert(old);
    assert!(cluster.checkpoint(old, "a", "lost"));
    assert!(!cluster.checkpoint(old, "b", "1"), "one is uncommitted at a time");
    assert_eq!(cluster.committed_table(old), (table_of(&[("a", "1")]), 1));
    let new = cluster.elect();
    assert!(cluster.checkpoint(new, "b", "2"));
    cluster.isolated.clear();
    cluster.run(5 * SECOND);
    for n in 1..=3 {
        assert_eq!(
            cluster.committed_table(n),
            (table_of(&[("a", "1"), ("b", "2")]), 2)
        );
    }
}

#[test]
fn checkpoint_needs_level_4() {
    let mut log = log_with(FeatureLevel::ATTRIBUTES, &[]);
    assert_eq!(
        extend(&mut log, [checkpoint("a", "1")]),
        Err(EntryValidationError::Table(LogIndex(2)))
    );
}

#[test]
fn no_space_is_spare_if_nearly_full_followers_could_stop_proposals() {
    let mut cluster = RaftTestCluster::new(3).with_replicators();
    let leader = cluster.elect();
    let would_skip = Some(LogIndex(0));
    let executes_all = Some(LogIndex::MAX);
    for (reports, is_spare) in [
        ([would_skip, None], true),
        ([would_skip, would_skip], false),
        ([executes_all, None], false),
        ([None, None], true),
    ] {
        for (n, report) in cluster.followers(leader).into_iter().zip(reports) {
            cluster.raft(n).request_snapshot(report);
        }
        cluster.run(2 * SECOND);
        assert_eq!(
            cluster.members[&leader].has_spare_space(cluster.now),
            is_spare,
            "{reports:?}"
        );
    }
    assert_eq!(cluster.snapshots_requested, []);
}

#[test]
fn table_survives_a_snapshot_in_pieces() {
    let log = log_with(FeatureLevel::CONSUMERS, &[("c", "3"), ("a", "1"), ("b", "2")]);
    let state = log.replicated_state();
    let mut progress = ReplicatedStateEncodeProgress::default();
    let mut pieces = Vec::new();
    while !progress.is_complete() {
        let mut piece = Vec::new();
        state.encode_piece(&mut progress, 1, &mut piece);
        pieces.push(piece);
    }
    assert_eq!((pieces.len(), pieces.concat()), (3, encoded(state)));
    let mut decoder = ReplicatedStateDecoder::new(log.last().index);
    for byte in pieces.concat() {
        decoder.push(vec![byte].into());
    }
    assert_eq!(decoder.finish().as_ref(), Ok(state));
}

#[test]
fn snapshot_of_level_4_has_its_released_format() {
    let at_level = |level, groups| encoded(log_with(level, groups).replicated_state());
    let mut expected = at_level(FeatureLevel::ATTRIBUTES, &[]);
    let sessions = expected.len() - 8;
    expected[0] = 4;
    expected.splice(sessions..sessions, 2_u64.to_le_bytes());
    assert_eq!(
        at_level(FeatureLevel::CONSUMERS, &[("a", "1"), ("a", "")]),
        expected
    );
    assert_eq!(at_level(FeatureLevel::CONSUMERS, &[("a", "1")])[0], 104);
}

#[test]
fn snapshot_of_the_next_level_is_not_corrupt() {
    let mut bytes = encoded(log_with(FeatureLevel::REHEARSED, &[("a", "1")]).replicated_state());
    bytes.extend(b"a field of the next version");
    assert_eq!(
        ReplicatedState::decode(bytes.into(), LogIndex(2)),
        Err(LogDecodeError::FeatureLevel(FeatureLevel::REHEARSED))
    );
}

#[test]
fn restored_log_gets_the_level_and_exactly_the_table() {
    for mut log in [
        log_with(FeatureLevel::ATTRIBUTES, &[]),
        log_with(FeatureLevel::CONSUMERS, &[("a", "old"), ("c", "old")]),
    ] {
        let table = table_of(&[("a", "1"), ("b", "2")]);
        let payloads = log.replicated_state().payloads_for_table(&table);
        extend(&mut log, payloads).unwrap();
        assert_eq!(log.replicated_state().table, table);
    }
}

proptest! {
    #[test]
    fn changed_snapshot_is_refused_or_is_that_of_another_valid_table(at in any::<proptest::sample::Index>(), byte in any::<u8>()) {
        let log = log_with(FeatureLevel::CONSUMERS, &[("a", "1"), ("b", "2")]);
        let mut bytes = encoded(log.replicated_state());
        // The groups are at the end.
        let at = bytes.len() - 1 - at.index(70);
        prop_assert!(ReplicatedState::decode(Bytes::copy_from_slice(&bytes[..at]), LogIndex(3)).is_err());
        bytes[at] = byte;
        if let Ok(state) = ReplicatedState::decode(bytes.clone().into(), LogIndex(3)) {
            prop_assert_eq!(encoded(&state), bytes);
        }
    }
}
