//! The fields of a JSON object, taken one by one. So an error names its field, and what is left over is known.

use std::fmt;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

use crate::terminal::text;

/// Values stay text, so that data keep their numbers and the order of their keys. A field whose value is null counts as absent.
pub(crate) struct JsonFields<'a>(Vec<(String, &'a RawValue)>);

impl<'a> JsonFields<'a> {
    pub(crate) fn parse(json: &'a [u8]) -> Result<Self> {
        ensure!(
            json.trim_ascii_start().starts_with(b"{"),
            "it is not a JSON object: export with -o json, as UTF-8"
        );
        serde_json::from_slice(json).map_err(|error| {
            // The parser sees one object at a time, so its line number would mislead.
            let message = error.to_string().replace(" at line 1 column ", " at column ");
            anyhow!("{message} of this object; it has to be JSON in UTF-8, as `jq -c` prints it")
        })
    }

    pub(crate) fn get(&self, name: &str) -> Option<&'a RawValue> {
        let (_, value) = self.0.iter().find(|(own, _)| own == name)?;
        Some(*value).filter(|value| value.get() != "null")
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// Whether it has the field, if only as null.
    pub(crate) fn mentions(&self, name: &str) -> bool {
        self.0.iter().any(|(own, _)| own == name)
    }

    pub(crate) fn has_any(&self, names: &[&str]) -> bool {
        names.iter().any(|name| self.has(name))
    }

    /// The first of a field's spellings that the object has, or else the usual one.
    pub(crate) fn spelling(&self, usual: &'static str, others: &[&'static str]) -> &'static str {
        let mut spellings = [usual].into_iter().chain(others.iter().copied());
        spellings.find(|name| self.has(name)).unwrap_or(usual)
    }

    /// The value of a field, if that is a string.
    pub(crate) fn text(&self, name: &str) -> Option<String> {
        serde_json::from_str(self.get(name)?.get()).ok()
    }

    /// The value of a field, if that is a whole number. JavaScript writes a large one as a string, and jq with an exponent.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "it is whole and not negative"
    )]
    pub(crate) fn number(&self, name: &str) -> Option<u64> {
        let text = self.get(name)?.get().trim_matches('"');
        let rounded = || {
            text.parse()
                .ok()
                .filter(|number: &f64| *number >= 0.0 && number.fract() == 0.0)
        };
        text.parse()
            .ok()
            .or_else(|| rounded().map(|number| number as u64))
    }

    /// The value of a field, if that is an object.
    pub(crate) fn object(&self, name: &str) -> Option<Self> {
        let json = self.get(name)?.get();
        json.starts_with('{').then(|| serde_json::from_str(json).ok())?
    }

    pub(crate) fn take_raw(&mut self, name: &str) -> Result<Option<&'a RawValue>> {
        if !self.mentions(name) {
            return Ok(None);
        }
        let value = self.get(name);
        let count = self.0.len();
        self.0.retain(|(own, _)| own != name);
        ensure!(count - self.0.len() <= 1, "`{name}` is given more than once");
        Ok(value)
    }

    /// `expected` describes the type for the error, which does not quote the value.
    pub(crate) fn take<T: Deserialize<'a>>(&mut self, name: &str, expected: &str) -> Result<Option<T>> {
        let parsed = self
            .take_raw(name)?
            .map(|value| serde_json::from_str(value.get()));
        parsed
            .transpose()
            .map_err(|_| anyhow!("`{name}` has to be {expected}"))
    }

    pub(crate) fn take_text(&mut self, name: &str) -> Result<Option<String>> {
        self.take(name, "a string of valid Unicode")
    }

    pub(crate) fn take_required(&mut self, name: &str) -> Result<String> {
        let text = self.take_text(name)?.filter(|text| !text.is_empty());
        text.with_context(|| format!("`{name}` is missing or empty"))
    }

    pub(crate) fn take_base64(&mut self, name: &str) -> Result<Option<Vec<u8>>> {
        match self.take_text(name)?.map(|encoded| STANDARD.decode(encoded)) {
            Some(Err(_)) => bail!("`{name}` has to be base64 with padding"),
            decoded => Ok(decoded.and_then(Result::ok)),
        }
    }

    /// The content of a string, or the JSON of any other value.
    pub(crate) fn take_content(&mut self, name: &str) -> Result<Option<String>> {
        if self.get(name).is_some_and(|value| value.get().starts_with('"')) {
            return self.take_text(name);
        }
        Ok(self.take_raw(name)?.map(|value| on_one_line(value.get())))
    }

    pub(crate) fn discard(&mut self, names: &[&str]) {
        self.0.retain(|(name, _)| !names.contains(&name.as_str()));
    }

    /// The fields that were not taken.
    pub(crate) fn into_rest(self) -> impl Iterator<Item = (String, &'a RawValue)> {
        self.0.into_iter()
    }
}

/// A name from the input, for a message.
pub(crate) fn quoted(name: &str) -> String {
    format!("`{}`", text::printable(name.as_bytes()))
}

/// Removes the indentation from valid JSON. JSON that is on one line already keeps its bytes.
pub(crate) fn on_one_line(json: &str) -> String {
    let mut line = json.to_owned();
    if json.contains('\n') {
        let mut quoting = JsonStringState::Outside;
        line.retain(|letter| {
            quoting = quoting.after(letter);
            quoting != JsonStringState::Outside || !letter.is_ascii_whitespace()
        });
    }
    line
}

/// Whether a place in JSON is in a string.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum JsonStringState {
    #[default]
    Outside,
    Inside,
    AfterBackslash,
}

impl JsonStringState {
    pub(crate) fn after(self, letter: char) -> Self {
        match (self, letter) {
            (Self::Outside, '"') | (Self::AfterBackslash, _) => Self::Inside,
            (Self::Inside, '"') => Self::Outside,
            (Self::Inside, '\\') => Self::AfterBackslash,
            _ => self,
        }
    }
}

impl<'a> Deserialize<'a> for JsonFields<'a> {
    fn deserialize<D: Deserializer<'a>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self(Vec::new()))
    }
}

impl<'a> Visitor<'a> for JsonFields<'a> {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<M: MapAccess<'a>>(mut self, mut map: M) -> Result<Self, M::Error> {
        while let Some(field) = map.next_entry()? {
            self.0.push(field);
        }
        Ok(self)
    }
}
