//! A node of another version, and an archiver that lacks the cluster's feature level.

use std::collections::BTreeSet;

use raftlog_model::feature::FeatureLevel;
use raftlog_proto::error::reason_of;
use raftlog_proto::reason;
use raftlog_proto::v1::WatchRequest;
use raftlog_proto::v1::replicate_log_request::Message;
use raftlog_proto::v1::replicate_log_response::Message as Answer;
use raftlog_replicate_log::version::VERSION_KEY;
use raftlog_version::VERSION;
use tonic::Code;

use crate::history::{from, message, read_to, watch};
use crate::mock_node::{MockNode, MockNodeLog, NODE_1};
use crate::program::TestReplicatorProcess;

const OUTDATED: FeatureLevel = FeatureLevel::SERVED_MIN;

fn archiver(level: FeatureLevel) -> WatchRequest {
    WatchRequest {
        archiver: true,
        feature_level_max: level.get().into(),
        ..from(1)
    }
}

async fn tell_level(node: &MockNode, level: FeatureLevel) {
    node.send(Message::FeatureLevel(level.get().into())).await;
}

#[test_support::test]
async fn node_of_another_version_is_rejected_with_both_versions() {
    let directory = tempfile::tempdir().unwrap();
    let program = TestReplicatorProcess::start(directory.path());
    for (stated, shown) in [(None, "0.5.0 or earlier"), (Some("99.0.0"), "99.0.0")] {
        let line = format!(
            "the node has version {shown} and its replicator has version {VERSION}: run both with the same version"
        );
        let rejection = MockNode::rejected_with(program.clients, stated).await;
        assert_eq!(
            (rejection.code(), rejection.message()),
            (Code::FailedPrecondition, &*line)
        );
        assert_eq!(rejection.metadata().get(VERSION_KEY).unwrap(), VERSION);
        let is_logged = |lines: &[String]| lines.iter().any(|logged| logged.contains(&line));
        program.lines.wait("the rejection", is_logged);
    }
    let position = MockNode::open(program.clients, NODE_1).await.position().await;
    assert_eq!(position.cluster_id, 0, "the hellos were not read");
}

#[test_support::test]
async fn watch_of_an_outdated_archiver_is_reported_and_ends_at_the_raise() {
    let directory = tempfile::tempdir().unwrap();
    let program = TestReplicatorProcess::start(directory.path());
    let log = MockNodeLog::numbered(3);
    let (mut node, _) = MockNode::start(program.clients, 0).await;
    node.keep_confirming_contact();
    tell_level(&node, OUTDATED).await;
    node.feed(&log.0[..2]).await;
    node.progress(|progress| progress.executed_index == 2).await;

    let mut outdated = watch(&program, archiver(OUTDATED)).await.unwrap();
    let mut current = watch(&program, archiver(FeatureLevel::LATEST)).await.unwrap();
    for stream in [&mut outdated, &mut current] {
        assert_eq!(read_to(stream, 2).await.0.len(), 2);
    }
    let mut reported = BTreeSet::new();
    while reported.len() < 2 {
        if let Answer::ArchiverCall(call) = node.next().await.unwrap().unwrap() {
            reported.insert(call.feature_level_max);
        }
    }
    assert_eq!(
        reported,
        [OUTDATED, FeatureLevel::LATEST]
            .map(|level| level.get().into())
            .into()
    );

    tell_level(&node, FeatureLevel::LATEST).await;
    node.feed(&log.0[2..]).await;
    assert_eq!(read_to(&mut current, 3).await.0.len(), 1);
    let ended = message(&mut outdated).await.unwrap_err();
    for rejection in [ended, watch(&program, archiver(OUTDATED)).await.unwrap_err()] {
        assert_eq!(
            reason_of(&rejection).as_deref(),
            Some(reason::FEATURE_UNAVAILABLE)
        );
    }
}

#[test_support::test]
async fn replicator_without_its_node_serves_only_a_current_archiver() {
    let directory = tempfile::tempdir().unwrap();
    let program = TestReplicatorProcess::start(directory.path());
    let (mut node, _) = MockNode::start(program.clients, 0).await;
    tell_level(&node, FeatureLevel::LATEST).await;
    node.feed(&MockNodeLog::numbered(2).0).await;
    node.progress(|progress| progress.durable_executed_index == 2)
        .await;
    program.kill();

    let program = TestReplicatorProcess::start(directory.path());
    let rejection = watch(&program, archiver(OUTDATED)).await.unwrap_err();
    assert_eq!(rejection.code(), Code::Unavailable, "{rejection}");
    let mut current = watch(&program, archiver(FeatureLevel::LATEST)).await.unwrap();
    assert_eq!(read_to(&mut current, 2).await.0.len(), 2);
}
