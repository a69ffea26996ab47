//! Compares loads with the operations themselves.

use std::sync::Arc;
use std::time::Duration;

use prost::Message as _;
use raftlog_model::ids::OperationIndex;
use raftlog_proto::v1::{LoggedOperation, ReadResponse};
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;

use super::filter;
use super::lifetimes::{SubjectIndexFixture, run_process};
use crate::committed::LogReadError;
use crate::reader::SubjectReadLimit::{self, All, First, Last};
use crate::reader::{
    ExpiredReadPolicy, LogHashVisibility, OperationReader, ReadLane, SubjectReadOutcome, SubjectReadRequest,
    to_logged_operation,
};

const LAST: u64 = 600;
/// The operations of the subject `a`. The subject `b` has the operation 7, and `long` all others.
const OF_A: [u64; 5] = [1, 2, 70, 300, 599];

fn with_log(test: impl AsyncFnOnce(&SubjectIndexFixture, &OperationReader)) {
    let directory = tempfile::tempdir().unwrap();
    run_process(directory.path(), &Arc::default(), async |process| {
        let subject = |index| match index {
            7 => "b",
            _ if OF_A.contains(&index) => "a",
            _ => "long",
        };
        let subjects: Vec<_> = (1..=LAST).map(|index| subject(index).to_owned()).collect();
        process.commit(&subjects, &mut ChaCha8Rng::seed_from_u64(1));
        // A lookup of an unused subject succeeds only once the index has no gap.
        while process
            .index
            .look_up(&[("unused", OperationIndex(0))], OperationIndex(LAST))
            .await
            .is_err()
        {}
        test(process, &process.reader()).await;
    });
}

fn load(subjects: &[&str], from: u64, to: u64, extent: SubjectReadLimit) -> SubjectReadRequest {
    SubjectReadRequest {
        filter: filter(subjects, &[]).unwrap().unwrap(),
        from: OperationIndex(from),
        to: OperationIndex(to),
        extent,
        expired: ExpiredReadPolicy::REJECT,
    }
}

async fn outcome(
    reader: &OperationReader,
    load: SubjectReadRequest,
    hashes: LogHashVisibility,
) -> Result<SubjectReadOutcome, LogReadError> {
    reader
        .load(&[load], hashes, ReadLane::CatchUp)
        .await
        .outcomes
        .remove(0)
}

fn decoded(outcome: Result<SubjectReadOutcome, LogReadError>) -> (Vec<LoggedOperation>, u64) {
    let Ok(SubjectReadOutcome::Loaded {
        operations,
        searched_through,
        ..
    }) = outcome
    else {
        panic!("{outcome:?}");
    };
    (
        ReadResponse::decode(operations).unwrap().operations,
        searched_through.0,
    )
}

async fn operation_of_b(reader: &OperationReader, hashes: LogHashVisibility) -> LoggedOperation {
    decoded(outcome(reader, load(&["b"], 1, LAST, All), hashes).await)
        .0
        .remove(0)
}

#[test]
fn a_load_returns_the_same_operations_from_the_log_and_from_the_cache() {
    with_log(async |process, reader| {
        for (load, indexes, through) in [
            (load(&["a"], 2, 300, All), &[2, 70, 300][..], 300),
            (load(&["a"], 1, LAST, All), &OF_A, LAST),
            (load(&["b", "a"], 1, LAST, First(4)), &[1, 2, 7, 70], 70),
            (load(&["a"], 1, LAST, First(u64::MAX)), &OF_A, LAST),
            (load(&["long"], 1, LAST, Last(2)), &[598, 600], LAST),
            (load(&["a"], LAST + 1, LAST, Last(1)), &[], LAST),
            (load(&["unused"], 1, LAST, All), &[], LAST),
        ] {
            let mut expected = process.log.lock().unwrap().operations.clone();
            expected.retain(|operation| indexes.contains(&operation.index.0));
            let expected = (expected.into_iter().map(to_logged_operation).collect(), through);
            assert_eq!(
                decoded(outcome(reader, load.clone(), LogHashVisibility::Shown).await),
                expected
            );
            let reads = process.log.lock().unwrap().reads;
            assert_eq!(
                decoded(outcome(reader, load, LogHashVisibility::Shown).await),
                expected
            );
            assert_eq!(process.log.lock().unwrap().reads, reads);
        }
    });
}

