//! Appends take effect once, and an error tells the truth about whether they have.

use futures::future::join_all;
use raftlog_proto::v1::ErrorReason;
use raftlog_proto::{error, reason};
use serde_json::{Value, json};
use tonic::{Code, Status};

use super::server::{LARGE_BYTES, MockAppendFault};
use super::{SHORT, SdkScenarioFixture, assert_has};

/// The reasons after which nothing was appended, and another attempt would not help.
const FINAL: [(&str, Code); 10] = [
    (reason::DISK_FULL, Code::ResourceExhausted),
    (reason::INVALID_OPERATION, Code::InvalidArgument),
    (reason::SEQUENCE_REUSED, Code::FailedPrecondition),
    (reason::UNAUTHENTICATED, Code::Unauthenticated),
    (reason::FORBIDDEN, Code::PermissionDenied),
    (reason::FEATURE_UNAVAILABLE, Code::FailedPrecondition),
    (reason::NOT_APPLICABLE, Code::FailedPrecondition),
    (reason::CONDITION_FAILED, Code::FailedPrecondition),
    (reason::CONDITION_TOO_OLD, Code::OutOfRange),
    (reason::IDEMPOTENCY_KEY_REUSED, Code::FailedPrecondition),
];

pub(super) async fn run_scenarios(stage: &SdkScenarioFixture) {
    fields_arrive(stage).await;
    final_rejections(stage).await;
    other_reasons(stage).await;
    lost_responses(stage).await;
    sessions(stage).await;
    leader_changes(stage).await;
    executions(stage).await;
    shared_requests(stage).await;
    callers_that_stop_waiting(stage).await;
}

fn append(data: &str) -> Value {
    json!({"call": "append", "operations": [{"data": data}]})
}

fn append_and_wait(data: &str) -> Value {
    json!({"call": "append", "operations": [{"data": data}], "wait": true})
}

fn failure(code: Code, reason: &str) -> Status {
    error::status(code, reason, format!("the scenario says {reason}"))
}

fn lost() -> MockAppendFault {
    MockAppendFault::AppendAndFail(Status::unavailable("the connection broke"))
}

async fn is_appended_once(stage: &SdkScenarioFixture) {
    assert_has(
        &stage.call(append("a")).await,
        &json!({"first_index": 1, "error": null}),
    );
    assert_eq!(stage.log(), ["a"]);
}

async fn fields_arrive(stage: &SdkScenarioFixture) {
    drop(stage.begin("subjects, headers, conditions and results arrive"));
    let call = json!({
        "call": "append", "wait": true, "conditions": [{"subject": "größe/1", "unchanged_since": 0}],
        "operations": [{"data": "a", "subject": "größe/1", "headers": {"k": "v"}}, {"data": "silent"}],
    });
    assert_has(
        &stage.call(call.clone()).await,
        &json!({"first_index": 1, "results": ["did a", null]}),
    );
    let first = stage.cluster.state().log[0].clone();
    assert_eq!((&*first.subject, &*first.headers["k"]), ("größe/1", "v"));
    let conflict = json!({"error": "CONDITION_FAILED", "appended": "no", "subject": "größe/1", "index": 1});
    assert_has(&stage.call(call).await, &conflict);
    assert_eq!(stage.log(), ["a", "silent"]);
}

async fn final_rejections(stage: &SdkScenarioFixture) {
    for (reason, code) in FINAL {
        for trick in [
            MockAppendFault::Reject(reason),
            MockAppendFault::Fail(failure(code, reason)),
        ] {
            let is_of_submissions =
                [reason::CONDITION_FAILED, reason::IDEMPOTENCY_KEY_REUSED].contains(&reason);
            if is_of_submissions && matches!(trick, MockAppendFault::Fail(_)) {
                continue;
            }
            stage.begin(&format!("{trick:?} is final")).appends.always = Some(trick.clone());
            assert_has(
                &stage.call(append("a")).await,
                &json!({"error": reason, "appended": "no"}),
            );
            // A client whose identity has changed may try a new session.
            assert!(stage.cluster.state().requests.len() <= 2);

            // The leader finds a duplicate before it checks conditions and keys. Other rejections say nothing about an earlier attempt.
            {
                let mut state = stage.begin(&format!("{trick:?} after a lost response"));
                state
                    .appends
                    .next
                    .push_back(MockAppendFault::Fail(Status::unavailable("the connection broke")));
                state.appends.always = Some(trick);
            }
            let appended = if is_of_submissions { "no" } else { "unknown" };
            assert_has(&stage.call(append("a")).await, &json!({"appended": appended}));
        }
    }

    stage
        .begin("a forgotten sequence")
        .appends
        .next
        .push_back(MockAppendFault::Reject(reason::SEQUENCE_FORGOTTEN));
    assert_has(
        &stage.call(append("a")).await,
        &json!({"error": "SEQUENCE_FORGOTTEN", "appended": "unknown"}),
    );
    assert_eq!(stage.cluster.state().requests.len(), 1);
}

