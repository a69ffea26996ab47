//! The notices that are printed before operations are appended. Each is printed once, also over two passes. Pure.

use std::collections::BTreeSet;

use super::{
    ImportArgs,
    formats::{ImportFormat, ImportInputNotes},
    retention,
    summary::ImportSummary,
};

/// No more names of ignored fields are kept.
pub(super) const IGNORED_FIELDS_MAX: usize = 1_000;

#[derive(Default)]
pub(super) struct ImportNotices {
    given: BTreeSet<String>,
    named_fields: BTreeSet<String>,
}

impl ImportNotices {
    /// The notices that were not given yet.
    pub(super) fn take_new(&mut self, summary: &ImportSummary, arguments: &ImportArgs) -> Vec<String> {
        let mut lines = Vec::new();
        if arguments.format.is_none() {
            let foreign = summary
                .notes
                .formats
                .iter()
                .filter(|format| **format != ImportFormat::Raftlog);
            lines.extend(foreign.map(|format| format!("recognized the input as {}", format.description())));
        }
        lines.extend(self.name_fields(&summary.notes));
        if summary.keeps_history == Some(false) && !arguments.allow_dropping {
            lines.push(format!(
                "warning: this cluster drops old operations, also imported ones: {}",
                retention::ADVICE
            ));
        }
        let counted = [
            (
                summary.notes.without_subject,
                "warning: some events have no `subject`, so no read by subject or prefix will find them",
            ),
            (
                summary.notes.without_data,
                "events without data get the data null, because an operation cannot be empty",
            ),
            (
                u64::from(summary.notes.has_link_times),
                "events that were read through a link get no original-time, because the feed has only the time of the link: to keep their \
                 times, export their own streams, or use a client",
            ),
            (
                if arguments.tag_from.is_empty() {
                    0
                } else {
                    summary.already_imported
                },
                "operations that are in the log already keep the tags that they have, because the log cannot be changed",
            ),
            (
                summary.in_erased_subjects,
                "warning: some subjects of the input have erased operations: if the import brings their data back, repeat the erasure",
            ),
        ];
        lines.extend(
            counted
                .into_iter()
                .filter(|(count, _)| *count > 0)
                .map(|(_, line)| line.to_owned()),
        );
        lines.retain(|line| self.given.insert(line.clone()));
        lines
    }

    fn name_fields(&mut self, notes: &ImportInputNotes) -> Option<String> {
        let new = notes.ignored_fields.difference(&self.named_fields);
        let mut names: Vec<String> = new.map(|name| format!("`{name}`")).collect();
        if names.is_empty() {
            return None;
        }
        self.named_fields.extend(notes.ignored_fields.iter().cloned());
        if notes.ignored_fields.len() >= IGNORED_FIELDS_MAX {
            names.push("and maybe more".to_owned());
        }
        Some(format!(
            "warning: these fields are ignored, and will not be in the log: {}",
            names.join(", ")
        ))
    }
}
