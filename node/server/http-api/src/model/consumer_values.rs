//! Durations, limits and start positions, which look the same in requests and in responses.

use std::collections::BTreeMap;
use std::fmt;

use raftlog_proto::groups::PRIORITIES_MAX;
use raftlog_proto::rate::{OperationRate, RateFormatError};
use raftlog_proto::v1::{ConsumerStart, consumer_start::At};
use serde::de::value::MapAccessDeserializer;
use serde::de::{Error, MapAccess, Unexpected, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::json::{TimestampJson, UserTimestamp};
use crate::parameters::number;
use crate::strict::BoundedJsonMap;

/// The required form of a duration, for messages.
pub(crate) const DURATION: &str = "a duration such as 500ms, 30s, 5m or 1h";
/// The units with their milliseconds, the longest first.
const UNITS: [(&str, u64); 4] = [("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)];
/// Only requests have days, because released clients expect `24h` in responses.
const DAYS: (&str, u64) = ("d", 86_400_000);
/// The longest delay has this many digits in milliseconds. As many days still fit into a `u64`.
const DIGITS_MAX: usize = 11;

/// A duration in milliseconds. It appears as a whole number of the longest unit that allows one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DurationJson(pub(crate) u64);

impl DurationJson {
    /// Adds up the parts of a text such as `1h30m`. humantime would also accept spaces, months and fractions of a millisecond.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let is_same_part = |left: &u8, right: &u8| left.is_ascii_digit() || !right.is_ascii_digit();
        let mut parts = text.as_bytes().chunk_by(is_same_part).map(Self::parse_part);
        let first = parts.next()??;
        parts.try_fold(first, |sum, part| sum.0.checked_add(part?.0).map(Self))
    }

    fn parse_part(part: &[u8]) -> Option<Self> {
        let text = str::from_utf8(part).ok()?;
        UNITS.into_iter().chain([DAYS]).find_map(|(unit, millis)| {
            let digits = text.strip_suffix(unit)?;
            let is_valid = digits.len() <= DIGITS_MAX && (digits == "0" || !digits.starts_with('0'));
            Some(Self(number(digits).filter(|_| is_valid)? * millis))
        })
    }
}

impl Serialize for DurationJson {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let whole = UNITS
            .into_iter()
            .find(|(_, millis)| self.0 > 0 && self.0.is_multiple_of(*millis));
        let (unit, millis) = whole.unwrap_or(("s", 1_000));
        serializer.collect_str(&format_args!("{}{unit}", self.0 / millis))
    }
}

impl<'de> Deserialize<'de> for DurationJson {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::parse(&String::deserialize(deserializer)?)
            .ok_or_else(|| Error::custom(format!("expected {DURATION}")))
    }
}

/// A `max_leases`, whose error names the accepted values.
pub(crate) struct LeaseLimitJson(pub(crate) u32);

impl<'de> Deserialize<'de> for LeaseLimitJson {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let expected = "max_leases is a whole number up to 4294967295, such as 10, or 0 for no limit";
        whole_number(deserializer, expected).map(Self)
    }
}

/// A `max_leases_per_group`, whose error names the accepted values.
pub(crate) struct GroupLeaseLimitJson(pub(crate) u32);

impl<'de> Deserialize<'de> for GroupLeaseLimitJson {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let expected = "max_leases_per_group is a whole number up to 4294967295, or 0 for no limit";
        whole_number(deserializer, expected).map(Self)
    }
}

/// A `group_depth`, whose error names the accepted values. The service checks its maximum.
pub(crate) struct GroupDepthJson(pub(crate) u32);

impl<'de> Deserialize<'de> for GroupDepthJson {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        whole_number(deserializer, "group_depth is a whole number from 0 to 8").map(Self)
    }
}

fn whole_number<'de, D: Deserializer<'de>>(deserializer: D, expected: &str) -> Result<u32, D::Error> {
    u32::deserialize(deserializer).map_err(|_| Error::custom(expected))
}

/// The priorities of groups by prefix, whose error names the field. The service checks the prefixes.
pub(crate) struct PrioritiesJson(pub(crate) BTreeMap<String, i32>);

impl<'de> Deserialize<'de> for PrioritiesJson {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let given = BoundedJsonMap::<i32, PRIORITIES_MAX>::deserialize(deserializer);
        given
            .map(|BoundedJsonMap(by_prefix)| Self(by_prefix))
            .map_err(|error| Error::custom(format!("priorities are whole numbers by prefix: {error}")))
    }
}

/// A `max_rate`, whose error names the accepted forms.
pub(crate) struct RateLimitJson(pub(crate) OperationRate);

impl<'de> Deserialize<'de> for RateLimitJson {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer).map_err(|_| RateFormatError::Unit);
        let rate = text.and_then(|text| text.parse());
        rate.map(Self)
            .map_err(|error| Error::custom(format!("max_rate: {error}")))
    }
}

