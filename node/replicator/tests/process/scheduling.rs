//! The scheduler in the real binary: parallel attempts, early responses, and the window.

use raftlog_model::attributes::EncodedSubjectAndHeaders;
use tempfile::TempDir;

use crate::http_executor::start;
use crate::mock_endpoint::{MockEndpointAction, MockExecutorEndpoint};
use crate::mock_node::{MockNode, MockNodeLog};

/// Each letter is an operation of `bytes` with that subject.
fn log(subjects: &str, bytes: usize) -> MockNodeLog {
    let mut log = MockNodeLog::default();
    for subject in subjects.chars() {
        let envelope = EncodedSubjectAndHeaders::new(&subject.to_string(), []).unwrap();
        log.submit(&envelope, &[vec![b'x'; bytes].into()]);
    }
    log
}

#[test_support::test]
async fn a_client_is_answered_while_an_earlier_operation_of_another_subject_hangs() {
    let endpoint = MockExecutorEndpoint::new(|index, _| match index {
        1 => MockEndpointAction::Hang,
        _ => MockEndpointAction::Respond(200, "", format!("did {index}").into_bytes()),
    });
    let directory = TempDir::new().unwrap();
    let serving = endpoint.serve(None);
    let flags = ["--parallel", "4", "--attempt-timeout", "1h"];
    let program = start(directory.path(), &serving.url(), &flags);
    let mut node = MockNode::start_with(program.clients, &log("aabb", 1)).await;
    let results = node.results(&[3, 4]).await;
    let results: Vec<_> = results.iter().map(|it| (&it.result[..], it.skipped)).collect();
    assert_eq!(results, [(&b"did 3"[..], Some(false)), (b"did 4", Some(false))]);
    node.executor(|status| status.completed_operations == 2).await;
    assert!(!endpoint.indexes().contains(&2), "it waits for operation 1");
    let status: serde_json::Value = serde_json::from_str(&program.get("/status").1).unwrap();
    assert_eq!(status["executed_index"], 0);
}

#[test_support::test]
async fn a_failing_subject_that_fills_the_window_is_parked() {
    const FAILING: u64 = 68;
    let endpoint = MockExecutorEndpoint::new(|index, _| {
        MockEndpointAction::status(if index <= FAILING { 500 } else { 200 })
    });
    let directory = TempDir::new().unwrap();
    let serving = endpoint.serve(None);
    let flags = [
        "--on-failure",
        "park",
        "--park-after",
        "1",
        "--retry-backoff",
        "1s..1s",
    ];
    let program = start(directory.path(), &serving.url(), &flags);
    let subjects = "a".repeat(usize::try_from(FAILING).unwrap()) + "b";
    let (mut node, _) = MockNode::start(program.clients, 0).await;
    for operation in log(&subjects, 1_000_000).0.chunks(1) {
        node.feed(operation).await;
    }
    node.progress(|progress| progress.executed_index == FAILING + 1)
        .await;
    assert_eq!(endpoint.state().done, [FAILING + 1]);
    assert!(
        endpoint
            .indexes()
            .iter()
            .all(|index| [1, FAILING + 1].contains(index))
    );
}
