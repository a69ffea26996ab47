//! Gives a new operation its tags. The service takes them in a header, which a client must not set itself.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use raftlog_model::attributes::{InvalidTags, TAGS_HEADER, TagSet};
use raftlog_proto::reason;

use crate::problem::HttpProblem;

#[derive(Debug, thiserror::Error)]
pub(super) enum InvalidOperationTags {
    #[error(transparent)]
    Tags(#[from] InvalidTags),
    #[error(
        "{TAGS_HEADER} is no name for a header: give tags in the parameter tag, or in the field \"tags\""
    )]
    ReservedHeader,
}

impl From<InvalidOperationTags> for HttpProblem {
    fn from(invalid: InvalidOperationTags) -> Self {
        Self::new(
            StatusCode::BAD_REQUEST,
            reason::INVALID_OPERATION,
            invalid.to_string(),
        )
    }
}

/// Adds the tags to the headers that a client has given. Every new operation has to pass here, also one without tags.
pub(super) fn add(
    tags: &[impl AsRef<str>],
    headers: &mut BTreeMap<String, String>,
) -> Result<(), InvalidOperationTags> {
    if headers.contains_key(TAGS_HEADER) {
        return Err(InvalidOperationTags::ReservedHeader);
    }
    if !tags.is_empty() {
        headers.insert(TAGS_HEADER.to_owned(), TagSet::new(tags)?.as_str().to_owned());
    }
    Ok(())
}
