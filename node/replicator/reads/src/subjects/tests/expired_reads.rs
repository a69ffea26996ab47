//! Compares reads under expiry with the operations themselves.

use std::sync::Arc;

use prost::Message as _;
use raftlog_model::ids::OperationIndex;
use raftlog_proto::v1::ReadResponse;
use raftlog_replicate_log::expiry::ExpiryCutoffs;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use tokio::task::yield_now;

use super::filter;
use super::lifetimes::{SubjectIndexFixture, run_process};
use crate::committed::LogReadError;
use crate::reader::{
    ExpiredReadGuard, ExpiredReadPolicy, OperationReader, ReadCursor, ReadCursorOutcome, ReadLane,
    ReportedExpiry,
};

const LAST: u64 = 600;

fn subject(index: u64) -> &'static str {
    match index % 100 {
        0..20 => "orders/1",
        20..90 => "jobs/1",
        _ => "metrics/1",
    }
}

fn with_log(test: impl AsyncFnOnce(&SubjectIndexFixture, &Arc<OperationReader>)) {
    let directory = tempfile::tempdir().unwrap();
    run_process(directory.path(), &Arc::default(), async |process| {
        let subjects: Vec<_> = (1..=LAST).map(|index| subject(index).to_owned()).collect();
        process.commit(&subjects, &mut ChaCha8Rng::seed_from_u64(1));
        process.settled().await;
        test(process, &process.reader()).await;
    });
}

/// Sets the cutoffs. The pass has only reached operation 250.
fn expire(process: &SubjectIndexFixture, jobs: u64, metrics: u64) {
    let cutoffs = ExpiryCutoffs::from_iter([
        ("jobs/", OperationIndex(jobs)),
        ("metrics/", OperationIndex(metrics)),
    ]);
    let mut log = process.log.lock().unwrap();
    for operation in &mut log.operations[..250] {
        if cutoffs.has_expired(operation.index, operation.subject()) {
            operation.expire();
        }
    }
    log.cutoffs.send_replace(Arc::new(cutoffs));
}

async fn watch(
    reader: &Arc<OperationReader>,
    prefixes: &[&str],
    from: u64,
    policy: ExpiredReadPolicy,
) -> ReadCursor {
    let filter = filter(&[], prefixes).unwrap();
    let guard = ExpiredReadGuard::new(policy, filter.clone(), OperationIndex(from), reader.cutoffs());
    reader
        .read(OperationIndex(from), filter)
        .guarded(guard)
        .await
        .unwrap()
}

/// The indexes up to the end of the read or of the log.
async fn drain(cursor: &mut ReadCursor) -> Result<Vec<u64>, LogReadError> {
    let mut bytes = Vec::new();
    while !cursor.is_done() {
        match cursor.step().await? {
            ReadCursorOutcome::Found(batch) => batch.for_each_slice(|slice| bytes.extend_from_slice(slice)),
            ReadCursorOutcome::NoMatch => {}
            ReadCursorOutcome::Idle => break,
        }
    }
    let operations = ReadResponse::decode(&bytes[..]).unwrap().operations;
    Ok(operations.iter().map(|it| it.index).collect())
}

