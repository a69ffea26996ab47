//! `POST /v1/appends`: independent submissions, in one call of `Append`. `POST /v1/sessions` opens a session for them.

use std::pin::pin;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use bytes::Bytes;
use raftlog_proto::{APPEND_BYTES_MAX, reason, v1};

use super::{caller, check_size, document, headers, response, size, trace_context};
use crate::attachments::RequestAttachments;
use crate::body;
use crate::items::RequestItems;
use crate::model::appends::{ListedSubmissionJson, OpenedSessionJson};
use crate::model::endpoints::{APPEND_MANY, OPEN_SESSION};
use crate::model::parameters;
use crate::problem::HttpProblem;
use crate::shared::HttpApiState;
use crate::strict::BoundedJsonArray;

/// Maximum number of operations, headers and conditions in a request. Each takes far more memory than its JSON. The tags of an operation
/// count as one header, and each subject, prefix and alternative in the lists of a condition as a further condition.
const PARTS_MAX: usize = 65_536;

/// A request, with the number of operations in each of its submissions.
type ParsedAppends = (RequestItems<usize>, v1::AppendRequest);

pub(crate) async fn open_session(
    State(shared): State<Arc<HttpApiState>>,
    request: Request,
) -> Result<Response, HttpProblem> {
    let (request, _) = request.into_parts();
    let pass = shared.admit(OPEN_SESSION.route.rpc, &request).await?;
    let timeout = parameters::TIMEOUT.get(&OPEN_SESSION.route.query(&request.uri)?)?;
    let opening = shared.backend.open_session(caller(&pass, &request), timeout);
    let client_id = &pass.while_valid(opening).await??.client_id;
    Ok(OPEN_SESSION.response(StatusCode::OK, &OpenedSessionJson { client_id }))
}

pub(crate) async fn append(
    State(shared): State<Arc<HttpApiState>>,
    request: Request,
) -> Result<Response, HttpProblem> {
    let (request, body) = request.into_parts();
    let route = &APPEND_MANY.route;
    let pass = shared.admit(route.rpc, &request).await?;
    let query = route.query(&request.uri)?;
    let wait_for = parameters::WAIT_FOR.get(&query)?;
    let timeout = parameters::TIMEOUT.get(&query)?;
    let trace_headers = parameters::KEEP_TRACE_CONTEXT
        .get(&query)?
        .then_some(&request.headers);
    reject_headers_of_one_submission(&request.headers)?;
    let appending = async {
        let body = body::receive(&request.headers, body, route.body_max, &shared.body_budget).await?;
        let (items, mut append) = parse(&request, body, trace_headers)?;
        append.set_wait_for(wait_for);
        let outcomes = if append.submissions.is_empty() {
            Vec::new()
        } else {
            let client = caller(&pass, &request);
            shared.backend.append(client, append, timeout).await?
        };
        items.join(outcomes).ok_or_else(response::no_outcome)
    };
    let outcomes = pass.while_valid(pin!(appending)).await??;
    Ok(response::of_many(&shared.budgets, pass.fairness_key(&request), &outcomes, wait_for).await)
}

/// A client that sends such a header relies on it, so it must not be ignored.
fn reject_headers_of_one_submission(given: &HeaderMap) -> Result<(), HttpProblem> {
    if headers::idempotency_key(given)?.is_empty() && headers::of_operation(given)?.is_empty() {
        return Ok(());
    }
    Err(HttpProblem::invalid(
        "Idempotency-Key and Raftlog-Header-NAME are not for POST /v1/appends: give each submission its \"idempotency_key\", and each \
         operation its \"headers\"",
    ))
}

/// The operations get the trace context in `trace_headers`.
pub(super) fn parse(
    request: &Parts,
    body: Bytes,
    trace_headers: Option<&HeaderMap>,
) -> Result<ParsedAppends, HttpProblem> {
    let (document, mut attachments) = RequestAttachments::split(&request.headers, body)?;
    let example = r#"a list such as {"submissions": [{"operations": [{"data": "hello"}]}]}"#;
    let given = APPEND_MANY.parse_body(document, example)?;
    let BoundedJsonArray(listed) = given.submissions;
    let session = given.client_id.as_deref();
    if listed.is_empty() {
        return Err(HttpProblem::invalid(
            "the list of submissions is empty: give at least one",
        ));
    }
    if session.map_or(given.acknowledged_through.is_some(), str::is_empty) {
        return Err(HttpProblem::invalid(
            "client_id is empty or missing: give that of a session, or omit it together with acknowledged_through",
        ));
    }
    let mut total = RequestSize::default();
    let mut checked = Vec::with_capacity(listed.len());
    for item in listed {
        let submission = item
            .parse(r#"a submission such as {"operations": [{"data": "hello"}]}"#)
            .and_then(|item| to_submission(item, session, &mut attachments, trace_headers));
        if let Ok(submission) = &submission {
            total.add(submission)?;
        }
        checked.push(submission.map(|it| (it.operations.len(), it)));
    }
    let (items, submissions) = RequestItems::split(checked);
    let append = v1::AppendRequest {
        submissions,
        client_id: given.client_id.unwrap_or_default(),
        acknowledged_through: given.acknowledged_through.unwrap_or_default(),
        ..Default::default()
    };
    Ok((items, append))
}

/// The service cannot tell a missing sequence or key from 0 or an empty one, so those are checked here.
fn to_submission(
    given: ListedSubmissionJson,
    session: Option<&str>,
    attachments: &mut RequestAttachments,
    trace_headers: Option<&HeaderMap>,
) -> Result<v1::AppendSubmission, HttpProblem> {
    if session.is_some() != given.sequence.is_some() || given.sequence == Some(0) {
        return Err(HttpProblem::invalid(
            "give the request a client_id and each submission a sequence from 1 on, or give neither",
        ));
    }
    if given.idempotency_key.as_deref() == Some("") {
        return Err(HttpProblem::invalid(
            "idempotency_key is empty: give a key, or leave it out",
        ));
    }
    let mut operations = document::operations(given.operations, attachments)?;
    if let Some(headers) = trace_headers {
        trace_context::keep(headers, &mut operations);
    }
    check_size(&operations)?;
    Ok(v1::AppendSubmission {
        operations,
        conditions: document::conditions(given.conditions)?,
        sequence: given.sequence.unwrap_or_default(),
        idempotency_key: given.idempotency_key.unwrap_or_default(),
    })
}

/// The size of the submissions that have been parsed so far.
#[derive(Default)]
struct RequestSize {
    bytes: usize,
    parts: usize,
}

impl RequestSize {
    fn add(&mut self, submission: &v1::AppendSubmission) -> Result<(), HttpProblem> {
        let headers: usize = submission.operations.iter().map(|it| it.headers.len()).sum();
        self.bytes += size(&submission.operations);
        let conditions = submission.conditions.iter();
        let conditions = conditions.map(|it| 1 + it.subjects.len() + it.prefixes.len() + it.tags.len());
        self.parts += submission.operations.len() + headers + conditions.sum::<usize>();
        let excess = if self.bytes > APPEND_BYTES_MAX {
            format!("{APPEND_BYTES_MAX} bytes of data, subjects, tags and headers")
        } else if self.parts > PARTS_MAX {
            format!("{PARTS_MAX} operations, headers and conditions")
        } else {
            return Ok(());
        };
        Err(HttpProblem::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            reason::INVALID_OPERATION,
            format!("the request has more than {excess}: send several requests"),
        ))
    }
}
