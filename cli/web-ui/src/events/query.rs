//! The parameters of requests for subjects and events.

use crate::request::{UiRequestError, index, text};

/// Selects a page of subjects.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UiSubjectsQuery {
    /// Only subjects that begin with this text.
    pub prefix: String,
    /// Only subjects after this text.
    pub after: String,
    /// Only events from this index on count. At least 1.
    pub from: u64,
}

/// Selects a page of events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UiHistoryQuery {
    /// Their subjects.
    pub filter: UiSubjectFilter,
    /// Tags that they all have, joined by commas.
    pub tags: Option<String>,
    /// The start of the range. At least 1.
    pub from: u64,
    /// The end of the range; `None` for the end of the log.
    pub to: Option<u64>,
    /// The page has the oldest events of the range, instead of the newest.
    pub is_oldest: bool,
}

/// The subjects of a history. Its text is never empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UiSubjectFilter {
    /// All events, also those without a subject.
    All,
    /// The subjects that begin with this text.
    Prefix(String),
    /// This subject.
    Subject(String),
}

impl UiSubjectsQuery {
    pub(super) fn parse(query: &str) -> Result<Self, UiRequestError> {
        Ok(Self {
            prefix: text(query, "prefix")?.unwrap_or_default(),
            after: text(query, "after")?.unwrap_or_default(),
            from: index(query, "from")?.unwrap_or(1),
        })
    }
}

impl UiHistoryQuery {
    pub(super) fn parse(query: &str) -> Result<Self, UiRequestError> {
        let subject = text(query, "subject")?.map(UiSubjectFilter::Subject);
        let prefix = text(query, "prefix")?.map(UiSubjectFilter::Prefix);
        Ok(Self {
            filter: subject.or(prefix).unwrap_or(UiSubjectFilter::All),
            tags: text(query, "tags")?,
            from: index(query, "from")?.unwrap_or(1),
            to: index(query, "to")?,
            is_oldest: text(query, "oldest")?.is_some_and(|value| value == "true"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_decoded_or_refused() {
        let expected = UiHistoryQuery {
            filter: UiSubjectFilter::Subject("a b+&=/ä".to_owned()),
            tags: Some("a:1,b".to_owned()),
            from: 1,
            to: Some(7),
            is_oldest: true,
        };
        let query = "prefix=a&subject=a+b%2B%26=/%C3%A4&tags=a%3A1%2Cb&from=&to=7&oldest=true";
        assert_eq!(UiHistoryQuery::parse(query), Ok(expected));
        assert_eq!(
            UiHistoryQuery::parse("subject=").unwrap().filter,
            UiSubjectFilter::All
        );
        for query in ["prefix=%FF", "from=0", "from=-1", "from=18446744073709551616"] {
            assert!(UiHistoryQuery::parse(query).is_err(), "{query}");
            assert!(UiSubjectsQuery::parse(query).is_err(), "{query}");
        }
    }
}
