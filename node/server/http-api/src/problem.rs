//! Errors, as problem documents of RFC 9457.

use std::collections::BTreeMap;

use axum::http::header::{CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use raftlog_proto::reason::{self, Retry};
use serde_json::{Value, json};
use tonic::Status;
use tonic_types::StatusExt as _;

use crate::model::problem::{FailedAppendOutcome, HttpProblemDetailsJson};
use crate::{events, json};

/// A problem repeats at most this many characters that a client has sent.
const QUOTED_MAX: usize = 160;
/// Responses with these statuses have the header `Retry-After`.
pub(crate) const TEMPORARY_STATUSES: [StatusCode; 2] =
    [StatusCode::TOO_MANY_REQUESTS, StatusCode::SERVICE_UNAVAILABLE];

/// Why a request has failed.
#[derive(Debug, Clone)]
pub(crate) struct HttpProblem {
    /// The status, unless the request is a submission with an unknown outcome.
    pub(crate) status: StatusCode,
    reason: String,
    pub(crate) detail: String,
    metadata: BTreeMap<String, String>,
    /// A submission may have been appended.
    is_uncertain: bool,
}

/// The kind of request that has failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum HttpRequestKind {
    Submission,
    /// A request with independent submissions, or one of them.
    Submissions,
    EventStream {
        /// The ID after which it is to resume.
        last_id: Option<String>,
    },
    Other,
}

impl HttpRequestKind {
    pub(crate) fn appends(&self) -> bool {
        matches!(self, Self::Submission | Self::Submissions)
    }
}

impl HttpProblem {
    /// A rejection by the API itself, before anything was appended.
    pub(crate) fn new(status: StatusCode, reason: &str, detail: impl Into<String>) -> Self {
        Self {
            status,
            reason: reason.to_owned(),
            detail: detail.into(),
            metadata: BTreeMap::new(),
            is_uncertain: false,
        }
    }

