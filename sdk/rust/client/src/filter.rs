//! Which operations a read, a condition or a command is about.

use raftlog_proto::v1;

use crate::error::Error;

const TAG_SEPARATOR: char = ',';
pub(crate) const INVALID_TAG: &str = "a tag is empty or has a comma: give each tag by itself";

/// Selects operations by their subjects and tags: for a [`Selection`](crate::Selection), for
/// [a condition](crate::Append::filter_unchanged_since), or for a [command](crate::Client::command).
///
/// An operation has to match one of the subjects and prefixes, if there are any, and one of the alternatives of tags, if there are any.
/// There can be 64 of each. A text converts into the filter of that subject.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct Filter {
    pub(crate) subjects: Vec<String>,
    pub(crate) prefixes: Vec<String>,
    /// The tags of each alternative, joined by commas.
    pub(crate) tags: Vec<String>,
    /// A mistake that the joined tags would hide from the cluster.
    pub(crate) problem: Option<&'static str>,
}

impl Filter {
    /// All operations, until subjects, prefixes or tags are added.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds the operations with this subject.
    pub fn subject(mut self, subject: impl Into<String>) -> Self {
        self.subjects.push(subject.into());
        self
    }

    /// Adds the operations whose subject begins with this text.
    pub fn prefix(mut self, prefix: impl Into<String>) -> Self {
        self.prefixes.push(prefix.into());
        self
    }

    /// Adds an alternative: the operations that have all of these tags. So `tags(["a", "b"]).tags(["c"])` selects those with both `a` and
    /// `b`, and those with `c`.
    pub fn tags(mut self, tags: impl IntoIterator<Item: AsRef<str>>) -> Self {
        let mut joined = String::new();
        if !tags.into_iter().all(|tag| join_tag(&mut joined, tag.as_ref())) {
            self.problem = Some(INVALID_TAG);
        } else if joined.is_empty() {
            self.problem = Some("an alternative of tags is empty: give at least one tag in each");
        }
        self.tags.push(joined);
        self
    }

    pub(crate) fn check(&self) -> Result<(), Error> {
        self.problem
            .map_or(Ok(()), |problem| Err(Error::Invalid(problem.to_owned())))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.subjects.is_empty() && self.prefixes.is_empty() && self.tags.is_empty()
    }

    /// Its subject, if it has one and nothing else.
    pub(crate) fn only_subject(&self) -> Option<&str> {
        match self.subjects.as_slice() {
            [subject] if self.prefixes.is_empty() && self.tags.is_empty() => Some(subject),
            _ => None,
        }
    }

    /// One subject gets the form that servers without tags know too.
    pub(crate) fn into_condition(self, unchanged_since: u64) -> v1::Condition {
        match self.only_subject() {
            Some(subject) => v1::Condition {
                subject: subject.to_owned(),
                unchanged_since,
                ..v1::Condition::default()
            },
            None => v1::Condition {
                subject: String::new(),
                unchanged_since,
                all: self.is_empty(),
                subjects: self.subjects,
                prefixes: self.prefixes,
                tags: self.tags,
            },
        }
    }
}

impl<T: Into<String>> From<T> for Filter {
    fn from(subject: T) -> Self {
        Self::new().subject(subject)
    }
}

/// Adds a tag to those that are joined by commas. Returns false, and adds nothing, if the text would then not show it as one tag.
pub(crate) fn join_tag(joined: &mut String, tag: &str) -> bool {
    if tag.is_empty() || tag.contains(TAG_SEPARATOR) {
        return false;
    }
    if !joined.is_empty() {
        joined.push(TAG_SEPARATOR);
    }
    joined.push_str(tag);
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lone_subject_has_the_form_that_all_servers_know() {
        assert_eq!(Filter::from("s").into_condition(7).subject, "s");
        assert!(Filter::new().into_condition(7).all);
        let expected = v1::Condition {
            unchanged_since: 7,
            subjects: vec!["s".to_owned()],
            tags: vec!["a,b".to_owned(), "c".to_owned()],
            ..v1::Condition::default()
        };
        let filter = Filter::from("s").tags(["a", "b"]).tags(["c"]);
        assert_eq!(filter.into_condition(7), expected);
    }

    #[test]
    fn tags_that_joining_would_change_are_refused() {
        for tags in [&[][..], &[""], &["a", ""], &["a,b"]] {
            assert!(Filter::new().tags(tags).tags(["c"]).check().is_err(), "{tags:?}");
        }
    }
}
