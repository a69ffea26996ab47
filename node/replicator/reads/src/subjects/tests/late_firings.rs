//! The search for the operations that the schedules of an erasure have fired after its range.

use std::sync::{Arc, Mutex};

use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::erasure::ErasureSelection;
use raftlog_replicate_log::expiry::ExpiryCutoffs;
use raftlog_replicate_log::history_requests::LateFiringsRequest;
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;

use super::append;
use super::lifetimes::{MockLogState, run_process};

#[test]
fn erasure_by_time_passes_an_expired_setting_and_ends_at_a_spared_one() {
    let random = &mut ChaCha8Rng::seed_from_u64(1);
    let mut log = MockLogState::default();
    for setting in 1..=3 {
        append(&mut log.operations, &format!("$schedule/a#{setting}"), random);
    }
    for setting in 1..=3 {
        append(&mut log.operations, &format!("$schedule/a#{setting}"), random);
        log.operations.last_mut().unwrap().data = format!("{{\"fired\":{setting}}}").into();
        append(&mut log.operations, "a", random);
    }
    append(&mut log.operations, "$erase", random);
    // The first setting has expired, the second is erased, and the third is spared.
    let cutoffs = ExpiryCutoffs::from_iter([("$schedule/a", OperationIndex(1))]);
    log.cutoffs.send_replace(Arc::new(cutoffs));
    log.operations[1].erase();
    let erasure = ErasureSelection {
        subjects: ["a".to_owned()].into(),
        from: 1,
        through: 3,
        before: Some(1_800_000_000_002_500),
        ..ErasureSelection::default()
    };
    let request = LateFiringsRequest {
        from: OperationIndex(4),
        to: OperationIndex(10),
        erasure: OperationIndex(10),
    };
    let directory = tempfile::tempdir().unwrap();
    run_process(directory.path(), &Arc::new(Mutex::new(log)), async |process| {
        let reader = process.reader();
        let found = Box::pin(reader.late_firings(&erasure, request)).await.unwrap();
        assert_eq!(found.fired, [7]);
    });
}
