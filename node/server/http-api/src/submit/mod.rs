//! `POST /v1/operations`, `/v1/submissions` and `/v1/cloudevents`. `headers`, `document` and `cloud_event` read the request, and `response`
//! writes the response. `schedule` has the requests that set and cancel a schedule, and `many` those with independent submissions.

mod cloud_event;
mod document;
mod headers;
pub(crate) mod many;
mod response;
pub(crate) mod schedule;
mod schedule_change;
mod tags;
mod trace_context;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse as _, Response};
use raftlog_access::AccessPermit;
use raftlog_proto::{OPERATION_BYTES_MAX, TAGS_HEADER, reason, v1};

use crate::backend::HttpCaller;
use crate::body;
use crate::model::{endpoints, parameters};
use crate::parameters::{UrlQueryParameters, invalid_parameter};
use crate::problem::HttpProblem;
use crate::shared::{HttpApiState, address};
pub use cloud_event::{CloudEventError, cloud_event_operation, is_dead_letter};

/// The form of a request's body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SubmitBodyFormat {
    /// The data of one operation.
    Operation,
    /// A submission in JSON.
    Document,
    /// One event, or its data.
    CloudEvent,
}

pub(crate) async fn operation(
    State(shared): State<Arc<HttpApiState>>,
    request: Request,
) -> Result<Response, HttpProblem> {
    submit(&shared, request, SubmitBodyFormat::Operation).await
}

pub(crate) async fn submission(
    State(shared): State<Arc<HttpApiState>>,
    request: Request,
) -> Result<Response, HttpProblem> {
    submit(&shared, request, SubmitBodyFormat::Document).await
}

pub(crate) async fn cloud_event(
    State(shared): State<Arc<HttpApiState>>,
    request: Request,
) -> Result<Response, HttpProblem> {
    submit(&shared, request, SubmitBodyFormat::CloudEvent).await
}

async fn submit(
    shared: &HttpApiState,
    request: Request,
    form: SubmitBodyFormat,
) -> Result<Response, HttpProblem> {
    let (request, body) = request.into_parts();
    let route = match form {
        SubmitBodyFormat::Operation => &endpoints::APPEND_OPERATION.route,
        SubmitBodyFormat::Document => &endpoints::APPEND_SUBMISSION.route,
        SubmitBodyFormat::CloudEvent => &endpoints::APPEND_CLOUD_EVENT.route,
    };
    let pass = shared.admit(route.rpc, &request).await?;
    let query = route.query(&request.uri)?;
    let wait_for = parameters::WAIT_FOR.get(&query)?;
    let timeout = parameters::TIMEOUT.get(&query)?;
    let keeps_trace_context = parameters::KEEP_TRACE_CONTEXT.get(&query)?;
    let subject = parameters::NEW_SUBJECT.get(&query)?.unwrap_or_default();
    let condition = condition(&query, subject)?;
    let tags = parameters::NEW_TAGS.get(&query);
    // The key and the headers of an event come from its attributes. The HTTP headers for them are ignored, which a request from `raftctl
    // deliver` has too.
    let (mut idempotency_key, mut headers) = match form {
        SubmitBodyFormat::CloudEvent => Default::default(),
        _ => (
            headers::idempotency_key(&request.headers)?,
            headers::of_operation(&request.headers)?,
        ),
    };
    if parameters::KEEP_CONTENT_TYPE.get(&query)? {
        headers::keep_content_type(&request.headers, &mut headers)?;
    }
    if form == SubmitBodyFormat::Document && !headers.is_empty() {
        return Err(HttpProblem::invalid(
            "Raftlog-Header-NAME is for POST /v1/operations: give each operation of a submission its \"headers\"",
        ));
    }
    let client = caller(&pass, &request);
    let appending = async {
        let data = body::receive(&request.headers, body, route.body_max, &shared.body_budget).await?;
        let (mut operations, conditions) = match form {
            SubmitBodyFormat::Operation => {
                tags::add(&tags, &mut headers)?;
                let subject = subject.to_owned();
                (
                    vec![v1::NewOperation {
                        data,
                        subject,
                        headers,
                    }],
                    Vec::from_iter(condition),
                )
            }
            SubmitBodyFormat::Document => document::parse(data)?,
            SubmitBodyFormat::CloudEvent => {
                let operation;
                (operation, idempotency_key) = cloud_event::parse(&request.headers, &tags, data)?;
                (vec![operation], Vec::new())
            }
        };
        if keeps_trace_context {
            trace_context::keep(&request.headers, &mut operations);
        } else if form == SubmitBodyFormat::CloudEvent {
            trace_context::remove(&mut operations);
        }
        check_size(&operations)?;
        let count = operations.len();
        let submission = v1::AppendSubmission {
            operations,
            conditions,
            sequence: 0,
            idempotency_key,
        };
        let outcome = append_one(shared, client, submission, wait_for, timeout).await?;
        Ok::<_, HttpProblem>((outcome, count))
    };
    let (outcome, count) = pass.while_valid(pin!(appending)).await??;
    let index = outcome.first_index;
    let response = response::response(
        &shared.budgets,
        pass.fairness_key(&request),
        outcome,
        form,
        count,
        wait_for,
    )
    .await?;
    if form == SubmitBodyFormat::CloudEvent && cloud_event::expects_reply(&request.headers) {
        return Ok((response.status(), [(endpoints::INDEX_HEADER, index)]).into_response());
    }
    Ok(response)
}

