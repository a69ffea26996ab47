//! The lines of JSON in which raftctl, the HTTP API and dead letters show operations.

use std::collections::BTreeMap;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use raftlog_proto::v1::AppliedOperation;
use serde::{Deserialize, de::IgnoredAny};
use serde_json::Value;

use crate::text;

/// The lines of server-sent events that have no data.
const EVENT_FIELDS: [&[u8]; 4] = [b":", b"event:", b"id:", b"retry:"];

#[derive(Debug, thiserror::Error)]
pub(crate) enum Invalid {
    #[error(
        "it is not a JSON object: export with -o json, as uncompressed UTF-8 with one object on each line"
    )]
    NoObject,
    #[error("{0}; each line has to be one JSON object, as `jq -c` prints it")]
    Json(String),
    #[error("its hexadecimal digits are invalid: {0}")]
    Hex(#[from] hex::FromHexError),
    #[error("its base64 is invalid: {0}")]
    Base64(#[from] base64::DecodeError),
    #[error("it needs a string in one of `data`, `data_base64`, `operation` and `operation_hex`")]
    Content,
    #[error(
        "it has different data in two of `data`, `data_base64`, `operation` and `operation_hex`: keep only one of them"
    )]
    Ambiguous,
    #[error("the export has failed here, and is incomplete: {0}")]
    Problem(String),
    #[error("the answer of `submit` has only shortened data: export with `raftctl watch -o json`")]
    Submitted,
    #[error(
        "the list of parked operations does not have their data: save them with \
         `raftctl parked list -o raw | xargs -I INDEX raftctl get INDEX -o json`"
    )]
    Parked,
}

impl From<serde_json::Error> for Invalid {
    /// The parser sees one line at a time, so its line number would mislead.
    fn from(error: serde_json::Error) -> Self {
        let message = error.to_string().replace(" at line 1 column ", " at column ");
        Self::Json(text::printable(message.as_bytes()))
    }
}

/// An operation as a line shows it. Its limits are not checked.
#[derive(Debug, Default)]
pub(crate) struct Printed {
    pub(crate) data: Bytes,
    pub(crate) subject: String,
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) submitter: String,
    /// Null if the line has none.
    pub(crate) time: Value,
    pub(crate) erased: bool,
}

impl Printed {
    /// The field `erased` is missing in the stubs of a restore, and in all that raftctl 0.3.0 prints.
    pub(crate) fn is_stub(&self) -> bool {
        let has_header = self.headers.get("erased").is_some_and(|value| value == "true");
        self.erased || (has_header && self.headers.len() == 1 && self.data == "erased")
    }
}

/// The treatment of a line whose `operation` or `operation_hex` differs from its `data` or `data_base64`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Conflict {
    Refuse,
    /// Scripts for raftctl 0.3.0 change only the fields that it prints.
    OperationWins,
}

/// Other fields are ignored.
#[derive(Deserialize)]
struct Object {
    /// It is the data, or in a list of subjects the whole operation.
    operation: Option<Value>,
    operation_hex: Option<String>,
    data: Option<String>,
    data_base64: Option<String>,
    subject: Option<String>,
    headers: Option<BTreeMap<String, String>>,
    submitter: Option<String>,
    time: Option<Value>,
    erased: Option<bool>,
    /// Only dead letters and parked operations have it.
    attempts: Option<IgnoredAny>,
    /// Only a line that says how far a read has reached has it.
    searched_through: Option<IgnoredAny>,
    /// Only an answer of `submit` has it.
    leader_address: Option<IgnoredAny>,
    /// Only an error of the HTTP API has it.
    detail: Option<Value>,
    /// Only the pages, pulls and leases of the HTTP API have it.
    #[serde(alias = "subjects", alias = "leases")]
    operations: Option<Vec<Object>>,
}

/// The operations in a line, for a state machine: without stubs, indexes and times.
pub(crate) fn operations(line: &[u8]) -> Result<Vec<AppliedOperation>, Invalid> {
    let whole = parse_with(line, Conflict::OperationWins)?
        .into_iter()
        .filter(|printed| !printed.erased);
    let applied = whole.map(|printed| AppliedOperation {
        data: printed.data,
        subject: printed.subject,
        headers: printed.headers,
        submitter: printed.submitter,
        ..AppliedOperation::default()
    });
    Ok(applied.collect())
}

