//! Handles the requests of the view of events. The view follows the log by polling, so no request stays open, and the access rules apply to
//! each.

use std::sync::Arc;

use super::{UiEventSource, UiHistoryQuery, UiSubjectsQuery};
use crate::request::{self, ThrottledUiSource, UiRequestError};
use axum::{
    Json, Router,
    extract::{Path, RawQuery, State},
    http::header,
    response::{IntoResponse, Response},
    routing::get,
};

pub(crate) fn router<E: UiEventSource>(events: E) -> Router {
    Router::new()
        .route("/events/subjects", get(subjects::<E>))
        .route("/events/history", get(history::<E>))
        .route("/events/progress", get(progress::<E>))
        .route("/events/schedules", get(schedules::<E>))
        .route("/events/data/{index}", get(data::<E>))
        .with_state(Arc::new(ThrottledUiSource::new(events)))
}

async fn subjects<E: UiEventSource>(
    State(reader): State<Arc<ThrottledUiSource<E>>>,
    RawQuery(query): RawQuery,
) -> Result<Response, UiRequestError> {
    let query = UiSubjectsQuery::parse(&query.unwrap_or_default())?;
    Ok(Json(reader.limited(reader.source.subjects(&query)).await?).into_response())
}

async fn history<E: UiEventSource>(
    State(reader): State<Arc<ThrottledUiSource<E>>>,
    RawQuery(query): RawQuery,
) -> Result<Response, UiRequestError> {
    let query = UiHistoryQuery::parse(&query.unwrap_or_default())?;
    Ok(Json(reader.limited(reader.source.history(&query)).await?).into_response())
}

async fn progress<E: UiEventSource>(
    State(reader): State<Arc<ThrottledUiSource<E>>>,
    RawQuery(query): RawQuery,
) -> Result<Response, UiRequestError> {
    let subject = request::required_text(&query.unwrap_or_default(), "subject")?;
    Ok(Json(reader.limited(reader.source.progress(&subject)).await?).into_response())
}

async fn schedules<E: UiEventSource>(
    State(reader): State<Arc<ThrottledUiSource<E>>>,
    RawQuery(query): RawQuery,
) -> Result<Response, UiRequestError> {
    let subject = request::required_text(&query.unwrap_or_default(), "subject")?;
    Ok(Json(reader.limited(reader.source.schedules(&subject)).await?).into_response())
}

/// A browser saves the bytes as a file, and never shows or runs them.
async fn data<E: UiEventSource>(
    State(reader): State<Arc<ThrottledUiSource<E>>>,
    Path(index): Path<std::num::NonZeroU64>,
) -> Result<Response, UiRequestError> {
    let data = reader.limited(reader.source.data(index.get())).await?;
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
        (
            header::CONTENT_DISPOSITION,
            format!("attachment; filename=event-{index}.bin"),
        ),
    ];
    Ok((headers, data).into_response())
}
