//! `POST /v1/operations`, `/v1/submissions` and `/v1/cloudevents`. `headers`, `document` and `cloud_event` read the request, and `response`
//! writes the response.

mod cloud_event;
mod document;
mod headers;
mod response;
mod trace_context;

use std::pin::pin;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use raftlog_proto::{MESSAGE_BYTES_MAX, OPERATION_BYTES_MAX, reason, v1};

use crate::backend::HttpCaller;
use crate::body;
use crate::parameters::{QueryParameters, invalid_parameter};
use crate::problem::HttpProblem;
use crate::shared::{HttpApiState, address};
pub use cloud_event::{CloudEventError, cloud_event_operation};

const RPC: &str = "/raftlog.v1.Operations/Append";
/// The OpenAPI document mentions this parameter only in a description. Generated clients always send the same content type, and a declared
/// parameter would change the signature of their method.
pub(crate) const KEEP_CONTENT_TYPE: &str = "keep_content_type";
/// This parameter is not declared either, so that the methods of generated clients keep their signatures.
pub(crate) const KEEP_TRACE_CONTEXT: &str = "keep_trace_context";
pub(crate) const OPERATION_PARAMETERS: &[&str] = &[
    "subject",
    "unchanged_since",
    "wait",
    "timeout",
    KEEP_CONTENT_TYPE,
    KEEP_TRACE_CONTEXT,
];
pub(crate) const SUBMISSION_PARAMETERS: &[&str] = &["wait", "timeout", KEEP_TRACE_CONTEXT];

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
    let pass = shared.admit(RPC, &request).await?;
    // A body in JSON may be longer than its operations, because a byte takes up to six there.
    let (known, body_max) = match form {
        SubmitBodyFormat::Operation => (OPERATION_PARAMETERS, OPERATION_BYTES_MAX),
        SubmitBodyFormat::Document | SubmitBodyFormat::CloudEvent => {
            (SUBMISSION_PARAMETERS, MESSAGE_BYTES_MAX)
        }
    };
    let parameters = QueryParameters::of(&request.uri, known)?;
    let wait_for = wait_for(&parameters)?;
    let timeout = parameters.timeout()?;
    let keeps_trace_context = parameters.flag(KEEP_TRACE_CONTEXT)?;
    let subject = parameters.text("subject")?.unwrap_or_default();
    let condition = condition(&parameters, subject)?;
    // The key and the headers of an event come from its attributes. The HTTP headers for them are ignored, which a request from `raftctl
    // deliver` has too.
    let (mut idempotency_key, mut headers) = match form {
        SubmitBodyFormat::CloudEvent => Default::default(),
        _ => (
            headers::idempotency_key(&request.headers)?,
            headers::of_operation(&request.headers)?,
        ),
    };
    if parameters.flag(KEEP_CONTENT_TYPE)? {
        headers::keep_content_type(&request.headers, &mut headers)?;
    }
    if form == SubmitBodyFormat::Document && !headers.is_empty() {
        return Err(HttpProblem::invalid(
            "Raftlog-Header-NAME is for POST /v1/operations: give each operation of a submission its \"headers\"",
        ));
    }
    let client = HttpCaller {
        identity: pass.identity(),
        limits: pass.limits(),
        address: address(&request),
        request: &request,
        route: request.uri.path(),
    };
    let appending = async {
        let data = body::receive(&request.headers, body, body_max, &shared.body_budget).await?;
        let (mut operations, conditions) = match form {
            SubmitBodyFormat::Operation => {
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
                (operation, idempotency_key) = cloud_event::parse(&request.headers, data)?;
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
        let outcome = shared
            .backend
            .append(client, submission, wait_for, timeout)
            .await?;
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
        return Ok((response.status(), [("raftlog-index", index)]).into_response());
    }
    Ok(response)
}

fn wait_for(parameters: &QueryParameters<'_>) -> Result<v1::WaitFor, HttpProblem> {
    match parameters.text("wait")? {
        None | Some("committed") => Ok(v1::WaitFor::Committed),
        Some("executed") => Ok(v1::WaitFor::Executed),
        Some(_) => Err(invalid_parameter("wait", "committed or executed")),
    }
}

fn condition(parameters: &QueryParameters<'_>, subject: &str) -> Result<Option<v1::Condition>, HttpProblem> {
    match parameters.number("unchanged_since", 0)? {
        Some(_) if subject.is_empty() => Err(invalid_parameter(
            "unchanged_since",
            "given together with subject",
        )),
        given => Ok(given.map(|unchanged_since| v1::Condition {
            subject: subject.to_owned(),
            unchanged_since,
        })),
    }
}

/// Rejects a submission that is too long with the status 413. The service checks this too, but its error looks like any other invalid
/// operation.
fn check_size(operations: &[v1::NewOperation]) -> Result<(), HttpProblem> {
    let size = |operation: &v1::NewOperation| {
        let headers = operation
            .headers
            .iter()
            .map(|(name, value)| name.len() + value.len());
        operation.data.len() + operation.subject.len() + headers.sum::<usize>()
    };
    let bytes: usize = operations.iter().map(size).sum();
    if bytes <= OPERATION_BYTES_MAX {
        return Ok(());
    }
    Err(HttpProblem::new(
        StatusCode::PAYLOAD_TOO_LARGE,
        reason::INVALID_OPERATION,
        format!(
            "the submission has {bytes} bytes of data, subjects and headers; the maximum is {OPERATION_BYTES_MAX}"
        ),
    ))
}

/// Whether the parameters, the key, the headers, the document and the event are valid.
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) fn fuzz(request: &axum::http::request::Parts, body: bytes::Bytes) -> [bool; 5] {
    let parameters = QueryParameters::of(&request.uri, OPERATION_PARAMETERS).and_then(|parameters| {
        wait_for(&parameters)?;
        parameters.timeout()?;
        condition(&parameters, parameters.text("subject")?.unwrap_or_default())
    });
    [
        parameters.is_ok(),
        headers::idempotency_key(&request.headers).is_ok(),
        headers::of_operation(&request.headers).is_ok(),
        cloud_event::parse(&request.headers, body.clone()).is_ok(),
        document::parse(body).is_ok_and(|(operations, _)| check_size(&operations).is_ok()),
    ]
}
