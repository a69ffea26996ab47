//! Operations that replicators have dropped.

use super::{corruption::offered, faults::run, *};

/// The replicators hold the operations from 25 to 30, and say so.
fn compacted() -> MockArchiveSource {
    MockArchiveSource {
        dropped: Some(24),
        ..MockArchiveSource::new(30, 25, "log")
    }
}

#[tokio::test(start_paused = true)]
async fn gap_waits_for_a_silent_replicator_but_not_for_ever() {
    let (_, store) = store();
    archive(&MockArchiveSource::new(10, 1, "log"), &store).await;
    let before = store.contents(CLUSTER).await.unwrap();
    let cluster = MockArchiveSource {
        has_unreachable_replicator: true,
        ..compacted()
    };
    let why = failure(&cluster, &store).await;
    assert!(
        why.contains("operation 11") && why.contains("--replicators"),
        "{why}"
    );
    assert_eq!(store.contents(CLUSTER).await.unwrap(), before);

    let start = Instant::now();
    let wall = || i64::try_from(start.elapsed().as_millis()).unwrap();
    let events = run(&cluster, &store, settings(false), wall).await;
    assert!(events.contains(&ArchiverEvent::Missed(11, 24)), "{events:?}");
    let written = head_at(&store, 11).await.times.latest;
    assert!((300_000..360_000).contains(&written), "after {written} ms");
}

#[tokio::test]
async fn gap_ends_before_the_operations_that_replicators_hold() {
    let (_, store) = store();
    archive(&MockArchiveSource::new(10, 1, "log"), &store).await;
    let events = archive(&compacted(), &store).await;
    assert!(events.contains(&ArchiverEvent::Missed(11, 24)), "{events:?}");
    assert_eq!(verified(&store).await, (16, 2, Vec::new()));
    assert_eq!(offered(&store).await, (vec![(1, 10), (30, 30)], String::new()));
}

#[tokio::test]
async fn archiver_that_is_overtaken_after_a_gap_continues_after_a_snapshot() {
    let (_, store) = store();
    let cluster = MockArchiveSource {
        first: 28,
        ..compacted()
    };
    let events = archive(&cluster, &store).await;
    assert!(events.contains(&ArchiverEvent::Missed(25, 30)), "{events:?}");
    assert_eq!(verified(&store).await, (0, 1, Vec::new()));
    assert_eq!(offered(&store).await.0, [(30, 30)]);
}
