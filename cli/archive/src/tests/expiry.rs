//! Expired operations, and the holes of an archiver that comes too late.

use raftlog_application::feature_gate::FeatureGateState;
use raftlog_application::replicated_state::ReplicatedState;
use raftlog_history::{ReplicatorLog, ReplicatorLogConfig};
use raftlog_model::attributes::{EncodedSubjectAndHeaders, OperationAttributes};
use raftlog_model::ids::ClusterId;
use raftlog_model::lineage::is_after_erasure;
use raftlog_replicate_log::erasure::ErasureSelection;
use raftlog_replicate_log::expiry::{ExpiryRecord, expire_operation};
use raftlog_replicate_log::{LogOperation, hole::push_joining_holes};
use raftlog_time::UnixMicros;

use super::attributes::prepare;
use super::level_5::{empty_disk, read_node};
use super::rules::{archive_on, stored_tombstones};
use super::*;
use crate::chain::ArchiveSegmentBuilder;
use crate::restore::RestoreErasureSelection;
use crate::restore::RestoreExpiryPolicy::{self, Apply, Ignore};

impl MockArchiveSource {
    pub(super) fn keeping_history(subjects: &str) -> Self {
        let mut cluster = Self {
            keeps_history: Mutex::new(Some(true)),
            level: Some(FeatureLevel::EXPIRY),
            ..Self::new(0, 1, "none")
        };
        cluster.append_letters(subjects);
        cluster
    }

    /// Appends an operation of 8 KiB for each letter, which is its subject. After a capital, the submission continues.
    fn append_letters(&mut self, subjects: &str) {
        for letter in subjects.chars() {
            let attributes = OperationAttributes {
                envelope: EncodedSubjectAndHeaders::new(&letter.to_lowercase().to_string(), []).unwrap(),
                continues: letter.is_uppercase(),
                ..OperationAttributes::default()
            };
            self.append(attributes, vec![b'x'; 8 << 10].into());
        }
    }

    pub(super) fn append_record(&mut self, (envelope, data): (EncodedSubjectAndHeaders, Bytes)) {
        self.append(
            OperationAttributes {
                envelope,
                ..OperationAttributes::default()
            },
            data,
        );
    }

    /// The time of a submission is its first index.
    fn append(&mut self, mut attributes: OperationAttributes, data: Bytes) {
        let before = self.log.last().map_or_default(|it| it.position);
        let unfinished = self.log.last().filter(|it| !it.ends_submission());
        attributes.time = unfinished
            .and_then(ArchivedOperation::log_time)
            .unwrap_or(UnixMicros(before.index + 1));
        attributes.hash = attributes.expected_hash(before.attributes_hash);
        let mut next = ArchivedOperation {
            position: before,
            term: 1,
            received: 0,
            data,
            attributes: Some(attributes),
            is_erased: false,
            expired_operations: 0,
        };
        next.position = next.position_after(before);
        self.log.push(next);
    }

    /// Moves the cutoff of the subject `j`, and carries that out.
    fn expire_jobs(&mut self, cutoff: u64) {
        self.cutoffs.raise("j", OperationIndex(cutoff));
        let record = ExpiryRecord {
            cutoffs: self.cutoffs.clone(),
            ..ExpiryRecord::default()
        };
        self.append_record(expire_operation(&record));
        let mut kept = Vec::new();
        for mut operation in self.operations_in_log() {
            if self.cutoffs.has_expired(operation.index, operation.subject()) {
                operation.expire();
            }
            push_joining_holes(&mut kept, operation);
        }
        self.log = kept
            .into_iter()
            .map(|it| ArchivedOperation::from_stored(it, 0))
            .collect();
    }

    fn operations_in_log(&self) -> Vec<LogOperation> {
        self.log.iter().cloned().map(Into::into).collect()
    }
}

pub(super) async fn planned(
    store: &ArchiveStore,
    target: RestoreTarget,
    policy: RestoreExpiryPolicy,
) -> ArchiveRestore<'_> {
    let mut restore = prepare(store, target).await;
    restore.plan_expiry(policy).await.unwrap();
    restore
}

