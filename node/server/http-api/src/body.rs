//! Receives the body of a request, within its limits of size, time and shared memory.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::header::{CONTENT_ENCODING, TRANSFER_ENCODING};
use axum::http::{HeaderMap, StatusCode};
use bytes::Bytes;
use http_body::Body as _;
use http_body_util::BodyExt as _;
use raftlog_net::budget::MemoryBudget;
use raftlog_proto::reason;
use tokio::time::{Instant, timeout, timeout_at};

use crate::problem::HttpProblem;

/// Maximum bytes of all bodies that are still arriving.
pub(crate) const BUDGET_BYTES: usize = 64 << 20;
/// A body has to arrive within this time.
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(30);
/// While the budget is used up, a body that has taken longer than this loses its share.
const EVICT_AFTER: Duration = Duration::from_millis(500);
/// A body waits this long for its share of the budget. That is longer than [`EVICT_AFTER`], so all slow bodies have lost theirs by then.
const WAIT_MAX: Duration = Duration::from_millis(600);

/// The whole body, of at most `max` bytes.
pub(crate) async fn receive(
    headers: &HeaderMap,
    body: Body,
    max: usize,
    budget: &Arc<MemoryBudget>,
) -> Result<Bytes, HttpProblem> {
    check_encoding(headers)?;
    if body.size_hint().lower() > max as u64 {
        return Err(too_long(max));
    }
    let received = timeout_at(Instant::now() + RECEIVE_TIMEOUT, collect(body, max, budget)).await;
    received.unwrap_or_else(|_| {
        let detail = format!("the body did not arrive within {RECEIVE_TIMEOUT:?}: send it again, faster");
        Err(HttpProblem::new(
            StatusCode::REQUEST_TIMEOUT,
            reason::NOT_APPENDED,
            detail,
        ))
    })
}

async fn collect(mut body: Body, max: usize, budget: &Arc<MemoryBudget>) -> Result<Bytes, HttpProblem> {
    let mut bytes = Vec::new();
    let mut share = budget.share();
    let mut patient_until = Instant::now() + EVICT_AFTER;
    loop {
        let frame = tokio::select! {
            biased;
            frame = body.frame() => frame,
            () = share.evicted(patient_until) => return Err(no_capacity()),
        };
        let Some(frame) = frame else { break };
        let frame =
            frame.map_err(|_| HttpProblem::invalid("the body is incomplete or malformed: send it again"))?;
        let Ok(data) = frame.into_data() else { continue };
        if bytes.len() + data.len() > max {
            return Err(too_long(max));
        }
        // The last part of a body needs no share. So a short body is accepted even if slow clients hold the whole budget.
        if body.is_end_stream() {
            if bytes.is_empty() {
                return Ok(data);
            }
            bytes.extend_from_slice(&data);
            break;
        }
        let asked = Instant::now();
        let grown = timeout(WAIT_MAX, share.grow(data.len())).await;
        grown.map_err(|_| no_capacity())?;
        patient_until += asked.elapsed();
        bytes.extend_from_slice(&data);
    }
    // The spare capacity is freed, because the log may keep this buffer in memory.
    Ok(bytes.into_boxed_slice().into())
}

/// Rejects a compressed body, whose bytes would otherwise be taken for the operation.
fn check_encoding(headers: &HeaderMap) -> Result<(), HttpProblem> {
    for (name, plain) in [(CONTENT_ENCODING, "identity"), (TRANSFER_ENCODING, "chunked")] {
        let mut values = headers.get_all(&name).iter();
        if values.any(|value| !value.as_bytes().eq_ignore_ascii_case(plain.as_bytes())) {
            return Err(HttpProblem::new(
                StatusCode::UNSUPPORTED_MEDIA_TYPE,
                reason::INVALID_REQUEST,
                format!("this {name} is not supported: send the body without compression"),
            ));
        }
    }
    Ok(())
}

fn too_long(max: usize) -> HttpProblem {
    let detail = format!("the body is longer than {max} bytes, the maximum for this request");
    HttpProblem::new(StatusCode::PAYLOAD_TOO_LARGE, reason::INVALID_REQUEST, detail)
}

fn no_capacity() -> HttpProblem {
    let detail = "too many bytes of requests are still arriving at this node; try again later";
    HttpProblem::new(StatusCode::TOO_MANY_REQUESTS, reason::BACKPRESSURE, detail)
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::pin::Pin;
    use std::task::{Context, Poll};

    use http_body::Frame;

    use super::*;
    use crate::metrics::HttpApiMetrics;

    /// Sends its parts, and then ends or stalls.
    struct MockChunkedBody(Vec<&'static str>, Poll<()>);

    impl http_body::Body for MockChunkedBody {
        type Data = Bytes;
        type Error = Infallible;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
            match self.0.pop() {
                Some(part) => Poll::Ready(Some(Ok(Frame::data(part.into())))),
                None => self.1.map(|()| None),
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_body_ends_after_its_time_or_when_its_share_is_needed() {
        let budget = HttpApiMetrics::default().budget(8);
        let send = async |parts, end| {
            let began = Instant::now();
            let body = Body::new(MockChunkedBody(parts, end));
            let received = receive(&HeaderMap::new(), body, 7, &budget).await;
            (
                received.map_err(|problem| problem.status.as_u16()),
                began.elapsed(),
            )
        };
        assert_eq!(
            send(vec!["123456"], Poll::Pending).await,
            (Err(408), RECEIVE_TIMEOUT)
        );
        assert_eq!(send(vec!["1234"; 2], Poll::Pending).await.0, Err(413));
        assert_eq!(
            tokio::join!(
                biased;
                send(vec!["123456"], Poll::Pending),
                send(vec!["cd", "ab"], Poll::Ready(()))
            ),
            ((Err(429), EVICT_AFTER), (Ok("abcd".into()), EVICT_AFTER))
        );
    }
}
