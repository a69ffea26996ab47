//! Concurrent loads share calls of `ReadMany`, and still behave like reads of their own.

use std::time::{Duration, Instant};

use futures::future::join_all;
use processes::drivers::BuiltSdkTestDriver;
use raftlog_proto::reason;
use raftlog_proto::v1::NewOperation;
use serde_json::{Value, json};
use tonic::{Code, Status};

use super::reads::indexes;
use super::server::{FORBIDDEN_SUBJECT, LONG_SUBJECT, MockSdkCluster};
use super::{SHORT, SdkScenarioFixture, assert_has};

pub(super) async fn run_scenarios(build: fn() -> BuiltSdkTestDriver) {
    let (cluster, addresses) = MockSdkCluster::start().await;
    // A client remembers that a connection lacks the call.
    let new_client = || SdkScenarioFixture {
        driver: build().start(&addresses),
        cluster: cluster.clone(),
    };
    let stage = new_client();
    shared_calls(&stage).await;
    Box::pin(call_without_a_response(&stage)).await;
    connection_resets(&stage).await;
    for rejection in [
        Status::unimplemented("a proxy that does not know the call"),
        Status::permission_denied("a proxy that denies unknown calls"),
    ] {
        missing_call(&new_client(), rejection, 1).await;
    }
    missing_call(&stage, Status::unavailable("a proxy without a route"), 2).await;
}

fn load(subject: &str) -> Value {
    json!({"call": "read", "subjects": [subject]})
}

fn commit(stage: &SdkScenarioFixture, subject: &str) {
    stage.cluster.state().push(NewOperation {
        data: "a".into(),
        subject: subject.into(),
        ..Default::default()
    });
}

async fn wait_for_loads(stage: &SdkScenarioFixture, count: usize) {
    let mut batches = stage.cluster.load_batches.subscribe();
    let has_all = |sizes: &Vec<usize>| sizes.iter().sum::<usize>() >= count;
    let arrival = tokio::time::timeout(super::LONG, batches.wait_for(has_all));
    assert!(arrival.await.is_ok(), "fewer than {count} loads have arrived");
}

fn begin(stage: &SdkScenarioFixture, name: &str) {
    drop(stage.begin(name));
    stage.cluster.load_batches.send_replace(Vec::new());
}

async fn shared_calls(stage: &SdkScenarioFixture) {
    const SHORT_LOADS: usize = 300;
    begin(
        stage,
        "concurrent loads share calls, and each gets its own outcome",
    );
    let mut subjects: Vec<String> = (0..SHORT_LOADS).map(|number| format!("s/{number}")).collect();
    subjects.insert(10, LONG_SUBJECT.to_owned());
    subjects.insert(20, FORBIDDEN_SUBJECT.to_owned());
    for subject in &subjects {
        commit(stage, subject);
    }
    assert_eq!(indexes(&stage.call(load("s/0")).await), [1]);
    assert_eq!(stage.cluster.load_batches.send_replace(Vec::new()), [1]);

    stage.cluster.held.send_replace(true);
    let responses = join_all(subjects.iter().map(|subject| stage.call(load(subject))));
    let release = async {
        wait_for_loads(stage, subjects.len()).await;
        stage.cluster.held.send_replace(false);
    };
    let (responses, ()) = futures::join!(responses, release);
    for ((subject, response), index) in subjects.iter().zip(responses).zip(1_u64..) {
        if subject == FORBIDDEN_SUBJECT {
            assert_has(&response, &json!({"error": reason::FORBIDDEN}));
        } else {
            assert_eq!(indexes(&response), [index]);
            assert_has(&response, &json!({"searched_through": subjects.len()}));
        }
    }
    let sizes = stage.cluster.load_batches.borrow().clone();
    assert!(matches!(sizes.iter().max(), Some(2..=256)), "{sizes:?}");
    assert_eq!(stage.cluster.state().read_streams, 1, "only the long subject");
}

async fn call_without_a_response(stage: &SdkScenarioFixture) {
    begin(
        stage,
        "a load joins no call that was sent, and another's timeout does not end it",
    );
    commit(stage, "s");
    stage.cluster.held.send_replace(true);
    let later = async {
        wait_for_loads(stage, 1).await;
        commit(stage, "s");
        let impatient = async {
            stage.driver.call(load("s"), SHORT).await;
            stage.cluster.held.send_replace(false);
        };
        futures::join!(impatient, stage.call(load("s"))).1
    };
    let (earlier, later) = futures::join!(stage.call(load("s")), later);
    assert_eq!(indexes(&earlier), [1]);
    assert_eq!(indexes(&later), [1, 2]);
}

async fn connection_resets(stage: &SdkScenarioFixture) {
    begin(stage, "loads still use ReadMany after a reset");
    commit(stage, "s");
    for is_reset in [true, false, true, false] {
        stage.cluster.state().read_many_rejection = is_reset.then(|| Status::unavailable("connection reset"));
        assert_eq!(indexes(&stage.call(load("s")).await), [1]);
    }
    assert_eq!(*stage.cluster.load_batches.borrow(), [1; 4]);
}

async fn missing_call(stage: &SdkScenarioFixture, rejection: Status, calls: usize) {
    /// The SDKs take a later `UNAVAILABLE` for a failure of the member. So after a pause of the host, they may count anew.
    const PROMPT_REJECTION_MAX: Duration = Duration::from_secs(1);
    let is_ambiguous = rejection.code() == Code::Unavailable;
    begin(stage, &format!("loads use Read after {rejection}"));
    commit(stage, "s");
    stage.cluster.state().read_many_rejection = Some(rejection);
    let mut prompt_loads = 0;
    let mut earlier_calls = 0;
    let deadline = Instant::now() + super::LONG;
    while prompt_loads < 3 {
        let began = Instant::now();
        assert!(began < deadline, "the loads stay slow");
        assert_eq!(indexes(&stage.call(load("s")).await), [1]);
        prompt_loads += 1;
        if is_ambiguous && began.elapsed() >= PROMPT_REJECTION_MAX {
            prompt_loads = 0;
            earlier_calls = stage.cluster.load_batches.borrow().len();
        }
    }
    let batches = stage.cluster.load_batches.borrow();
    assert!(
        (calls..=calls + earlier_calls).contains(&batches.len()),
        "{batches:?}"
    );
    assert!(batches.iter().all(|size| *size == 1), "{batches:?}");
}
