//! Groups queues by their errors. Errors often name an order or a request, so a group has those that differ only in such names. Pure.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use serde::Serialize;

use super::UiOpenQueue;

/// The pattern of the queues without an error.
const NO_ERROR: &str = "(no error is known)";
const PLACEHOLDER: &str = "…";
/// Words with digits that are no IDs.
const NAMES: &str = "base64 ec2 h2 http2 ipv4 ipv6 k8s md5 oauth2 s3 sha1 sha256 utf-8 utf8 x509";
/// A number after a word with one of these endings is a status, as in `HTTP 503`, `statusCode=503` and `HttpError: 503`.
const STATUS_NOUNS: &str = "http status statuscode errorcode responsecode httpcode httperror response";
/// A number after one of these words is a status unless it counts or names something: `returned 503`, but not `returned 412 rows`.
const STATUS_VERBS: &str = "answered error failed replied responded returned returns said says";
/// The words that may follow such a status.
const PREPOSITIONS: &str = "after at because for from in on to when while with";
/// The words that may stand before a status, as in `HTTP/1.1 503` and `responded with code 503`.
const FILLERS: &str = "0 1 2 a code is of was with";

/// The queues whose errors have one pattern.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct QueueErrorGroup {
    pattern: String,
    /// The error, if all of them have the same.
    common_error: Option<String>,
    queues: u32,
}

pub(super) fn group(queues: Vec<UiOpenQueue>) -> Vec<QueueErrorGroup> {
    let mut groups = BTreeMap::new();
    for queue in queues {
        let group = groups
            .entry(pattern(&queue))
            .or_insert_with_key(|pattern| QueueErrorGroup {
                pattern: pattern.clone(),
                common_error: Some(queue.error.clone()),
                queues: 0,
            });
        group.queues += 1;
        group.common_error.take_if(|common| *common != queue.error);
    }
    groups.into_values().collect()
}

/// The error of a queue without its subject, numbers and IDs. It is never empty.
pub(super) fn pattern(queue: &UiOpenQueue) -> String {
    if queue.error.is_empty() {
        return NO_ERROR.to_owned();
    }
    // A subject without a slash may be an ordinary word, or a part of one.
    let error = if queue.subject.contains('/') {
        &queue.error.replace(&queue.subject, PLACEHOLDER)
    } else {
        &queue.error
    };
    let mut pattern = String::with_capacity(error.len());
    let mut end = 0;
    for piece in error.split_inclusive(is_separator) {
        let word = piece.trim_end_matches(is_separator);
        let (before, rest) = error.split_at(end);
        end += piece.len();
        let is_id = word.bytes().any(|byte| byte.is_ascii_digit())
            && !is_among(NAMES, word)
            && !is_status(before, word, rest.strip_prefix(word).unwrap_or_default());
        pattern.push_str(if is_id { PLACEHOLDER } else { word });
        pattern.extend(piece.strip_prefix(word));
    }
    pattern
}

fn is_separator(letter: char) -> bool {
    !letter.is_ascii_alphanumeric() && letter != '-'
}

fn is_among(words: &str, word: &str) -> bool {
    words.split(' ').any(|known| known.eq_ignore_ascii_case(word))
}

/// Whether the text around a word shows it to be the HTTP status of a failure. Such statuses tell errors apart.
fn is_status(before: &str, word: &str, after: &str) -> bool {
    let status = StatusCode::from_bytes(word.as_bytes()).ok();
    let Some(status) = status.filter(|status| status.is_client_error() || status.is_server_error()) else {
        return false;
    };
    // In a path such as `/status/404`, it is an ID.
    if before.ends_with('/') {
        return false;
    }
    let next = after.strip_prefix(' ').unwrap_or_default();
    let has_phrase = status
        .canonical_reason()
        .is_some_and(|phrase| next.starts_with(phrase));
    let next_word = next.split(is_separator).next().unwrap_or_default();
    let stands_alone = !next_word.starts_with(|letter: char| letter.is_ascii_lowercase())
        || is_among(PREPOSITIONS, next_word);
    let mut earlier = before.rsplit(is_separator).filter(|word| !word.is_empty());
    let Some(previous) = earlier.find(|word| !is_among(FILLERS, word)) else {
        return has_phrase || is_among(PREPOSITIONS, next_word);
    };
    let previous = previous.to_ascii_lowercase();
    STATUS_NOUNS.split(' ').any(|noun| previous.ends_with(noun))
        || (is_among(STATUS_VERBS, &previous) && stands_alone)
        || (has_phrase && before.trim_end().ends_with(is_separator))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_that_differ_only_in_names_and_numbers_are_one_group() {
        let queues = [
            ("a", ""),
            ("a", "S3 says 429 after 30s"),
            ("b", "S3 says 429 after 30s"),
            ("c", "S3 says 503 after 30s"),
            ("users/ann", "für users/ann: request 17"),
            ("users/bob", "für users/bob: request 0b9e4c1a-beef-4f6e"),
        ];
        let queues = queues.map(|(subject, error)| UiOpenQueue {
            subject: subject.to_owned(),
            error: error.to_owned(),
            ..UiOpenQueue::default()
        });
        let groups = group(queues.into());
        let found: Vec<_> = groups
            .iter()
            .map(|it| (it.pattern.as_str(), it.common_error.as_deref(), it.queues))
            .collect();
        let expected = [
            (NO_ERROR, Some(""), 1),
            ("S3 says 429 after …", Some("S3 says 429 after 30s"), 2),
            ("S3 says 503 after …", Some("S3 says 503 after 30s"), 1),
            ("für …: request …", None, 2),
        ];
        assert_eq!(found, expected);
    }

    #[test]
    fn a_number_is_a_status_only_where_the_text_says_so() {
        let pattern_of = |error: &str| {
            pattern(&UiOpenQueue {
                error: error.to_owned(),
                ..UiOpenQueue::default()
            })
        };
        for error in [
            "HTTP 503 from the payment service",
            "503 Service Unavailable: try later",
            "POST /charge: 429 Too Many Requests",
            "request failed with status code 404",
            r#"{"statusCode":500}"#,
            "the bank responded with 502",
            "upstream returned 504 for the charge",
            "503 from upstream",
        ] {
            assert_eq!(pattern_of(error), error);
        }
        assert_eq!(pattern_of("HTTP/1.1 503"), "HTTP/….… 503");
        assert_eq!(pattern_of("HTTP 404: order 401"), "HTTP 404: order …");
        for error in [
            "order # not found",
            "Order # Not Found",
            "# is no order",
            "#: no such order",
            "no such order: #",
            "order A# not found",
            "zip code # is unknown",
            "the query returned # rows",
            "GET /status/#",
            "timeout after # ms",
        ] {
            for number in 395..605 {
                let found = pattern_of(&error.replace('#', &number.to_string()));
                assert_eq!(
                    found,
                    error.replace("A#", "#").replace('#', PLACEHOLDER),
                    "{number}"
                );
            }
        }
    }
}
