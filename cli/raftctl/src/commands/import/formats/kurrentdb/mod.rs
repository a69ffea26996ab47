//! Events of KurrentDB, as its HTTP API and its clients for JavaScript and Python name their fields.

mod deletions;
mod feeds;

use anyhow::{Context as _, Result, bail, ensure};

use super::{
    ImportInputNotes, ImportSourceEvent,
    order::{EarlierStreamEvents, ImportStreamPosition},
    python_bytes,
};
use crate::operation::json_fields::JsonFields;
pub(crate) use deletions::{DeletedEventCollector, DeletedEvents, KurrentStreamDeletion};
pub(super) use feeds::KurrentFeedChecker;

/// The fields in which an entry of a feed, or a client's resolved event, has the event.
const WRAPPERS: [&str; 2] = ["content", "event"];
/// A category has links to all events of its streams, unlike other projections.
const CATEGORY_PREFIX: &str = "$ce-";
const METADATA_STREAM_PREFIX: &str = "$$";
const JSON_TYPE: &str = "application/json";

pub(super) fn is_recognized(fields: &JsonFields<'_>) -> bool {
    is_event(fields)
        || wrapped(fields).is_some()
        || (!fields.has("data") && (fields.has("entries") || is_entry(fields)))
}

fn is_event(fields: &JsonFields<'_>) -> bool {
    let has_stream = fields.has_any(&["streamId", "eventStreamId", "stream_position"]);
    (has_stream && fields.has_any(&["eventType", "type", "eventId"]))
        || (fields.has("eventId") && fields.has("eventType"))
}

fn is_entry(fields: &JsonFields<'_>) -> bool {
    fields.has("title") && fields.has("summary")
}

fn wrapped<'a>(fields: &JsonFields<'a>) -> Option<(&'static str, JsonFields<'a>)> {
    WRAPPERS
        .into_iter()
        .find_map(|name| Some((name, fields.object(name).filter(is_event)?)))
}

/// The stream of the link through which the event was read, which is empty if it is unknown.
fn link_stream(fields: &JsonFields<'_>) -> Option<String> {
    let in_feed = fields.text("positionStreamId");
    let in_feed = in_feed.filter(|stream| Some(stream) != fields.text("streamId").as_ref());
    let of_client = || {
        let link = fields.object("link")?;
        link.text(link.spelling("streamId", &["stream_name"]))
    };
    let is_linked = fields.has("link") || fields.text("summary").as_deref() == Some("$>");
    in_feed.or_else(of_client).or_else(|| is_linked.then(String::new))
}

/// The target of the link was deleted, or the feed was read without events.
fn is_bare_link(fields: &JsonFields<'_>) -> bool {
    !is_event(fields) && link_stream(fields).is_some() && wrapped(fields).is_none()
}

pub(super) fn read(
    mut fields: JsonFields<'_>,
    feeds: &mut KurrentFeedChecker,
    notes: &mut ImportInputNotes,
) -> Result<Vec<ImportSourceEvent>> {
    let Some(mut entries) = fields.take::<Vec<JsonFields<'_>>>("entries", "an array of objects")? else {
        return Ok(vec![read_entry(
            fields,
            EarlierStreamEvents::Unknown,
            feeds,
            notes,
        )?]);
    };
    // A page has its newest entry first, in whichever direction it was read.
    entries.reverse();
    let earlier = feeds.add_page(&fields, &entries)?;
    notes.ignore(fields);
    let numbered = (0..entries.len()).rev().zip(entries);
    numbered
        .map(|(number, entry)| {
            read_entry(entry, earlier, feeds, notes).with_context(|| format!("`entries[{number}]`"))
        })
        .collect()
}

fn read_entry(
    mut fields: JsonFields<'_>,
    earlier: EarlierStreamEvents,
    feeds: &mut KurrentFeedChecker,
    notes: &mut ImportInputNotes,
) -> Result<ImportSourceEvent> {
    let mut event = ImportSourceEvent::default();
    if is_bare_link(&fields) {
        feeds.has_bare_link |= fields.has("summary");
        event.is_internal = true;
        return Ok(event);
    }
    feeds.has_event = true;
    let link = link_stream(&fields);
    event.is_linked = link.is_some();
    // The entry of a link has the time of the link, which is much later if the projection was started or reset since.
    let has_link_time = event.is_linked && fields.has("updated");
    if !event.is_linked {
        event.take_time(&mut fields, "updated")?;
    }
    if let Some((name, inner)) = wrapped(&fields) {
        fields.discard(&[name]);
        notes.ignore(std::mem::replace(&mut fields, inner));
    }
    ensure!(
        is_event(&fields) || !is_entry(&fields),
        "the entry lacks its event: read the feed with ?embed=body, or with ?embed=tryharder if it has data that are not marked as JSON"
    );
    let position = fields.spelling("eventNumber", &["revision", "stream_position"]);
    let has_all_events = link.is_none_or(|stream| stream.starts_with(CATEGORY_PREFIX));
    event.position = ImportStreamPosition::of(&fields, position, has_all_events.then_some(earlier));
    read_event(&mut event, fields, notes)?;
    notes.has_link_times |= has_link_time && !event.is_internal;
    Ok(event)
}

