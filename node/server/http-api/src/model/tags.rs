//! The tags of a new operation, and those of a filter.

use raftlog_model::attributes::{InvalidTags, TAG_ALTERNATIVES_MAX, TAGS_MAX, TagFilter};
use serde::de::Error;
use serde::{Deserialize, Deserializer};

use crate::problem::HttpProblem;
use crate::strict::BoundedJsonArray;

type BoundedTags = BoundedJsonArray<String, TAGS_MAX>;

/// The tags of a new operation, which are not checked yet. Its error names the field.
#[derive(Default)]
pub(crate) struct TagListJson(pub(crate) Vec<String>);

impl<'de> Deserialize<'de> for TagListJson {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let tags = BoundedTags::deserialize(deserializer).map(|BoundedJsonArray(tags)| Self(tags));
        tags.map_err(|error| Error::custom(format!("tags: {error}")))
    }
}

/// The valid alternatives of a filter, as the services take them. The list may be empty.
#[derive(Default)]
pub(crate) struct TagFilterJson(pub(crate) Vec<String>);

impl<'de> Deserialize<'de> for TagFilterJson {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let given = BoundedJsonArray::<BoundedTags, TAG_ALTERNATIVES_MAX>::deserialize(deserializer);
        let BoundedJsonArray(given) = given.map_err(|error| {
            Error::custom(format!(
                r#"tags are alternatives such as [["a", "b"], ["c"]]: {error}"#
            ))
        })?;
        let lists: Vec<_> = given.into_iter().map(|BoundedJsonArray(tags)| tags).collect();
        let filter = TagFilter::of_lists(&lists).map_err(Error::custom)?;
        Ok(Self(filter.as_ref().map_or_default(TagFilter::to_texts)))
    }
}

impl From<InvalidTags> for HttpProblem {
    fn from(invalid: InvalidTags) -> Self {
        Self::invalid(invalid.to_string())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn filter_is_a_list_of_lists_within_the_limits() {
        let parse = |given| from_value::<TagFilterJson>(given).map(|filter| filter.0);
        assert_eq!(parse(json!([["c"], ["b", "a"]])).unwrap(), ["a,b", "c"]);
        assert!(parse(json!(vec![vec!["a"; 32]; 64])).is_ok());
        for (given, reason) in [
            (json!(["a"]), "alternatives such as"),
            (json!([["a", null]]), "alternatives such as"),
            (json!([["a"], []]), "is empty"),
            (json!([[""]]), "1 to 128 bytes"),
            (json!([["a,b"]]), "without commas"),
            (json!([vec!["a"; 33]]), "at most 32"),
            (json!(vec![["a"]; 65]), "at most 64"),
        ] {
            let error = parse(given).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }
}
