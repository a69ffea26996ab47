//! The subject, time, submitter and headers of an operation, as endpoints and commands get them.

use std::fmt::Write as _;
use std::time::{Duration, UNIX_EPOCH};

use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;
use raftlog_raft::attributes::Envelope;
use serde::{Serialize, Serializer};

use crate::core::Operation;

/// All are empty for an operation from before feature level 3.
#[derive(Debug, Default, Serialize)]
pub(super) struct Fields<'a> {
    pub(super) subject: &'a str,
    /// In RFC 3339; absent beyond the year 9999.
    pub(super) time: Option<String>,
    pub(super) submitter: &'a str,
    pub(super) headers: Headers<'a>,
}

impl<'a> Fields<'a> {
    /// `None` for an operation from before feature level 3.
    pub(super) fn of(operation: &'a Operation) -> Option<Self> {
        let attributes = operation.attributes.as_ref()?;
        let time = humantime::format_rfc3339_micros(UNIX_EPOCH + Duration::from_micros(attributes.time.0));
        let mut text = String::new();
        Some(Self {
            subject: attributes.envelope.subject(),
            time: write!(text, "{time}").is_ok().then_some(text),
            submitter: attributes.submitter.as_str(),
            headers: Headers(Some(&attributes.envelope)),
        })
    }
}

/// An object in JSON.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Headers<'a>(Option<&'a Envelope>);

impl<'a> Headers<'a> {
    pub(super) fn pairs(self) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.0.into_iter().flat_map(Envelope::headers)
    }

    pub(super) fn to_json(self) -> String {
        serde_json::to_string(&self).expect("a map of strings is JSON")
    }
}

impl Serialize for Headers<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.pairs())
    }
}

/// Bytes that are a string of base64 in JSON.
#[derive(Debug)]
pub(super) struct Base64<'a>(pub(super) &'a [u8]);

impl Serialize for Base64<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&Base64Display::new(self.0, &STANDARD))
    }
}

/// An upper bound for the size of an operation as an event of a batch, or as a line.
pub(super) fn json_bytes_max(operation: &Operation) -> usize {
    /// Names, numbers, the key, the time and the default content type.
    const FIXED: usize = 1 << 10;
    /// A quote in the header `content-type` is escaped once as the content type, and twice among the headers.
    const ESCAPED: usize = 6;
    let attributes = operation.attributes.as_ref();
    FIXED + operation.data.len().div_ceil(3) * 4 + attributes.map_or(0, |it| it.weight() * ESCAPED)
}

#[cfg(test)]
pub(super) mod tests {
    use bytes::Bytes;
    use raftlog_raft::attributes::{Attributes, Submitter};
    use raftlog_raft::ids::{ClusterId, OperationIndex, Term};
    use raftlog_time::UnixMicros;

    use super::*;
    use crate::runtime::executor::calling::Call;

    pub(in crate::runtime::executor) fn operation(
        index: u64,
        subject: &str,
        headers: &[(&str, &str)],
    ) -> Operation {
        Operation {
            index: OperationIndex(index),
            term: Term(2),
            running_hash: 0,
            data: Bytes::from_static(b"\xffhi"),
            attributes: Some(Attributes {
                envelope: Envelope::new(subject, headers.iter().copied()).unwrap(),
                time: UnixMicros(1_800_000_000_000_001),
                submitter: Submitter::new("cn:Ann \"A\"".into()).unwrap(),
                continues: false,
                hash: 0,
            }),
        }
    }

    pub(in crate::runtime::executor) fn call(operations: &[Operation]) -> Call<'_> {
        Call {
            node: 1,
            cluster: ClusterId::new(0xc1).unwrap(),
            operations,
            is_batch: true,
            leader_term: None,
            timeout: Duration::from_secs(30),
            traces: &[],
        }
    }

    #[test]
    fn a_time_beyond_the_year_9999_is_absent() {
        let mut operation = operation(1, "a", &[("b", "c")]);
        let json = |operation: &Operation| serde_json::to_string(&Fields::of(operation)).unwrap();
        assert_eq!(
            json(&operation),
            r#"{"subject":"a","time":"2027-01-15T08:00:00.000001Z","submitter":"cn:Ann \"A\"","headers":{"b":"c"}}"#
        );
        operation.attributes.as_mut().unwrap().time = UnixMicros(u64::MAX);
        assert!(json(&operation).contains(r#""time":null"#));
    }
}
