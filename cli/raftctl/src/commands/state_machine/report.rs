//! The rules, and what the test has found about each.

use std::{collections::BTreeMap, time::Duration};

use indicatif::ProgressBar;
use serde::Serialize;

use crate::terminal::{failure::CliError, output, text};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ConformanceRule {
    Start,
    Apply,
    Timers,
    Snapshot,
    Determinism,
    Batches,
    Queries,
    Reconnection,
    Position,
    Durability,
    Restore,
    RestoreReplaces,
    RestoreDurable,
    RestoreIncomplete,
    SnapshotStable,
    Outputs,
    Upgrade,
}

/// Each rule with its name, and the sentence for a state machine that breaks it.
#[rustfmt::skip]
const RULES: [(ConformanceRule, &str, &str); 17] = [
    (ConformanceRule::Start, "start", "It must listen at STATE_MACHINE_LISTEN, and report position 0 while STATE_MACHINE_DATA_DIR is empty."),
    (ConformanceRule::Apply, "apply", "It must apply and acknowledge every operation, and reject an invalid operation by its result instead of failing."),
    (ConformanceRule::Timers, "timers", "It must fire the timers whose deadline the time of an operation has reached, before it applies that operation, and never by its own clock."),
    (ConformanceRule::Snapshot, "snapshot", "It must provide a snapshot of the state after the last operation that it has acknowledged."),
    (ConformanceRule::Determinism, "determinism", "It must be deterministic, but it depends on something else than the operations, such as the clock, random numbers, the order of a hash map, or the member."),
    (ConformanceRule::Batches, "batches", "Its results and state must not depend on how the operations are divided into batches."),
    (ConformanceRule::Queries, "queries", "A query must not change the state, and must report the last operation that was applied."),
    (ConformanceRule::Reconnection, "reconnection", "A new Apply stream must replace the old stream, and get the current position, cluster ID and deadline."),
    (ConformanceRule::Position, "position", "It must store the position atomically with the state, so that after a crash no operation is lost or applied twice."),
    (ConformanceRule::Durability, "durability", "It must acknowledge an operation only once its effect is durable, or else report position 0 after a start."),
    (ConformanceRule::Restore, "restore", "A snapshot must contain the whole state, timers included, and a restore must bring back that state and its position."),
    (ConformanceRule::RestoreReplaces, "restore-replaces", "A restore must replace the whole state, and keep nothing of the old state."),
    (ConformanceRule::RestoreDurable, "restore-durable", "It must store a restored state and its position before it answers the restore."),
    (ConformanceRule::RestoreIncomplete, "restore-incomplete", "A restore that ends before the last byte must leave the old state, or an empty state."),
    (ConformanceRule::SnapshotStable, "snapshot-stable", "A snapshot must not change while it is read, although further operations are applied: copy the state first, or read it in a transaction."),
    (ConformanceRule::Outputs, "outputs", "It must emit valid operations, and keep each in its queue until it is given that output. Then it must fire due timers, remove the head of the queue, and do nothing else."),
    (ConformanceRule::Upgrade, "upgrade", "It must restore the snapshots of the previous version, and give the same results and outputs for the same operations: change the rules only by a new operation."),
];

/// A broken rule, and the evidence.
#[derive(Clone, Debug)]
pub(super) struct ConformanceViolation(pub(super) ConformanceRule, pub(super) String);

pub(super) trait ConformanceResultExt<T> {
    /// Turns an error into a violation of this rule.
    fn or_violation(self, rule: ConformanceRule) -> Result<T, ConformanceViolation>;

    /// Like [`ConformanceResultExt::or_violation`], but the evidence begins with the circumstances in `when`.
    fn or_violation_when(self, rule: ConformanceRule, when: &str) -> Result<T, ConformanceViolation>;
}

impl<T> ConformanceResultExt<T> for anyhow::Result<T> {
    fn or_violation(self, rule: ConformanceRule) -> Result<T, ConformanceViolation> {
        self.map_err(|evidence| ConformanceViolation(rule, format!("{evidence:#}")))
    }

