//! The body of an error.

use std::collections::BTreeMap;

#[cfg(test)]
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;

/// A problem document of RFC 9457.
#[derive(Serialize)]
#[cfg_attr(test, derive(JsonSchema), schemars(rename = "Problem"))]
pub(crate) struct HttpProblemDetailsJson<'a> {
    // This field is the first, so that it replaces no other in a `Value`.
    #[serde(flatten)]
    pub(crate) other_metadata: BTreeMap<&'a str, Value>,
    pub(crate) r#type: &'a str,
    pub(crate) title: &'a str,
    pub(crate) status: u16,
    /// One line for people.
    pub(crate) detail: String,
    /// For applications, such as `CONDITION_FAILED`. Expect further values.
    pub(crate) reason: &'a str,
    /// Only for submissions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) appended: Option<FailedAppendOutcome>,
    /// With `CONDITION_FAILED`: the subject of the operation at index. It is empty if that has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "String"))]
    pub(crate) subject: Option<Value>,
    /// With `CONDITION_FAILED` and `IDEMPOTENCY_KEY_REUSED`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "u64"))]
    pub(crate) index: Option<Value>,
    /// With the status 410: where the history begins.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "u64"))]
    pub(crate) first_index: Option<Value>,
    /// With the status 410: the last expired operation that the request could select.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "u64"))]
    pub(crate) expired_through: Option<Value>,
}

/// Whether a failed submission was appended.
#[derive(Serialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(test, derive(JsonSchema), schemars(inline))]
pub(crate) enum FailedAppendOutcome {
    No,
    Unknown,
}
