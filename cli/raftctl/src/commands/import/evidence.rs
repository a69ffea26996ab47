//! Judges whether a stub is an erased copy or another writer's operation, by its submitter and its submission. Pure.

use raftlog_client::LoggedOperation;
use serde::Serialize;

use crate::text;

const NAMED_LINES_MAX: usize = 20;

/// The operations that were passed over for a stub whose submission has no exact copy.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Unproven {
    count: usize,
    /// The lines of the first of them.
    lines: Vec<u64>,
}

impl Unproven {
    pub(super) fn warning(&self) -> Option<String> {
        if self.count == 0 {
            return None;
        }
        let mut lines: Vec<String> = self.lines.iter().map(|line| format!("line {line}")).collect();
        if self.count > lines.len() {
            lines.push("and more".to_owned());
        }
        Some(format!(
            "passed over {} without proof ({}): each has a stub with its subject, which may be another writer's; if one was \
             never imported, submit it yourself",
            text::count(self.count as u64, "operation"),
            lines.join(", ")
        ))
    }
}

#[derive(Default)]
pub(super) struct Evidence {
    pub(super) unproven: Unproven,
    /// The submitter of the last exact copy.
    submitter: Option<String>,
    submission_has_copy: bool,
    unproven_before_submission: usize,
}

impl Evidence {
    pub(super) fn is_of_another_writer(&self, stub: &LoggedOperation) -> bool {
        self.submitter
            .as_ref()
            .is_some_and(|known| *known != stub.submitter)
    }

    /// The next copies may be those of a run with another identity.
    pub(super) fn forget_submitter(&mut self) {
        self.submitter = None;
    }

    pub(super) fn begin_submission(&mut self) {
        self.submission_has_copy = false;
        self.unproven_before_submission = self.unproven.count;
    }

    /// Notes the copy or stub that stands for an operation in this line.
    pub(super) fn add(&mut self, line: u64, copy: &LoggedOperation) {
        if self.submission_has_copy {
            return;
        }
        if copy.erased {
            self.unproven.count += 1;
            if self.unproven.lines.len() < NAMED_LINES_MAX {
                self.unproven.lines.push(line);
            }
        } else {
            self.submission_has_copy = true;
            self.submitter = Some(copy.submitter.clone());
            self.unproven.count = self.unproven_before_submission;
            self.unproven.lines.truncate(self.unproven.count);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stub(submitter: &str) -> LoggedOperation {
        LoggedOperation {
            erased: true,
            submitter: submitter.to_owned(),
            ..LoggedOperation::default()
        }
    }

    #[test]
    fn an_exact_copy_proves_its_submission_and_names_the_importer() {
        let mut evidence = Evidence::default();
        evidence.add(1, &stub("ann"));
        assert!(!evidence.is_of_another_writer(&stub("bob")));
        evidence.begin_submission();
        evidence.add(2, &stub("ann"));
        evidence.add(
            3,
            &LoggedOperation {
                erased: false,
                ..stub("ann")
            },
        );
        evidence.add(4, &stub("ann"));
        assert_eq!(evidence.unproven.lines, [1]);
        assert!(evidence.is_of_another_writer(&stub("bob")));
        assert!(!evidence.is_of_another_writer(&stub("ann")));
    }

    #[test]
    fn the_warning_is_bounded() {
        let mut evidence = Evidence::default();
        for line in 1..=100 {
            evidence.add(line, &stub(""));
        }
        let warning = evidence.unproven.warning().unwrap();
        assert!(
            warning.contains("100 operations") && warning.contains("line 20, and more)"),
            "{warning}"
        );
    }
}
