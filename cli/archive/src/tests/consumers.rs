//! The tables of consumers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use prost::Message as _;
use raftlog_application::entry::Payload;
use raftlog_application::replicated_state::ReplicatedState;
use raftlog_consumer_model::stored::{
    self, PendingFilterUpdate, StoredConsumer, StoredLease, StoredQueueRow, StoredRetryWait,
};
use raftlog_consumer_model::worker_name::WorkerName;
use raftlog_model::attributes::TagFilter;
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::{ClusterId, LogIndex, OperationIndex, Term};
use raftlog_model::table::{KvTableGroupChange, ReplicatedKvTable, ReplicatedKvTableDelta};
use raftlog_proto::v1::{ConsumerFilter, ConsumerSettings, ConsumerStart, consumer_start::At};
use raftlog_raft::membership::MembershipConfig;
use raftlog_time::UnixMicros;

use super::attributes::{cluster, prepare, replay};
use super::faults::HOUR;
use super::{CLUSTER, InMemoryObjectStore, archive, store, verified};
use crate::consumers::{self, ExportedConsumerTable, StoredConsumers};
use crate::names::{ConsumerTableChangeWindow, ObservedConsumerTableRevision};
use crate::{ArchiveStore, restore::RestoreTarget, retention};

const FIRST: At = At::First(true);
const NEW: At = At::New(true);

/// Name, position, and the next index of a parked queue.
type ExpectedConsumer<'a> = (&'a str, u64, Option<u64>);

fn consumer(position: u64, parked: Option<u64>) -> StoredConsumer {
    started(FIRST, position, parked)
}

fn started(at: At, position: u64, parked: Option<u64>) -> StoredConsumer {
    let settings = ConsumerSettings {
        start: Some(ConsumerStart { at: Some(at) }),
        ..Default::default()
    };
    with_settings(&settings, position, parked)
}

fn with_settings(settings: &ConsumerSettings, position: u64, parked: Option<u64>) -> StoredConsumer {
    let values = [
        ("s", settings.encode_to_vec()),
        ("p", position.to_le_bytes().to_vec()),
    ];
    let mut table = ReplicatedKvTable::default();
    table.apply(&ReplicatedKvTableDelta(vec![KvTableGroupChange {
        name: "c".into(),
        clears: true,
        values: values.map(|(key, value)| (key.into(), Some(value.into()))).into(),
    }]));
    let row = |next| StoredQueueRow {
        extent: None,
        next: OperationIndex(next),
        time: UnixMicros(1),
        is_parked: true,
        attempts: 2,
        wait: None,
        error: "password=secret".into(),
    };
    StoredConsumer {
        rows: BTreeMap::from_iter(parked.map(|next| ("a".into(), row(next)))),
        ..stored::decode(&table).unwrap().remove("c").unwrap()
    }
}

fn summarize(consumers: &StoredConsumers) -> Vec<ExpectedConsumer<'_>> {
    let parked = |consumer: &StoredConsumer| consumer.rows.values().next().map(|row| row.next.0);
    consumers
        .iter()
        .map(|(name, it)| (&**name, it.position.0, parked(it)))
        .collect()
}

