//! Groups queues by their errors. Errors often name an order or a request, so a group has those that differ only in such names. Pure.

use std::collections::BTreeMap;

use serde::Serialize;

use super::UiOpenQueue;

/// The pattern of the queues without an error.
const NO_ERROR: &str = "(no error is known)";
const PLACEHOLDER: &str = "…";
/// A word up to this length that begins with a letter is a name such as `S3` or `x509`, and no ID.
const NAME_BYTES_MAX: usize = 5;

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
    let is_separator = |letter: char| !letter.is_ascii_alphanumeric() && letter != '-';
    let mut pattern = String::with_capacity(error.len());
    for piece in error.split_inclusive(is_separator) {
        let word = piece.trim_end_matches(is_separator);
        pattern.push_str(if is_id(word) { PLACEHOLDER } else { word });
        pattern.extend(piece.strip_prefix(word));
    }
    pattern
}

fn is_id(word: &str) -> bool {
    match word.as_bytes() {
        // HTTP statuses tell errors apart.
        [b'4' | b'5', b'0'..=b'9', b'0'..=b'9'] => false,
        [first, ..] if first.is_ascii_alphabetic() && word.len() <= NAME_BYTES_MAX => false,
        letters => letters.iter().any(u8::is_ascii_digit),
    }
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
}
