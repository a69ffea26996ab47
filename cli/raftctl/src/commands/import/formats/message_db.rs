//! Rows of Message DB. Its table has `data` and `metadata` as JSON, and its functions return them as text.

use anyhow::{Result, ensure};

use super::{
    ImportInputNotes, ImportSourceEvent,
    order::{EarlierStreamEvents, ImportStorePosition, ImportStreamPosition},
    python_bytes,
};
use crate::operation::json_fields::JsonFields;

pub(super) fn read(mut fields: JsonFields<'_>, notes: &mut ImportInputNotes) -> Result<ImportSourceEvent> {
    let mut event = ImportSourceEvent::default();
    event.take_subject(&mut fields, "stream_name")?;
    event.add_header("type", "type", fields.take_required("type")?)?;
    event.add_header("data", "content-type", "application/json".to_owned())?;
    event.take_id(&mut fields, "id")?;
    event.take_time(&mut fields, "time")?;
    event.add_metadata("metadata", &fields.take_content("metadata")?.unwrap_or_default())?;
    ensure!(fields.mentions("data"), "`data` is missing");
    let data = fields.take_content("data")?.unwrap_or_default();
    ensure!(
        python_bytes::decode(&data).is_none(),
        "`data` are bytes as Python prints them: decode them, or give --format kurrentdb and `stream_position` if they are from there"
    );
    event.printed.data = data.into();
    event.position = ImportStreamPosition::of(&fields, "position", Some(EarlierStreamEvents::Unknown))
        .or_else(|| ImportStreamPosition::of(&fields, "global_position", None));
    event.store_position = ImportStorePosition::of(&fields, "global_position");
    notes.ignore(fields);
    Ok(event)
}
