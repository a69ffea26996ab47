//! Tags in segments, in restores, and in erasures.

use raftlog_model::attributes::{EncodedSubjectAndHeaders, TagFilter, TagSet};
use raftlog_proto::v1::{ErasurePredecessor, LoggedOperation};
use raftlog_replicate_log::erasure::ErasureSelection;

use super::attributes::{prepare, replay};
use super::expiry::{history, outline};
use super::rules::{archive_on, stored_tombstones};
use super::*;
use crate::erasures::{self, ArchiveErasureProgress, progress_of_predecessor};
use crate::restore::RestoreErasureSelection;

/// Operation 1 has no tags. The archive has no record of the level that the others need.
fn tagged_cluster() -> MockArchiveSource {
    let mut cluster = MockArchiveSource::keeping_history("p");
    for (subject, tags) in [("a", "t,u"), ("b", "t"), ("a", "u"), ("c", "u")] {
        let tags = TagSet::parse(tags).unwrap();
        let envelope = EncodedSubjectAndHeaders::tagged(subject, tags.tags(), []).unwrap();
        cluster.append_record((envelope, "x".into()));
    }
    cluster
}

fn by_tags(tags: &[&str], subjects: &[&str]) -> ErasureSelection {
    ErasureSelection {
        subjects: subjects.iter().map(ToString::to_string).collect(),
        tags: TagFilter::parse(tags).unwrap(),
        from: 1,
        through: 5,
        ..ErasureSelection::default()
    }
}

#[tokio::test]
async fn tags_reach_a_restore_and_raise_its_level_where_they_begin() {
    let (memory, store) = store();
    let cluster = tagged_cluster();
    let logged = LoggedOperation::from(cluster.log[1].clone());
    assert_eq!(logged.tags, ["t", "u"]);
    assert_eq!(ArchivedOperation::from_logged(logged, 0).unwrap(), cluster.log[1]);

    archive(&cluster, &store).await;
    let name = store.contents(CLUSTER).await.unwrap().log[0].name.path(CLUSTER);
    assert_eq!(
        memory.objects()[&name][8],
        12,
        "a binary without tags does not know this version"
    );
    for (target, level) in [(1, FeatureLevel::EXPIRY), (2, FeatureLevel::TAGS)] {
        let (_, state) = replay(&prepare(&store, RestoreTarget::Index(target)).await).await;
        assert!(state.feature_level <= level);
        assert_eq!(state.feature_level == FeatureLevel::TAGS, target == 2);
    }
    let restored = history(&prepare(&store, RestoreTarget::Last).await).await;
    assert_eq!(restored[1].tags().to_vec(), ["t", "u"]);
}

#[tokio::test]
async fn erasure_by_tags_reaches_the_objects_and_leaves_the_tags() {
    let (_, store) = store();
    let mut cluster = tagged_cluster();
    archive_on(0, &cluster, &store).await.unwrap();
    cluster.append_record(by_tags(&["t"], &[]).encode());
    for day in [0, 7] {
        archive_on(day, &cluster, &store).await.unwrap();
    }
    assert_eq!(stored_tombstones(&store).await, [2, 3]);
    let restored = history(&prepare(&store, RestoreTarget::Last).await).await;
    assert_eq!(outline(&restored), "p--ac$");
    assert_eq!(restored[1].tags().to_vec(), ["t", "u"]);
}

#[tokio::test]
async fn erasing_restore_selects_by_tags_and_keeps_them() {
    let (_, store) = store();
    archive(&tagged_cluster(), &store).await;
    let erased = async |tags: &[&str], subjects: &[&str]| {
        let ErasureSelection { subjects, tags, .. } = by_tags(tags, subjects);
        let mut restore = prepare(&store, RestoreTarget::Last).await;
        let erasure = RestoreErasureSelection {
            subjects,
            tags,
            ..RestoreErasureSelection::default()
        };
        restore.erase(erasure).await.ok()?;
        let restored = history(&restore).await;
        assert_eq!(restored[1].tags().to_vec(), ["t", "u"]);
        let erased = restored.iter().filter(|it| it.data == "erased");
        Some(erased.map(|it| it.index.0).collect::<Vec<_>>())
    };
    assert_eq!(erased(&["t"], &[]).await, Some(vec![2, 3]));
    assert_eq!(erased(&["t"], &["a"]).await, Some(vec![2]));
    assert_eq!(erased(&["t", "typo"], &[]).await, None);
}

#[tokio::test]
async fn only_a_repeat_with_as_few_tags_makes_up_for_a_forgotten_erasure() {
    use ArchiveErasureProgress::{Applied, Forgotten};
    let predecessor = ErasurePredecessor {
        cluster_id: CLUSTER,
        index: 5,
        ..ErasurePredecessor::default()
    };
    for (forgotten, repeat, expected) in [
        (by_tags(&["t,u"], &["a"]), by_tags(&["t"], &[]), Applied),
        (by_tags(&["t"], &["a"]), by_tags(&[], &["a"]), Applied),
        (by_tags(&["t"], &[]), by_tags(&["t"], &[]), Applied),
        (by_tags(&["t"], &[]), by_tags(&["t"], &["a"]), Forgotten(6)),
        (by_tags(&["t", "u"], &[]), by_tags(&["t"], &[]), Forgotten(6)),
        (by_tags(&[], &["a"]), by_tags(&["t"], &[]), Forgotten(6)),
        (by_tags(&[], &["a"]), by_tags(&["t"], &["a"]), Forgotten(6)),
    ] {
        let (_, store) = store();
        erasures::write(&store, CLUSTER, 6, &forgotten, 0).await.unwrap();
        erasures::note_applied(&store, CLUSTER, 6).await.unwrap();
        erasures::write(&store, CLUSTER + 1, 9, &repeat, 0).await.unwrap();
        let found = progress_of_predecessor(&store, CLUSTER + 1, predecessor, 9).await;
        assert_eq!(found, Ok(expected), "{forgotten:?}, {repeat:?}");
    }
}