#[test]
fn read_returns_all_that_is_kept_and_misses_nothing_silently() {
    with_log(async |process, reader| {
        expire(process, 350, 495);
        let is_kept = |index: &u64| {
            !reader
                .cutoffs()
                .has_expired(OperationIndex(*index), subject(*index))
        };
        let random = &mut ChaCha8Rng::seed_from_u64(1);
        for _ in 0..1_000 {
            let prefixes = [
                &[][..],
                &["orders/"],
                &["jobs/"],
                &["j", "o"],
                &["jobs/1", "metrics/"],
            ][random.random_range(0..5)];
            let policy = [
                ExpiredReadPolicy::REJECT,
                ExpiredReadPolicy::SkipThrough(OperationIndex(350)),
                ExpiredReadPolicy::SkipInitial,
                ExpiredReadPolicy::SkipAll,
            ][random.random_range(0..4)];
            let from = random.random_range(1..=LAST);
            let to = LAST.min(from + [0, 15, 150, LAST][random.random_range(0..4)]);
            let limit = [1, 30, usize::MAX][random.random_range(0..3)];
            let case = format!("{prefixes:?} {policy:?} {from}..={to} {limit}");

            let filter = filter(&[], prefixes).unwrap();
            let matches = (from..=to).filter(|index| {
                filter
                    .as_ref()
                    .is_none_or(|it| it.matches_subject(subject(*index).as_bytes()))
            });
            let (mut kept, expired): (Vec<_>, Vec<_>) = matches.partition(is_kept);
            let guard = ExpiredReadGuard::new(policy, filter.clone(), OperationIndex(from), reader.cutoffs());
            let cursor = reader
                .read(OperationIndex(from), filter)
                .until(OperationIndex(to), Some(limit as u64));
            let Ok(mut cursor) = cursor.guarded(guard).await else {
                let ExpiredReadPolicy::SkipThrough(allowed) = policy else {
                    panic!("{case}")
                };
                let has_hole = (from.max(allowed.0 + 1)..=to).any(|index| !is_kept(&index));
                assert!(has_hole && prefixes != ["orders/"], "{case}");
                continue;
            };
            kept.truncate(limit);
            assert_eq!(drain(&mut cursor).await.unwrap(), kept, "{case}");
            assert!(cursor.next().0 <= to + 1, "{case}");
            let passed = expired.into_iter().rfind(|index| *index < cursor.next().0);
            assert!(passed <= Some(cursor.expired_through().0), "{case}");
            if let ExpiredReadPolicy::SkipThrough(allowed) = policy {
                assert!(cursor.expired_through() <= allowed, "{case}");
            }
        }
    });
}

/// Continues a read up to operation 499.
async fn next_page(
    reader: &Arc<OperationReader>,
    prefixes: &[&str],
    from: u64,
    earlier: ReportedExpiry,
) -> Result<ReadCursor, LogReadError> {
    let filter = filter(&[], prefixes).unwrap();
    let policy = ExpiredReadPolicy::SkipReported(earlier);
    let guard = ExpiredReadGuard::new(policy, filter.clone(), OperationIndex(from), reader.cutoffs());
    let cursor = reader.read(OperationIndex(from), filter);
    cursor.until(OperationIndex(499), None).guarded(guard).await
}

#[test]
fn next_page_fails_if_a_lower_cutoff_has_overtaken_it() {
    for (prefixes, has_checksum) in [
        (&["jobs/", "metrics/", "orders/"][..], true),
        (&["jobs/", "metrics/"], true),
        (&["jobs/", "metrics/"], false),
    ] {
        with_log(async |process, reader| {
            expire(process, 150, 495);
            let first = watch(reader, prefixes, 1, ExpiredReadPolicy::SkipInitial).await;
            let mut earlier = first.reported_expiry();
            assert_eq!(earlier.through.0, 495);
            if has_checksum {
                next_page(reader, prefixes, 110, earlier).await.unwrap();
            } else {
                earlier.checksum = 0;
            }
            for jobs in [150, 159] {
                expire(process, jobs, 495);
                let mut page = next_page(reader, prefixes, 160, earlier).await.unwrap();
                assert_eq!(drain(&mut page).await.unwrap()[0], 160);
                next_page(reader, prefixes, 170, page.reported_expiry())
                    .await
                    .unwrap();
            }
            for jobs in [160, 489, 520] {
                expire(process, jobs, 495);
                let page = next_page(reader, prefixes, 160, earlier).await;
                assert!(
                    matches!(page, Err(LogReadError::Expired { .. })),
                    "{prefixes:?} {jobs}"
                );
            }
        });
    }
}

