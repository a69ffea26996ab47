//! `GET /v1/operations` and `GET /v1/operations/INDEX`.
//!
//! A response is a task that takes messages from the replicator (`upstream`), encodes each as a `batch`, and writes it to the client
//! (`outlet`). `selection` is what the client asks for, also by `accept`. `page` bounds a read. `follow` goes on at the end of the log, where
//! responses with the same filter share the batches of a `feed`. `id` has the positions from which event streams resume. `held` sends
//! results like operations.

mod accept;
mod batch;
mod feed;
mod follow;
mod held;
mod id;
mod outlet;
mod page;
mod selection;
mod upstream;

use std::sync::Arc;

use axum::extract::State;
use axum::http::header::CONTENT_LENGTH;
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode};
use axum::response::Response;
use raftlog_access::Pass;
use raftlog_proto::{reason, v1};

use crate::api::{Shared, address};
use crate::backend::{Reader, Reading};
use crate::parameters::{self, Parameters};
use crate::problem::Problem;
pub(crate) use batch::EVENT_STREAM;
use batch::{Batch, Format};
pub(crate) use feed::Groups;
pub(crate) use held::held;
pub(crate) use id::position_event;
use outlet::{Outlet, Stop};
use page::Page;
use selection::Selection;
pub(crate) use selection::asked;
pub(crate) use upstream::Budgets;
use upstream::Upstream;

const READ: &str = "/raftlog.v1.OperationLog/Read";
const WATCH: &str = "/raftlog.v1.OperationLog/Watch";
pub(crate) const PARAMETERS: &[&str] = &[
    "from", "to", "limit", "last", "subject", "prefix", "follow", "stale", "page",
];
pub(crate) const SINGLE_PARAMETERS: &[&str] = &["stale"];

/// How much of a read a response has.
enum Extent {
    /// All messages. The response is only complete if they have searched through this index.
    Through(u64),
    Page(Page),
}

pub(crate) async fn operations(
    State(shared): State<Arc<Shared>>,
    request: Parts,
) -> Result<Response, Problem> {
    let selection = Selection::of(&request);
    let follows = selection.as_ref().is_ok_and(|selection| selection.follows);
    let pass = shared.admit(if follows { WATCH } else { READ }, &request).await?;
    let mut selection = selection?;
    let reading = if follows {
        Reading::Following
    } else {
        Reading::Finite
    };
    let reader = shared.backend.reader(reading, address(&request))?;
    if follows {
        return follow::start(&shared, selection, reader, pass).await;
    }

    let format = selection.view.format;
    let page = (format == Format::Page).then(|| Page::of(&mut selection));
    let mut read = selection.read();
    let mut upstream = Upstream::read(&*reader, &read, format, &shared.budgets).await?;
    let mut first = upstream.next().await?;
    if page.is_some() || selection.limit.is_some() {
        let extent = page.map_or(Extent::Through(0), Extent::Page);
        return Ok(respond(first, upstream, extent, reader, pass));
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
            upstream = Upstream::read(&*reader, &read, format, &shared.budgets).await?;
            first = upstream.next().await?;
            end
        }
    };
    let due = if first.is_some() { through } else { 0 };
    let mut response = respond(first, upstream, Extent::Through(due), reader, pass);
    response
        .headers_mut()
        .insert("raftlog-searched-through", through.into());
    Ok(response)
}

pub(crate) async fn operation(
    State(shared): State<Arc<Shared>>,
    request: Parts,
) -> Result<Response, Problem> {
    let pass = shared.admit(READ, &request).await?;
    let index = request.uri.path().rsplit('/').next().and_then(parameters::number);
    let index = index.filter(|index| *index > 0);
    let index = index.ok_or_else(|| parameters::wrong("INDEX", "a whole number from 1 on"))?;
    let read = v1::ReadRequest {
        from_index: index,
        to_index: index,
        allow_stale: Parameters::of(&request.uri, SINGLE_PARAMETERS)?.flag("stale")?,
        ..Default::default()
    };
    let reader = shared.backend.reader(Reading::Single, address(&request))?;
    let mut upstream = Upstream::read(&*reader, &read, Format::Data, &shared.budgets).await?;
    let Some(batch) = upstream
        .next()
        .await?
        .filter(|batch| batch.last_index().is_some())
    else {
        let detail = format!("index {index} is not committed yet: follow the log, or read later");
        return Err(Problem::new(StatusCode::NOT_FOUND, reason::OUT_OF_RANGE, detail));
    };
    let (length, continues) = (batch.text().len(), batch.submission_continues);
    let mut response = respond(Some(batch), upstream, Extent::Through(index), reader, pass);
    let headers = response.headers_mut();
    headers.insert(CONTENT_LENGTH, length.into());
    if continues {
        headers.insert("raftlog-submission-continues", HeaderValue::from_static("true"));
    }
    Ok(response)
}

/// Sends the messages of a read.
fn respond(
    first: Option<Batch>,
    mut upstream: Upstream,
    extent: Extent,
    reader: Arc<dyn Reader>,
    pass: Pass,
) -> Response {
    let (mut outlet, response) = Outlet::open(upstream.format(), Some(reader));
    tokio::spawn(async move {
        let interruption = outlet.interruption(&pass);
        let sending = async {
            let due = match extent {
                Extent::Through(due) => due,
                Extent::Page(page) => return page.send(first, &mut upstream, &mut outlet).await,
            };
            let (mut next, mut searched_through) = (first, 0);
            while let Some(batch) = next {
                outlet.write_held(batch.text(), &batch.share).await?;
                searched_through = batch.searched_through;
                drop(batch);
                outlet.ready().await;
                next = upstream.next().await?;
            }
            if searched_through < due {
                Err(Stop::Abort)
            } else {
                Ok(())
            }
        };
        let ended = tokio::select! {
            biased;
            stop = interruption => Err(stop),
            ended = sending => ended,
        };
        drop(upstream);
        outlet.end(ended, &pass).await;
    });
    response
}

/// Whether the request is a valid selection.
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) fn fuzz(request: &Parts) -> bool {
    Selection::of(request).is_ok()
}
