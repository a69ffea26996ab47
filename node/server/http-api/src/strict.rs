//! Bodies in JSON, which are understood completely or rejected. Lists end at their limits, so that a short document cannot become a large
//! value. An optional field is an `Option`, because many clients write a field that is not set as null.

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;

use bytes::Bytes;
use serde::de::value::MapAccessDeserializer;
use serde::de::{DeserializeOwned, Error, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use crate::problem::{HttpProblem, quoted};

/// The object in a body. It takes the body, so that its memory is free while the request waits. `expected` describes a valid body.
pub(crate) fn parse<T: DeserializeOwned>(body: Bytes, expected: &str) -> Result<T, HttpProblem> {
    let parsed = serde_json::from_slice(raftlog_text::without_mark(&body));
    drop(body);
    understood(parsed, "the body", expected)
}

fn understood<T>(
    parsed: serde_json::Result<StrictJsonObject<T>>,
    what: &str,
    expected: &str,
) -> Result<T, HttpProblem> {
    match parsed {
        Ok(StrictJsonObject(value)) => Ok(value),
        Err(error) => Err(HttpProblem::invalid(format!(
            "{what} is not {expected}: {}",
            quoted(&error.to_string())
        ))),
    }
}

/// An object in a list, which is parsed by itself, so that a mistake in it fails no other.
pub(crate) struct UnparsedJsonItem<T>(Box<RawValue>, PhantomData<T>);

impl<T: DeserializeOwned> UnparsedJsonItem<T> {
    /// `expected` describes a valid item.
    pub(crate) fn parse(self, expected: &str) -> Result<T, HttpProblem> {
        understood(serde_json::from_str(self.0.get()), "the item", expected)
    }
}

impl<'de, T> Deserialize<'de> for UnparsedJsonItem<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self(Box::deserialize(deserializer)?, PhantomData))
    }
}

/// A struct that must be given as a JSON object. Serde alone would also accept an array of its fields.
pub(crate) struct StrictJsonObject<T>(pub(crate) T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for StrictJsonObject<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct StrictObjectVisitor<T>(PhantomData<T>);
        impl<'de, T: Deserialize<'de>> Visitor<'de> for StrictObjectVisitor<T> {
            type Value = T;

            fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, fields: A) -> Result<T, A::Error> {
                T::deserialize(MapAccessDeserializer::new(fields))
            }
        }
        deserializer
            .deserialize_map(StrictObjectVisitor(PhantomData))
            .map(Self)
    }
}

/// An array of at most `MAX` values.
pub(crate) struct BoundedJsonArray<T, const MAX: usize>(pub(crate) Vec<T>);

impl<T, const MAX: usize> Default for BoundedJsonArray<T, MAX> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<'de, T: Deserialize<'de>, const MAX: usize> Deserialize<'de> for BoundedJsonArray<T, MAX> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Self::default())
    }
}

impl<'de, T: Deserialize<'de>, const MAX: usize> Visitor<'de> for BoundedJsonArray<T, MAX> {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "an array of at most {MAX} elements")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<Self, A::Error> {
        while let Some(item) = items.next_element()? {
            if self.0.len() == MAX {
                return Err(Error::invalid_length(MAX + 1, &self));
            }
            self.0.push(item);
        }
        Ok(self)
    }
}

/// An object of at most `MAX` members with any names, each of which occurs once.
pub(crate) struct BoundedJsonMap<T, const MAX: usize>(pub(crate) BTreeMap<String, T>);

impl<T, const MAX: usize> Default for BoundedJsonMap<T, MAX> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<'de, T: Deserialize<'de>, const MAX: usize> Deserialize<'de> for BoundedJsonMap<T, MAX> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self::default())
    }
}

impl<'de, T: Deserialize<'de>, const MAX: usize> Visitor<'de> for BoundedJsonMap<T, MAX> {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "an object with at most {MAX} members")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut pairs: A) -> Result<Self, A::Error> {
        while let Some((name, value)) = pairs.next_entry()? {
            if self.0.insert(name, value).is_some() {
                return Err(Error::custom("duplicate name"));
            }
            if self.0.len() > MAX {
                return Err(Error::invalid_length(self.0.len(), &self));
            }
        }
        Ok(self)
    }
}
