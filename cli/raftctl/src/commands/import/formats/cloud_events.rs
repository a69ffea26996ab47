//! CloudEvents in JSON. They become the same operations as over HTTP, so that `raftctl deliver` passes them on.

use anyhow::Result;
use raftlog_model::attributes::{TAGS_HEADER, TagSet};

use super::{ImportInputNotes, ImportSourceEvent};
use crate::{
    operation::json_fields::{JsonFields, on_one_line},
    terminal::text,
};

pub(super) fn read(
    mut fields: JsonFields<'_>,
    json: &[u8],
    notes: &mut ImportInputNotes,
) -> Result<ImportSourceEvent> {
    for name in ["specversion", "id", "source", "type"] {
        fields.take_required(name)?;
    }
    let mut operation = raftlog_http_api::cloud_event_operation(on_one_line(str::from_utf8(json)?).into())
        .map_err(|error| anyhow::Error::msg(text::printable(error.to_string().as_bytes())))?;
    let mut event = ImportSourceEvent {
        has_id: true,
        is_cloud_event: true,
        ..ImportSourceEvent::default()
    };
    event.take_time(&mut fields, "time")?;
    event.printed.is_dead_letter = raftlog_http_api::is_dead_letter(&operation.headers);
    event.printed.subject = operation.subject;
    event.printed.data = operation.data;
    if let Some(tags) = operation.headers.remove(TAGS_HEADER) {
        event.printed.tags = TagSet::parse(&tags)?;
    }
    for (name, value) in operation.headers {
        event.add_header(&name, &name, value)?;
    }
    notes.without_data += u64::from(!fields.has_any(&["data", "data_base64"]));
    Ok(event)
}
