//! A projection reads batches, and continues exactly after the one whose token it has stored.

use processes::wait::{WAIT_TIMEOUT, eventually};
use serde_json::{Value, json};

use super::workers::SdkConsumerWorkerFixture;

pub(super) async fn run_scenarios(stage: &SdkConsumerWorkerFixture) {
    stage.append("batches", "b").await;
    let progress = take(stage, &Value::Null, 0).await;
    assert_eq!(progress["batches"], json!([[]]));
    let mut token = progress["resume_token"].clone();
    assert!(token.as_str().is_some_and(|it| !it.is_empty()), "{progress}");
    for _ in 0..2 {
        let (first, _) = stage.append("batches", &"ab".repeat(50)).await;
        let expected: Vec<_> = (first..first + 100).step_by(2).collect();
        let response = take(stage, &token, expected.len()).await;
        let batches = response["batches"].as_array().unwrap();
        let operations = batches.iter().flat_map(|batch| batch.as_array().unwrap());
        let indexes: Vec<_> = operations.map(|it| it["index"].as_u64().unwrap()).collect();
        assert_eq!(indexes, expected);
        assert!(batches.len() < expected.len(), "{response}");
        token.clone_from(&response["resume_token"]);
    }
}

/// A batch says how far the watch has searched, and its token continues no other filter. Servers and SDKs of the last release lack that.
pub(super) async fn progress_belongs_to_its_filter(stage: &SdkConsumerWorkerFixture) {
    let (index, _) = stage.append("progress", "b").await;
    let watch = |subjects: &[&str], token: &Value| {
        let call = json!({"call": "batches", "subjects": subjects, "resume_token": token, "count": 0});
        stage.driver.call(call, WAIT_TIMEOUT)
    };
    let passed = eventually("a batch beyond the append", async || {
        let response = watch(&["progress/a"], &Value::Null).await;
        let has_passed = response["through"].as_u64() >= Some(index);
        has_passed.then(|| response.clone()).ok_or(response.to_string())
    })
    .await;
    let wider = watch(&["progress/a", "progress/b"], &passed["resume_token"]).await;
    let message = wider["message"].as_str().unwrap_or_default();
    assert!(message.contains("another filter"), "{wider}");
}

async fn take(stage: &SdkConsumerWorkerFixture, token: &Value, count: usize) -> Value {
    let call = json!({"call": "batches", "subjects": ["batches/a"], "resume_token": token, "count": count});
    let response = stage.driver.call(call, WAIT_TIMEOUT).await;
    assert!(response["error"].is_null(), "{response}");
    response
}
