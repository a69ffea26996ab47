//! Messages of JetStream, as `nats stream get --json` and the server's API give them. `nats sub --dump` writes capitalized names.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, bail, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};

use super::{
    ImportInputNotes, ImportSourceEvent,
    event::header_name,
    order::{
        ImportStorePosition, ImportStreamPosition, JetStreamDelivery, NatsDumpPosition, check_stream_count,
    },
};
use crate::{operation::json_fields::JsonFields, terminal::text};

/// The subject of an acknowledgement begins with this.
const ACKNOWLEDGEMENT_PREFIX: &str = "$JS.ACK.";
/// Without the prefix. The long form has the domain and the account before them, and may have more after them.
const SHORT_ACKNOWLEDGEMENT_TOKENS: usize = 7;

type MessageHeaders = BTreeMap<String, Vec<String>>;

/// Notices a dump that ends before its stream, as with a `--count` that is too small.
pub(super) struct NatsDumpEndChecker {
    allows_gaps: bool,
    /// The number of messages that were still pending at the last message of each stream, unless it is 0.
    pending: BTreeMap<String, u64>,
}

impl NatsDumpEndChecker {
    pub(super) fn new(allows_gaps: bool) -> Self {
        Self {
            allows_gaps,
            pending: BTreeMap::new(),
        }
    }

    fn add(&mut self, delivery: &JetStreamDelivery) -> Result<()> {
        if delivery.pending == 0 || self.allows_gaps {
            self.pending.remove(&delivery.stream);
        } else {
            self.pending.insert(delivery.stream.clone(), delivery.pending);
        }
        check_stream_count(self.pending.len())
    }

    pub(super) fn finish(&self) -> Result<()> {
        let Some((stream, pending)) = self.pending.first_key_value() else {
            return Ok(());
        };
        bail!(
            "the stream {} has {pending} more messages after its last one in the input: dump them all, and concatenate the files in the \
             order of their numbers, or give --allow-gaps to import only this part",
            text::quote(stream.as_bytes())
        )
    }
}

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

pub(super) fn read(
    mut fields: JsonFields<'_>,
    dumps: &mut NatsDumpEndChecker,
    notes: &mut ImportInputNotes,
) -> Result<ImportSourceEvent> {
    if let Some(inner) = fields.object("message") {
        fields.discard(&["message"]);
        notes.ignore(std::mem::replace(&mut fields, inner));
    }
    let mut event = ImportSourceEvent::default();
    let is_dumped = fields.has("Subject");
    let [subject, time, data, sequence] = if is_dumped {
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
    // Some versions dump the server's heartbeats and its requests for flow control too.
    let status = event.printed.headers.get("status");
    if is_dumped && event.printed.data.is_empty() && status.is_some_and(|status| status == "100") {
        event.is_internal = true;
        return Ok(event);
    }
    let size = event.printed.headers.get("nats-msg-size");
    ensure!(
        !event.printed.data.is_empty() || size.is_none_or(|size| size == "0"),
        "the message was read without its data: export without --headers-only"
    );
    event.position = ImportStreamPosition::of(&fields, sequence, None);
    event.store_position = ImportStorePosition::of(&fields, sequence);
    if let Some(reply) = fields
        .text("Reply")
        .filter(|reply| reply.starts_with(ACKNOWLEDGEMENT_PREFIX))
    {
        let (delivery, time) =
            parse_acknowledgement(&reply).context("`Reply` lacks the sequence or the time")?;
        dumps.add(&delivery)?;
        event.printed.time.get_or_insert(time);
        event.dump_position = Some(NatsDumpPosition::Delivered(delivery));
        fields.discard(&["Reply"]);
    } else if is_dumped && event.position.is_none() {
        event.dump_position = Some(NatsDumpPosition::Lost);
    }
    notes.ignore(fields);
    Ok(event)
}

/// Returns the place of the message, and its time in the stream.
fn parse_acknowledgement(reply: &str) -> Option<(JetStreamDelivery, String)> {
    let tokens: Vec<&str> = reply.strip_prefix(ACKNOWLEDGEMENT_PREFIX)?.split('.').collect();
    let tokens = match tokens.as_slice() {
        [_domain, _account, rest @ ..] if rest.len() >= SHORT_ACKNOWLEDGEMENT_TOKENS => rest,
        short => short,
    };
    let [
        stream,
        consumer,
        attempt,
        sequence,
        deliveries,
        nanos,
        pending,
        ..,
    ] = *tokens
    else {
        return None;
    };
    let deliveries = deliveries.parse().ok()?;
    let delivery = JetStreamDelivery {
        stream: stream.to_owned(),
        sequence: sequence.parse().ok()?,
        consumer: (attempt == "1").then(|| (consumer.to_owned(), deliveries)),
        pending: pending.parse().ok()?,
    };
    let time = jiff::Timestamp::from_nanosecond(nanos.parse::<i64>().ok()?.into()).ok()?;
    Some((delivery, time.to_string()))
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
