//! Whether a client asks for server-sent events or attachments, by its header `Accept` (RFC 9110, 12.5.1).

use axum::http::HeaderMap;
use axum::http::header::ACCEPT;

use crate::attachments::{self, DataPlacement};

/// Attachments have to be named. The OpenAPI document does not list their type, so generated clients never ask for them.
pub(super) fn data_placement(headers: &HeaderMap) -> DataPlacement {
    match quality(headers, attachments::MEDIA_TYPE) {
        Some(quality) if quality > 0.0 => DataPlacement::Attached,
        _ => DataPlacement::InJson,
    }
}

/// Whether the header names events, and ranks them above lines of JSON. Naming them is not enough: generated clients list every type that
/// a request can have, and would wait for the end of a stream that has none.
pub(super) fn prefers_events(headers: &HeaderMap) -> bool {
    // The most specific range counts.
    let mut ranges = ["application/x-ndjson", "application/*", "*/*"].into_iter();
    let lines = ranges.find_map(|range| quality(headers, range));
    quality(headers, "text/event-stream").is_some_and(|events| events > lines.unwrap_or(0.0))
}

/// The highest quality of a media range, if the header has it. A quality that is invalid counts as 0.
fn quality(headers: &HeaderMap, range: &str) -> Option<f32> {
    let values = headers.get_all(ACCEPT).iter();
    let elements = values
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','));
    let qualities = elements.filter_map(|element| {
        let mut parts = element.split(';').map(str::trim);
        parts.next().filter(|name| name.eq_ignore_ascii_case(range))?;
        let given = parts.find_map(|part| part.strip_prefix(['q', 'Q'])?.strip_prefix('='));
        let quality = given.map_or(Ok(1.0), str::parse::<f32>).ok();
        Some(quality.filter(|it| (0.0..=1.0).contains(it)).unwrap_or(0.0))
    });
    qualities.reduce(f32::max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_have_to_be_named_and_to_rank_above_lines() {
        for (values, expected) in [
            (&["text/event-stream"][..], true),
            (&["Text/Event-Stream; charset=utf-8 ; Q=0.001"], true),
            (&["text/event-stream, application/problem+json"], true),
            (&["text/event-stream, */*; q=.2"], true),
            (&["application/x-ndjson;q=0.9", "text/event-stream"], true),
            (&["*/*, application/x-ndjson;q=0, text/event-stream;q=0.5"], true),
            (&[], false),
            (&["*/*"], false),
            (&["text/*"], false),
            (&["text/event-stream, */*"], false),
            (&["text/event-stream", "application/x-ndjson"], false),
            (
                &["text/event-stream;q=0.5, application/*;q=0.6, */*;q=0.1"],
                false,
            ),
            (&["text/event-stream;q=0"], false),
            (&["text/event-stream;q=2, application/x-ndjson"], false),
            (&["text/event-stream;q=NaN"], false),
        ] {
            let headers = values.iter().map(|value| (ACCEPT, value.parse().unwrap()));
            assert_eq!(prefers_events(&headers.collect()), expected, "{values:?}");
        }
    }
}