/// Writes both directories. Returns the state of the node, and the log and the history of the replicator.
async fn restored(restore: &ArchiveRestore<'_>) -> (ReplicatedState, ReplicatorLog, Vec<LogOperation>) {
    let (_directory, mut node) = empty_disk();
    let (_directory, mut replicator) = empty_disk();
    let random = &mut rand::rng();
    restore
        .write_moved(&mut node, &mut replicator, member(), random, &mut |_| {})
        .await
        .unwrap();
    let config = ReplicatorLogConfig::new(1);
    let (_, mut log, _) = raftlog_history::open(&config, &mut replicator, random).unwrap();
    let history = log.read_blocking(&mut replicator, OperationIndex(1)).unwrap();
    (read_node(&mut node).1, log, history)
}

/// The history of the restored replicator, at whose end the restored node has to continue.
pub(super) async fn history(restore: &ArchiveRestore<'_>) -> Vec<LogOperation> {
    let (state, _, history) = restored(restore).await;
    let end = history.last().unwrap().position();
    assert_eq!(state.running_hash, end.running_hash);
    assert_eq!(state.attributes_hash, end.attributes_hash);
    assert_eq!(state.executed_by_parent(), end.index);
    assert_eq!(
        state.feature_gate == FeatureGateState::Used,
        restore.expiry.is_some() || restore.overdue_schedules.is_some()
    );
    history
}

/// The first letter of each subject, `-` for a tombstone, and the length of each hole.
pub(super) fn outline(history: &[LogOperation]) -> String {
    let sign = |operation: &LogOperation| match operation.expired_operations {
        0 if operation.is_erased => "-".to_owned(),
        0 => operation.subject()[..1].to_owned(),
        length => length.to_string(),
    };
    history.iter().map(sign).collect()
}

#[tokio::test]
async fn a_restore_applies_the_last_cutoffs_before_its_target_unless_it_ignores_them() {
    let (_, store) = store();
    let mut cluster = MockArchiveSource::keeping_history("jjJoojjo");
    archive(&cluster, &store).await;
    cluster.expire_jobs(3);
    archive(&cluster, &store).await;
    cluster.append_letters("o");
    cluster.expire_jobs(6);
    archive(&cluster, &store).await;
    assert_eq!(verified(&store).await, (11, 1, Vec::new()));
    for (target, policy, expected) in [
        (8, Apply, "jjjoojjo"),
        (10, Apply, "3oojjo$o"),
        (11, Apply, "3oo1jo$o$"),
        (11, Ignore, "jjjoojjo-o-"),
    ] {
        let restore = planned(&store, RestoreTarget::Index(target), policy).await;
        let history = history(&restore).await;
        assert_eq!(outline(&history), expected);
        assert_eq!(history.last().unwrap().running_hash, restore.target.running_hash);

        let (_directory, mut alone) = empty_disk();
        let identity = restore
            .write(&mut alone, member(), &mut rand::rng(), &mut |_| {})
            .await
            .unwrap();
        let rejects_old_directories = is_after_erasure(identity.cluster, ClusterId::new(CLUSTER).unwrap());
        assert_eq!(rejects_old_directories, (target, policy) != (11, Apply));
        let (in_node, state) = read_node(&mut alone);
        let has_record = in_node.iter().any(|it| it.expiry_record().is_some());
        assert_eq!(has_record, expected.contains('$'));
        assert_eq!(has_record, state.feature_gate == FeatureGateState::Used);
    }
}

/// The history that a restore gives the replicator of a state machine.
async fn history_of_state_machine(store: &ArchiveStore) -> String {
    let (_, log, history) = restored(&planned(store, RestoreTarget::Last, Apply).await).await;
    assert_eq!(
        log.expiry().removed_through("j"),
        OperationIndex(0),
        "its pass removes the rest"
    );
    outline(&history)
}

