//! Folds a list of subjects at their slashes, so that a million subjects below `orders/` do not hide `users/`. Pure.

use raftlog_client::ListedSubject;
use raftlog_proto::SUBJECT_BYTES_MAX;
use raftlog_web_ui::events::{UiSubjectPage, UiSubjectRow};

use crate::operation::attributes;

/// Number of entries in a page.
pub(super) const ENTRIES_MAX: usize = 50;

/// A page that is being filled with subjects in byte order.
pub(super) struct SubjectPageBuilder<'a> {
    prefix: &'a str,
    entries: Vec<UiSubjectRow>,
    /// Every subject up to this text has an entry, in this page or an earlier one. It only increases.
    after: String,
}

impl<'a> SubjectPageBuilder<'a> {
    pub(super) fn new(prefix: &'a str, after: &str) -> Self {
        Self {
            prefix,
            entries: Vec::new(),
            after: after.to_owned(),
        }
    }

    /// The text after which the list has to continue.
    pub(super) fn after(&self) -> &str {
        &self.after
    }

    /// Takes the next subject. Returns false if the page is too full for it.
    pub(super) fn add(&mut self, listed: ListedSubject) -> bool {
        let group = group_of(self.prefix, &listed.subject);
        let end = group.and_then(end_of_group).unwrap_or_default();
        let passed = end.max(listed.subject.clone());
        let entry = match group.map(str::to_owned) {
            Some(prefix) => UiSubjectRow::Group { prefix },
            None => UiSubjectRow::Subject {
                subject: listed.subject,
                time: attributes::time(listed.time_micros),
            },
        };
        if self.entries.last() != Some(&entry) {
            if self.entries.len() == ENTRIES_MAX {
                return false;
            }
            self.entries.push(entry);
        }
        self.advance_to(&passed);
        true
    }

    /// Notes that all subjects up to this text were added.
    pub(super) fn advance_to(&mut self, text: &str) {
        if *text > *self.after {
            text.clone_into(&mut self.after);
        }
    }

    pub(super) fn page(self) -> UiSubjectPage {
        UiSubjectPage {
            entries: self.entries,
            next: Some(self.after),
            ..UiSubjectPage::default()
        }
    }

    pub(super) fn last_page(self) -> UiSubjectPage {
        UiSubjectPage {
            next: None,
            ..self.page()
        }
    }
}

/// The subject up to the first slash after the prefix. A slash right after it does not count, so `orders` shows what `orders/` does.
pub(super) fn group_of<'s>(prefix: &str, subject: &'s str) -> Option<&'s str> {
    let mut slashes = subject.match_indices('/').map(|(at, _)| at);
    subject.get(..=slashes.find(|at| *at > prefix.len())?)
}

/// The text with which a list skips the rest of a group, unless it is too long for a request.
pub(super) fn end_of_group(group: &str) -> Option<String> {
    Some(format!("{group}{}", char::MAX)).filter(|end| end.len() <= SUBJECT_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(groups: &mut SubjectPageBuilder<'_>, subject: &str) -> bool {
        groups.add(ListedSubject {
            subject: subject.to_owned(),
            ..ListedSubject::default()
        })
    }

    #[test]
    fn subjects_are_folded_at_the_next_slash() {
        let subjects = ["a", "a/", "a/1", "a/2/x", "a/2/y", "a0", "ab/1"];
        for (prefix, expected) in [
            ("", "a [a/] a0 [ab/]"),
            ("a", "a a/ a/1 [a/2/] a0 [ab/]"),
            ("a/2/", "a/2/x a/2/y"),
        ] {
            let mut groups = SubjectPageBuilder::new(prefix, "");
            for subject in subjects.iter().filter(|subject| subject.starts_with(prefix)) {
                assert!(add(&mut groups, subject));
            }
            let names = groups.page().entries.into_iter().map(|entry| match entry {
                UiSubjectRow::Group { prefix } => format!("[{prefix}]"),
                UiSubjectRow::Subject { subject, .. } | UiSubjectRow::Scheduled { scheduled: subject } => {
                    subject
                }
            });
            assert_eq!(names.collect::<Vec<_>>().join(" "), expected);
        }
    }

    #[test]
    fn the_list_continues_after_a_group_and_before_a_subject_that_did_not_fit() {
        let mut groups = SubjectPageBuilder::new("", "");
        for number in 0..ENTRIES_MAX {
            assert!(add(&mut groups, &format!("{number:02}/a")));
        }
        assert!(add(&mut groups, "49/b"), "its group has an entry");
        assert!(!add(&mut groups, "490"));
        assert!(("49/漢".."490").contains(&groups.after()), "{}", groups.after());

        let longest = "x".repeat(SUBJECT_BYTES_MAX - 2) + "/a";
        let mut groups = SubjectPageBuilder::new("", "");
        assert!(add(&mut groups, &longest));
        assert_eq!(groups.after(), longest);
    }
}
