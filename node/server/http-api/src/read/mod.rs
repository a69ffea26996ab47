//! `GET /v1/operations`, `GET /v1/operations/INDEX`, `POST /v1/reads`, `GET /v1/subjects` and `GET /v1/schedules`.
//!
//! A response is a task that takes messages from the replicator (`upstream`), encodes each as a `batch`, and writes it to the client
//! (`writer`). `selection` is what the client requests, also by `accept`. `page` bounds a read. `follow` continues at the end of the log,
//! where responses with the same filter share the batches of a `feed`. `id` has the positions from which event streams resume. `buffered`
//! sends results like operations. `many` serves many short reads with one message.

mod accept;
mod batch;
mod buffered;
mod expiry;
mod feed;
mod follow;
mod id;
pub(crate) mod many;
mod page;
pub(crate) mod schedules;
mod selection;
mod since;
pub(crate) mod subjects;
#[cfg(test)]
mod tests;
mod upstream;
mod writer;

use std::sync::Arc;

use axum::extract::State;
use axum::http::header::CONTENT_LENGTH;
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse as _, Response};
use raftlog_access::{AuthorizedReadScope, ReadAuthorizer};
use raftlog_net::streams::{BackpressuredHttpBodyWriter, StreamSlotKind};
use raftlog_proto::{reason, v1};
use tonic::Status;

use crate::json;
use crate::model::endpoints::{
    ERASED_HEADER, READ_OPERATION, READ_OPERATIONS, SEARCHED_THROUGH_HEADER, SUBMISSION_CONTINUES_HEADER,
    TAGS_RESPONSE_HEADER,
};
use crate::model::operations::OperationPageJson;
use crate::model::parameters;
use crate::problem::HttpProblem;
use crate::shared::{HttpApiState, address};
use batch::{HttpEncodedBatch, ReadResponseFormat};
pub(crate) use buffered::buffered_response;
pub(crate) use feed::WatchFanoutRegistry;
use page::ReadPageWriter;
use selection::HttpLogReadOptions;
pub(crate) use selection::request_kind;
use upstream::{ReplicatorReadClient, ReplicatorResponseReader};
use writer::{HttpReadAbortReason, respond, write_budgeted};

/// A read that follows the log needs the permission of this gRPC method.
const WATCH: &str = "/raftlog.v1.OperationLog/Watch";

pub(crate) async fn operations(
    State(shared): State<Arc<HttpApiState>>,
    groups: Arc<WatchFanoutRegistry>,
    request: Parts,
) -> Result<Response, HttpProblem> {
    let selection = HttpLogReadOptions::of(&request);
    let follows = selection.as_ref().is_ok_and(|selection| selection.follows);
    let rpc = if follows { WATCH } else { READ_OPERATIONS.route.rpc };
    let pass = shared.admit(rpc, &request).await?;
    let mut selection = selection?;
    let kind = if follows {
        StreamSlotKind::Following
    } else {
        StreamSlotKind::Finite
    };
    let calls = calls(&shared, kind, &request, pass.reader(), |reader| {
        selection.check(reader)
    })?;
    since::resolve(&mut selection, &calls).await?;
    let format = selection.view.format;
    if follows {
        let slot = Arc::clone(&calls.slot);
        return Ok(
            match follow::start(selection, calls, &groups, &shared.metrics.following).await? {
                Some(follower) => {
                    let expiry = follower.expiry;
                    let response = respond(format, &slot, pass, |writer| Box::pin(follower.run(writer)));
                    expiry.add_to(response)
                }
                // This keeps a browser from reconnecting.
                None => StatusCode::NO_CONTENT.into_response(),
            },
        );
    }

    let page = format.is_page().then(|| ReadPageWriter::of(&mut selection));
    let mut read = selection.read();
    if let Some(to) = selection.to.filter(|to| *to < selection.from) {
        return Ok(nothing_through(to, format));
    }
    let mut upstream = calls.read(&read, format).await?;
    let mut first = upstream.next().await?;
    if page.is_some() || selection.limit.is_some() {
        let expiry = first.as_ref().map_or_default(|batch| batch.expiry);
        let response = respond(format, &calls.slot, pass, move |writer| match page {
            Some(page) => Box::pin(page.send(first, upstream, writer)),
            None => Box::pin(send(first, upstream, 0, writer)),
        });
        return Ok(expiry.add_to(response));
    }
    // The header precedes the operations, but only the last message says where a read has ended.
    let to = selection.to.unwrap_or(u64::MAX);
    let through = match first
        .as_ref()
        .map(|it| (it.searched_through, it.commit_index.min(to)))
    {
        None => selection.from - 1,
        Some((searched, end)) if searched >= end || upstream.is_at_end().await? => searched.min(to),
        Some((_, end)) => {
            drop((first, upstream));
            read.to_index = end;
            if read.until_micros.is_some() {
                read.to_index = end_of(&read, &calls).await?;
            }
            upstream = calls.read(&read, format).await?;
            first = upstream.next().await?;
            read.to_index
        }
    };
    let expiry = first.as_ref().map_or_default(|batch| batch.expiry);
    let due = if first.is_some() { through } else { 0 };
    let mut response = respond(format, &calls.slot, pass, move |writer| {
        Box::pin(send(first, upstream, due, writer))
    });
    response
        .headers_mut()
        .insert(SEARCHED_THROUGH_HEADER, through.into());
    Ok(expiry.add_to(response))
}

