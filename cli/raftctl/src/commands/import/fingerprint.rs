//! The fingerprint that an original operation, its line in an export, and all its copies share. Pure.

use std::collections::BTreeMap;

use serde_json::Value;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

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
        let mut content = hash_content(data, 0);
        for (name, value) in headers
            .iter()
            .filter(|(name, _)| !NOT_CONTENT.contains(&name.as_str()))
        {
            content = xxh3_64_with_seed(name.as_bytes(), content);
            content = hash_content(value.as_bytes(), content);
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

/// A tool that cuts a part out of an export, such as jq, may write the same JSON with other spaces, escapes, numbers or order of keys.
fn hash_content(bytes: &[u8], seed: u64) -> u64 {
    let may_be_json = matches!(bytes, [b'{', .., b'}'] | [b'[', .., b']']);
    match may_be_json.then(|| serde_json::from_slice::<Value>(bytes)) {
        Some(Ok(value)) => hash_json(&value, seed ^ hash_long_numbers(bytes)),
        Some(Err(_)) | None => xxh3_64_with_seed(bytes, seed),
    }
}

/// Different numbers may have the same float, so long ones also count by their digits.
fn hash_long_numbers(json: &[u8]) -> u64 {
    let numbers = json.split(|byte| !byte.is_ascii_digit() && *byte != b'.');
    let long = numbers.filter(|number| number.len() > f64::DIGITS as usize);
    long.map(xxh3_64).fold(0, u64::wrapping_add)
}

fn hash_json(value: &Value, seed: u64) -> u64 {
    let tagged = |tag: u8, bytes: &[u8]| xxh3_64_with_seed(bytes, xxh3_64_with_seed(&[tag], seed));
    match value {
        Value::Null => tagged(b'0', &[]),
        Value::Bool(flag) => tagged(b'b', &[u8::from(*flag)]),
        Value::Number(number) => {
            // A float is displayed without a fraction if it has none.
            let float = number.as_f64().filter(|_| number.is_f64());
            let text = float.map_or_else(|| number.to_string(), |float| float.to_string());
            tagged(b'n', text.as_bytes())
        }
        Value::String(text) => tagged(b's', text.as_bytes()),
        Value::Array(items) => {
            let start = tagged(b'[', &items.len().to_le_bytes());
            items.iter().fold(start, |hash, item| hash_json(item, hash))
        }
        Value::Object(members) => {
            let hashes = members
                .iter()
                .map(|(key, member)| hash_json(member, xxh3_64(key.as_bytes())));
            tagged(b'{', &hashes.fold(0, u64::wrapping_add).to_le_bytes())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_counts_by_its_value_and_other_data_by_their_bytes() {
        let of = |data: &str| ImportFingerprint::new("s", &BTreeMap::new(), data.as_bytes(), 1);
        for (one, same) in [
            (r#"{"a": [1, 2]}"#, r#"{"a":[1,2]}"#),
            (r#"{"a":1,"b":2}"#, r#"{"b":2,"a":1}"#),
            (r#"["Müller/"]"#, r#"["M\u00fcller\/"]"#),
            ("[1.0,1e3,0.50]", "[1,1000,0.5]"),
        ] {
            assert_eq!(of(one), of(same), "{one}");
        }
        for (one, other) in [
            (r#"["a b"]"#, r#"["ab"]"#),
            (r#"{"a":1,"b":2}"#, r#"{"a":2,"b":1}"#),
            ("[1,2]", "[2,1]"),
            ("[[1],2]", "[[1,2]]"),
            ("[1]", r#"["1"]"#),
            ("[9007199254740993]", "[9007199254740992]"),
            ("[20000000000000000001]", "[20000000000000000002]"),
            ("[0.10000000000000000001]", "[0.10000000000000000002]"),
            ("a b", "ab"),
            ("{a b}", "{ab}"),
        ] {
            assert_ne!(of(one), of(other), "{one}");
        }
    }
}