#[tokio::test]
async fn a_restored_state_machine_meets_no_hole_after_its_snapshot() {
    let (_, store) = store();
    let mut cluster = MockArchiveSource {
        keeps_history: Mutex::new(Some(true)),
        level: Some(FeatureLevel::EXPIRY),
        ..MockArchiveSource::new(0, 1, "state-machine")
    };
    for subjects in ["jjo", "jjo"] {
        cluster.append_letters(subjects);
        archive(&cluster, &store).await;
    }
    cluster.expire_jobs(6);
    archive(&cluster, &store).await;
    assert_eq!(history_of_state_machine(&store).await, "2ojjo$");

    // These expire before they are archived, so a snapshot has to follow them.
    cluster.append_letters("jjo");
    cluster.expire_jobs(10);
    archive(&cluster, &store).await;
    assert_eq!(history_of_state_machine(&store).await, "2o2o$2o$");
}

/// The archive has the operations 1 and 2, a hole from 3 to 5 that splits a submission, and all later operations.
async fn archived_late() -> (MockArchiveSource, ArchiveStore) {
    let (_, store) = store();
    let mut cluster = MockArchiveSource::keeping_history("oj");
    archive(&cluster, &store).await;
    cluster.append_letters("jjJopjj");
    cluster.expire_jobs(5);
    let events = archive(&cluster, &store).await;
    let expected = ArchiverEvent::Expired {
        operations: 3,
        first: 3,
        last: 10,
    };
    assert!(events.contains(&expected), "{events:?}");
    cluster.expire_jobs(9);
    archive(&cluster, &store).await;
    (cluster, store)
}

#[tokio::test]
async fn a_late_archiver_stores_holes_whose_cutoffs_no_restore_ignores() {
    let (cluster, store) = archived_late().await;
    let report = verify::verify(&store, CLUSTER, &mut |_| {}).await.unwrap();
    assert_eq!(
        (report.operations, report.expired_operations, report.problems),
        (8, 3, Vec::new())
    );
    let chains = inventory::view(&store, CLUSTER).await.unwrap().chains;
    assert_eq!((chains.len(), chains[0].holes_through), (1, Some(10)));

    assert!(history(&planned(&store, RestoreTarget::Last, Apply).await).await == cluster.operations_in_log());
    for (target, policy, expected) in [
        (11, Ignore, "o4opjj--"),
        (6, Apply, "o4o"),
        (5, Apply, "oj"),
        (3, Apply, "oj"),
    ] {
        let restore = planned(&store, RestoreTarget::Index(target), policy).await;
        assert_eq!(outline(&history(&restore).await), expected);
        let rejection = restore.check_holes_in_log().err();
        assert_eq!(
            rejection.is_some_and(|why| why.to_string().contains("--replicator-data-dir")),
            target > 5
        );
    }
    let mut restore = prepare(&store, RestoreTarget::Last).await;
    restore.omit_history();
    restore.plan_expiry(Apply).await.unwrap();
    assert_eq!(restore.check_holes_in_log(), Ok(()));
}

#[tokio::test]
async fn a_restore_that_erases_leaves_no_hash_of_the_data_in_a_hole() {
    let (cluster, store) = archived_late().await;
    for (index, expected, unchanged) in [(1, "-4op2$$", 0), (4, "o4op2$$", 1), (7, "o4o-2$$", 3)] {
        let mut restore = planned(&store, RestoreTarget::Last, Apply).await;
        let erasure = RestoreErasureSelection {
            indexes: [index].into(),
            ..RestoreErasureSelection::default()
        };
        restore.erase(erasure).await.unwrap();
        let history = history(&restore).await;
        assert_eq!(outline(&history), expected);
        let pairs = history.iter().zip(&cluster.log);
        assert_eq!(
            pairs
                .filter(|(new, old)| new.running_hash == old.position.running_hash)
                .count(),
            unchanged
        );
    }
}

#[tokio::test]
async fn an_erasure_reaches_expired_operations_by_their_time_and_keeps_holes() {
    let (mut cluster, store) = archived_late().await;
    let erasure = ErasureSelection {
        subjects: ["j".to_owned()].into(),
        indexes: [5, 9].into(),
        from: 1,
        through: 9,
        before: Some(9),
        ..ErasureSelection::default()
    };
    cluster.append_record(erasure.encode());
    for day in [1, 9] {
        archive_on(day, &cluster, &store).await.unwrap();
        let restore = planned(&store, RestoreTarget::Last, Ignore).await;
        assert_eq!(outline(&history(&restore).await), "o4op-j--$");
    }
    assert_eq!(stored_tombstones(&store).await, [2, 8]);
}

