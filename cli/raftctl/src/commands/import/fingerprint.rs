//! The fingerprint that an original operation, its line in an export, and all its copies share. Pure.

use std::{borrow::Cow, collections::BTreeMap};

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::operation::json_fields::JsonStringState;
use crate::operation::original_time::{self, ORIGINAL_TIME};

/// The header of an operation without a time. It tells the copy from an equal operation of another writer, as the time does otherwise.
pub(super) const IMPORT_ID: &str = "import-id";
/// An import adds the first two headers, and a node may drop the others from a CloudEvent.
const NOT_CONTENT: [&str; 5] = [
    ORIGINAL_TIME,
    IMPORT_ID,
    "traceparent",
    "tracestate",
    "knativearrivaltime",
];
/// Origins from here on are hashes of an `import-id`, and lower ones are times.
pub(super) const FIRST_ID_ORIGIN: u64 = 1 << 63;
const TOMBSTONE_CONTENT: u64 = 0;

/// The order of the fields keeps the fingerprints of one subject, and those of one content, together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ImportFingerprint {
    /// The hash of the subject.
    pub(super) subject: u64,
    /// The hash of data and headers.
    pub(super) content: u64,
    /// The time in the first log, or the hash of the `import-id`.
    pub(super) origin: u64,
}

impl ImportFingerprint {
    pub(super) fn new(
        subject: &str,
        headers: &BTreeMap<String, String>,
        data: &[u8],
        time_micros: u64,
    ) -> Self {
        let mut content = xxh3_64(&without_spacing(data));
        for (name, value) in headers
            .iter()
            .filter(|(name, _)| !NOT_CONTENT.contains(&name.as_str()))
        {
            content = xxh3_64_with_seed(name.as_bytes(), content);
            content = xxh3_64_with_seed(&without_spacing(value.as_bytes()), content);
        }
        let id = |text: &String| xxh3_64(text.as_bytes()) | FIRST_ID_ORIGIN;
        let origin = headers
            .get(IMPORT_ID)
            .map(id)
            .or_else(|| original_time::micros(headers));
        // A header that is no time still stays the same in every copy.
        let origin = origin.or_else(|| headers.get(ORIGINAL_TIME).map(id));
        Self {
            subject: xxh3_64(subject.as_bytes()),
            content: content.max(TOMBSTONE_CONTENT + 1),
            origin: origin.unwrap_or(time_micros),
        }
    }

    /// The fingerprint of a tombstone with the same subject.
    pub(super) fn tombstone(self) -> Self {
        Self {
            content: TOMBSTONE_CONTENT,
            ..self
        }
    }

    /// The hash of what makes a CloudEvent with these headers one event for the HTTP API; `None` for any other operation.
    pub(super) fn cloud_event_id(self, headers: &BTreeMap<String, String>) -> Option<u64> {
        headers.get("specversion")?;
        let source = xxh3_64(headers.get("source")?.as_bytes());
        let id = xxh3_64_with_seed(headers.get("id")?.as_bytes(), source);
        // One event can have many dead letters.
        let is_dead_letter = raftlog_http_api::is_dead_letter(headers);
        Some(if is_dead_letter {
            id ^ self.subject ^ self.content
        } else {
            id
        })
    }

    pub(super) fn at(self, origin: u64) -> Self {
        Self { origin, ..self }
    }
}

/// A tool that cuts a part out of an export, such as jq, changes the spaces in JSON.
fn without_spacing(bytes: &[u8]) -> Cow<'_, [u8]> {
    let mut bytes = Cow::Borrowed(bytes);
    if matches!(*bytes, [b'{', .., b'}'] | [b'[', .., b']']) && bytes.contains(&b' ') {
        let mut quoting = JsonStringState::Outside;
        bytes.to_mut().retain(|byte| {
            quoting = quoting.after(char::from(*byte));
            quoting != JsonStringState::Outside || !byte.is_ascii_whitespace()
        });
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_spaces_between_the_tokens_of_json_do_not_count() {
        let of = |data: &str| ImportFingerprint::new("s", &BTreeMap::new(), data.as_bytes(), 1);
        assert_eq!(of(r#"{"a": [1, 2]}"#), of(r#"{"a":[1,2]}"#));
        assert_ne!(of(r#"["a b"]"#), of(r#"["ab"]"#));
        assert_ne!(of("a b"), of("ab"));
    }
}
