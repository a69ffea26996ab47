//! A projection reads batches, and continues exactly after the one whose token it has stored.

use processes::wait::WAIT_TIMEOUT;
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

async fn take(stage: &SdkConsumerWorkerFixture, token: &Value, count: usize) -> Value {
    let call = json!({"call": "batches", "subjects": ["batches/a"], "resume_token": token, "count": count});
    let response = stage.driver.call(call, WAIT_TIMEOUT).await;
    assert!(response["error"].is_null(), "{response}");
    response
}