fn caller<'a>(pass: &'a AccessPermit, request: &'a Parts) -> HttpCaller<'a> {
    HttpCaller {
        identity: pass.identity(),
        limits: pass.limits(),
        address: address(request),
        request,
        route: request.uri.path(),
    }
}

async fn append_one(
    shared: &HttpApiState,
    client: HttpCaller<'_>,
    submission: v1::AppendSubmission,
    wait_for: v1::WaitFor,
    timeout: Duration,
) -> Result<v1::SubmissionOutcome, HttpProblem> {
    let request = v1::AppendRequest {
        submissions: vec![submission],
        wait_for: wait_for.into(),
        ..Default::default()
    };
    let mut outcomes = shared.backend.append(client, request, timeout).await?;
    outcomes.pop().ok_or_else(response::no_outcome)
}

fn condition(query: &UrlQueryParameters<'_>, subject: &str) -> Result<Option<v1::Condition>, HttpProblem> {
    match parameters::UNCHANGED_SINCE.get(query)? {
        Some(_) if subject.is_empty() => Err(invalid_parameter(
            parameters::UNCHANGED_SINCE.name,
            "given together with subject; a condition on tags or prefixes needs POST /v1/submissions",
        )),
        given => Ok(given.map(|unchanged_since| v1::Condition {
            subject: subject.to_owned(),
            unchanged_since,
            ..Default::default()
        })),
    }
}

/// The bytes of data, subjects, tags and headers.
fn size(operations: &[v1::NewOperation]) -> usize {
    let size = |operation: &v1::NewOperation| {
        let headers = operation
            .headers
            .iter()
            .map(|(name, value)| value.len() + if name == TAGS_HEADER { 0 } else { name.len() });
        operation.data.len() + operation.subject.len() + headers.sum::<usize>()
    };
    operations.iter().map(size).sum()
}

/// Rejects a submission that is too long with the status 413. The service checks this too, but its error looks like any other invalid
/// operation.
fn check_size(operations: &[v1::NewOperation]) -> Result<(), HttpProblem> {
    let bytes = size(operations);
    if bytes <= OPERATION_BYTES_MAX {
        return Ok(());
    }
    Err(HttpProblem::new(
        StatusCode::PAYLOAD_TOO_LARGE,
        reason::INVALID_OPERATION,
        format!(
            "the submission has {bytes} bytes of data, subjects, tags and headers; the maximum is {OPERATION_BYTES_MAX}"
        ),
    ))
}

/// Whether the parameters, the key, the headers, the event, the list and the document are valid.
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) fn fuzz(request: &Parts, body: bytes::Bytes) -> [bool; 6] {
    let parameters = endpoints::APPEND_OPERATION
        .route
        .query(&request.uri)
        .and_then(|query| {
            parameters::WAIT_FOR.get(&query)?;
            parameters::TIMEOUT.get(&query)?;
            tags::add(
                &parameters::NEW_TAGS.get(&query),
                &mut std::collections::BTreeMap::new(),
            )?;
            condition(&query, parameters::NEW_SUBJECT.get(&query)?.unwrap_or_default())
        });
    [
        parameters.is_ok(),
        headers::idempotency_key(&request.headers).is_ok(),
        headers::of_operation(&request.headers).is_ok(),
        cloud_event::parse(&request.headers, &[], body.clone()).is_ok(),
        many::parse(request, body.clone(), None).is_ok(),
        document::parse(body).is_ok_and(|(operations, _)| check_size(&operations).is_ok()),
    ]
}
