//! A command reads only what is new after a conflict, stays within its bound, and never decides again after an unknown outcome.

use raftlog_proto::v1::NewOperation;
use raftlog_proto::{error, reason};
use serde_json::{Value, json};
use tonic::Status;

use super::server::{MockAppendFault, MockStreamFault};
use super::{SdkScenarioFixture, assert_has};

pub(super) async fn run_scenarios(stage: &SdkScenarioFixture) {
    conflicts(stage).await;
    lost_history(stage).await;
    other_failures(stage).await;
}

fn operation(subject: &str) -> NewOperation {
    NewOperation {
        data: "a".into(),
        subject: subject.into(),
        ..Default::default()
    }
}

/// Begins with an operation of the command's subject, and one of another. A rival comes before each of the next appends.
fn begin(stage: &SdkScenarioFixture, name: &str, rivals: usize) {
    let mut state = stage.begin(name);
    state.push(operation("s"));
    state.push(operation("other"));
    state.rivals = vec![operation("s"); rivals];
}

fn command() -> Value {
    json!({"call": "command", "subject": "s", "operations": [{"data": "decided"}], "limit": 9})
}

async fn conflicts(stage: &SdkScenarioFixture) {
    begin(stage, "a command reads on after each conflict", 2);
    let expected = json!({"seen": [[1], [1, 3], [1, 3, 4]], "first_index": 5});
    assert_has(&stage.call(command()).await, &expected);
    {
        let state = stage.cluster.state();
        assert_eq!(state.read_from, [1, 3, 4]);
        assert_eq!(state.log[4].subject, "s");
    }

    begin(stage, "a command ends with its last conflict", 3);
    let mut bounded = command();
    bounded["attempts"] = json!(2);
    let expected = json!({"seen": [[1], [1, 3]], "error": reason::CONDITION_FAILED, "index": 4});
    assert_has(&stage.call(bounded).await, &expected);
}

async fn lost_history(stage: &SdkScenarioFixture) {
    begin(
        stage,
        "a command reads all again after a condition that is too old",
        0,
    );
    let too_old = MockAppendFault::Reject(reason::CONDITION_TOO_OLD);
    stage.cluster.state().appends.next.push_back(too_old);
    assert_has(
        &stage.call(command()).await,
        &json!({"seen": [[1], [1]], "first_index": 3}),
    );
    assert_eq!(stage.cluster.state().read_from, [1, 1]);

    begin(stage, "a command reads all again if what is new has expired", 1);
    let complete = MockStreamFault::EndAfter(usize::MAX);
    let expired = MockStreamFault::FailAfter(0, error::expired(3, "the scenario says so"));
    stage.cluster.state().streams.next.extend([complete, expired]);
    assert_has(
        &stage.call(command()).await,
        &json!({"seen": [[1], [1, 3]], "first_index": 4}),
    );
    assert_eq!(stage.cluster.state().read_from, [1, 3, 1]);
}

async fn other_failures(stage: &SdkScenarioFixture) {
    begin(stage, "a lost response is no conflict", 0);
    let lost = MockAppendFault::AppendAndFail(Status::unavailable("the connection broke"));
    stage.cluster.state().appends.next.push_back(lost);
    assert_has(
        &stage.call(command()).await,
        &json!({"seen": [[1]], "first_index": 3}),
    );
    assert_eq!(stage.log(), ["a", "a", "decided"]);

    begin(stage, "an unknown outcome ends a command", 0);
    stage.cluster.state().appends.always = Some(MockAppendFault::Reject(reason::SEQUENCE_FORGOTTEN));
    let expected = json!({"seen": [[1]], "error": reason::SEQUENCE_FORGOTTEN});
    assert_has(&stage.call(command()).await, &expected);
}