/// The index at which a read ends that is known to have operations. Only the replicator knows that of `until`, and tells it in the last
/// message, so this asks for as few operations as possible.
async fn end_of(read: &v1::ReadRequest, calls: &ReplicatorReadClient) -> Result<u64, Status> {
    let shortest = v1::ReadRequest {
        last: 1,
        skip_expired: true,
        ..read.clone()
    };
    let mut upstream = calls.read(&shortest, ReadResponseFormat::Data).await?;
    let mut end = None;
    while let Some(batch) = upstream.next().await? {
        end = Some(batch.searched_through);
    }
    end.filter(|end| *end > 0).ok_or_else(upstream::broken)
}

pub(crate) async fn operation(
    State(shared): State<Arc<HttpApiState>>,
    request: Parts,
) -> Result<Response, HttpProblem> {
    let pass = shared.admit(READ_OPERATION.route.rpc, &request).await?;
    let index = parameters::INDEX.get(&request.uri, "a whole number from 1 on")?;
    let query = READ_OPERATION.route.query(&request.uri)?;
    let mut read = v1::ReadRequest {
        from_index: index,
        to_index: index,
        allow_stale: parameters::STALE.get(&query)?,
        ..Default::default()
    };
    let calls = calls(
        &shared,
        StreamSlotKind::Single,
        &request,
        pass.reader(),
        |reader| reader.check_read(&mut read),
    )?;
    let mut upstream = calls.read(&read, ReadResponseFormat::Data).await?;
    let Some(mut batch) = upstream
        .next()
        .await?
        .filter(|batch| batch.last_index().is_some())
    else {
        let detail = format!("index {index} is not committed yet: follow the log, or read later");
        return Err(HttpProblem::new(
            StatusCode::NOT_FOUND,
            reason::OUT_OF_RANGE,
            detail,
        ));
    };
    let length = batch.text().len();
    let continues = batch.submission_continues;
    let is_erased = batch.is_erased;
    let tags = batch.tags_header.take();
    let mut response = respond(ReadResponseFormat::Data, &calls.slot, pass, move |writer| {
        Box::pin(send(Some(batch), upstream, index, writer))
    });
    let headers = response.headers_mut();
    headers.insert(CONTENT_LENGTH, length.into());
    if is_erased {
        headers.insert(ERASED_HEADER, HeaderValue::from_static("true"));
    }
    if continues {
        headers.insert(SUBMISSION_CONTINUES_HEADER, HeaderValue::from_static("true"));
    }
    if let Some(tags) = tags {
        headers.insert(TAGS_RESPONSE_HEADER, tags);
    }
    Ok(response)
}

/// The empty response to a read whose `since` lies after the operation at its index `to`.
fn nothing_through(to: u64, format: ReadResponseFormat) -> Response {
    if format.is_page() {
        let page = OperationPageJson {
            searched_through: to,
            ..Default::default()
        };
        // This page has its members sorted by name, as released.
        return json::response(StatusCode::OK, &serde_json::json!(page));
    }
    let mut response = json::typed(format.content_type(), "");
    response.headers_mut().insert(SEARCHED_THROUGH_HEADER, to.into());
    response
}

/// Authorizes the client's request, and takes the slot of its response.
fn calls(
    shared: &HttpApiState,
    kind: StreamSlotKind,
    request: &Parts,
    reader: ReadAuthorizer,
    check: impl FnOnce(&ReadAuthorizer) -> Result<AuthorizedReadScope, Status>,
) -> Result<ReplicatorReadClient, HttpProblem> {
    Ok(ReplicatorReadClient {
        visibility: check(&reader)?,
        slot: shared
            .replicator
            .slot(kind, address(request), reader.fairness_key(address(request)))?,
        reader,
        replicator: Arc::clone(&shared.replicator),
        budgets: shared.budgets.clone(),
    })
}

/// Sends all messages of a read. The response is aborted unless they have searched through the index `due`, so 0 demands nothing.
async fn send(
    mut next: Option<HttpEncodedBatch>,
    mut upstream: ReplicatorResponseReader,
    due: u64,
    writer: &mut BackpressuredHttpBodyWriter,
) -> Result<(), HttpReadAbortReason> {
    let mut searched_through = 0;
    while let Some(batch) = next {
        write_budgeted(writer, batch.text(), &batch.share).await?;
        searched_through = batch.searched_through;
        drop(batch);
        writer.ready().await;
        next = upstream.next().await?;
    }
    if searched_through < due {
        Err(HttpReadAbortReason::Abort)
    } else {
        Ok(())
    }
}

/// Whether the request is a valid selection.
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) fn fuzz(request: &Parts, body: bytes::Bytes) -> bool {
    many::parse(body).is_ok()
        | HttpLogReadOptions::of(request).is_ok()
        | subjects::list_request(request).is_ok()
        | schedules::list_request(request).is_ok()
}
