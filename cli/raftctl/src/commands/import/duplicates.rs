//! Finds the events that one input has twice, where the source tells them from equal ones: by the ID of a CloudEvent, or by an index or a
//! time that goes back. Pure.

use std::collections::HashMap;

use anyhow::{Result, ensure};

use super::{ImportArgs, formats::ImportRefusal, operation::ImportOperation};
use crate::terminal::text;

/// This many take about 270 MiB.
const CLOUD_EVENTS_MAX: usize = 14_000_000;
/// Beyond this many, the subjects are forgotten. An overlap repeats many subjects, so one of the latest shows it.
const SUBJECTS_MAX: usize = 1_000_000;

#[derive(Clone, Copy)]
struct LastExportedOperation {
    index: u64,
    time_micros: Option<u64>,
    content: u64,
}

pub(super) struct ImportInputDuplicateChecker {
    allows_reordering: bool,
    /// The hash of subject and content, by the ID.
    cloud_events: HashMap<u64, u64>,
    /// By the hash of the subject.
    last_exported: HashMap<u64, LastExportedOperation>,
    /// The time of the last event that has no other position, by the hash of the subject.
    last_times: HashMap<u64, u64>,
}

impl ImportInputDuplicateChecker {
    pub(super) fn new(arguments: &ImportArgs) -> Self {
        Self {
            allows_reordering: arguments.allow_reordering,
            cloud_events: HashMap::new(),
            last_exported: HashMap::new(),
            last_times: HashMap::new(),
        }
    }

    /// Whether it repeats an earlier CloudEvent. Fails if it has that one's ID and differs, as the HTTP API does.
    pub(super) fn is_repeat(&mut self, operation: &ImportOperation) -> Result<bool> {
        let Some(id) = operation.cloud_event_id else {
            return Ok(false);
        };
        let content = operation.fingerprint.subject ^ operation.fingerprint.content;
        let earlier = self.cloud_events.insert(id, content);
        ensure!(
            earlier.is_none_or(|earlier| earlier == content),
            "an earlier CloudEvent has the same `source` and `id`, but other data or attributes"
        );
        ensure!(
            self.cloud_events.len() <= CLOUD_EVENTS_MAX,
            "an input has at most {CLOUD_EVENTS_MAX} CloudEvents, so split it here"
        );
        Ok(earlier.is_some())
    }

    /// Fails if an export goes back in its log, as two overlapping ones do that were concatenated.
    pub(super) fn check_index(&mut self, operation: &ImportOperation) -> Result<()> {
        let Some(index) = operation.source_index.filter(|_| !self.allows_reordering) else {
            return Ok(());
        };
        if self.last_exported.len() >= SUBJECTS_MAX {
            self.last_exported.clear();
        }
        let this = LastExportedOperation {
            index,
            time_micros: operation.time_micros,
            content: operation.fingerprint.content,
        };
        let Some(last) = self.last_exported.insert(operation.fingerprint.subject, this) else {
            return Ok(());
        };
        let goes_back = index < last.index || (index == last.index && this.content == last.content);
        // The export of a later cluster begins with low indexes again.
        ensure!(
            !goes_back || this.time_micros > last.time_micros,
            ImportRefusal(format!(
                "`index` {index} follows {} in the subject {}, so events would be doubled or out of order: import exports that overlap \
                 one after another and the oldest first, or give --allow-reordering",
                last.index,
                text::quote(operation.subject.as_bytes())
            ))
        );
        Ok(())
    }

    /// Fails if the times of a subject go back, as in a file with the newest event first, or in overlapping files that were concatenated.
    pub(super) fn check_time(&mut self, operation: &ImportOperation) -> Result<()> {
        let is_checked = !operation.subject.is_empty() && !self.allows_reordering;
        let Some(time) = operation.ordering_micros.filter(|_| is_checked) else {
            return Ok(());
        };
        if self.last_times.len() >= SUBJECTS_MAX {
            self.last_times.clear();
        }
        let last = self.last_times.insert(operation.fingerprint.subject, time);
        ensure!(
            last.is_none_or(|last| last <= time),
            ImportRefusal(format!(
                "its `time` is before that of the previous event of {}, so events would be doubled or out of order: give each event once \
                 and the oldest first, or give --allow-reordering",
                text::quote(operation.subject.as_bytes())
            ))
        );
        Ok(())
    }
}
