//! Many reads in one request.

use std::ops::Not;

use raftlog_net::streams::loads::LOADS_MAX;
use raftlog_proto::FILTERS_MAX;
#[cfg(test)]
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::operations::LoggedOperationJson;
#[cfg(test)]
use super::problem::HttpProblemDetailsJson;
use super::tags::TagFilterJson;
use crate::strict::{BoundedJsonArray, UnparsedJsonItem};

/// Independent reads.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(JsonSchema), schemars(rename = "Reads"))]
pub(crate) struct ReadsRequestBody {
    #[cfg_attr(test, schemars(length(min = 1)))]
    pub(crate) reads: BoundedJsonArray<UnparsedJsonItem<ListedReadJson>, LOADS_MAX>,
}

/// A read of exact subjects, or of tags. The fields mean the same as the parameters of GET /v1/operations.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(JsonSchema), schemars(rename = "ListedRead"))]
pub(crate) struct ListedReadJson {
    pub(crate) subjects: Option<BoundedJsonArray<String, FILTERS_MAX>>,
    pub(crate) from: Option<u64>,
    #[cfg_attr(test, schemars(range(min = 1)))]
    pub(crate) to: Option<u64>,
    #[cfg_attr(test, schemars(range(min = 1)))]
    pub(crate) limit: Option<u64>,
    #[cfg_attr(test, schemars(range(min = 1)))]
    pub(crate) last: Option<u64>,
    pub(crate) stale: Option<bool>,
    pub(crate) skip_expired: Option<bool>,
    pub(crate) expired_through: Option<u64>,
    pub(crate) expiry_checksum: Option<u64>,
    /// Only together with tags.
    pub(crate) prefixes: Option<BoundedJsonArray<String, FILTERS_MAX>>,
    pub(crate) tags: Option<TagFilterJson>,
}

/// The response to independent reads.
#[derive(Serialize)]
#[cfg_attr(test, derive(JsonSchema), schemars(rename = "ReadOutcomes"))]
pub(crate) struct ReadOutcomeListJson<'a> {
    /// One for each read, in their order.
    pub(crate) outcomes: Vec<ReadOutcomeJson<'a>>,
}

/// Has either operations and `searched_through`, or `needs_stream`, or problem.
#[derive(Default, Serialize)]
#[cfg_attr(test, derive(JsonSchema), schemars(rename = "ReadOutcome"))]
pub(crate) struct ReadOutcomeJson<'a> {
    /// All operations that the read selects.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) operations: Option<Vec<LoggedOperationJson<'a>>>,
    /// The index to use as `unchanged_since`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) searched_through: Option<u64>,
    /// Present if operations up to this index may be missing, because they have expired.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) expired_through: Option<u64>,
    /// Present with `expired_through`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) expiry_checksum: Option<u64>,
    /// true if the result is too long for this response: repeat the read with GET /v1/operations. Otherwise absent.
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) needs_stream: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "HttpProblemDetailsJson<'a>"))]
    pub(crate) problem: Option<Value>,
}