#[tokio::test]
async fn a_lost_object_is_replaced_although_it_ends_inside_a_hole() {
    let (objects, store) = store();
    let mut cluster = MockArchiveSource::keeping_history("");
    for subjects in ["oj", "joj", "jo"] {
        cluster.append_letters(subjects);
        archive(&cluster, &store).await;
    }
    cluster.expire_jobs(6);
    objects
        .objects()
        .retain(|name, _| !name.ends_with("log/00000000000000000003"));
    assert!(
        archive(&cluster, &store)
            .await
            .contains(&ArchiverEvent::Repaired(3, 5))
    );
    assert_eq!(verified(&store).await, (6, 1, Vec::new()));
    let restore = planned(&store, RestoreTarget::Last, Ignore).await;
    assert_eq!(outline(&history(&restore).await), "o2o1jo-");
}

#[tokio::test(start_paused = true)]
async fn a_repair_keeps_all_other_objects_and_reports_its_holes_although_a_response_is_lost() {
    let (objects, store) = store();
    let mut cluster = MockArchiveSource::keeping_history("");
    for subjects in ["oj", "joj", "jo", "jj", "o"] {
        cluster.append_letters(subjects);
        archive(&cluster, &store).await;
    }
    cluster.expire_jobs(9);
    archive(&cluster, &store).await;
    let mut intact = objects.objects().clone();
    intact.retain(|name, _| !name.ends_with("log/00000000000000000003"));
    let (objects, store) = store_with(InMemoryObjectStore {
        objects: Mutex::new(intact.clone()),
        loses_responses: true,
        ..InMemoryObjectStore::default()
    });
    cluster.is_live = true;
    let mut events = faults::run(&cluster, &store, settings(false), || 1000).await;
    events.retain(|event| matches!(event, ArchiverEvent::Expired { .. }));
    let expected = ArchiverEvent::Expired {
        operations: 2,
        first: 3,
        last: 5,
    };
    assert_eq!(events, [expected]);
    for (name, object) in intact.iter().filter(|(name, _)| name.contains("log/")) {
        assert_eq!(objects.objects().get(name), Some(object), "{name}");
    }
}

#[tokio::test]
async fn holes_may_hide_the_ends_of_more_submissions_than_fit_into_a_segment() {
    let (_, store) = store();
    let mut cluster = MockArchiveSource::keeping_history("oo");
    archive(&cluster, &store).await;
    cluster.append_letters(&"JOj".repeat(1_100));
    cluster.expire_jobs(3_302);
    archive(&cluster, &store).await;
    assert_eq!(verified(&store).await, (1_103, 1, Vec::new()));
    assert_eq!(prepare(&store, RestoreTarget::Index(3_300)).await.target.index, 2);
}

#[test]
fn a_hole_continues_after_the_segment_of_an_archiver_that_was_in_time() {
    let chain_of = |cluster: &MockArchiveSource| {
        let mut chain = ArchiveSegmentBuilder::new(CLUSTER, ArchivePosition::default(), Duration::ZERO, 0);
        chain.carry_cutoffs(&cluster.cutoffs);
        for operation in &cluster.log {
            chain.push(operation.clone(), Duration::ZERO).unwrap();
        }
        chain
    };
    let mut cluster = MockArchiveSource::keeping_history("jj");
    let first = chain_of(&cluster).segment(FeatureLevel::EXPIRY).unwrap().unwrap();
    cluster.append_letters("jjj");
    cluster.expire_jobs(5);
    let mut late = chain_of(&cluster);
    late.advance(&ArchiveObjectHeader::decode(&first.bytes).unwrap(), 0)
        .unwrap();
    assert_eq!(late.waiting_expired_operations(), 3);
    assert_eq!(late.segment(FeatureLevel::EXPIRY).unwrap().unwrap().name.first, 3);
}
