//! The lines of JSON in which raftctl, the HTTP API and dead letters show operations.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use raftlog_model::attributes::TagSet;
use raftlog_proto::v1::AppliedOperation;

use crate::{operation::json_fields::JsonFields, terminal::text};

/// The lines of server-sent events that have no data.
const EVENT_FIELDS: [&[u8]; 4] = [b":", b"event:", b"id:", b"retry:"];
const DATA_FIELDS: &str = "`data`, `data_base64`, `operation` and `operation_hex`";
/// These fields describe a place in the log that was read, and say nothing about an operation's content.
const POSITION_FIELDS: [&str; 6] = [
    "index",
    "term",
    "resume_token",
    "submission_continues",
    "searched_through",
    "next",
];
/// A pull has leases, which have operations.
const NESTING_MAX: usize = 2;

/// An operation as a line shows it. Only the limits of its tags are checked.
#[derive(Debug, Default)]
pub(crate) struct JsonLineOperation {
    pub(crate) data: Bytes,
    pub(crate) subject: String,
    pub(crate) tags: TagSet,
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) submitter: String,
    pub(crate) time: Option<String>,
    pub(crate) erased: bool,
    /// `None` for a dead letter too, as those are not in the order of the log.
    pub(crate) index: Option<u64>,
    pub(crate) is_dead_letter: bool,
}