fn read_event(
    event: &mut ImportSourceEvent,
    mut fields: JsonFields<'_>,
    notes: &mut ImportInputNotes,
) -> Result<()> {
    let stream = fields.spelling("streamId", &["eventStreamId", "stream_name"]);
    event.printed.subject = fields.take_required(stream)?;
    let type_field = fields.spelling("eventType", &["type"]);
    let event_type = fields.take_required(type_field)?;
    let time = fields.spelling("created", &["recorded_at"]);
    event.take_time(&mut fields, time)?;
    event.is_internal = event_type.starts_with('$') || event.printed.subject.starts_with('$');
    if event.is_internal {
        return read_system_event(event, &event_type, &mut fields);
    }
    event.check_subject(stream)?;
    event.printed.erased = fields.take("isRedacted", "true or false")? == Some(true);
    if event.printed.erased {
        return Ok(());
    }
    event.add_header(type_field, "type", event_type)?;
    // In a feed, `id` is a URL.
    let id = if type_field == "type" { "id" } else { "eventId" };
    event.take_id(&mut fields, id)?;
    take_data(event, &mut fields)?;
    take_metadata(event, &mut fields)?;
    notes.ignore(fields);
    Ok(())
}

fn read_system_event(
    event: &mut ImportSourceEvent,
    event_type: &str,
    fields: &mut JsonFields<'_>,
) -> Result<()> {
    let stream = &event.printed.subject;
    if event_type == "$streamDeleted" {
        event.deletion = Some(KurrentStreamDeletion::tombstone(stream));
    } else if let Some(stream) = stream.strip_prefix(METADATA_STREAM_PREFIX) {
        let json = if let Some(json) = fields.take_base64("data_base64")? {
            json
        } else {
            let text = fields.take_content("data")?.context(
                "`data` is missing, which says whether a stream is deleted: read the feed with ?embed=tryharder",
            )?;
            python_bytes::decode(&text).unwrap_or_else(|| text.into_bytes())
        };
        let version = event.position.map_or(0, |position| position.number);
        event.deletion = Some(KurrentStreamDeletion::metadata(stream, version, &json));
    }
    // A system event in a user's stream takes one of its numbers, but links to it may come in any order.
    if event.deletion.is_some() || event.is_linked || stream.starts_with('$') {
        event.position = None;
    }
    Ok(())
}

fn take_data(event: &mut ImportSourceEvent, fields: &mut JsonFields<'_>) -> Result<()> {
    let marked: Option<bool> = fields.take("isJson", "true or false")?;
    let implied_type = (marked == Some(true)).then(|| JSON_TYPE.to_owned());
    let content_type = fields.take_text("content_type")?.or(implied_type);
    let is_json = marked.or(content_type.as_ref().map(|name| name.contains("json")));
    if let Some(content_type) = content_type {
        event.add_header("content_type", "content-type", content_type)?;
    }
    if let Some(data) = fields.take_base64("data_base64")? {
        event.printed.data = data.into();
        return Ok(());
    }
    let is_javascript_bytes = marked == Some(false) && fields.object("data").is_some();
    let Some(data) = fields.take_content("data")? else {
        let embed = if is_json == Some(false) {
            "tryharder"
        } else {
            "body"
        };
        bail!("`data` is missing: read the feed with ?embed={embed}, and give binary data as `data_base64`");
    };
    if let Some(bytes) =
        python_bytes::decode(&data).filter(|_| fields.has("stream_position") || is_json == Some(true))
    {
        // Whoever has decoded the metadata may have decoded the data too.
        let has_decoded_metadata = fields.has("metadata") && python_metadata(fields).is_none();
        ensure!(
            is_json == Some(true) || !has_decoded_metadata,
            "`data` may be text, or bytes as Python prints them: give them as `data_base64`"
        );
        event.printed.data = bytes.into();
        return Ok(());
    }
    // A feed decodes bytes as UTF-8, and JavaScript writes them as an object of numbers.
    ensure!(
        !is_javascript_bytes && (is_json != Some(false) || !data.contains(char::REPLACEMENT_CHARACTER)),
        "`data` are binary, and the export has changed them: give them as `data_base64`"
    );
    event.printed.data = data.into();
    Ok(())
}

fn python_metadata(fields: &JsonFields<'_>) -> Option<Vec<u8>> {
    python_bytes::decode(&fields.text("metadata")?)
}

fn take_metadata(event: &mut ImportSourceEvent, fields: &mut JsonFields<'_>) -> Result<()> {
    let field = fields.spelling("metaData", &["metadata"]);
    let of_python = python_metadata(fields);
    let is_javascript_bytes = fields.object(field).is_some_and(|object| {
        object.number("0").is_some() || object.text("type").as_deref() == Some("Buffer")
    });
    let given = fields.take_content(field)?.unwrap_or_default();
    let is_mangled =
        given.contains(char::REPLACEMENT_CHARACTER) && JsonFields::parse(given.as_bytes()).is_err();
    let text = of_python.map_or(Some(given), |bytes| String::from_utf8(bytes).ok());
    let text = text.filter(|_| !is_javascript_bytes && !is_mangled);
    let text = text.with_context(|| {
        format!("`{field}` are binary, and a header is text: encode them, such as in base64")
    })?;
    event.add_metadata(field, &text)
}
