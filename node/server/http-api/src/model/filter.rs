//! The filter in a declaration or a pull. An empty filter selects every subject, so a null must not lead to it by accident.

use raftlog_proto::{FILTERS_MAX, v1};
use serde::{Deserialize, Deserializer};

use crate::problem::HttpProblem;
use crate::strict::BoundedJsonArray;

/// The field `subjects` or `prefixes`.
#[derive(Default)]
pub(crate) enum FilterList {
    #[default]
    Absent,
    Null,
    Given(Vec<String>),
}

impl FilterList {
    fn into_texts(self) -> Vec<String> {
        match self {
            Self::Absent | Self::Null => Vec::new(),
            Self::Given(texts) => texts,
        }
    }
}

impl<'de> Deserialize<'de> for FilterList {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let list = Option::<BoundedJsonArray<String, FILTERS_MAX>>::deserialize(deserializer)?;
        Ok(list.map_or(Self::Null, |BoundedJsonArray(texts)| Self::Given(texts)))
    }
}

/// The filter; `None` if it is not set.
///
/// A client that writes unset fields as null does so for both lists. A single null without any subject or prefix is more likely a
/// variable that lacks its value.
pub(crate) fn of(
    subjects: FilterList,
    prefixes: FilterList,
) -> Result<Option<v1::ConsumerFilter>, HttpProblem> {
    use FilterList::{Absent, Null};

    let has_null = match (&subjects, &prefixes) {
        (Absent, Absent) | (Null, Null) => return Ok(None),
        (Null, _) | (_, Null) => true,
        _ => false,
    };
    let filter = v1::ConsumerFilter {
        subjects: subjects.into_texts(),
        prefixes: prefixes.into_texts(),
    };
    if has_null && filter.subjects.is_empty() && filter.prefixes.is_empty() {
        return Err(HttpProblem::invalid(
            "one of subjects and prefixes is null, and the other names nothing: give a list, or [] for all subjects, or leave both out",
        ));
    }
    Ok(Some(filter))
}
