//! Durations in a spec: a whole number and `ms`, `s`, `m` or `h`, such as `1500ms`.

use std::borrow::Cow;
use std::fmt;
use std::time::Duration;

use anyhow::anyhow;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

/// The pattern of the schema. Both CEL's `duration()` and humantime accept every text that matches.
const PATTERN: &str = "^([1-9][0-9]{0,6}(ms|s|m)|[1-9][0-9]{0,4}h)$";

/// A duration as text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct DurationText(String);

impl DurationText {
    /// The text, which flags of the node accept unchanged.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The duration. It fails only for an object that was stored under an earlier schema.
    pub fn parse(&self) -> anyhow::Result<Duration> {
        humantime::parse_duration(&self.0).map_err(|error| {
            anyhow!(
                "'{}' is not a duration ({error}): write for example 1500ms or 3s",
                self.0
            )
        })
    }
}

/// Gives a struct with the durations `min` and `max` their defaults: as functions for `serde(default)`, and as its [`Default`].
macro_rules! default_range {
    ($range:ident, $min:literal, $max:literal) => {
        impl $range {
            fn min() -> DurationText {
                $min.into()
            }

            fn max() -> DurationText {
                $max.into()
            }
        }

        impl Default for $range {
            fn default() -> Self {
                Self {
                    min: Self::min(),
                    max: Self::max(),
                }
            }
        }
    };
}
pub(super) use default_range;

impl From<&str> for DurationText {
    fn from(text: &str) -> Self {
        Self(text.to_owned())
    }
}

impl fmt::Display for DurationText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl JsonSchema for DurationText {
    fn schema_name() -> Cow<'static, str> {
        "Duration".into()
    }

    fn inline_schema() -> bool {
        true
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": "string", "pattern": PATTERN, "maxLength": 9})
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_duration_is_refused_with_an_example() {
        for (text, milliseconds) in [
            ("1500ms", 1_500),
            ("3s", 3_000),
            ("2m", 120_000),
            ("1h", 3_600_000),
        ] {
            let parsed = DurationText::from(text).parse().unwrap();
            assert_eq!(parsed, Duration::from_millis(milliseconds));
        }
        let error = DurationText::from("soon").parse().unwrap_err().to_string();
        assert!(error.contains("'soon'") && error.contains("1500ms"), "{error}");
    }
}
