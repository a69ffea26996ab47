//! Reads and appends through an SDK, which retries by itself.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raftlog_proto::reason;
use raftlog_proto::v1::AppendSubmission;
use serde_json::{Value, json};

use super::{RecordedAppendOutcome, value};
use crate::drivers::SdkTestDriver;

/// Shorter than many faults, so that calls time out.
const TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub(super) struct SdkConditionalAppendClient {
    driver: Arc<SdkTestDriver>,
    /// For each subject, the index of the last operation that was read. The next read begins there.
    last_read: BTreeMap<String, u64>,
}

impl SdkConditionalAppendClient {
    pub(super) fn new(driver: SdkTestDriver) -> Self {
        Self {
            driver: Arc::new(driver),
            last_read: BTreeMap::new(),
        }
    }

    /// The value of a subject, and an index for `unchanged_since`; `None` if the read fails.
    pub(super) async fn read(&mut self, subject: &str) -> Option<(i64, u64)> {
        let from = self.last_read.get(subject).copied().unwrap_or_default();
        let call = json!({"call": "read", "subjects": [subject], "from": from});
        let response = self.driver.call(call, TIMEOUT).await;
        let Some(last) = response["operations"].as_array()?.last() else {
            assert_eq!(
                from, 0,
                "a read of {subject} has missed an operation that an earlier read returned"
            );
            return Some((0, number(&response, "searched_through")));
        };
        self.last_read.insert(subject.to_owned(), number(last, "index"));
        let data = last["data"].as_str().unwrap_or_default();
        Some((value(data.as_bytes()), number(&response, "searched_through")))
    }

    pub(super) async fn append(&self, submission: &AppendSubmission) -> RecordedAppendOutcome {
        let operations = submission.operations.iter();
        let operations: Vec<_> = operations
            .map(|it| json!({"subject": it.subject, "data": String::from_utf8_lossy(&it.data)}))
            .collect();
        let conditions = submission.conditions.iter();
        let conditions: Vec<_> = conditions
            .map(|it| json!({"subject": it.subject, "unchanged_since": it.unchanged_since}))
            .collect();
        let call = json!({"call": "append", "operations": operations, "conditions": conditions});
        let response = self.driver.call(call, TIMEOUT).await;
        match (response["error"].as_str(), response["appended"].as_str()) {
            (None, _) => RecordedAppendOutcome::Committed(number(&response, "first_index")),
            (Some(reason::CONDITION_FAILED), Some("no")) => RecordedAppendOutcome::Conflict(
                number(&response, "index"),
                response["subject"].as_str().unwrap_or_default().to_owned(),
            ),
            (Some(_), Some("no")) => RecordedAppendOutcome::NotAppended,
            (Some(_), Some("unknown")) => RecordedAppendOutcome::Unknown,
            _ => panic!("an unexpected answer: {response}"),
        }
    }
}

fn number(object: &Value, field: &str) -> u64 {
    object[field]
        .as_u64()
        .unwrap_or_else(|| panic!("{object} has no {field}"))
}
