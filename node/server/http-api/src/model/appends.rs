//! Many submissions in one request, and their sessions.

use std::ops::Not;

use raftlog_proto::SUBMISSIONS_MAX;
#[cfg(test)]
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

#[cfg(test)]
use super::problem::HttpProblemDetailsJson;
use super::submissions::{AppendedSubmissionJson, ConditionListJson, OperationListJson};
use crate::strict::{BoundedJsonArray, UnparsedJsonItem};

/// Independent submissions.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(JsonSchema), schemars(rename = "Appends"))]
pub(crate) struct AppendsRequestBody {
    #[cfg_attr(test, schemars(length(min = 1)))]
    pub(crate) submissions: BoundedJsonArray<UnparsedJsonItem<ListedSubmissionJson>, SUBMISSIONS_MAX>,
    /// The session, of up to 256 bytes: from POST /v1/sessions, or an ID of your own.
    #[cfg_attr(test, schemars(length(min = 1)))]
    pub(crate) client_id: Option<String>,
    /// With `client_id`: the cluster may forget the responses to the sequences up to this one.
    pub(crate) acknowledged_through: Option<u64>,
}

/// Operations that are appended atomically, if all conditions hold. Earlier submissions of the request count as appended.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(JsonSchema), schemars(rename = "ListedSubmission"))]
pub(crate) struct ListedSubmissionJson {
    #[cfg_attr(test, schemars(length(min = 1)))]
    pub(crate) operations: OperationListJson,
    pub(crate) conditions: Option<ConditionListJson>,
    /// Needed with `client_id`, and only then. A repeated sequence appends nothing, and gets the first index.
    #[cfg_attr(test, schemars(range(min = 1)))]
    pub(crate) sequence: Option<u64>,
    /// Only without `client_id`; up to 256 bytes. It is the same as the header Idempotency-Key of other requests.
    #[cfg_attr(test, schemars(length(min = 1)))]
    pub(crate) idempotency_key: Option<String>,
}

/// The response to independent submissions.
#[derive(Serialize)]
#[cfg_attr(test, derive(JsonSchema), schemars(rename = "AppendOutcomes"))]
pub(crate) struct AppendOutcomeListJson<'a> {
    /// One for each submission, in their order.
    pub(crate) outcomes: Vec<AppendOutcomeJson<'a>>,
}

/// Has either the fields of a committed submission, or problem.
#[derive(Serialize)]
#[cfg_attr(test, derive(JsonSchema), schemars(rename = "AppendOutcome"))]
pub(crate) struct AppendOutcomeJson<'a> {
    #[serde(flatten)]
    pub(crate) committed: Option<AppendedSubmissionJson<'a>>,
    /// true if the sequence was used before, and the leader could not compare the two submissions; otherwise absent.
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) not_compared: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "HttpProblemDetailsJson<'a>"))]
    pub(crate) problem: Option<Value>,
}

/// A new session.
#[derive(Serialize)]
#[cfg_attr(test, derive(JsonSchema), schemars(rename = "Session"))]
pub(crate) struct OpenedSessionJson<'a> {
    pub(crate) client_id: &'a str,
}
