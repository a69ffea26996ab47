//! The response to a submission.

use axum::http::StatusCode;
use axum::response::Response;
use raftlog_net::budget::ClientFairnessKey;
use raftlog_proto::v1;
use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};

use super::SubmitBodyFormat;
use crate::json::{self, TimestampJson};
use crate::problem::HttpProblem;
use crate::read::buffered_response;
use crate::shared::ResponseMemoryBudgets;

const RESULT: [&str; 2] = ["result", "result_base64"];

/// A submission that is committed.
struct CommittedSubmissionJson<'a> {
    outcome: &'a v1::SubmissionOutcome,
    form: SubmitBodyFormat,
    count: usize,
    execution: SubmissionExecutionStatus<'a>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SubmissionExecutionStatus<'a> {
    NotAwaited,
    Executed,
    NotExecuted { cause: &'a str, detail: &'a str },
}

/// The result of an operation, as an element of `results`.
struct OperationResultJson<'a>(&'a [u8]);

pub(super) async fn response(
    budgets: &ResponseMemoryBudgets,
    client: ClientFairnessKey,
    outcome: v1::SubmissionOutcome,
    form: SubmitBodyFormat,
    count: usize,
    wait_for: v1::WaitFor,
) -> Result<Response, HttpProblem> {
    if outcome.first_index == 0 {
        return Err(HttpProblem::of_service(
            outcome.error_reason,
            outcome.error_message,
            outcome.error_metadata,
        ));
    }
    let execution = match wait_for {
        v1::WaitFor::Committed => SubmissionExecutionStatus::NotAwaited,
        v1::WaitFor::Executed => execution(&outcome),
    };
    // A committed submission never gets a 5xx status, because clients and proxies would submit it again.
    let status = match execution {
        SubmissionExecutionStatus::NotExecuted { .. } => StatusCode::ACCEPTED,
        _ => StatusCode::OK,
    };
    let committed = CommittedSubmissionJson {
        outcome: &outcome,
        form,
        count,
        execution,
    };
    let bytes = outcome.results.iter().map(|it| it.result.len()).sum();
    Ok(buffered_response(budgets, client, bytes, || json::response(status, &committed)).await)
}

fn execution(outcome: &v1::SubmissionOutcome) -> SubmissionExecutionStatus<'_> {
    let any = |test: fn(&v1::ExecutionResult) -> bool| outcome.results.iter().any(test);
    let (cause, detail) = if !outcome.error_reason.is_empty() {
        // The service gives no cause if it has merely stopped waiting.
        let cause = outcome.error_metadata.get("cause");
        (cause.map_or("timeout", String::as_str), &*outcome.error_message)
    } else if any(|it| it.skipped == Some(true)) {
        (
            "skipped",
            "it is committed, but the executor has given it up; see 'raftctl health'",
        )
    } else if any(|it| it.skipped.is_none() && !it.result_available) {
        (
            "unknown",
            "it is committed, but the leader does not know whether it was executed or given up",
        )
    } else {
        return SubmissionExecutionStatus::Executed;
    };
    SubmissionExecutionStatus::NotExecuted { cause, detail }
}

impl CommittedSubmissionJson<'_> {
    fn result(&self, position: usize) -> Option<&[u8]> {
        let result = self.outcome.results.get(position);
        result.filter(|it| it.result_available).map(|it| &it.result[..])
    }
}

impl Serialize for CommittedSubmissionJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut object = serializer.serialize_map(None)?;
        if self.form == SubmitBodyFormat::Document {
            object.serialize_entry("first_index", &self.outcome.first_index)?;
            object.serialize_entry("count", &self.count)?;
        } else {
            object.serialize_entry("index", &self.outcome.first_index)?;
        }
        object.serialize_entry("time", &TimestampJson(self.outcome.time_micros))?;
        if self.execution == SubmissionExecutionStatus::NotAwaited {
            return object.end();
        }
        object.serialize_entry(
            "executed",
            &(self.execution == SubmissionExecutionStatus::Executed),
        )?;
        if let SubmissionExecutionStatus::NotExecuted { cause, detail } = self.execution {
            object.serialize_entry("cause", cause)?;
            object.serialize_entry("detail", detail)?;
        }
        match (self.form, self.result(0)) {
            (SubmitBodyFormat::Operation | SubmitBodyFormat::CloudEvent, Some(result)) => {
                json::add_bytes(&mut object, RESULT, result)?;
            }
            (SubmitBodyFormat::Operation | SubmitBodyFormat::CloudEvent, None) => {
                object.serialize_entry("result", &())?
            }
            (SubmitBodyFormat::Document, _) => {
                let results = (0..self.count).map(|position| self.result(position).map(OperationResultJson));
                object.serialize_entry("results", &results.collect::<Vec<_>>())?;
            }
        }
        object.end()
    }
}

impl Serialize for OperationResultJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut object = serializer.serialize_map(None)?;
        json::add_bytes(&mut object, RESULT, self.0)?;
        object.end()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::HttpApiMetrics;

    #[tokio::test]
    async fn long_results_count_in_the_budget_until_they_are_sent() {
        for (bytes, is_counted) in [(16 << 10, false), (64 << 10, true)] {
            let outcome = v1::SubmissionOutcome {
                first_index: 1,
                results: vec![v1::ExecutionResult {
                    result_available: true,
                    result: vec![0; bytes].into(),
                    ..Default::default()
                }],
                ..Default::default()
            };
            let metrics = HttpApiMetrics::default();
            let budgets = ResponseMemoryBudgets::new(&metrics);
            let unread = response(
                &budgets,
                ClientFairnessKey::default(),
                outcome,
                SubmitBodyFormat::Document,
                1,
                v1::WaitFor::Executed,
            )
            .await;
            assert_eq!(unread.as_ref().unwrap().status(), StatusCode::OK);
            assert_eq!(metrics.buffered.get() > 6 * (64 << 10), is_counted);
        }
    }

    #[test]
    fn operation_that_may_have_been_given_up_is_not_reported_as_executed() {
        for (skipped, result_available, expected) in [
            (Some(false), false, None),
            (None, true, None),
            (Some(true), false, Some("skipped")),
            (None, false, Some("unknown")),
        ] {
            let outcome = v1::SubmissionOutcome {
                results: vec![v1::ExecutionResult {
                    result_available,
                    skipped,
                    ..Default::default()
                }],
                ..Default::default()
            };
            let cause = match execution(&outcome) {
                SubmissionExecutionStatus::NotExecuted { cause, .. } => Some(cause),
                _ => None,
            };
            assert_eq!(cause, expected);
        }
    }
}