/// The operations and stubs in a line.
pub(crate) fn parse(line: &[u8]) -> Result<Vec<Printed>, Invalid> {
    parse_with(line, Conflict::Refuse)
}

fn parse_with(line: &[u8], conflict: Conflict) -> Result<Vec<Printed>, Invalid> {
    let line = line.trim_ascii();
    let json = line.strip_prefix(b"data:").unwrap_or(line).trim_ascii_start();
    if json.is_empty() || EVENT_FIELDS.iter().any(|field| line.starts_with(field)) {
        return Ok(Vec::new());
    }
    if !json.starts_with(b"{") {
        return Err(Invalid::NoObject);
    }
    let mut found = Vec::new();
    serde_json::from_slice::<Object>(json)?.add_to(&mut found, conflict)?;
    Ok(found)
}

impl Object {
    fn add_to(mut self, found: &mut Vec<Printed>, conflict: Conflict) -> Result<(), Invalid> {
        if let Some(objects) = self.operations.take() {
            return objects
                .into_iter()
                .try_for_each(|object| object.add_to(found, conflict));
        }
        // An object without an index is data that a user has not written as a string.
        if let Some(inner) = self.operation.take_if(|inner| inner.get("index").is_some()) {
            return serde_json::from_value::<Self>(inner)?.add_to(found, conflict);
        }
        if self.leader_address.is_some() {
            return Err(Invalid::Submitted);
        }
        if conflict == Conflict::OperationWins && (self.operation.is_some() || self.operation_hex.is_some()) {
            self.data = None;
            self.data_base64 = None;
        }
        let erased = self.erased == Some(true);
        let data = match (self.take_data()?, &self.detail) {
            (Some(data), _) => data,
            (None, _) if erased => Vec::new(),
            (None, Some(Value::String(detail))) => {
                return Err(Invalid::Problem(text::printable(detail.as_bytes())));
            }
            (None, _) if self.searched_through.is_some() => return Ok(()),
            (None, _) if self.attempts.is_some() => return Err(Invalid::Parked),
            (None, _) => return Err(Invalid::Content),
        };
        found.push(Printed {
            data: data.into(),
            subject: self.subject.unwrap_or_default(),
            headers: self.headers.unwrap_or_default(),
            submitter: self.submitter.unwrap_or_default(),
            time: self.time.unwrap_or_default(),
            erased,
        });
        Ok(())
    }

    /// All fields that have the data must agree, or a user's change to one of them could be lost.
    fn take_data(&mut self) -> Result<Option<Vec<u8>>, Invalid> {
        let operation = match self.operation.take() {
            Some(Value::String(encoded)) if self.attempts.is_some() => Some(STANDARD.decode(encoded)?),
            Some(Value::String(text)) => Some(text.into_bytes()),
            Some(_) => return Err(Invalid::Content),
            None => None,
        };
        let fields = [
            operation,
            self.operation_hex.take().map(hex::decode).transpose()?,
            self.data.take().map(String::into_bytes),
            self.data_base64
                .take()
                .map(|encoded| STANDARD.decode(encoded))
                .transpose()?,
        ];
        let mut given = fields.into_iter().flatten();
        match given.next() {
            Some(first) if given.any(|other| other != first) => Err(Invalid::Ambiguous),
            first => Ok(first),
        }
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
    fn a_changed_operation_wins_for_a_state_machine_but_not_in_an_import() {
        for line in [
            r#"{"operation":"b","data":"a"}"#,
            r#"{"operation_hex":"62","data_base64":"/w=="}"#,
        ] {
            assert_eq!(operations(line.as_bytes()).unwrap()[0].data, "b");
            assert!(matches!(parse(line.as_bytes()), Err(Invalid::Ambiguous)));
        }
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
            (r#"{@,"operation":"abcd","data":"abcd"}"#, b"abcd"),
            (r#"{@,"operation_hex":"ff","data_base64":"/w=="}"#, b"\xff"),
            (r#"{"subjects":[{"operation":{@,"data":"abcd"}}]}"#, b"abcd"),
            (r#"{"leases":[{"operations":[{@,"data":"abcd"}]}]}"#, b"abcd"),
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
            ("{}", "needs a string"),
            (
                r#"data: {"status":410,"detail":"dropped"}"#,
                "incomplete: dropped",
            ),
            (r#"{"operation":"a","leader_address":"b:1"}"#, "shortened"),
            (r#"{"operation":"a","operation_hex":"ff"}"#, "different data"),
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