#[test]
fn cached_hashes_reach_only_the_clients_that_may_see_them() {
    with_log(async |_, reader| {
        for hashes in [
            LogHashVisibility::Hidden,
            LogHashVisibility::Shown,
            LogHashVisibility::Hidden,
        ] {
            let operation = operation_of_b(reader, hashes).await;
            assert_eq!(operation.running_hash == 0, hashes == LogHashVisibility::Hidden);
            assert_eq!(
                operation.attributes_hash == 0,
                hashes == LogHashVisibility::Hidden
            );
        }
    });
}

#[test]
fn the_cache_returns_no_erased_data() {
    with_log(async |process, reader| {
        assert!(!operation_of_b(reader, LogHashVisibility::Shown).await.erased);
        process.log.lock().unwrap().operations[6].erase();
        process.log.lock().unwrap().last_erasure = OperationIndex(LAST);
        assert!(operation_of_b(reader, LogHashVisibility::Shown).await.erased);
    });
}

#[test]
fn nothing_is_cached_during_an_audit() {
    with_log(async |process, reader| {
        process.log.lock().unwrap().is_auditing = true;
        assert!(!operation_of_b(reader, LogHashVisibility::Shown).await.erased);
        process.log.lock().unwrap().operations[6].erase();
        process.log.lock().unwrap().is_auditing = false;
        assert!(operation_of_b(reader, LogHashVisibility::Shown).await.erased);
    });
}

#[test]
fn dropped_operations_fail_the_loads_that_need_them_although_they_are_cached() {
    with_log(async |process, reader| {
        let of_a =
            async |extent| outcome(reader, load(&["a"], 1, LAST, extent), LogHashVisibility::Shown).await;
        assert_eq!(decoded(of_a(All).await).0.len(), OF_A.len());
        process.drop_through(2);
        for extent in [All, First(1), Last(4)] {
            assert!(
                matches!(of_a(extent).await, Err(LogReadError::Dropped { .. })),
                "{extent:?}"
            );
        }
        assert_eq!(decoded(of_a(Last(3)).await).0.len(), 3);
    });
}

#[test]
fn long_and_large_loads_are_left_to_streams_and_a_call_stays_within_its_share() {
    with_log(async |process, reader| {
        process.log.lock().unwrap().operations[69].data = vec![0; 1 << 20].into();
        process.log.lock().unwrap().operations[6].data = vec![0; 220 << 10].into();
        let loads = ["long", "a", "b", "b", "b", "b", "b", "b"].map(|subject| load(&[subject], 1, LAST, All));
        let loaded = reader
            .load(&loads, LogHashVisibility::Shown, ReadLane::CatchUp)
            .await;
        let is_loaded = |outcome: Result<SubjectReadOutcome, LogReadError>| {
            outcome.unwrap() != SubjectReadOutcome::NeedsStream
        };
        let are_loaded: Vec<_> = loaded.outcomes.into_iter().map(is_loaded).collect();
        assert_eq!(are_loaded[..2], [false, false]);
        assert_eq!(are_loaded.iter().filter(|is_loaded| **is_loaded).count(), 4);
        assert_eq!(loaded.share.bytes() >> 10, 4 * 220);
    });
}

#[test]
fn a_hanging_fetch_does_not_keep_a_cached_load_from_returning() {
    with_log(async |process, reader| {
        let of_b = operation_of_b(reader, LogHashVisibility::Shown).await;
        process.log.lock().unwrap().delay = Duration::from_hours(1);
        let loads = ["a", "b"].map(|subject| load(&[subject], 1, LAST, All));
        let mut loaded = reader
            .load(&loads, LogHashVisibility::Shown, ReadLane::CatchUp)
            .await;
        assert_eq!(decoded(loaded.outcomes.remove(1)).0, [of_b]);
        assert_eq!(
            loaded.outcomes.remove(0).unwrap(),
            SubjectReadOutcome::NeedsStream
        );
    });
}