impl JsonLineOperation {
    /// The field `erased` is missing in the tombstones of a restore, and in files that raftctl 0.3.0 has exported.
    pub(crate) fn is_tombstone(&self) -> bool {
        let has_header = self.headers.get("erased").is_some_and(|value| value == "true");
        self.erased || (has_header && self.headers.len() == 1 && self.data == "erased")
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum OperationJsonParseMode {
    Import,
    /// It needs no time. `operation` and `operation_hex` override the other data, so that a script has to change only those.
    StateMachine,
}

#[derive(Debug, Default)]
pub(crate) struct ParsedOperationJsonLine {
    /// With tombstones.
    pub(crate) operations: Vec<JsonLineOperation>,
    pub(crate) ignored_fields: Vec<String>,
    /// The prefixes of the pending schedules that the export lacks.
    pub(crate) omits_schedules: Vec<String>,
    /// It is a page of a read.
    pub(crate) is_page: bool,
    /// The index with which the next page begins, if this is a page and not the last.
    pub(crate) next_index: Option<u64>,
}

/// The operations in a line, for a state machine: without tombstones, indexes and times.
pub(crate) fn operations(line: &[u8]) -> Result<Vec<AppliedOperation>> {
    let mut content = ParsedOperationJsonLine::default();
    if let Some(json) = json_of(line) {
        content.add(JsonFields::parse(json)?, OperationJsonParseMode::StateMachine, 0)?;
    }
    let whole = content.operations.into_iter().filter(|printed| !printed.erased);
    let applied = whole.map(|printed| AppliedOperation {
        data: printed.data,
        subject: printed.subject,
        tags: printed.tags.tags().to_vec(),
        headers: printed.headers,
        submitter: printed.submitter,
        ..AppliedOperation::default()
    });
    Ok(applied.collect())
}

/// The JSON in a line, which may be one of server-sent events.
pub(crate) fn json_of(line: &[u8]) -> Option<&[u8]> {
    let line = line.trim_ascii();
    let json = line.strip_prefix(b"data:").unwrap_or(line).trim_ascii_start();
    let is_empty = json.is_empty() || EVENT_FIELDS.iter().any(|field| line.starts_with(field));
    (!is_empty).then_some(json)
}

impl ParsedOperationJsonLine {
    pub(crate) fn for_import(fields: JsonFields<'_>) -> Result<Self> {
        let is_page = fields.has("operations") && fields.mentions("next");
        let mut content = Self {
            is_page,
            next_index: fields.number("next").filter(|_| is_page),
            ..Self::default()
        };
        content.add(fields, OperationJsonParseMode::Import, 0)?;
        Ok(content)
    }

    fn add(
        &mut self,
        mut fields: JsonFields<'_>,
        purpose: OperationJsonParseMode,
        depth: usize,
    ) -> Result<()> {
        ensure!(depth <= NESTING_MAX, "its `operations` are nested too deeply");
        // A list of subjects has the whole operation here.
        if let Some(inner) = fields.object("operation").filter(|inner| inner.has("index")) {
            return self.add(inner, purpose, depth + 1);
        }
        let list = fields.spelling("operations", &["subjects", "leases"]);
        if let Some(objects) = fields.take::<Vec<JsonFields<'_>>>(list, "an array of objects")? {
            for object in objects {
                self.add(object, purpose, depth + 1)?;
            }
        } else {
            self.operations.extend(take_operation(&mut fields, purpose)?);
        }
        let omitted: Option<Vec<String>> = fields.take("omits_schedules", "an array of strings")?;
        self.omits_schedules.extend(omitted.unwrap_or_default());
        fields.discard(&POSITION_FIELDS);
        self.ignored_fields
            .extend(fields.into_rest().map(|(name, _)| name));
        Ok(())
    }
}

fn take_operation(
    fields: &mut JsonFields<'_>,
    purpose: OperationJsonParseMode,
) -> Result<Option<JsonLineOperation>> {
    ensure!(
        !fields.has("leader_address"),
        "the answer of `submit` has only shortened data: export with `raftctl watch -o json`"
    );
    if purpose == OperationJsonParseMode::StateMachine {
        fields.discard(&["time"]);
        if fields.has_any(&["operation", "operation_hex"]) {
            fields.discard(&["data", "data_base64"]);
        }
    }
    let erased = fields.take("erased", "true or false")? == Some(true);
    let Some(data) = take_data(fields)?.or_else(|| erased.then(Vec::new)) else {
        return check_without_data(fields).map(|()| None);
    };
    let is_dead_letter = fields.has("attempts");
    let tags: Option<Vec<String>> = fields.take("tags", "an array of strings")?;
    Ok(Some(JsonLineOperation {
        data: data.into(),
        subject: fields.take_text("subject")?.unwrap_or_default(),
        tags: TagSet::new(tags.iter().flatten()).context("`tags`")?,
        headers: fields
            .take("headers", "an object whose values are strings")?
            .unwrap_or_default(),
        submitter: fields.take_text("submitter")?.unwrap_or_default(),
        time: fields.take("time", "null, or a time such as 2026-01-31T12:00:00Z")?,
        erased,
        index: fields.number("index").filter(|_| !is_dead_letter),
        is_dead_letter,
    }))
}

/// Only a line that says how far a read has reached may lack data.
fn check_without_data(fields: &mut JsonFields<'_>) -> Result<()> {
    if let Ok(Some(detail)) = fields.take_text("detail") {
        bail!(
            "the export has failed here, and is incomplete: {}",
            text::printable(detail.as_bytes())
        );
    }
    if fields.has("searched_through") {
        return Ok(());
    }
    ensure!(
        !fields.has("attempts"),
        "the list of parked operations does not have their data: save them with \
         `raftctl parked list -o raw | xargs -I INDEX raftctl get INDEX -o json`"
    );
    bail!("it needs a string in one of {DATA_FIELDS}, or JSON in `data`")
}

/// All fields that have the data must agree, or a user's change to one of them could be lost.
fn take_data(fields: &mut JsonFields<'_>) -> Result<Option<Vec<u8>>> {
    let is_dead_letter = fields.has("attempts");
    let operation = if is_dead_letter {
        fields.take_base64("operation")?
    } else {
        fields.take_text("operation")?.map(String::into_bytes)
    };
    let hex = fields.take_text("operation_hex")?.map(hex::decode).transpose();
    let all = [
        operation,
        hex.context("`operation_hex` has to be hexadecimal digits")?,
        fields.take_content("data")?.map(String::into_bytes),
        fields.take_base64("data_base64")?,
    ];
    let mut given = all.into_iter().flatten();
    match given.next() {
        Some(first) if given.any(|other| other != first) => {
            bail!("it has different data in two of {DATA_FIELDS}: keep only one of them")
        }
        first => Ok(first),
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
            let imported = ParsedOperationJsonLine::for_import(JsonFields::parse(line.as_bytes()).unwrap());
            assert!(imported.unwrap_err().to_string().contains("different data"));
        }
    }

    #[test]
    fn all_reads_give_the_same_operation() {
        let attributes = r#""index":7,"subject":"s","tags":["b","a"],"headers":{"h":"v"},"time":null,"submission_continues":true"#;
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
                tags: vec!["a".to_owned(), "b".to_owned()],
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