    pub(crate) fn invalid(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, reason::INVALID_REQUEST, detail)
    }

    /// An error of a service.
    pub(crate) fn of_service(reason: String, detail: String, metadata: BTreeMap<String, String>) -> Self {
        let status = match &*reason {
            reason::INVALID_OPERATION
            | reason::INVALID_QUERY
            | reason::INVALID_REQUEST
            | reason::RESULT_TOO_LONG => StatusCode::BAD_REQUEST,
            reason::UNAUTHENTICATED => StatusCode::UNAUTHORIZED,
            reason::FORBIDDEN => StatusCode::FORBIDDEN,
            reason::NO_SUCH_CONSUMER => StatusCode::NOT_FOUND,
            reason::CONSUMER_DIFFERS | reason::TOO_MANY_CONSUMERS | reason::NOT_APPLICABLE => {
                StatusCode::CONFLICT
            }
            reason::OUT_OF_RANGE if metadata.contains_key("expired_through") => StatusCode::GONE,
            reason::OUT_OF_RANGE if !metadata.contains_key("first_index") => StatusCode::NOT_FOUND,
            reason::OUT_OF_RANGE
            | reason::CONDITION_TOO_OLD
            | reason::WRONG_CLUSTER
            | reason::OTHER_PAST
            | reason::SESSION_EXPIRED
            | reason::SEQUENCE_FORGOTTEN => StatusCode::GONE,
            reason::CONDITION_FAILED => StatusCode::PRECONDITION_FAILED,
            reason::IDEMPOTENCY_KEY_REUSED | reason::SEQUENCE_REUSED => StatusCode::UNPROCESSABLE_ENTITY,
            reason::BACKPRESSURE => StatusCode::TOO_MANY_REQUESTS,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self {
            status,
            is_uncertain: reason::retry(&reason) == Retry::SameSession,
            reason,
            detail,
            metadata,
        }
    }

    /// Adapts the problem to a request that changes a consumer. If the outcome is unknown, the status becomes 504, because 503 would
    /// promise that nothing has changed.
    pub(crate) fn of_change(mut self) -> Self {
        if self.is_uncertain {
            self.status = StatusCode::GATEWAY_TIMEOUT;
        }
        self
    }

    /// The status of the problem for this kind of request. An event stream reports a temporary problem as an event with the status 200
    /// instead.
    pub(crate) fn status_for(&self, asked: &HttpRequestKind) -> StatusCode {
        if asked.appends() && self.is_uncertain {
            StatusCode::GATEWAY_TIMEOUT
        } else {
            self.status
        }
    }

    fn is_temporary(&self) -> bool {
        TEMPORARY_STATUSES.contains(&self.status)
    }

    /// The body, with its members sorted by name.
    pub(crate) fn document(&self, asked: &HttpRequestKind) -> Value {
        let status = self.status_for(asked);
        let metadata = self.metadata.iter().map(|(name, value)| {
            let index = value
                .parse::<u64>()
                .ok()
                .filter(|_| name.ends_with("index") || name == "expired_through");
            (name.as_str(), index.map_or_else(|| json!(value), Value::from))
        });
        let mut metadata: BTreeMap<_, _> = metadata.collect();
        let mut detail = self.detail.clone();
        if *asked == HttpRequestKind::Submission && self.is_uncertain {
            detail.push_str(" (over HTTP: the same Idempotency-Key)");
        }
        let is_unknown = self.is_uncertain || self.reason == reason::SEQUENCE_FORGOTTEN;
        let appended = asked.appends().then_some(if is_unknown {
            FailedAppendOutcome::Unknown
        } else {
            FailedAppendOutcome::No
        });
        json!(HttpProblemDetailsJson {
            r#type: "about:blank",
            title: status.canonical_reason().unwrap_or_default(),
            status: status.as_u16(),
            detail,
            reason: &self.reason,
            appended,
            subject: metadata.remove("subject"),
            index: metadata.remove("index"),
            first_index: metadata.remove("first_index"),
            expired_through: metadata.remove("expired_through"),
            other_metadata: metadata,
        })
    }

    /// The end of an event stream. A browser reconnects after it, and stops if it then gets another status than 200. Both events have a
    /// name, so that no client takes them for an operation.
    pub(crate) fn last_event(&self) -> Vec<u8> {
        if self.is_temporary() {
            let comment =
                format!("{}: {}", self.reason, self.detail).replace(raftlog_text::is_display_control, " ");
            return format!(": {comment}\nevent: reconnect\ndata:\nretry: 1000\n\n").into_bytes();
        }
        let mut event = b"event: problem\ndata: ".to_vec();
        json::write_line(&mut event, &self.document(&HttpRequestKind::Other));
        event.push(b'\n');
        event
    }

    pub(crate) fn response(&self, asked: &HttpRequestKind) -> Response {
        if let HttpRequestKind::EventStream { last_id } = asked
            && self.is_temporary()
        {
            let position = last_id.as_deref().map_or_default(events::position_event);
            return json::typed(
                events::CONTENT_TYPE,
                [position.into_bytes(), self.last_event()].concat(),
            );
        }
        let status = self.status_for(asked);
        let mut response = json::response(status, &self.document(asked));
        let mut set = |name, value| {
            response
                .headers_mut()
                .insert(name, HeaderValue::from_static(value))
        };
        set(CONTENT_TYPE, "application/problem+json");
        if status == StatusCode::UNAUTHORIZED {
            set(WWW_AUTHENTICATE, "Bearer");
        } else if status == self.status && self.is_temporary() {
            set(RETRY_AFTER, "1");
        }
        response
    }
}

impl From<Status> for HttpProblem {
    fn from(status: Status) -> Self {
        let detail = status.message().to_owned();
        if let Some(info) = status.get_details_error_info() {
            return Self::of_service(info.reason, detail, info.metadata.into_iter().collect());
        }
        Self::of_service(reason::TIMED_OUT.to_owned(), detail, BTreeMap::new())
    }
}

