//! The subject, tags, headers, time and submitter of an operation, as all commands show them.

use std::collections::BTreeMap;

use raftlog_proto::v1::LoggedOperation;
use serde::Serialize;

use crate::terminal::text;

/// Empty fields are present, except for `tags` and `erased`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct OperationMetadataJson {
    pub(crate) subject: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tags: Vec<String>,
    pub(crate) headers: BTreeMap<String, String>,
    /// `None` for operations from before feature level 3.
    pub(crate) time: Option<String>,
    pub(crate) submitter: String,
    /// The operation is a tombstone.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    erased: bool,
}

impl OperationMetadataJson {
    pub(crate) fn of(operation: &LoggedOperation) -> Self {
        Self {
            subject: operation.subject.clone(),
            tags: operation.tags.clone(),
            headers: operation.headers.clone(),
            time: time(operation.time_micros),
            submitter: operation.submitter.clone(),
            erased: operation.erased,
        }
    }

    /// The fields that are not empty, in one line for a terminal; `None` if all are.
    pub(crate) fn describe(&self) -> Option<String> {
        let named = [
            ("time", self.time.as_deref().unwrap_or_default()),
            ("subject", &self.subject),
            ("submitter", &self.submitter),
        ];
        let named = named.into_iter().filter(|(_, value)| !value.is_empty());
        let named = named.map(|(name, value)| format!("{name} {value}"));
        let headers = self
            .headers
            .iter()
            .map(|(name, value)| format!("header {name}={value}"));
        let parts: Vec<String> = named
            .chain(self.tags.iter().map(|tag| format!("tag {tag}")))
            .chain(headers)
            .map(|part| text::printable(part.as_bytes()))
            .collect();
        (!parts.is_empty()).then(|| parts.join(", "))
    }
}

/// Formats Unix time in microseconds as RFC 3339 in UTC with six decimals. `None` for 0, and beyond the year 9999.
pub(crate) fn time(micros: u64) -> Option<String> {
    let micros = i64::try_from(micros).ok().filter(|&micros| micros != 0)?;
    Some(format!("{:.6}", jiff::Timestamp::from_microsecond(micros).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_has_six_decimals() {
        for (micros, expected) in [
            (0, None),
            (1, Some("1970-01-01T00:00:00.000001Z")),
            (1_800_000_000_000_000, Some("2027-01-15T08:00:00.000000Z")),
            (i64::MAX.unsigned_abs(), None),
            (u64::MAX, None),
        ] {
            assert_eq!(time(micros).as_deref(), expected);
        }
    }
}
