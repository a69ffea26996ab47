//! An event of the input, and the steps by which the formats of other stores fill it.

use anyhow::{Context as _, Result, ensure};
use raftlog_http_api::UserTimestamp;
use raftlog_model::attributes::{EncodedSubjectAndHeaders, check_subject};

use super::{
    kurrentdb::KurrentStreamDeletion,
    order::{ImportStorePosition, ImportStreamPosition, ImportStreamStart, NatsDumpPosition},
};
use crate::operation::{
    json_fields::{JsonFields, on_one_line, quoted},
    json_line::JsonLineOperation,
};

/// Metadata must not take the place of these headers.
const OWN_HEADERS: [&str; 5] = ["id", "type", "erased", "import-id", "original-time"];

#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub(crate) struct ImportSourceEvent {
    pub(crate) printed: JsonLineOperation,
    /// It is a system event of the other store.
    pub(crate) is_internal: bool,
    /// Its headers tell it from all other events, whatever its time is.
    pub(crate) has_id: bool,
    pub(crate) is_cloud_event: bool,
    pub(super) position: Option<ImportStreamPosition>,
    pub(super) store_position: Option<ImportStorePosition>,
    pub(super) dump_position: Option<NatsDumpPosition>,
    pub(crate) stream_start: Option<ImportStreamStart>,
    /// It is a system event that says which events of a stream are deleted.
    pub(crate) deletion: Option<KurrentStreamDeletion>,
    /// It was read through a link in another stream, so the input may have it already.
    pub(super) is_linked: bool,
}

impl From<JsonLineOperation> for ImportSourceEvent {
    fn from(printed: JsonLineOperation) -> Self {
        Self {
            printed,
            ..Self::default()
        }
    }
}

impl ImportSourceEvent {
    /// Its index or position in the source.
    pub(crate) fn number(&self) -> Option<u64> {
        self.printed
            .index
            .or(self.position.map(|position| position.number))
    }

    /// Whether only its time shows its place among the events of its subject. Dead letters have no order.
    pub(crate) fn is_ordered_by_time(&self) -> bool {
        self.number().is_none()
            && self.dump_position.is_none()
            && !self.is_linked
            && !self.printed.is_dead_letter
    }

    pub(super) fn take_subject(&mut self, fields: &mut JsonFields<'_>, field: &str) -> Result<()> {
        self.printed.subject = fields.take_required(field)?;
        self.check_subject(field)
    }

    pub(super) fn check_subject(&self, field: &str) -> Result<()> {
        check_subject(&self.printed.subject).with_context(|| quoted(field))
    }

    pub(super) fn take_id(&mut self, fields: &mut JsonFields<'_>, field: &str) -> Result<()> {
        let Some(id) = fields.take_content(field)? else {
            return Ok(());
        };
        self.has_id = true;
        self.add_header(field, "id", id)
    }

    /// A time without an offset is in UTC.
    pub(super) fn take_time(&mut self, fields: &mut JsonFields<'_>, field: &str) -> Result<()> {
        const EXPECTED: &str = "a time such as 2026-01-31T12:00:00Z";
        let Some(given) = fields.take::<String>(field, EXPECTED)? else {
            return Ok(());
        };
        let given = given.replacen(' ', "T", 1);
        let in_utc = format!("{given}Z");
        self.printed.time = [given, in_utc]
            .into_iter()
            .find(|time| UserTimestamp::parse(time).is_some());
        ensure!(self.printed.time.is_some(), "`{field}` has to be {EXPECTED}");
        Ok(())
    }

    /// Each member of an object becomes a header. Other metadata become the header `metadata`.
    pub(super) fn add_metadata(&mut self, field: &str, metadata: &str) -> Result<()> {
        if ["", "null"].contains(&metadata.trim()) {
            return Ok(());
        }
        let Ok(members) = JsonFields::parse(metadata.as_bytes()) else {
            return self.add_header(field, "metadata", metadata.to_owned());
        };
        for (key, json) in members.into_rest().filter(|(_, json)| json.get() != "null") {
            let mut name = header_name(&with_word_breaks(&key));
            if OWN_HEADERS.contains(&name.as_str()) || self.printed.headers.contains_key(&name) {
                name.insert_str(0, "metadata-");
            }
            let text = serde_json::from_str::<String>(json.get()).ok();
            let text = text.filter(|text| !text.contains(char::is_control));
            let value = text.unwrap_or_else(|| on_one_line(json.get()));
            self.add_header(&format!("{field}.{key}"), &name, value)?;
        }
        Ok(())
    }

    /// Checks the limits at once, so that the error names the field.
    pub(super) fn add_header(&mut self, field: &str, name: &str, value: String) -> Result<()> {
        let headers = &mut self.printed.headers;
        let replaced = headers.insert(name.to_owned(), value);
        ensure!(
            replaced.is_none(),
            "{} would replace the header {}",
            quoted(field),
            quoted(name)
        );
        let pairs = headers
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()));
        EncodedSubjectAndHeaders::new("", pairs)
            .with_context(|| format!("{} cannot become a header", quoted(field)))?;
        Ok(())
    }
}

/// The words of a name in lower case, joined by hyphens.
pub(super) fn header_name(name: &str) -> String {
    let words = name.split(|letter: char| !letter.is_alphanumeric());
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    words.join("-").to_ascii_lowercase()
}

/// Separates the words of a name in camel case.
fn with_word_breaks(name: &str) -> String {
    let mut words = String::new();
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && words.ends_with(|last: char| last.is_ascii_lowercase()) {
            words.push('-');
        }
        words.push(letter);
    }
    words
}
