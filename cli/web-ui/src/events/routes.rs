//! Handles the requests of the view of events. The view follows the log by polling, so no request stays open, and the access rules apply to
//! each.

use std::{sync::Arc, time::Duration};

use axum::{
    Json, Router,
    extract::{Path, RawQuery, State},
    http::{StatusCode, header},
    response::{IntoResponse, Response},
    routing::get,
};
use tokio::{sync::Semaphore, time::timeout};

use super::{UiEventSource, UiHistoryQuery, UiReadError, UiSubjectsQuery, query};

/// Maximum number of reads at a time. Further requests wait, and the limit on connections bounds their number.
const READS_MAX: usize = 4;
/// Time limit for a request, with its wait.
const TIMEOUT: Duration = Duration::from_secs(15);

struct ThrottledUiEventReader<E> {
    events: E,
    reads: Semaphore,
}

impl<E> ThrottledUiEventReader<E> {
    async fn limited<T>(&self, read: impl Future<Output = Result<T, UiReadError>>) -> Result<T, UiReadError> {
        let answer = timeout(TIMEOUT, async {
            let _permit = self.reads.acquire().await;
            read.await
        });
        let late = || UiReadError::Failed(format!("no answer within {} s", TIMEOUT.as_secs()));
        answer.await.unwrap_or_else(|_| Err(late()))
    }
}

pub(crate) fn router<E: UiEventSource>(events: E) -> Router {
    let reads = Semaphore::new(READS_MAX);
    Router::new()
        .route("/events/subjects", get(subjects::<E>))
        .route("/events/history", get(history::<E>))
        .route("/events/progress", get(progress::<E>))
        .route("/events/data/{index}", get(data::<E>))
        .with_state(Arc::new(ThrottledUiEventReader { events, reads }))
}

async fn subjects<E: UiEventSource>(
    State(reader): State<Arc<ThrottledUiEventReader<E>>>,
    RawQuery(query): RawQuery,
) -> Result<Response, UiReadError> {
    let query = UiSubjectsQuery::parse(&query.unwrap_or_default())?;
    Ok(Json(reader.limited(reader.events.subjects(&query)).await?).into_response())
}

async fn history<E: UiEventSource>(
    State(reader): State<Arc<ThrottledUiEventReader<E>>>,
    RawQuery(query): RawQuery,
) -> Result<Response, UiReadError> {
    let query = UiHistoryQuery::parse(&query.unwrap_or_default())?;
    Ok(Json(reader.limited(reader.events.history(&query)).await?).into_response())
}

async fn progress<E: UiEventSource>(
    State(reader): State<Arc<ThrottledUiEventReader<E>>>,
    RawQuery(query): RawQuery,
) -> Result<Response, UiReadError> {
    let subject = query::subject(&query.unwrap_or_default())?;
    Ok(Json(reader.limited(reader.events.progress(&subject)).await?).into_response())
}

/// A browser saves the bytes as a file, and never shows or runs them.
async fn data<E: UiEventSource>(
    State(reader): State<Arc<ThrottledUiEventReader<E>>>,
    Path(index): Path<std::num::NonZeroU64>,
) -> Result<Response, UiReadError> {
    let data = reader.limited(reader.events.data(index.get())).await?;
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
        (
            header::CONTENT_DISPOSITION,
            format!("attachment; filename=event-{index}.bin"),
        ),
    ];
    Ok((headers, data).into_response())
}

impl IntoResponse for UiReadError {
    fn into_response(self) -> Response {
        let (status, reason) = match self {
            Self::Invalid(reason) => (StatusCode::BAD_REQUEST, reason),
            Self::Forbidden(reason) => (StatusCode::FORBIDDEN, reason),
            Self::Dropped(reason) => (StatusCode::GONE, reason),
            Self::Failed(reason) => (StatusCode::BAD_GATEWAY, reason),
        };
        (status, reason + "\n").into_response()
    }
}
