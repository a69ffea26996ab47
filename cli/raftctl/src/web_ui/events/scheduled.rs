//! Adds the subjects that have only pending schedules to a page of the subjects with events. Pure.

use std::collections::BTreeMap;

use raftlog_web_ui::events::{UiSubjectPage, UiSubjectRow, UiSubjectsQuery};

use super::groups::{ENTRIES_MAX, end_of_group, group_of};

/// A page that takes the subjects of schedules. They come in the order of `SUBJECT#NAME`, which is not quite that of subjects.
pub(super) struct ScheduledSubjectMerger<'a> {
    query: &'a UiSubjectsQuery,
    /// By their subject or prefix.
    rows: BTreeMap<String, UiSubjectRow>,
    /// The page ends with this text; `None` on the last page.
    end: Option<String>,
}

impl<'a> ScheduledSubjectMerger<'a> {
    pub(super) fn new(query: &'a UiSubjectsQuery, page: UiSubjectPage) -> Self {
        let rows = page
            .entries
            .into_iter()
            .map(|row| (text_of(&row).to_owned(), row));
        Self {
            query,
            rows: rows.collect(),
            end: page.next,
        }
    }

    pub(super) fn add(&mut self, subject: String) {
        if subject <= self.query.after || self.end.as_ref().is_some_and(|end| subject > *end) {
            return;
        }
        let row = match group_of(&self.query.prefix, &subject).map(str::to_owned) {
            Some(prefix) => UiSubjectRow::Group { prefix },
            None => UiSubjectRow::Scheduled { scheduled: subject },
        };
        self.rows.entry(text_of(&row).to_owned()).or_insert(row);
        if self.rows.len() > ENTRIES_MAX {
            self.rows.pop_last();
            self.end = self.rows.last_key_value().map(|(text, row)| match row {
                UiSubjectRow::Group { .. } => end_of_group(text).unwrap_or_else(|| text.clone()),
                UiSubjectRow::Subject { .. } | UiSubjectRow::Scheduled { .. } => text.clone(),
            });
        }
    }

    /// The text after which to list more schedules, once those up to `listed` were added; `None` if no later one belongs to the page.
    pub(super) fn continuation(&self, listed: &str) -> Option<String> {
        let group = group_of(&self.query.prefix, listed).filter(|group| self.rows.contains_key(*group));
        let after = group
            .and_then(end_of_group)
            .unwrap_or_default()
            .max(listed.to_owned());
        let Some(end) = &self.end else {
            return Some(after);
        };
        // The schedules of `a` follow those of `a b`, because the space is before `#`.
        let is_before_name = |(at, letter): &(usize, char)| *at >= self.query.prefix.len() && *letter <= '#';
        let stem = end
            .char_indices()
            .find(is_before_name)
            .and_then(|(at, _)| end.get(..at));
        (after < format!("{}$", stem.unwrap_or(end))).then_some(after)
    }

    pub(super) fn page(self) -> UiSubjectPage {
        UiSubjectPage {
            entries: self.rows.into_values().collect(),
            next: self.end,
            ..UiSubjectPage::default()
        }
    }
}

fn text_of(row: &UiSubjectRow) -> &str {
    match row {
        UiSubjectRow::Group { prefix: text }
        | UiSubjectRow::Subject { subject: text, .. }
        | UiSubjectRow::Scheduled { scheduled: text } => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(subjects: &[&str], next: Option<&str>) -> UiSubjectPage {
        let row = |subject: &&str| UiSubjectRow::Subject {
            subject: (*subject).to_owned(),
            time: None,
        };
        UiSubjectPage {
            entries: subjects.iter().map(row).collect(),
            next: next.map(str::to_owned),
            ..UiSubjectPage::default()
        }
    }

    #[test]
    fn subjects_within_the_page_are_added_once_and_in_order() {
        let query = UiSubjectsQuery {
            after: "a".to_owned(),
            ..UiSubjectsQuery::default()
        };
        let mut merger = ScheduledSubjectMerger::new(&query, page(&["c", "e f"], Some("e f")));
        for subject in ["a", "b", "b", "c", "d/1", "d/2", "e g", "e"] {
            merger.add(subject.to_owned());
        }
        assert_eq!(merger.continuation("d/2#x"), end_of_group("d/"));
        assert_eq!(merger.continuation("e g#x").as_deref(), Some("e g#x"));
        assert_eq!(merger.continuation("ea#x"), None);
        let merged = merger.page();
        let texts: Vec<_> = merged.entries.iter().map(text_of).collect();
        assert_eq!(texts, ["b", "c", "d/", "e", "e f"]);
        assert!(matches!(merged.entries[1], UiSubjectRow::Subject { .. }));
    }

    #[test]
    fn a_full_page_leaves_its_last_subjects_to_the_next() {
        let query = UiSubjectsQuery::default();
        let mut merger = ScheduledSubjectMerger::new(&query, page(&["z"], None));
        for number in 0..2 * ENTRIES_MAX {
            merger.add(format!("{number:03}"));
        }
        assert_eq!(merger.continuation("099#x"), None);
        let merged = merger.page();
        assert_eq!(merged.entries.len(), ENTRIES_MAX);
        assert_eq!(merged.next.as_deref(), Some("049"));
    }
}
