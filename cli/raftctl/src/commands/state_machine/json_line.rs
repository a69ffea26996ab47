//! The lines of JSON in which raftctl, the HTTP API and dead letters show operations.

use std::collections::BTreeMap;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use raftlog_proto::v1::AppliedOperation;
use serde::{Deserialize, de::IgnoredAny};

/// The lines of server-sent events that have no data.
const EVENT_FIELDS: [&[u8]; 4] = [b":", b"event:", b"id:", b"retry:"];

#[derive(Debug, thiserror::Error)]
pub(super) enum Invalid {
    #[error("{0}; each line has to be one JSON object, as `jq -c` prints it")]
    Json(#[from] serde_json::Error),
    #[error("its hexadecimal digits are invalid: {0}")]
    Hex(#[from] hex::FromHexError),
    #[error("its base64 is invalid: {0}")]
    Base64(#[from] base64::DecodeError),
    #[error("it needs exactly one of `operation`, `operation_hex`, `data` and `data_base64`")]
    Content,
    #[error(
        "the list of parked operations does not have their data: save them with \
         `raftctl parked list -o raw | xargs -I INDEX raftctl get INDEX -o json`"
    )]
    Parked,
}

/// Other fields are ignored. The test chooses indexes and times, and makes each operation a submission of its own.
#[derive(Deserialize)]
struct Object {
    operation: Option<String>,
    operation_hex: Option<String>,
    data: Option<String>,
    data_base64: Option<String>,
    subject: Option<String>,
    headers: Option<BTreeMap<String, String>>,
    submitter: Option<String>,
    /// Stubs are left out, because no state machine gets them.
    erased: Option<bool>,
    /// Only dead letters and parked operations have it.
    attempts: Option<IgnoredAny>,
    /// Only a line that says how far a read has reached has it.
    searched_through: Option<IgnoredAny>,
    /// Only a page of the HTTP API has it.
    operations: Option<Vec<Object>>,
}

/// The operations in a line.
pub(super) fn operations(line: &[u8]) -> Result<Vec<AppliedOperation>, Invalid> {
    let line = line.trim_ascii();
    let json = line.strip_prefix(b"data:").unwrap_or(line);
    if json.is_empty() || EVENT_FIELDS.iter().any(|field| line.starts_with(field)) {
        return Ok(Vec::new());
    }
    let mut object: Object = serde_json::from_slice(json)?;
    let objects = object.operations.take().unwrap_or_else(|| vec![object]);
    let each = objects.into_iter().map(Object::into_operation);
    each.filter_map(Result::transpose).collect()
}

impl Object {
    fn into_operation(self) -> Result<Option<AppliedOperation>, Invalid> {
        if self.erased == Some(true) {
            return Ok(None);
        }
        let has_failed = self.attempts.is_some();
        let data = match (self.operation, self.operation_hex, self.data, self.data_base64) {
            (Some(encoded), None, None, None) if has_failed => STANDARD.decode(encoded)?,
            (Some(text), None, None, None) | (None, None, Some(text), None) => text.into_bytes(),
            (None, Some(digits), None, None) => hex::decode(digits)?,
            (None, None, None, Some(encoded)) => STANDARD.decode(encoded)?,
            (None, None, None, None) if self.searched_through.is_some() => return Ok(None),
            (None, None, None, None) if has_failed => return Err(Invalid::Parked),
            _ => return Err(Invalid::Content),
        };
        Ok(Some(AppliedOperation {
            data: data.into(),
            subject: self.subject.unwrap_or_default(),
            headers: self.headers.unwrap_or_default(),
            submitter: self.submitter.unwrap_or_default(),
            ..AppliedOperation::default()
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stub_is_left_out() {
        assert_eq!(operations(br#"{"data":"erased","erased":true}"#).unwrap(), []);
    }

    #[test]
    fn all_reads_give_the_same_operation() {
        let attributes =
            r#""index":7,"subject":"s","headers":{"h":"v"},"time":null,"submission_continues":true"#;
        for (form, data) in [
            (r#"{@,"operation":"abcd","resume_token":"1.f"}"#, &b"abcd"[..]),
            (r#"{@,"operation_hex":"ff"}"#, b"\xff"),
            (r#"{@,"data":"abcd"}"#, b"abcd"),
            (r#"{@,"data_base64":"/w=="}"#, b"\xff"),
            (r#"data: {@,"data":"abcd"}"#, b"abcd"),
            (
                r#"{"operations":[{@,"data":"abcd"}],"searched_through":9}"#,
                b"abcd",
            ),
            (r#"{@,"attempts":3,"error":"no","operation":"/w=="}"#, b"\xff"),
        ] {
            let expected = AppliedOperation {
                data: data.to_vec().into(),
                subject: "s".to_owned(),
                headers: [("h".to_owned(), "v".to_owned())].into(),
                ..AppliedOperation::default()
            };
            let line = form.replace('@', attributes);
            assert_eq!(operations(line.as_bytes()).unwrap(), [expected], "{form}");
        }
    }

    #[test]
    fn lines_about_the_read_itself_have_no_operation() {
        for line in [
            " \t",
            r#"{"searched_through":9}"#,
            "id: 1.f",
            "event: progress",
            "data:",
            ": hello",
        ] {
            assert_eq!(operations(line.as_bytes()).unwrap(), [], "{line}");
        }
    }

    #[test]
    fn objects_without_clear_data_are_refused() {
        for (line, part) in [
            ("{}", "exactly one of"),
            (r#"{"operation":"a","data_base64":"/w=="}"#, "exactly one of"),
            (r#"{"data_base64":"?"}"#, "base64"),
            ("{", "jq -c"),
            (
                r#"{"index":7,"state":"given-up","attempts":3,"bytes":4}"#,
                "raftctl get",
            ),
        ] {
            let error = operations(line.as_bytes()).unwrap_err().to_string();
            assert!(error.contains(part), "{line}: {error}");
        }
    }
}
