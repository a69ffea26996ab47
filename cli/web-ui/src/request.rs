//! The parameters, limits and errors that the requests of all views share.

use std::time::Duration;

use axum::{
    http::StatusCode,
    response::{IntoResponse, Response},
};
use percent_encoding::percent_decode_str;
use tokio::{sync::Semaphore, time::timeout};

/// Maximum number of reads at a time for each view. Further requests wait, and the limit on connections bounds their number.
const READS_MAX: usize = 4;
/// Time limit for a read, with its wait.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Why a request has failed, in one line. The kind decides when the web UI retries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UiRequestError {
    /// The request cannot succeed.
    Invalid(String),
    /// The process that serves the page lacks a permission.
    Forbidden(String),
    /// The consumer does not exist.
    NotFound(String),
    /// Retention has dropped the event, or it has expired.
    Dropped(String),
    /// The cluster has not responded, or has responded with another error.
    Failed(String),
}

impl IntoResponse for UiRequestError {
    fn into_response(self) -> Response {
        let (status, reason) = match self {
            Self::Invalid(reason) => (StatusCode::BAD_REQUEST, reason),
            Self::Forbidden(reason) => (StatusCode::FORBIDDEN, reason),
            Self::NotFound(reason) => (StatusCode::NOT_FOUND, reason),
            Self::Dropped(reason) => (StatusCode::GONE, reason),
            Self::Failed(reason) => (StatusCode::BAD_GATEWAY, reason),
        };
        (status, reason + "\n").into_response()
    }
}

/// The source of a view, with the limits for its reads.
pub(crate) struct ThrottledUiSource<S> {
    pub(crate) source: S,
    reads: Semaphore,
}

impl<S> ThrottledUiSource<S> {
    pub(crate) fn new(source: S) -> Self {
        Self {
            source,
            reads: Semaphore::new(READS_MAX),
        }
    }

    pub(crate) async fn limited<T>(
        &self,
        read: impl Future<Output = Result<T, UiRequestError>>,
    ) -> Result<T, UiRequestError> {
        let response = timeout(TIMEOUT, async {
            let _permit = self.reads.acquire().await;
            read.await
        });
        let late = || UiRequestError::Failed(format!("no answer within {} s", TIMEOUT.as_secs()));
        response.await.unwrap_or_else(|_| Err(late()))
    }
}

pub(crate) fn required_text(query: &str, name: &str) -> Result<String, UiRequestError> {
    text(query, name)?.ok_or_else(|| UiRequestError::Invalid(format!("{name} is missing")))
}

/// The value of a parameter, unless it is absent or empty.
pub(crate) fn text(query: &str, name: &str) -> Result<Option<String>, UiRequestError> {
    let mut pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    let Some((_, value)) = pairs.find(|(key, value)| *key == name && !value.is_empty()) else {
        return Ok(None);
    };
    match percent_decode_str(&value.replace('+', " ")).decode_utf8() {
        Ok(value) => Ok(Some(value.into_owned())),
        Err(_) => Err(UiRequestError::Invalid(format!("{name} is not UTF-8"))),
    }
}

pub(crate) fn index(query: &str, name: &str) -> Result<Option<u64>, UiRequestError> {
    let parse = |text: String| text.parse().ok().filter(|index| *index > 0);
    let invalid = || {
        UiRequestError::Invalid(format!(
            "{name} is not an index, which is a whole number from 1 on"
        ))
    };
    text(query, name)?
        .map(|text| parse(text).ok_or_else(invalid))
        .transpose()
}