/// Archives a snapshot and a table after the operations 12, 22 and 30.
async fn archived(
    executor: &'static str,
    tables: [&[ExpectedConsumer<'_>]; 3],
) -> (Arc<InMemoryObjectStore>, ArchiveStore) {
    let (objects, store) = store();
    for (index, table) in [12, 22, 30].into_iter().zip(tables) {
        let mut cluster = cluster(index, 8, executor);
        let consumers = table
            .iter()
            .map(|(name, position, parked)| ((*name).into(), consumer(*position, *parked)));
        cluster.table = Some(ExportedConsumerTable {
            index,
            revision: index,
            consumers: consumers.collect(),
        });
        archive(&cluster, &store).await;
        super::store_snapshot(&cluster, &store).await;
    }
    (objects, store)
}

#[tokio::test]
async fn restored_consumers_skip_nothing_and_have_their_history() {
    let tables: [&[ExpectedConsumer<'_>]; 3] = [
        &[("deleted", 12, None), ("old", 10, None)],
        &[("new", 22, Some(19)), ("old", 21, Some(14))],
        &[("new", 30, None), ("old", 30, Some(14))],
    ];
    for executor in ["log", "state-machine"] {
        let (objects, store) = archived(executor, tables).await;
        let has_secret = |object: &bytes::Bytes| object.windows(6).any(|bytes| bytes == b"secret");
        assert!(!objects.objects().values().any(has_secret));
        for (target, expected, needed) in [
            (
                15,
                &[("deleted", 12, None), ("new", 0, None), ("old", 10, None)][..],
                1,
            ),
            (22, tables[1], 14),
            (30, tables[2], 14),
        ] {
            let mut restore = prepare(&store, RestoreTarget::Index(target)).await;
            restore.omit_history();
            let (after, state) = replay(&restore).await;
            assert_eq!(
                summarize(&stored::decode(&state.table).unwrap()),
                expected,
                "{executor} at {target}"
            );
            assert_eq!(state.feature_level, FeatureLevel::CONSUMERS);
            assert!(
                after < needed && restore.history_after() < needed,
                "{executor} at {target}: {after}"
            );
        }
    }
}

/// A consumer with an attempt timeout, a parked queue, a wait, a postponement, a lease and an update.
fn with_workers() -> StoredConsumers {
    let settings = ConsumerSettings {
        attempt_timeout_milliseconds: Some(5_000),
        ..Default::default()
    };
    let mut consumer = with_settings(&settings, 12, Some(3));
    let wait = StoredRetryWait {
        until: UnixMicros(9),
        blamed: 1,
        expiries: 2,
        cause: stored::QueueWaitCause::DelayedNack,
        postponements: 0,
    };
    let waiting = StoredQueueRow {
        is_parked: false,
        wait: Some(wait),
        ..consumer.rows["a"].clone()
    };
    let worker = WorkerName::parse("worker").unwrap();
    let lease = StoredLease {
        token: "token".into(),
        worker: worker.clone(),
        pull: 1,
        since: UnixMicros(1),
        timeout: Duration::from_secs(30),
        emptied_at: None,
        operations: vec![OperationIndex(3)],
    };
    let postponed = StoredQueueRow {
        wait: Some(StoredRetryWait {
            postponements: 3,
            ..wait
        }),
        ..waiting.clone()
    };
    consumer.rows.insert("c".into(), postponed);
    consumer.rows.insert("b".into(), waiting);
    consumer.leases.insert("b".into(), lease);
    consumer.delay_reduction = Some(stored::PendingDeliveryDelayReduction {
        worker: worker.clone(),
        delay: Duration::ZERO,
    });
    consumer.update = Some(PendingFilterUpdate {
        worker,
        filter: Arc::default(),
    });
    BTreeMap::from([(Arc::from("c"), consumer)])
}

fn without_workers() -> StoredConsumers {
    let mut all = with_workers();
    all.values_mut().for_each(StoredConsumer::forget_workers);
    all
}

#[test]
fn only_progress_waits_after_a_table_with_dormant_queues() {
    use crate::archiver::table_pause::ConsumerTablePause;
    let now = tokio::time::Instant::now();
    let mut all = without_workers();
    assert!(!ConsumerTablePause::after(now, &all).defers(now, &all));
    for row in all.get_mut("c").unwrap().rows.values_mut() {
        row.extent = Some(stored::StoredQueueExtent { span: 0, depth: 1 });
    }
    let mut pause = ConsumerTablePause::after(now, &all);
    all.get_mut("c").unwrap().rows.clear();
    assert!(!pause.is_check_due(now) && pause.defers(now, &all));
    assert!(!pause.defers(now + Duration::from_secs(1), &all));
    let mut reset = all.clone();
    reset.get_mut("c").unwrap().position = OperationIndex(0);
    all.insert("new".into(), all["c"].clone());
    assert!(!pause.defers(now, &reset) && !pause.defers(now, &all));
}

#[test]
fn dormant_queues_span_entries_and_forget_their_waits_too() {
    let mut all = with_workers();
    let rows = &mut all.get_mut("c").unwrap().rows;
    for (number, like) in (0..6_000).zip(["a", "b", "c"].into_iter().cycle()) {
        let extent = Some(stored::StoredQueueExtent { span: 2, depth: 1 });
        rows.insert(
            format!("{number:0200}").into(),
            StoredQueueRow {
                extent,
                ..rows[like].clone()
            },
        );
    }
    assert_eq!(all["c"].to_changes(&"c".into()).count(), 2);
    let mut table = consumers::table(&all);
    table.apply(&table.changes_to_forget_workers().unwrap());
    all.values_mut().for_each(StoredConsumer::forget_workers);
    assert!(stored::decode(&table).unwrap() == all);
}

#[test]
fn first_entry_of_a_new_cluster_forgets_leases_waits_and_updates() {
    let before = ReplicatedState {
        table: consumers::table(&with_workers()),
        ..ReplicatedState::default()
    };
    let recovered = Payload::Recovered {
        parent: ClusterId::new(7).unwrap(),
        configuration: MembershipConfig::default(),
    };
    let mut state = before.clone();
    let undo = state.apply(&before.next_entry(LogIndex(1), Term(1), recovered));
    assert_eq!(state.table, consumers::table(&without_workers()));
    assert_eq!(state.table.changes_to_forget_workers(), None);
    state.revert(undo);
    assert_eq!(state, before);
}

#[tokio::test]
async fn archived_table_has_no_workers_and_is_restored_at_the_level_of_its_settings() {
    let (_, store) = store();
    let mut cluster = cluster(12, 8, "log");
    cluster.table = Some(ExportedConsumerTable {
        index: 12,
        revision: 1,
        consumers: with_workers(),
    });
    archive(&cluster, &store).await;
    let mut expected = without_workers();
    consumers::clear_errors(&mut expected);
    let name = store.contents(CLUSTER).await.unwrap().tables[0];
    assert_eq!(consumers::read(&store, CLUSTER, name).await.unwrap(), expected);
    let (_, state) = replay(&prepare(&store, RestoreTarget::Last).await).await;
    assert_eq!(stored::decode(&state.table).unwrap(), expected);
    assert!(state.feature_level > FeatureLevel::CONSUMERS);
}

#[tokio::test]
async fn restored_consumer_keeps_its_tags_and_has_their_level() {
    let (_, store) = store();
    let mut tagged = consumer(12, None);
    tagged.settings.tags = TagFilter::parse(&["a,b", "c"]).unwrap().map(Arc::new);
    let expected = StoredConsumers::from([("c".into(), tagged)]);
    let mut cluster = cluster(12, 8, "log");
    cluster.table = Some(ExportedConsumerTable {
        index: 12,
        revision: 1,
        consumers: expected.clone(),
    });
    archive(&cluster, &store).await;
    let (_, state) = replay(&prepare(&store, RestoreTarget::Last).await).await;
    assert_eq!(stored::decode(&state.table).unwrap(), expected);
    assert_eq!(state.feature_level, FeatureLevel::TAGS);
}

#[tokio::test]
async fn corrupt_table_is_reported_and_the_one_before_is_used() {
    let (objects, store) = archived("log", [&[("c", 9, None)], &[("c", 20, None)], &[("c", 30, None)]]).await;
    let newest = store.contents(CLUSTER).await.unwrap().tables[2].path(CLUSTER, 0);
    objects.flip(&newest, 5);
    let restore = prepare(&store, RestoreTarget::Last).await;
    assert_eq!(summarize(restore.consumers.as_ref().unwrap()), [("c", 20, None)]);
    for problems in [restore.problems.clone(), verified(&store).await.2] {
        assert!(
            problems.len() == 1 && problems[0].contains(&newest),
            "{problems:?}"
        );
    }
}

#[tokio::test]
async fn retention_spares_what_consumers_need_and_deletes_older_tables() {
    for (parked, first_kept) in [(Some(14), 8), (None, 23)] {
        let (_, store) = archived(
            "log",
            [&[("c", 9, None)], &[("c", 22, parked)], &[("c", 30, parked)]],
        )
        .await;
        retention::apply(&store, CLUSTER, i64::MAX).await.unwrap();
        let contents = store.contents(CLUSTER).await.unwrap();
        assert_eq!((contents.log[0].first, contents.tables.len()), (first_kept, 1));
        let (after, state) = replay(&prepare(&store, RestoreTarget::Last).await).await;
        assert_eq!(
            summarize(&stored::decode(&state.table).unwrap()),
            [("c", 30, parked)]
        );
        assert!(after < parked.unwrap_or(31));
    }
}

/// A table with one consumer: its operation, the hour of its time record, and the consumer's start and position.
type TableHistoryStep = (u64, i64, At, u64);

/// A whole history of 30 operations, all from before hour 1. The archiver looks at the table once an hour.
async fn history(steps: &[TableHistoryStep]) -> ArchiveStore {
    let (_, store) = store();
    let cluster = cluster(30, 1, "log");
    *cluster.keeps_history.lock().unwrap() = Some(true);
    archive(&cluster, &store).await;
    let mut previous = ObservedConsumerTableRevision::default();
    for (revision, &(index, hour, start, position)) in (1..).zip(steps) {
        let consumers = [("c".into(), started(start, position, None))].into();
        previous.time = (hour - 1) * HOUR;
        let sighting = ConsumerTableChangeWindow {
            time: hour * HOUR,
            previous,
        };
        consumers::write(
            &store,
            CLUSTER,
            ExportedConsumerTable {
                index,
                revision,
                consumers,
            },
            sighting,
        )
        .await
        .unwrap();
        previous.revision = revision;
        previous.index = index;
    }
    store
}

/// Leaves the archive as version 0.3.0 writes it.
async fn delete_time_records(store: &ArchiveStore) {
    for (table, sighting) in store.contents(CLUSTER).await.unwrap().time_records {
        store.delete(&sighting.path(CLUSTER, table)).await.unwrap();
    }
}

async fn position_at(store: &ArchiveStore, target: RestoreTarget) -> u64 {
    prepare(store, target).await.consumers.unwrap()["c"].position.0
}

#[tokio::test]
async fn changes_after_the_target_skip_nothing_with_or_without_sightings() {
    let hour_5 = RestoreTarget::Time(5 * HOUR * 1000);
    let operation_20 = RestoreTarget::Index(20);
    let created = (10, 1, FIRST, 7);
    let worked = (30, 2, FIRST, 25);
    let time_of_8 = At::TimeMicros(1_000_008);
    let cases: [(&str, &[TableHistoryStep], RestoreTarget, [u64; 2]); 10] = [
        ("only a later table", &[(30, 9, NEW, 30)], operation_20, [0, 0]),
        (
            "a later reset",
            &[created, (30, 9, NEW, 30)],
            operation_20,
            [7, 7],
        ),
        (
            "a reset right after the operation",
            &[created, (20, 9, NEW, 20)],
            operation_20,
            [7, 7],
        ),
        (
            "a reset to an index at any time",
            &[created, (30, 9, At::Index(3), 30)],
            operation_20,
            [2, 2],
        ),
        (
            "a reset to a time",
            &[(10, 1, FIRST, 10), (30, 9, time_of_8, 30)],
            operation_20,
            [7, 7],
        ),
        (
            "a reset after the time",
            &[created, worked, (30, 9, NEW, 30)],
            hour_5,
            [25, 7],
        ),
        (
            "a reset before the time",
            &[created, (30, 2, NEW, 30)],
            hour_5,
            [30, 7],
        ),
        (
            "a replay after the time",
            &[created, worked, (30, 9, FIRST, 2)],
            hour_5,
            [25, 0],
        ),
        (
            "a replay around the time",
            &[created, worked, (30, 6, FIRST, 2)],
            hour_5,
            [0, 0],
        ),
        (
            "a reset before the end",
            &[created, (30, 9, NEW, 30)],
            RestoreTarget::Last,
            [30, 30],
        ),
    ];
    for (case, steps, target, [with_sightings, without]) in cases {
        let store = history(steps).await;
        assert_eq!(position_at(&store, target).await, with_sightings, "{case}");
        delete_time_records(&store).await;
        assert_eq!(
            position_at(&store, target).await,
            without,
            "{case}, without sightings"
        );
    }
}

#[tokio::test]
async fn a_whole_history_keeps_a_table_of_each_day_and_all_within_the_retention_period() {
    let store = history(&[
        (6, 1, FIRST, 6),
        (8, 2, FIRST, 8),
        (16, 25, FIRST, 16),
        (18, 26, FIRST, 18),
        (30, 27, FIRST, 25),
        (30, 40, NEW, 30),
    ])
    .await;
    retention::apply(&store, CLUSTER, 30 * HOUR).await.unwrap();
    let contents = store.contents(CLUSTER).await.unwrap();
    let revisions: Vec<_> = contents.tables.iter().map(|table| table.revision).collect();
    assert_eq!(revisions, [1, 3, 5, 6]);
    assert!(contents.time_records.keys().eq(&contents.tables));
    assert_eq!(
        position_at(&store, RestoreTarget::Time(35 * HOUR * 1000)).await,
        25
    );
    assert_eq!(position_at(&store, RestoreTarget::Index(20)).await, 16);
    assert!(
        prepare(&store, RestoreTarget::Index(20))
            .await
            .consumer_caveats
            .lacks_tables
    );
}

#[tokio::test]
async fn a_filter_that_has_changed_around_the_target_is_reported() {
    let store = history(&[(10, 1, FIRST, 7)]).await;
    let settings = ConsumerSettings {
        start: Some(ConsumerStart { at: Some(FIRST) }),
        filter: Some(ConsumerFilter {
            prefixes: vec!["payments/".into()],
            ..Default::default()
        }),
        ..Default::default()
    };
    let table = ExportedConsumerTable {
        index: 30,
        revision: 2,
        consumers: [("c".into(), with_settings(&settings, 30, None))].into(),
    };
    let sighting = ConsumerTableChangeWindow {
        time: 2 * HOUR,
        previous: ObservedConsumerTableRevision::default(),
    };
    consumers::write(&store, CLUSTER, table, sighting).await.unwrap();
    assert!(
        prepare(&store, RestoreTarget::Index(20))
            .await
            .consumer_caveats
            .other_filters
            .contains("c")
    );
    assert!(
        prepare(&store, RestoreTarget::Last)
            .await
            .consumer_caveats
            .other_filters
            .is_empty()
    );
}
