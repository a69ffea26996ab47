//! Operations and subjects in the responses to reads.

use std::collections::BTreeMap;
use std::ops::Not;

use raftlog_proto::v1::LoggedOperation;
#[cfg(test)]
use schemars::JsonSchema;
use serde::{Serialize, Serializer};

use crate::attachments::DataPlacement;
use crate::json::{self, Base64Json, TimestampJson};
#[cfg(test)]
use crate::openapi::schemas;

/// Maximum number of operations in a page.
pub(crate) const PAGE_OPERATIONS_MAX: u64 = 1_000;

/// An operation of the log.
#[derive(Serialize)]
#[cfg_attr(test, derive(JsonSchema), schemars(rename = "Operation"))]
pub(crate) struct LoggedOperationJson<'a> {
    /// In a lease: the key by which to recognize a repeat, also after a restore.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "String"))]
    id: Option<LeasedOperationId<'a>>,
    #[cfg_attr(test, schemars(range(min = 1)))]
    index: u64,
    term: u64,
    time: TimestampJson,
    subject: &'a str,
    #[cfg_attr(test, schemars(with = "schemas::HeadersSchema"))]
    headers: &'a BTreeMap<String, String>,
    /// Empty for anonymous clients.
    submitter: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    data: Option<&'a str>,
    /// Instead of data, if that is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    data_base64: Option<Base64Json<'a>>,
    /// true for a tombstone, whose data and headers were erased; otherwise absent.
    #[serde(skip_serializing_if = "Not::not")]
    erased: bool,
    /// true if the next operation of the log belongs to the same submission; otherwise absent.
    #[serde(skip_serializing_if = "Not::not")]
    submission_continues: bool,
    /// In byte order; absent without tags. A tombstone keeps them.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    tags: &'a [String],
}

impl<'a> LoggedOperationJson<'a> {
    pub(crate) fn of(operation: &'a LoggedOperation) -> Self {
        Self::placed(operation, DataPlacement::InJson)
    }

    /// For [`DataPlacement::Attached`], the caller has to write the attachment.
    pub(crate) fn placed(operation: &'a LoggedOperation, placement: DataPlacement) -> Self {
        let (data, data_base64) = match placement {
            DataPlacement::InJson => json::text_or_base64(&operation.data),
            DataPlacement::Attached => (None, None),
        };
        Self {
            id: None,
            index: operation.index,
            term: operation.term,
            time: TimestampJson(operation.time_micros),
            subject: &operation.subject,
            headers: &operation.headers,
            submitter: &operation.submitter,
            data,
            data_base64,
            erased: operation.erased,
            submission_continues: operation.submission_continues,
            tags: &operation.tags,
        }
    }

    pub(crate) fn leased(operation: &'a LoggedOperation) -> Self {
        Self {
            id: Some(LeasedOperationId(operation)),
            ..Self::of(operation)
        }
    }
}

struct LeasedOperationId<'a>(&'a LoggedOperation);

impl Serialize for LeasedOperationId<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if !self.0.derived_id.is_empty() {
            return serializer.serialize_str(&self.0.derived_id);
        }
        serializer.collect_str(&format_args!("{}-{}", self.0.index, self.0.time_micros))
    }
}

/// The response with page=true.
#[derive(Default, Serialize)]
#[cfg_attr(test, derive(JsonSchema), schemars(rename = "OperationPage"))]
pub(crate) struct OperationPageJson<'a> {
    #[cfg_attr(test, schemars(length(max = PAGE_OPERATIONS_MAX)))]
    pub(crate) operations: &'a [LoggedOperationJson<'a>],
    /// The value of from for the next page; null on the last page.
    #[cfg_attr(test, schemars(range(min = 1)))]
    pub(crate) next: Option<u64>,
    /// The index up to which this page has searched. That of the last page is the index to use as `unchanged_since`.
    pub(crate) searched_through: u64,
    /// Present if operations up to this index may be missing, because they have expired. Pass that of the first page for all later pages.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) expired_through: Option<u64>,
    /// Present with `expired_through`. Pass both.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) expiry_checksum: Option<u64>,
}

/// A subject, with the index and the time of its latest operation.
#[derive(Serialize)]
#[cfg_attr(test, derive(JsonSchema), schemars(rename = "ListedSubject"))]
pub(crate) struct ListedSubjectJson<'a> {
    pub(crate) subject: &'a str,
    #[cfg_attr(test, schemars(range(min = 1)))]
    pub(crate) index: u64,
    pub(crate) time: TimestampJson,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) operation: Option<LoggedOperationJson<'a>>,
}

/// A page of the list of subjects.
#[derive(Default, Serialize)]
#[cfg_attr(test, derive(JsonSchema), schemars(rename = "SubjectPage"))]
pub(crate) struct SubjectPageJson<'a> {
    #[cfg_attr(test, schemars(length(max = 1_000)))]
    pub(crate) subjects: &'a [ListedSubjectJson<'a>],
    /// The value of after for the next page; null on the last page.
    pub(crate) next: Option<&'a str>,
    /// The page shows the log up to this index. A read from the next index on continues without a gap.
    pub(crate) searched_through: u64,
}