    fn or_violation_when(self, rule: ConformanceRule, when: &str) -> Result<T, ConformanceViolation> {
        self.map_err(|evidence| ConformanceViolation(rule, format!("{when} {evidence:#}")))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum ConformanceRuleStatus {
    Holds,
    Broken,
    NotChecked,
}

/// The findings so far. Shows the progress in a terminal.
pub(super) struct ConformanceReport {
    findings: BTreeMap<ConformanceRule, (ConformanceRuleStatus, Option<String>)>,
    /// The rules that do not apply to this run, and are not listed.
    omitted: Vec<ConformanceRule>,
    progress: ProgressBar,
    /// The number of operations that each instance gets, ticks included.
    pub(super) operations: u64,
    /// The names of the things by which the instances were compared.
    pub(super) compared: Vec<&'static str>,
}

impl ConformanceReport {
    pub(super) fn new() -> Self {
        let progress = ProgressBar::new_spinner();
        progress.enable_steady_tick(Duration::from_millis(200));
        Self {
            findings: BTreeMap::new(),
            omitted: Vec::new(),
            progress,
            operations: 0,
            compared: Vec::new(),
        }
    }

    pub(super) fn show_progress(&self, what: &'static str) {
        self.progress.set_message(what);
    }

    /// Records the outcome of a check of `rule`, which may also have found that another rule is broken.
    pub(super) fn record<T>(
        &mut self,
        rule: ConformanceRule,
        outcome: Result<T, ConformanceViolation>,
    ) -> Option<T> {
        match outcome {
            Ok(value) => {
                self.findings
                    .entry(rule)
                    .or_insert((ConformanceRuleStatus::Holds, None));
                Some(value)
            }
            Err(ConformanceViolation(rule, evidence)) => {
                self.findings
                    .insert(rule, (ConformanceRuleStatus::Broken, Some(evidence)));
                None
            }
        }
    }

    pub(super) fn skip(&mut self, rule: ConformanceRule, why: &str) {
        self.findings
            .insert(rule, (ConformanceRuleStatus::NotChecked, Some(why.to_owned())));
    }

    pub(super) fn omit(&mut self, rule: ConformanceRule) {
        self.omitted.push(rule);
    }

    pub(super) fn finish(mut self) -> ConformanceSummary {
        self.progress.finish_and_clear();
        let listed = RULES
            .into_iter()
            .filter(|(rule, ..)| !self.omitted.contains(rule));
        let rules = listed.map(|(rule, name, sentence)| {
            let unreached = || {
                (
                    ConformanceRuleStatus::NotChecked,
                    Some("another rule is broken".to_owned()),
                )
            };
            let (status, detail) = self.findings.remove(&rule).unwrap_or_else(unreached);
            ConformanceFinding {
                rule: name,
                status,
                message: (status == ConformanceRuleStatus::Broken).then_some(sentence),
                detail,
            }
        });
        let rules: Vec<ConformanceFinding> = rules.collect();
        ConformanceSummary {
            passed: rules
                .iter()
                .all(|finding| finding.status != ConformanceRuleStatus::Broken),
            operations: self.operations,
            compared: self.compared,
            rules,
        }
    }
}

#[derive(Debug, Serialize)]
pub(super) struct ConformanceSummary {
    passed: bool,
    operations: u64,
    compared: Vec<&'static str>,
    rules: Vec<ConformanceFinding>,
}

#[derive(Debug, Serialize)]
struct ConformanceFinding {
    rule: &'static str,
    status: ConformanceRuleStatus,
    /// The rule as a sentence, if it is broken.
    message: Option<&'static str>,
    /// The evidence that the rule is broken, or the reason why it was not checked.
    detail: Option<String>,
}

impl ConformanceSummary {
    fn broken(&self) -> impl Iterator<Item = &ConformanceFinding> {
        self.rules
            .iter()
            .filter(|finding| finding.status == ConformanceRuleStatus::Broken)
    }

    /// The broken rules, or else all rules.
    pub(super) fn table(&self) -> String {
        let detail = |finding: &ConformanceFinding| finding.detail.clone().unwrap_or_default();
        if !self.passed {
            let describe = |finding: &ConformanceFinding| {
                let rule = finding.rule;
                let sentence = finding.message.unwrap_or_default();
                format!("broken rule {rule}: {sentence}\n  {}\n", detail(finding))
            };
            return self.broken().map(describe).collect();
        }
        let rows = self.rules.iter().map(|finding| {
            let status = match finding.status {
                ConformanceRuleStatus::NotChecked => format!("not checked: {}", detail(finding)),
                ConformanceRuleStatus::Holds | ConformanceRuleStatus::Broken => "holds".to_owned(),
            };
            vec![finding.rule.to_owned(), status]
        });
        let compared = if self.compared.is_empty() {
            "only positions could be compared: return results, or give --queries".to_owned()
        } else {
            format!("compared: {}", self.compared.join(", "))
        };
        format!(
            "{}\nno rule is broken in {}; {compared}",
            output::table(&["RULE", "STATUS"], rows.collect()),
            text::count(self.operations, "operation")
        )
    }

    /// The names of the broken rules.
    pub(super) fn raw(&self) -> String {
        self.broken()
            .map(|finding| format!("{}\n", finding.rule))
            .collect()
    }

    pub(super) fn failure(&self) -> Option<CliError> {
        let broken: Vec<&str> = self.broken().map(|finding| finding.rule).collect();
        (!self.passed).then(|| {
            CliError::failed(format!(
                "the state machine breaks {} ({}): correct it and test again",
                text::count(broken.len() as u64, "rule"),
                broken.join(", ")
            ))
        })
    }
}
