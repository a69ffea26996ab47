//! An operation as endpoints and commands get it.

use std::fmt::Write as _;
use std::time::{Duration, UNIX_EPOCH};

use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use raftlog_trace::TraceContext;
use serde::{Serialize, Serializer};

/// Limit for the sum of [`batch_bytes`] in a call with several operations. The brackets and commas of a batch fit into those bounds.
pub const BATCH_BYTES_MAX: usize = 4 << 20;

/// An operation to deliver.
#[derive(Debug)]
pub struct OperationToDeliver<'a> {
    /// The idempotency key: the same in every attempt and from every process, and unique to the operation.
    pub key: String,
    /// Its index in the log.
    pub index: u64,
    /// Term of the leader that appended it.
    pub term: u64,
    /// The data that the client submitted.
    pub data: Bytes,
    /// Absent for an operation from before feature level 3.
    pub fields: Option<DeliveryMetadata<'a>>,
    /// The context in which the receiver continues: that of an executor's attempt, or for a consumer that in the operation's headers.
    pub trace: Option<&'a TraceContext>,
}

impl<'a> OperationToDeliver<'a> {
    /// Its fields, which are empty for an operation from before feature level 3.
    pub(crate) fn fields_or_empty(&self) -> &DeliveryMetadata<'a> {
        static EMPTY: DeliveryMetadata<'static> = DeliveryMetadata {
            subject: "",
            time: None,
            submitter: "",
            headers: DeliveryHeaders(Vec::new()),
            tags: Vec::new(),
        };
        self.fields.as_ref().unwrap_or(&EMPTY)
    }
}

/// The fields of an operation besides its data.
#[derive(Debug, Serialize)]
pub struct DeliveryMetadata<'a> {
    /// Empty if it has none.
    pub subject: &'a str,
    /// The time of the operation, as [`rfc3339`] formats it.
    pub time: Option<String>,
    /// The identity of its client.
    pub submitter: &'a str,
    /// Its own headers.
    pub headers: DeliveryHeaders<'a>,
    /// Its tags, in byte order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<&'a str>,
}

impl DeliveryMetadata<'_> {
    /// The tags as one text. No tag has a comma.
    pub(crate) fn joined_tags(&self) -> String {
        self.tags.join(",")
    }
}

/// A time in microseconds since 1970, as text; `None` beyond the year 9999.
pub fn rfc3339(micros: u64) -> Option<String> {
    let time = humantime::format_rfc3339_micros(UNIX_EPOCH + Duration::from_micros(micros));
    let mut text = String::new();
    write!(text, "{time}").is_ok().then_some(text)
}

/// Names and values, which are an object in JSON.
#[derive(Debug)]
pub struct DeliveryHeaders<'a>(pub Vec<(&'a str, &'a str)>);

impl<'a> DeliveryHeaders<'a> {
    pub(crate) fn get(&self, name: &str) -> Option<&'a str> {
        self.0
            .iter()
            .find(|(own, _)| *own == name)
            .map(|(_, value)| *value)
    }

    pub(crate) fn to_json(&self) -> String {
        serde_json::to_string(self).expect("a map of strings is JSON")
    }
}

impl Serialize for DeliveryHeaders<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().copied())
    }
}

/// Bytes that are a string of base64 in JSON.
#[derive(Debug)]
pub(crate) struct Base64Bytes<'a>(pub(crate) &'a [u8]);

impl Serialize for Base64Bytes<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&Base64Display::new(self.0, &STANDARD))
    }
}

/// An upper bound for the size of an operation as an event of a batch, or as a line. `field_bytes` counts its subject, submitter,
/// headers, and tags with their commas.
pub fn batch_bytes(data_bytes: usize, field_bytes: usize) -> usize {
    /// Names, numbers, the key, the time, the default content type, and the punctuation of headers.
    const FIXED: usize = 1_536;
    /// A quote in a header may be escaped once as an attribute, and is escaped twice among the headers.
    const ESCAPED: usize = 6;
    FIXED + base64_chars(data_bytes) + field_bytes * ESCAPED
}

/// The length of this many bytes in base64, which has four characters for each group of up to three bytes.
pub(crate) const fn base64_chars(bytes: usize) -> usize {
    bytes.div_ceil(3) * 4
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::{DeliveryCall, DeliveryCaller};

    pub(crate) fn operation<'a>(
        index: u64,
        subject: &'a str,
        headers: &[(&'a str, &'a str)],
    ) -> OperationToDeliver<'a> {
        OperationToDeliver {
            key: format!("00000000000000c1/{index}"),
            index,
            term: 2,
            data: Bytes::from_static(b"\xffhi"),
            fields: Some(DeliveryMetadata {
                subject,
                time: rfc3339(1_800_000_000_000_001),
                submitter: "cn:Ann \"A\"",
                headers: DeliveryHeaders(headers.to_vec()),
                tags: Vec::new(),
            }),
            trace: None,
        }
    }

    pub(crate) fn tagged<'a>(
        mut operation: OperationToDeliver<'a>,
        tags: &[&'a str],
    ) -> OperationToDeliver<'a> {
        operation.fields.as_mut().unwrap().tags = tags.to_vec();
        operation
    }

    pub(crate) fn call<'a>(operations: &'a [OperationToDeliver<'a>]) -> DeliveryCall<'a> {
        DeliveryCall {
            caller: DeliveryCaller::Executor {
                node: 1,
                cluster: "00000000000000c1",
            },
            operations,
            is_batch: true,
            leader_term: None,
            timeout: Duration::from_secs(30),
        }
    }

    #[test]
    fn tags_are_a_list_in_json() {
        let fields = tagged(operation(1, "", &[]), &["a", "b"]).fields;
        let json = serde_json::to_string(&fields).unwrap();
        assert!(json.ends_with(r#""headers":{},"tags":["a","b"]}"#), "{json}");
    }

    #[test]
    fn a_time_beyond_the_year_9999_is_absent() {
        let mut operation = operation(1, "a", &[("b", "c")]);
        let json = |operation: &OperationToDeliver<'_>| serde_json::to_string(&operation.fields).unwrap();
        assert_eq!(
            json(&operation),
            r#"{"subject":"a","time":"2027-01-15T08:00:00.000001Z","submitter":"cn:Ann \"A\"","headers":{"b":"c"}}"#
        );
        operation.fields.as_mut().unwrap().time = rfc3339(u64::MAX);
        assert!(json(&operation).contains(r#""time":null"#));
    }
}