#[test]
fn last_counts_only_kept_operations() {
    with_log(async |process, reader| {
        expire(process, 589, 599);
        for (count, expected) in [(1, 1), (2, 2), (21, 21), (50, 50), (119, 119), (u64::MAX, 120)] {
            let start =
                reader.start_of_last_kept(OperationIndex(1), OperationIndex(LAST), count, ReadLane::CatchUp);
            let mut cursor = reader.read(start.await.unwrap(), None);
            assert_eq!(drain(&mut cursor).await.unwrap().len(), expected);
        }
    });
}

#[test]
fn cutoff_that_overtakes_a_watch_ends_it_although_the_tail_has_the_operation() {
    for prefixes in [&[][..], &["jobs/"]] {
        with_log(async |process, reader| {
            let mut quick = watch(reader, prefixes, 1, ExpiredReadPolicy::REJECT).await;
            let mut slow = watch(reader, prefixes, 1, ExpiredReadPolicy::SkipInitial).await;
            let mut skipping = watch(reader, prefixes, 1, ExpiredReadPolicy::SkipAll).await;
            let mut quiet = watch(reader, &["jobs/other"], 1, ExpiredReadPolicy::REJECT).await;
            for cursor in [&mut quick, &mut slow, &mut skipping, &mut quiet] {
                drain(cursor).await.unwrap();
            }
            process.commit(
                &["jobs/1".to_owned(), "jobs/2".to_owned()],
                &mut ChaCha8Rng::seed_from_u64(2),
            );
            process.settled().await;
            assert_eq!(drain(&mut quick).await.unwrap(), [LAST + 1, LAST + 2]);

            expire(process, LAST + 1, 0);
            assert!(matches!(
                drain(&mut slow).await,
                Err(LogReadError::Expired { .. })
            ));
            assert_eq!(drain(&mut skipping).await.unwrap(), [LAST + 2]);
            assert_eq!(skipping.expired_through().0, LAST + 1);
            assert!(drain(&mut quick).await.is_ok() && drain(&mut quiet).await.is_ok());
        });
    }
}

/// A member that learns a cutoff ahead of its backlog limits it to its commit index, where the operation may be kept.
#[test]
fn running_watch_gets_nothing_expired_from_a_backlog() {
    for prefixes in [&[][..], &["jobs/", "orders/"]] {
        with_log(async |process, reader| {
            let mut strict = watch(reader, prefixes, 1, ExpiredReadPolicy::REJECT).await;
            let mut skipping = watch(reader, prefixes, 1, ExpiredReadPolicy::SkipAll).await;
            let mut orders = watch(reader, &["orders/"], 1, ExpiredReadPolicy::REJECT).await;
            for cursor in [&mut strict, &mut skipping, &mut orders] {
                drain(cursor).await.unwrap();
            }
            for commit in [LAST + 2, LAST + 4] {
                expire(process, commit, 0);
                let subjects = ["jobs/1", "orders/1"].map(str::to_owned);
                process.commit(&subjects, &mut ChaCha8Rng::seed_from_u64(commit));
                process.settled().await;
                assert_eq!(drain(&mut skipping).await.unwrap(), [commit]);
                assert_eq!(drain(&mut orders).await.unwrap(), [commit]);
            }
            assert!(matches!(
                drain(&mut strict).await,
                Err(LogReadError::Expired { .. })
            ));
        });
    }
}

#[test]
fn read_from_the_beginning_starts_again_if_it_has_sent_nothing() {
    with_log(async |process, reader| {
        let mut cursor = watch(reader, &["jobs/"], 1, ExpiredReadPolicy::SkipInitial).await;
        let reads = || process.log.lock().unwrap().reads;
        let before = reads();
        let (indexes, ()) = tokio::join!(drain(&mut cursor), async {
            while reads() == before {
                yield_now().await;
            }
            expire(process, 587, 0);
        });
        assert_eq!(indexes.unwrap(), [588, 589]);
        assert_eq!(cursor.expired_through().0, 587);
    });
}
