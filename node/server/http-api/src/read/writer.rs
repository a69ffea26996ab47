//! The task that writes a response with operations, and how that response ends.

use std::pin::Pin;
use std::sync::Arc;

use axum::body::Body;
use axum::http::HeaderValue;
use axum::response::Response;
use raftlog_access::AccessPermit;
use raftlog_net::budget::MemoryBudgetReservation;
use raftlog_net::streams::{BackpressuredHttpBodyWriter, BudgetedWriteError, StreamSlot};
use tonic::Status;

use super::batch::ReadResponseFormat;
use crate::json;
use crate::problem::HttpProblem;

/// Why a response ends before it is complete.
#[derive(Debug)]
pub(super) enum HttpReadAbortReason {
    Failed(Status),
    /// The client has gone, or cannot be told why.
    Abort,
}

impl From<Status> for HttpReadAbortReason {
    fn from(status: Status) -> Self {
        Self::Failed(status)
    }
}

/// Writes the body of a response.
pub(super) type BodyWriteFuture<'a> =
    Pin<Box<dyn Future<Output = Result<(), HttpReadAbortReason>> + Send + 'a>>;

/// A response whose body a task writes, until its client has gone or has lost its permission. Only an event stream can say why it fails:
/// any other response is aborted.
pub(super) fn respond(
    format: ReadResponseFormat,
    slot: &Arc<StreamSlot>,
    pass: AccessPermit,
    write: impl FnOnce(&mut BackpressuredHttpBodyWriter) -> BodyWriteFuture<'_> + Send + 'static,
) -> Response {
    let (mut writer, body) = BackpressuredHttpBodyWriter::open(Some(Arc::clone(slot)));
    slot.spawn(async move {
        let mut is_revoked = false;
        let ended = tokio::select! {
            biased;
            status = pass.revoked() => {
                is_revoked = true;
                Err(HttpReadAbortReason::Failed(status))
            }
            () = writer.closed() => return,
            ended = write(&mut writer) => ended,
        };
        let ending = async {
            match ended {
                Ok(()) => writer.complete(None),
                Err(HttpReadAbortReason::Failed(status))
                    if format == ReadResponseFormat::Events && !writer.is_torn() =>
                {
                    writer.write(&HttpProblem::from(status).last_event()).await;
                    writer.complete(None);
                }
                Err(_) => {}
            }
            writer.ready().await;
        };
        tokio::select! {
            biased;
            () = ending => {}
            () = pass.close_connection_soon(), if is_revoked => {}
        }
    });
    let mut response = json::typed(format.content_type(), Body::new(body));
    // Otherwise nginx holds operations back until it has a full buffer.
    let headers = response.headers_mut();
    headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
    response
}

/// Writes text that has a share of a budget, unless the client is too slow while others wait for that budget.
pub(super) async fn write_budgeted(
    writer: &mut BackpressuredHttpBodyWriter,
    text: &[u8],
    share: &MemoryBudgetReservation,
) -> Result<(), HttpReadAbortReason> {
    let written = writer.write_budgeted(text, share).await;
    written.map_err(|BudgetedWriteError::Evicted| HttpReadAbortReason::Abort)
}
