//! `GET /v1/operations` and `GET /v1/operations/INDEX`.
//!
//! A response is a task that takes messages from the replicator (`upstream`), encodes each as a `batch`, and writes it to the client
//! (`outlet`). `selection` is what the client asks for. `follow` goes on at the end of the log, where responses with the same filter share
//! the batches of a `feed`. `id` has the positions from which event streams resume. `held` sends results like operations.

mod batch;
mod feed;
mod follow;
mod held;
mod id;
mod outlet;
mod selection;
mod upstream;

use std::sync::Arc;

use axum::extract::State;
use axum::http::header::{ACCEPT, CONTENT_LENGTH};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use raftlog_access::Pass;
use raftlog_proto::{reason, v1};

use crate::api::{Shared, address};
use crate::backend::{Reader, Reading};
use crate::parameters::{self, Parameters};
use crate::problem::Problem;
use batch::{Batch, Format};
pub(crate) use feed::Groups;
pub(crate) use held::held;
use outlet::{Outlet, Stop};
use selection::Selection;
pub(crate) use upstream::Budgets;
use upstream::Upstream;

const READ: &str = "/raftlog.v1.OperationLog/Read";
const WATCH: &str = "/raftlog.v1.OperationLog/Watch";
pub(crate) const PARAMETERS: &[&str] = &[
    "from", "to", "limit", "last", "subject", "prefix", "follow", "stale",
];
pub(crate) const SINGLE_PARAMETERS: &[&str] = &["stale"];

/// Whether a request accepts server-sent events.
pub(crate) fn wants_events(headers: &HeaderMap) -> bool {
    let values = headers
        .get_all(ACCEPT)
        .iter()
        .filter_map(|value| value.to_str().ok());
    let mut types = values
        .flat_map(|value| value.split(','))
        .filter_map(|it| it.split(';').next());
    types.any(|name| name.trim().eq_ignore_ascii_case("text/event-stream"))
}

pub(crate) async fn operations(
    State(shared): State<Arc<Shared>>,
    request: Parts,
) -> Result<Response, Problem> {
    let selection = Selection::of(&request);
    let follows = selection.as_ref().is_ok_and(|selection| selection.follows);
    let pass = shared.admit(if follows { WATCH } else { READ }, &request).await?;
    let selection = selection?;
    let reading = if follows {
        Reading::Following
    } else {
        Reading::Finite
    };
    let reader = shared.backend.reader(reading, address(&request))?;
    if follows {
        return follow::start(&shared, selection, reader, pass).await;
    }

    let mut read = selection.read();
    let mut upstream = Upstream::read(&*reader, &read, Format::Lines, &shared.budgets).await?;
    let mut first = upstream.next().await?;
    if selection.limit.is_some() {
        return Ok(respond(first, upstream, 0, reader, pass));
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
            upstream = Upstream::read(&*reader, &read, Format::Lines, &shared.budgets).await?;
            first = upstream.next().await?;
            end
        }
    };
    let due = if first.is_some() { through } else { 0 };
    let mut response = respond(first, upstream, due, reader, pass);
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
    let length = batch.text().len();
    let mut response = respond(Some(batch), upstream, index, reader, pass);
    response.headers_mut().insert(CONTENT_LENGTH, length.into());
    Ok(response)
}

/// Sends the messages of a read. The response is only complete if they have searched through the index `due`.
fn respond(
    first: Option<Batch>,
    mut upstream: Upstream,
    due: u64,
    reader: Arc<dyn Reader>,
    pass: Pass,
) -> Response {
    let (mut outlet, response) = Outlet::open(upstream.format(), Some(reader));
    tokio::spawn(async move {
        let interruption = outlet.interruption(&pass);
        let sending = async {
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
