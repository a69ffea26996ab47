//! Objects that exist but cannot be read, as in cold storage.

use super::{
    corruption::offered,
    faults::{HOUR, run, target, three_hours},
    *,
};
use crate::retention;

#[tokio::test]
async fn cold_object_is_named_and_prevents_only_the_restores_that_need_it() {
    let (objects, store) = three_hours().await;
    let name = names::log(CLUSTER, 1);
    objects.cold.lock().unwrap().insert(name.clone());
    let expected = (vec![(10, 30)], format!("{name} is in cold storage"));
    assert_eq!(offered(&store).await, expected);
    assert_eq!(target(&store, RestoreTarget::Last).await, Ok(30));
    let why = target(&store, RestoreTarget::Index(5)).await.unwrap_err();
    assert!(why.contains(&name) && why.contains("--at 10"), "{why}");
    let verified = verify::verify(&store, CLUSTER, &mut |_| {}).await.unwrap();
    assert_eq!((verified.operations, verified.unavailable), (20, 1));
    run(
        &MockArchiveSource::new(40, 1, "log"),
        &store,
        settings(true),
        || 4 * HOUR,
    )
    .await;
}

#[tokio::test]
async fn retention_deletes_cold_objects_and_reports_a_cold_base() {
    let (objects, store) = three_hours().await;
    let oldest = names::manifest(CLUSTER, store.contents(CLUSTER).await.unwrap().snapshots[0]);
    objects.cold.lock().unwrap().insert(oldest.clone());
    let rejected = retention::apply(&store, CLUSTER, HOUR).await.unwrap_err();
    assert!(rejected.to_string().contains(&oldest), "{rejected}");
    assert_eq!(retention::apply(&store, CLUSTER, 2 * HOUR).await, Ok(3));
}

#[tokio::test]
async fn snapshot_whose_data_is_cold_is_not_offered() {
    let (objects, store) = three_hours().await;
    let oldest = store.contents(CLUSTER).await.unwrap().snapshots[0];
    let name = names::data(CLUSTER, oldest, 0);
    objects.cold.lock().unwrap().insert(name.clone());
    assert_eq!(offered(&store).await.1, format!("{name} is in cold storage"));
}