/// This response only carries the problem through the router. `HttpApi::handle`, which knows the kind of request, replaces it by the real
/// one.
impl IntoResponse for HttpProblem {
    fn into_response(self) -> Response {
        let mut response = self.status.into_response();
        response.extensions_mut().insert(self);
        response
    }
}

/// The start of a client's text, for a problem that stays one short line.
pub(crate) fn quoted(text: &str) -> String {
    let characters = text.chars().take(QUOTED_MAX);
    characters
        .map(|it| {
            if raftlog_text::is_display_control(it) {
                '?'
            } else {
                it
            }
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(reason: &str, metadata: &[(&str, &str)]) -> HttpProblem {
        let metadata = metadata.iter().map(|&(name, value)| (name.into(), value.into()));
        HttpProblem::of_service(reason.into(), "two\nlines".into(), metadata.collect())
    }

    #[test]
    fn submission_is_said_not_to_be_appended_only_if_its_reason_guarantees_that() {
        for reason in reason::NOTHING_APPENDED {
            let document = problem(reason, &[]).document(&HttpRequestKind::Submission);
            assert_eq!(document["appended"], "no", "{reason}");
            assert_ne!(document["status"], 504, "{reason}");
        }
        let uncertain = [
            reason::LEADERSHIP_LOST,
            reason::FORWARD_BROKEN,
            reason::STOPPING,
            "LATER",
        ];
        let uncertain = uncertain.map(|reason| problem(reason, &[]));
        for problem in uncertain.iter().chain([&Status::internal("no reason").into()]) {
            assert_eq!(
                problem.document(&HttpRequestKind::Submission)["appended"],
                "unknown"
            );
            for (asked, status, retry_after) in [
                (HttpRequestKind::Submission, 504, false),
                (HttpRequestKind::Other, 503, true),
            ] {
                let response = problem.response(&asked);
                assert_eq!(response.status(), status, "{problem:?}");
                assert_eq!(response.headers().contains_key(RETRY_AFTER), retry_after);
            }
        }
    }

    #[test]
    fn change_of_a_consumer_gets_504_only_if_its_outcome_is_unknown() {
        for (reason, status) in [
            (reason::LEADERSHIP_LOST, 504),
            (reason::TIMED_OUT, 504),
            (reason::NO_REPLICATOR, 503),
            (reason::TOO_MANY_CONSUMERS, 409),
        ] {
            let response = problem(reason, &[]).of_change().response(&HttpRequestKind::Other);
            assert_eq!(response.status(), status, "{reason}");
            assert_eq!(response.headers().contains_key(RETRY_AFTER), status == 503);
        }
    }

    #[test]
    fn indexes_are_numbers_and_tell_dropped_operations_from_future_operations() {
        let failed = problem(reason::CONDITION_FAILED, &[("subject", "42"), ("index", "7")]);
        let document = failed.document(&HttpRequestKind::Submission);
        assert_eq!(
            (&document["subject"], &document["index"]),
            (&json!("42"), &json!(7))
        );
        assert_eq!(problem(reason::OUT_OF_RANGE, &[]).status, 404);
        assert_eq!(problem(reason::OUT_OF_RANGE, &[("first_index", "9")]).status, 410);
        assert_eq!(problem(reason::CONDITION_TOO_OLD, &[]).status, 410);
    }

    #[test]
    fn event_streams_retry_only_after_temporary_problems() {
        let temporary = problem(reason::NO_LEADER, &[]);
        assert_eq!(
            temporary.last_event(),
            b": NO_LEADER: two lines\nevent: reconnect\ndata:\nretry: 1000\n\n"
        );
        let events = HttpRequestKind::EventStream { last_id: None };
        assert_eq!(temporary.response(&events).status(), 200);
        let permanent = problem(reason::FORBIDDEN, &[]);
        assert!(permanent.last_event().starts_with(b"event: problem\ndata: {"));
        assert_eq!(permanent.response(&events).status(), 403);
    }
}
