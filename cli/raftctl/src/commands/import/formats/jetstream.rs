//! Messages of JetStream, as `nats stream get --json` and the server's API give them. `nats sub --dump` writes capitalized names.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};

use super::{ImportInputNotes, ImportSourceEvent, event::header_name, order::ImportStreamPosition};
use crate::operation::json_fields::JsonFields;

type MessageHeaders = BTreeMap<String, Vec<String>>;

pub(super) fn is_recognized(fields: &JsonFields<'_>) -> bool {
    fields.has("hdrs")
        || (fields.has("Subject") && fields.mentions("Data"))
        || (!fields.has("data") && fields.object("message").is_some_and(|inner| inner.has("seq")))
}

/// A message without headers differs from an operation only by `seq`, and by the encoding of its data.
pub(super) fn is_likely(fields: &JsonFields<'_>) -> bool {
    let is_base64 =
        |json: &str| serde_json::from_str::<String>(json).is_ok_and(|text| STANDARD.decode(text).is_ok());
    ["seq", "subject", "time"].iter().all(|name| fields.has(name))
        && !fields.has_any(&["data_base64", "operation", "operation_hex"])
        && fields.get("data").is_none_or(|data| is_base64(data.get()))
}

/// Whether `data` could be plain text as well: a word such as `paid`, or a number, is valid base64 too.
pub(super) fn is_ambiguous(fields: &JsonFields<'_>) -> bool {
    let text = fields.get("data").map_or("", |json| json.get().trim_matches('"'));
    let has_one_case = !text.bytes().skip(1).any(|byte| byte.is_ascii_uppercase())
        || !text.bytes().any(|byte| byte.is_ascii_lowercase());
    let is_binary = STANDARD
        .decode(text)
        .is_ok_and(|bytes| str::from_utf8(&bytes).is_err());
    !is_recognized(fields) && has_one_case && !text.ends_with('=') && is_binary
}

pub(super) fn read(mut fields: JsonFields<'_>, notes: &mut ImportInputNotes) -> Result<ImportSourceEvent> {
    if let Some(inner) = fields.object("message") {
        fields.discard(&["message"]);
        notes.ignore(std::mem::replace(&mut fields, inner));
    }
    let mut event = ImportSourceEvent::default();
    let [subject, time, data, sequence] = if fields.has("Subject") {
        ["Subject", "Time", "Data", "Sequence"]
    } else {
        ensure!(fields.has_any(&["seq", "hdrs"]), "`seq` is missing");
        ["subject", "time", "data", "seq"]
    };
    event.take_subject(&mut fields, subject)?;
    event.take_time(&mut fields, time)?;
    event.printed.data = fields.take_base64(data)?.unwrap_or_default().into();
    let field = fields.spelling("hdrs", &["Header"]);
    for (name, values) in take_headers(&mut fields)? {
        event.add_header(&format!("{field}.{name}"), &header_name(&name), values.join(", "))?;
    }
    event.position = ImportStreamPosition::of(&fields, sequence);
    notes.ignore(fields);
    Ok(event)
}

fn take_headers(fields: &mut JsonFields<'_>) -> Result<MessageHeaders> {
    match fields.take_base64("hdrs")?.filter(|block| !block.is_empty()) {
        Some(block) => parse_block(&block)
            .context("`hdrs` has to be the line NATS/1.0 and lines of NAME: VALUE, in UTF-8"),
        None => Ok(fields
            .take("Header", "an object whose values are arrays of strings")?
            .unwrap_or_default()),
    }
}

fn parse_block(block: &[u8]) -> Option<MessageHeaders> {
    let lines = str::from_utf8(block)
        .ok()?
        .strip_prefix("NATS/1.0")?
        .lines()
        .skip(1);
    let mut headers = MessageHeaders::new();
    for line in lines.filter(|line| !line.is_empty()) {
        let (name, value) = line.split_once(':')?;
        headers
            .entry(name.to_ascii_lowercase())
            .or_default()
            .push(value.trim().to_owned());
    }
    Some(headers)
}
