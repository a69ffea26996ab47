//! Responses with results. They are complete in memory, so the long ones share the budget of reads.

use axum::http::header::CONTENT_LENGTH;
use axum::response::Response;
use http_body_util::BodyExt as _;

use super::Budgets;
use super::batch::Format;
use super::outlet::{Outlet, PIECE_BYTES_MAX};
use super::upstream::GROWTH;

/// The response that `encode` makes of `bytes` of results, once there is room. It is aborted like a read if its client is too slow.
pub(crate) async fn held(budgets: &Budgets, bytes: usize, encode: impl FnOnce() -> Response) -> Response {
    if bytes <= PIECE_BYTES_MAX {
        return encode();
    }
    let mut share = budgets.long.share();
    share.grow(bytes.saturating_mul(GROWTH)).await;
    let (mut head, body) = encode().into_parts();
    let text = body.collect().await.expect("the body is in memory").to_bytes();
    share.shrink_to(text.len());
    head.headers.insert(CONTENT_LENGTH, text.len().into());
    let (mut outlet, piecewise) = Outlet::open(Format::Data, None);
    // If the client has gone, writing does not wait.
    tokio::spawn(async move {
        if outlet.write_held(&text, &share).await.is_ok() {
            outlet.complete();
        }
    });
    Response::from_parts(head, piecewise.into_body())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json;
    use crate::metrics::Metrics;

    #[tokio::test(start_paused = true)]
    async fn long_response_that_is_not_read_makes_room_and_never_looks_complete() {
        let metrics = Metrics::default();
        let budgets = Budgets::new(&metrics);
        let text = vec![7; 100_000];
        let respond = |bytes| held(&budgets, bytes, || json::typed("text/plain", text.clone()));
        let stalled = respond(text.len()).await;
        assert_eq!(metrics.buffered.get(), 100_000);
        // This needs the whole budget.
        let read = respond(usize::MAX).await;
        assert_eq!(read.headers()[CONTENT_LENGTH], "100000");
        let (mut body, mut received) = (read.into_body(), Vec::new());
        while let Some(frame) = body.frame().await {
            received.extend_from_slice(&frame.unwrap().into_data().unwrap());
        }
        assert_eq!(received, text);
        assert_eq!((metrics.buffered.get(), metrics.evicted.get()), (0, 1));
        let mut stalled = stalled.into_body();
        while stalled.frame().await.expect("it is aborted").is_ok() {}
    }
}
