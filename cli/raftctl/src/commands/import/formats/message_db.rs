//! Rows of Message DB. Its table has `data` and `metadata` as JSON, and its functions return them as text.

use anyhow::{Result, ensure};

use super::{ImportInputNotes, ImportSourceEvent, order::ImportStreamPosition};
use crate::operation::json_fields::JsonFields;

pub(super) fn read(mut fields: JsonFields<'_>, notes: &mut ImportInputNotes) -> Result<ImportSourceEvent> {
    let mut event = ImportSourceEvent::default();
    event.take_subject(&mut fields, "stream_name")?;
    event.add_header("type", "type", fields.take_required("type")?)?;
    event.add_header("data", "content-type", "application/json".to_owned())?;
    event.take_id(&mut fields, "id")?;
    event.take_time(&mut fields, "time")?;
    event.take_metadata(&mut fields, "metadata")?;
    ensure!(fields.mentions("data"), "`data` is missing");
    event.printed.data = fields.take_content("data")?.unwrap_or_default().into();
    event.position = ImportStreamPosition::of(&fields, fields.spelling("position", &["global_position"]));
    notes.ignore(fields);
    Ok(event)
}
