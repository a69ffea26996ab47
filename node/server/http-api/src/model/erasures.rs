//! The request for an erasure, and the responses about it.

use raftlog_proto::ERASURE_ENTRIES_MAX;
#[cfg(test)]
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::tags::TagFilterJson;
#[cfg(test)]
use crate::openapi::schemas;
use crate::strict::BoundedJsonArray;

/// Selects the operations that match any of 1 to 1,000 subjects, prefixes and indexes, or that match tags. No subject or prefix may
/// begin with $.
#[derive(Deserialize)]
// A misspelled field must not widen an erasure.
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(JsonSchema), schemars(rename = "ErasureSelection"))]
pub(crate) struct EraseRequestBody {
    #[cfg_attr(test, schemars(inner(length(min = 1))))]
    pub(crate) subjects: Option<BoundedJsonArray<String, ERASURE_ENTRIES_MAX>>,
    #[cfg_attr(test, schemars(inner(length(min = 1))))]
    pub(crate) prefixes: Option<BoundedJsonArray<String, ERASURE_ENTRIES_MAX>>,
    #[cfg_attr(test, schemars(inner(range(min = 1))))]
    pub(crate) indexes: Option<BoundedJsonArray<u64, ERASURE_ENTRIES_MAX>>,
    /// Only operations from before this time, also by their header original-time.
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub(crate) before: Option<String>,
    /// Only operations up to this committed index.
    #[cfg_attr(test, schemars(range(min = 1)))]
    pub(crate) through: u64,
    /// Accept a prefix that ends inside a name, such as customers/7, and a time more than an hour ahead.
    pub(crate) force: Option<bool>,
    /// Do not search the operations after before for an earlier original-time.
    pub(crate) ignore_original_time: Option<bool>,
    /// At least one alternative. With subjects or prefixes, both parts have to match. Not together with indexes.
    pub(crate) tags: Option<TagFilterJson>,
}

/// An erasure that is committed.
#[derive(Serialize)]
#[cfg_attr(test, derive(JsonSchema), schemars(rename = "CommittedErasure"))]
pub(crate) struct CommittedErasureJson {
    /// The index of the $erase operation.
    #[cfg_attr(test, schemars(range(min = 1)))]
    pub(crate) index: u64,
    /// false if no operation is selected.
    pub(crate) matched: bool,
}

/// The progress of all members with an erasure.
#[derive(Serialize)]
#[cfg_attr(test, derive(JsonSchema), schemars(rename = "ErasureProgress"))]
pub(crate) struct ErasureProgressJson<'a> {
    /// Every member is done with this erasure and all earlier ones.
    pub(crate) done: bool,
    #[cfg_attr(test, schemars(range(min = 1)))]
    pub(crate) index: u64,
    pub(crate) members: Vec<MemberErasureProgressJson<'a>>,
    /// Places that may still have the data.
    pub(crate) not_checked: &'a [&'a str],
    /// The cluster knows of an archive, which may still have the data. Only 'raftctl erase status' can check it.
    #[cfg_attr(test, schemars(transform = schemas::added_later))]
    pub(crate) has_archive: bool,
}

/// The progress of one member with an erasure.
#[derive(Serialize)]
#[cfg_attr(test, derive(JsonSchema), schemars(rename = "MemberErasure"))]
pub(crate) struct MemberErasureProgressJson<'a> {
    pub(crate) erased_through: u64,
    /// One line for people, unless the member is done.
    pub(crate) message: &'a str,
    pub(crate) node: u32,
    /// done, pending, blocked until a person acts, or unknown without a response.
    pub(crate) state: &'a str,
}