/// Every other reason, also one of a later version, ends in a success or an error, with one copy at most.
async fn other_reasons(stage: &SdkScenarioFixture) {
    const RETRIED: [&str; 8] = [
        reason::NO_LEADER,
        reason::NOT_APPENDED,
        reason::BACKPRESSURE,
        reason::LEADERSHIP_LOST,
        reason::FORWARD_BROKEN,
        reason::STOPPING,
        reason::TIMED_OUT,
        "OF_A_LATER_VERSION",
    ];
    for reason in RETRIED {
        let status = failure(Code::Unavailable, reason);
        let mut tricks = vec![
            MockAppendFault::Reject(reason),
            MockAppendFault::Fail(status.clone()),
        ];
        if !reason::NOTHING_APPENDED.contains(&reason) {
            tricks.push(MockAppendFault::AppendAndFail(status));
        }
        for trick in tricks {
            stage
                .begin(&format!("{trick:?} is retried"))
                .appends
                .next
                .push_back(trick);
            is_appended_once(stage).await;
        }
    }
    let all = (1..).map_while(|number| ErrorReason::try_from(number).ok());
    for reason in all.map(|reason| reason.as_str_name()) {
        if RETRIED.contains(&reason) || reason::NOTHING_APPENDED.contains(&reason) {
            continue;
        }
        stage
            .begin(&format!("{reason} is unexpected"))
            .appends
            .next
            .push_back(MockAppendFault::Reject(reason));
        let response = stage.call(append("a")).await;
        let copies = usize::from(response["error"].is_null());
        assert_eq!(stage.log().len(), copies, "{response}");
        assert_ne!(response["appended"], "yes", "{response}");
    }
}

async fn lost_responses(stage: &SdkScenarioFixture) {
    stage.begin("responses are lost").appends.next.extend([
        lost(),
        MockAppendFault::Reject(reason::NO_LEADER),
        lost(),
    ]);
    is_appended_once(stage).await;

    stage
        .begin("a retry does not conflict with its own first attempt")
        .appends
        .next
        .push_back(lost());
    let call = json!({
        "call": "append", "operations": [{"data": "a", "subject": "s"}], "conditions": [{"subject": "s", "unchanged_since": 0}],
    });
    assert_has(&stage.call(call).await, &json!({"first_index": 1, "error": null}));

    for trick in [lost(), MockAppendFault::AppendAndHang] {
        {
            let mut state = stage.begin(&format!("the time ends after {trick:?}"));
            state.appends.next.push_back(trick);
            state.appends.always = Some(MockAppendFault::Reject(reason::NO_LEADER));
        }
        // On a busy host, the time can end before the first attempt.
        while stage.log().is_empty() {
            let response = stage.driver.call(append("a"), SHORT).await;
            assert!(
                stage.log().is_empty() || response["appended"] == "unknown",
                "{response}"
            );
        }
    }
}

async fn sessions(stage: &SdkScenarioFixture) {
    drop(stage.begin("a session is open"));
    is_appended_once(stage).await;
    stage.begin("the session has expired").sessions.clear();
    is_appended_once(stage).await;

    let tricks = [lost(), MockAppendFault::Reject(reason::SESSION_EXPIRED)];
    stage
        .begin("the session expires after a lost response")
        .appends
        .next
        .extend(tricks);
    assert_has(&stage.call(append("a")).await, &json!({"appended": "unknown"}));
    stage.cluster.state().sessions.clear();
    assert_has(&stage.call(append("b")).await, &json!({"first_index": 2}));
    assert_eq!(stage.log(), ["a", "b"]);
}

async fn leader_changes(stage: &SdkScenarioFixture) {
    for _ in 0..2 {
        let previous = stage.cluster.state().last_node;
        stage
            .begin(&format!("node {previous} is cut off"))
            .isolated
            .insert(previous);
        is_appended_once(stage).await;
    }
}