/// `"first"`, `"new"`, `{"index": N}` or `{"time": T}`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ConsumerStartJson {
    First,
    New,
    Index(u64),
    Time(ConsumerStartTimeJson),
}

impl ConsumerStartJson {
    pub(crate) fn of(start: ConsumerStart) -> Option<Self> {
        Some(match start.at? {
            At::First(_) => Self::First,
            At::New(_) => Self::New,
            At::Index(index) => Self::Index(index),
            At::TimeMicros(micros) => Self::Time(ConsumerStartTimeJson(micros)),
        })
    }

    pub(crate) fn to_wire(self) -> ConsumerStart {
        let at = match self {
            Self::First => At::First(true),
            Self::New => At::New(true),
            Self::Index(index) => At::Index(index),
            Self::Time(ConsumerStartTimeJson(micros)) => At::TimeMicros(micros),
        };
        ConsumerStart { at: Some(at) }
    }
}

impl<'de> Deserialize<'de> for ConsumerStartJson {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ConsumerStartVisitor)
    }
}

struct ConsumerStartVisitor;

impl<'de> Visitor<'de> for ConsumerStartVisitor {
    type Value = ConsumerStartJson;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(r#""first", "new", {"index": N} or {"time": T}"#)
    }

    fn visit_str<E: Error>(self, name: &str) -> Result<ConsumerStartJson, E> {
        match name {
            "first" => Ok(ConsumerStartJson::First),
            "new" => Ok(ConsumerStartJson::New),
            _ => Err(E::invalid_value(Unexpected::Str(name), &self)),
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, fields: A) -> Result<ConsumerStartJson, A::Error> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct ConsumerStartFields {
            index: Option<u64>,
            time: Option<ConsumerStartTimeJson>,
        }

        let ConsumerStartFields { index, time } =
            ConsumerStartFields::deserialize(MapAccessDeserializer::new(fields))?;
        match (index, time) {
            (Some(index), None) => Ok(ConsumerStartJson::Index(index)),
            (None, Some(time)) => Ok(ConsumerStartJson::Time(time)),
            _ => Err(Error::custom("start needs either index or time")),
        }
    }
}

/// Unix time in microseconds, as RFC 3339. A time before 1970 counts as its beginning.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ConsumerStartTimeJson(u64);

impl Serialize for ConsumerStartTimeJson {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            0 => serializer.serialize_str("1970-01-01T00:00:00.000000Z"),
            micros => TimestampJson(micros).serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for ConsumerStartTimeJson {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let time =
            UserTimestamp::parse(&String::deserialize(deserializer)?).map(|time| Self(time.start_micros()));
        time.ok_or_else(|| Error::custom("expected a time of RFC 3339, such as 2026-01-31T12:00:00Z"))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    #[test]
    fn durations_are_shown_with_one_unit() {
        for (given, shown) in [
            ("0s", "0s"),
            ("1500ms", "1500ms"),
            ("30s", "30s"),
            ("60s", "1m"),
            ("120m", "2h"),
            ("1h30m", "90m"),
            ("1m1s1ms", "61001ms"),
        ] {
            assert_eq!(json!(DurationJson::parse(given)), shown);
        }
        for text in [
            "",
            "5",
            "s",
            "01s",
            "-1s",
            "+1s",
            "1.5s",
            "1m30",
            "1m 30s",
            "99999999999d99999999999d99999999999d",
            "1w",
            " 1s",
            "100000000000h",
        ] {
            assert_eq!(DurationJson::parse(text), None, "{text}");
        }
    }

    #[test]
    fn the_longest_delay_can_be_given_in_every_unit() {
        for text in ["400d", "9600h", "34560000000ms"] {
            assert_eq!(json!(DurationJson::parse(text)), json!("9600h"), "{text}");
        }
        assert!(DurationJson::parse("99999999999d").is_some());
    }

    #[test]
    fn starts_come_back_as_they_can_be_given() {
        let time = |text: &str| json!({"time": text});
        for (given, shown) in [
            (json!("first"), json!("first")),
            (json!("new"), json!("new")),
            (json!({"index": 7, "time": null}), json!({"index": 7})),
            (json!({"index": 7}), json!({"index": 7})),
            (
                time("2026-01-31T13:00:00.0000001+01:00"),
                time("2026-01-31T12:00:00.000001Z"),
            ),
            (time("1900-01-01T00:00:00Z"), time("1970-01-01T00:00:00.000000Z")),
        ] {
            assert_eq!(
                json!(ConsumerStartJson::of(
                    from_value::<ConsumerStartJson>(given).unwrap().to_wire()
                )),
                shown
            );
        }
        let both = json!({"index": 7, "time": "2026-01-31T12:00:00Z"});
        for given in [
            json!("last"),
            json!(7),
            json!({}),
            json!({"index": null, "time": null}),
            json!({"index": -1}),
            time("2026-01-31"),
            both,
            Value::Null,
        ] {
            assert!(from_value::<ConsumerStartJson>(given.clone()).is_err(), "{given}");
        }
    }
}
