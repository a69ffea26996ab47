//! A node of another version, and what the replicator knows of the cluster's feature level.

use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::CopiedOperations;
use raftlog_replicate_log::expiry::ExpiryCutoffs;
use raftlog_replicate_log::version::VersionMismatch;

use super::rig::{ReplicatorFixture, log};
use crate::core::{
    ReplicatorCoreEffect, ReplicatorCoreEvent, ReplicatorNotice, ReplicatorStartAction, ToReplicator,
};

fn mismatch(node: &str) -> VersionMismatch {
    VersionMismatch::check_node("0.6.0", Some(node.as_bytes())).unwrap_err()
}

/// Lets a node of this version call. Returns whether that is logged.
fn call(fixture: &mut ReplicatorFixture, node: &str) -> bool {
    fixture.take_other_effects();
    fixture.handle(ReplicatorCoreEvent::NodeOfOtherVersion(mismatch(node)));
    let effects = fixture.take_other_effects();
    effects.iter().any(|effect| {
        matches!(
            effect,
            ReplicatorCoreEffect::Notice(ReplicatorNotice::Rejected(_))
        )
    })
}

#[test]
fn other_version_is_logged_once_and_shown_until_a_node_is_admitted() {
    let (mut fixture, stream) = ReplicatorFixture::holding(&log(&[1, 1]));
    fixture.handle(ReplicatorCoreEvent::NodeClosed { stream });
    let position = fixture.core.position();
    let logged = ["0.6.1", "0.6.1", "0.6.2"].map(|node| call(&mut fixture, node));
    assert_eq!(logged, [true, false, true]);
    let readiness = fixture.core.readiness();
    assert_eq!(
        (readiness.ready, readiness.reason),
        (false, mismatch("0.6.2").to_string())
    );
    assert_eq!(fixture.core.position(), position);

    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(3)), 2);
    assert!(fixture.core.readiness().ready);
    let logged = ["0.6.2", "0.6.2"].map(|node| call(&mut fixture, node));
    assert_eq!(logged, [true, false]);
    assert!(fixture.core.readiness().ready, "its own node is connected");
    assert_eq!(fixture.core.stream(), Some(stream));
}

#[test]
fn level_outlasts_its_stream_but_does_not_cover_copied_operations() {
    let operations = log(&[1, 1, 1]);
    let (mut fixture, first) = ReplicatorFixture::holding(&operations[..2]);
    assert_eq!(fixture.core.feature_level(), None);
    let tell = |fixture: &mut ReplicatorFixture, stream, message| {
        fixture.handle(ReplicatorCoreEvent::Received { stream, message });
    };
    tell(
        &mut fixture,
        first,
        ToReplicator::FeatureLevel(FeatureLevel::LATEST),
    );
    let second = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(3)), 2);
    tell(
        &mut fixture,
        first,
        ToReplicator::FeatureLevel(FeatureLevel::SERVED_MIN),
    );
    assert_eq!(
        fixture.core.feature_level(),
        Some(FeatureLevel::LATEST),
        "a replaced stream has no say"
    );

    let copied = CopiedOperations::with_cutoffs(&operations[2..], OperationIndex(3), &ExpiryCutoffs::new());
    tell(&mut fixture, second, ToReplicator::Copied(copied));
    assert_eq!(fixture.core.status().commit.index, OperationIndex(3));
    assert_eq!(fixture.core.feature_level(), None);
}
