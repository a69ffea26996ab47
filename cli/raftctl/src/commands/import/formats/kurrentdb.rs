//! Events of KurrentDB, as its HTTP API and its clients for JavaScript and Python name their fields.

use anyhow::{Context as _, Result, ensure};

use super::{ImportInputNotes, ImportSourceEvent, order::ImportStreamPosition};
use crate::operation::json_fields::JsonFields;

/// The fields in which an entry of a feed, or a client's resolved event, has the event.
const WRAPPERS: [&str; 2] = ["content", "event"];

pub(super) fn is_recognized(fields: &JsonFields<'_>) -> bool {
    is_event(fields) || wrapped(fields).is_some() || (fields.has("entries") && !fields.has("data"))
}

fn is_event(fields: &JsonFields<'_>) -> bool {
    let has_stream = fields.has_any(&["streamId", "eventStreamId", "stream_position"]);
    (has_stream && fields.has_any(&["eventType", "type", "eventId"]))
        || (fields.has("eventId") && fields.has("eventType"))
}

fn wrapped<'a>(fields: &JsonFields<'a>) -> Option<(&'static str, JsonFields<'a>)> {
    WRAPPERS
        .into_iter()
        .find_map(|name| Some((name, fields.object(name).filter(is_event)?)))
}

pub(super) fn read(
    mut fields: JsonFields<'_>,
    notes: &mut ImportInputNotes,
) -> Result<Vec<ImportSourceEvent>> {
    let Some(entries) = fields.take::<Vec<JsonFields<'_>>>("entries", "an array of objects")? else {
        return Ok(vec![read_entry(fields, notes)?]);
    };
    notes.ignore(fields);
    // A page has its newest entry first, in whichever direction it was read.
    let oldest_first = entries.into_iter().enumerate().rev();
    oldest_first
        .map(|(number, entry)| read_entry(entry, notes).with_context(|| format!("`entries[{number}]`")))
        .collect()
}

fn read_entry(mut fields: JsonFields<'_>, notes: &mut ImportInputNotes) -> Result<ImportSourceEvent> {
    let mut event = ImportSourceEvent::default();
    let json_of = |name: &str| fields.get(name).map(serde_json::value::RawValue::get);
    event.is_linked = fields.has("link")
        || json_of("summary") == Some(r#""$>""#)
        || json_of("positionStreamId").is_some_and(|stream| Some(stream) != json_of("streamId"));
    event.take_time(&mut fields, "updated")?;
    if let Some((name, inner)) = wrapped(&fields) {
        fields.discard(&[name]);
        notes.ignore(std::mem::replace(&mut fields, inner));
    }
    if event.is_linked && !is_event(&fields) {
        // The target of the link was deleted.
        event.is_internal = true;
        return Ok(event);
    }
    let stream = fields.spelling("streamId", &["eventStreamId", "stream_name"]);
    event.take_subject(&mut fields, stream)?;
    let type_field = fields.spelling("eventType", &["type"]);
    let event_type = fields.take_required(type_field)?;
    event.is_internal = event_type.starts_with('$') || event.printed.subject.starts_with('$');
    event.printed.erased = fields.take("isRedacted", "true or false")? == Some(true);
    if event.is_internal || event.printed.erased {
        return Ok(event);
    }
    event.add_header(type_field, "type", event_type)?;
    // In a feed, `id` is a URL.
    let id = if type_field == "type" { "id" } else { "eventId" };
    event.take_id(&mut fields, id)?;
    let time = fields.spelling("created", &["recorded_at"]);
    event.take_time(&mut fields, time)?;
    take_data(&mut event, &mut fields)?;
    let metadata = fields.spelling("metaData", &["metadata"]);
    event.take_metadata(&mut fields, metadata)?;
    let position = fields.spelling("eventNumber", &["revision", "stream_position"]);
    event.position = ImportStreamPosition::of(&fields, position);
    notes.ignore(fields);
    Ok(event)
}

fn take_data(event: &mut ImportSourceEvent, fields: &mut JsonFields<'_>) -> Result<()> {
    let is_json: Option<bool> = fields.take("isJson", "true or false")?;
    let implied_type = (is_json == Some(true)).then(|| "application/json".to_owned());
    if let Some(content_type) = fields.take_text("content_type")?.or(implied_type) {
        event.add_header("content_type", "content-type", content_type)?;
    }
    if let Some(data) = fields.take_base64("data_base64")? {
        event.printed.data = data.into();
        return Ok(());
    }
    let is_object = fields.object("data").is_some();
    let data = fields.take_content("data")?;
    let data = data.context(
        "`data` is missing: read the feed with ?embed=body, and give binary data as `data_base64`",
    )?;
    // A feed decodes bytes as UTF-8, and JavaScript writes them as an object of numbers.
    let is_mangled = is_json == Some(false) && (is_object || data.contains(char::REPLACEMENT_CHARACTER));
    ensure!(
        !is_mangled,
        "`data` are binary, and the export has changed them: give them as `data_base64`"
    );
    event.printed.data = data.into();
    Ok(())
}
