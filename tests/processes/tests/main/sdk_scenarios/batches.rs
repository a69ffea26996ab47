//! A projection reads batches, and continues exactly after the one whose token it has stored.

use processes::wait::PATIENCE;
use serde_json::{Value, json};

use super::workers::Stage;

pub(super) async fn play(stage: &Stage) {
    stage.append("batches", "b").await;
    let progress = take(stage, &Value::Null, 0).await;
    assert_eq!(progress["batches"], json!([[]]));
    let mut token = progress["resume_token"].clone();
    assert!(token.as_str().is_some_and(|it| !it.is_empty()), "{progress}");
    for _ in 0..2 {
        let (first, _) = stage.append("batches", &"ab".repeat(50)).await;
        let expected: Vec<_> = (first..first + 100).step_by(2).collect();
        let answer = take(stage, &token, expected.len()).await;
        let batches = answer["batches"].as_array().unwrap();
        let operations = batches.iter().flat_map(|batch| batch.as_array().unwrap());
        let indexes: Vec<_> = operations.map(|it| it["index"].as_u64().unwrap()).collect();
        assert_eq!(indexes, expected);
        assert!(batches.len() < expected.len(), "{answer}");
        token.clone_from(&answer["resume_token"]);
    }
}

async fn take(stage: &Stage, token: &Value, count: usize) -> Value {
    let call = json!({"call": "batches", "subjects": ["batches/a"], "resume_token": token, "count": count});
    let answer = stage.driver.call(call, PATIENCE).await;
    assert!(answer["error"].is_null(), "{answer}");
    answer
}