async fn executions(stage: &SdkScenarioFixture) {
    stage
        .begin("the execution is late")
        .appends
        .next
        .push_back(MockAppendFault::NotExecuted(None));
    assert_has(
        &stage.call(append_and_wait("a")).await,
        &json!({"first_index": 1, "results": ["did a"]}),
    );

    let committed = json!({"error": "NOT_EXECUTED", "appended": "yes", "first_index": 1});
    for cause in ["skipped", "parked", "dropped"] {
        stage.begin(&format!("the operation is {cause}")).appends.always =
            Some(MockAppendFault::NotExecuted(Some(cause)));
        assert_has(&stage.call(append_and_wait("a")).await, &committed);
        assert_eq!(stage.cluster.state().requests.len(), 1);
    }

    let tricks = [
        MockAppendFault::NotExecuted(None),
        MockAppendFault::Reject(reason::SEQUENCE_FORGOTTEN),
    ];
    stage
        .begin("a later failure does not undo a commit")
        .appends
        .next
        .extend(tricks);
    assert_has(
        &stage.call(append_and_wait("a")).await,
        &json!({"appended": "yes", "first_index": 1}),
    );
}

/// Makes the calls while the server holds its responses back, until the client has had time to queue them.
async fn together(stage: &SdkScenarioFixture, calls: Vec<Value>) -> Vec<Value> {
    // After a failure in an earlier scenario, the client may be at the dead address, and would then send all calls by themselves.
    stage.call(json!({"call": "query", "query": "q"})).await;
    stage.cluster.held.send_replace(true);
    let responses = join_all(calls.into_iter().map(|call| stage.call(call)));
    let release = async {
        // A driver takes calls in their order.
        stage.call(json!({"call": "query", "query": "q"})).await;
        stage.cluster.held.send_replace(false);
    };
    futures::join!(responses, release).0
}

async fn shared_requests(stage: &SdkScenarioFixture) {
    const CALLS: usize = 300;
    const MANY: usize = 10;
    let tricks = [lost(), MockAppendFault::Reject(reason::BACKPRESSURE), lost()];
    for (waits, tricks) in [(false, &[][..]), (true, &[]), (false, &tricks), (true, &tricks)] {
        stage
            .begin(&format!("concurrent calls, wait {waits}, {tricks:?}"))
            .appends
            .next
            .extend(tricks.to_vec());
        // The first requests may be small. If one of them failed, the client could turn to the dead address, and then send all waiting
        // calls by themselves.
        stage.cluster.state().faults_begin_above = Some(MANY);
        let data: Vec<String> = (0..CALLS).map(|number| format!("n{number}")).collect();
        let calls = data.iter().map(|data| {
            if waits {
                append_and_wait(data)
            } else {
                append(data)
            }
        });
        let responses = together(stage, calls.collect()).await;
        let log = stage.log();
        assert_eq!(log.len(), CALLS);
        for (data, response) in data.iter().zip(responses) {
            let index = log.iter().position(|logged| logged == data).unwrap() + 1;
            assert_has(&response, &json!({"first_index": index}));
            assert!(
                !waits || response["results"] == json!([format!("did {data}")]),
                "{response}"
            );
        }
        let state = stage.cluster.state();
        let shared = state.requests.iter().map(|it| it.submissions.len()).max();
        assert!(
            shared > Some(MANY),
            "the largest request has {shared:?} submissions"
        );
        assert!(state.appends.next.is_empty(), "not played: {:?}", state.appends);
    }

    drop(stage.begin("the results of concurrent calls exceed a response"));
    let calls = (0..150).map(|number| append_and_wait(&format!("large-{number}")));
    for response in together(stage, calls.collect()).await {
        assert_eq!(
            response["results"][0].as_str().map(str::len),
            Some(LARGE_BYTES),
            "{}",
            response["first_index"]
        );
    }
    assert_eq!(stage.log().len(), 150);
}

async fn callers_that_stop_waiting(stage: &SdkScenarioFixture) {
    drop(stage.begin("an operation is not sent after its caller has given up"));
    stage.cluster.held.send_replace(true);
    let calls = (0..50).map(|number| async move {
        let data = format!("late-{number}");
        (stage.driver.call(append(&data), SHORT).await, data)
    });
    let responses = join_all(calls).await;
    stage.cluster.held.send_replace(false);
    for _ in 0..3 {
        assert_has(&stage.call(append("next")).await, &json!({"error": null}));
    }
    let state = stage.cluster.state();
    for (response, data) in responses {
        let submissions = state.requests.iter().flat_map(|request| &request.submissions);
        let sent = submissions.filter(|it| it.operations[0].data == data).count();
        let is_truthful = response["appended"] == "unknown" || (response["appended"] == "no" && sent == 0);
        assert!(is_truthful, "{data} was sent {sent} times: {response}");
    }
}
