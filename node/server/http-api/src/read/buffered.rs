//! Sends responses with results. Such a response is held in memory as a whole, so a long one needs a share of the same budget as reads.

use axum::body::Body;
use axum::http::header::CONTENT_LENGTH;
use axum::response::Response;
use http_body_util::BodyExt as _;
use raftlog_net::budget::ClientFairnessKey;
use raftlog_net::streams::{BackpressuredHttpBodyWriter, PIECE_BYTES};

use super::upstream::ENCODING_GROWTH_FACTOR;
use super::writer::write_budgeted;
use crate::shared::ResponseMemoryBudgets;

/// The response that `encode` makes of `bytes` of results, once the budget allows it. It is aborted like a read if its client is too slow.
pub(crate) async fn buffered_response(
    budgets: &ResponseMemoryBudgets,
    client: ClientFairnessKey,
    bytes: usize,
    encode: impl FnOnce() -> Response,
) -> Response {
    if bytes <= PIECE_BYTES {
        return encode();
    }
    let mut share = budgets.long.share_for(client);
    share.grow(bytes.saturating_mul(ENCODING_GROWTH_FACTOR)).await;
    let (mut head, body) = encode().into_parts();
    let text = body.collect().await.expect("the body is in memory").to_bytes();
    share.shrink_to(text.len());
    head.headers.insert(CONTENT_LENGTH, text.len().into());
    let (mut writer, piecewise) = BackpressuredHttpBodyWriter::open(None);
    // If the client has gone, writing does not wait.
    tokio::spawn(async move {
        if write_budgeted(&mut writer, &text, &share).await.is_ok() {
            writer.complete(None);
        }
    });
    Response::from_parts(head, Body::new(piecewise))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json;
    use crate::metrics::HttpApiMetrics;

    #[tokio::test(start_paused = true)]
    async fn long_response_that_is_not_read_gives_up_its_share_and_never_looks_complete() {
        let metrics = HttpApiMetrics::default();
        let budgets = ResponseMemoryBudgets::new(&metrics);
        let text = vec![7; 100_000];
        let respond = |bytes| {
            buffered_response(&budgets, ClientFairnessKey::default(), bytes, || {
                json::typed("text/plain", text.clone())
            })
        };
        let stalled = respond(text.len()).await;
        assert_eq!(metrics.buffered.get(), 100_000);
        // This needs the whole budget.
        let read = respond(usize::MAX).await;
        assert_eq!(read.headers()[CONTENT_LENGTH], "100000");
        let mut body = read.into_body();
        let mut received = Vec::new();
        while let Some(frame) = body.frame().await {
            received.extend_from_slice(&frame.unwrap().into_data().unwrap());
        }
        assert_eq!(received, text);
        assert_eq!((metrics.buffered.get(), metrics.evicted.get()), (0, 1));
        let mut stalled = stalled.into_body();
        while stalled.frame().await.expect("it is aborted").is_ok() {}
    }
}
