//! A prefix is *retired* if it has a cutoff, but no rule. That cutoff moves no further, so the pass must not wait for it.

use std::collections::BTreeSet;

use raftlog_replicate_log::expiry::ExpiryRecord;
use raftlog_replicate_log::schedule::SCHEDULE_PREFIX;

/// A prefix counts as retired after this many checks of the chunks, because leaders with old and new rules may take turns.
const CHECKS_UNTIL_RETIRED: u8 = 5;

/// The prefixes that have a rule in the latest committed `$expire` operation.
///
/// They are not stored. If a start finds no such operation in the segments, all prefixes count as retired until the next one, which costs
/// at most one further rewrite for each prefix.
#[derive(Debug, Default)]
pub(super) struct PrefixRetirementTracker {
    with_rule: BTreeSet<String>,
    checks_since_change: u8,
}

impl PrefixRetirementTracker {
    pub(super) fn committed(&mut self, record: &ExpiryRecord) {
        let with_rule: BTreeSet<String> = record
            .rules
            .iter()
            .map(|it| it.rule.prefix().to_owned())
            .collect();
        if with_rule != self.with_rule {
            self.with_rule = with_rule;
            self.checks_since_change = 0;
        }
    }

    pub(super) fn has_rules(&self) -> bool {
        !self.with_rule.is_empty()
    }

    pub(super) fn tick(&mut self) {
        self.checks_since_change = self.checks_since_change.saturating_add(1);
    }

    pub(super) fn is_retired(&self, prefix: &str) -> bool {
        let prefix = prefix.strip_prefix(SCHEDULE_PREFIX).unwrap_or(prefix);
        self.checks_since_change >= CHECKS_UNTIL_RETIRED && !self.with_rule.contains(prefix)
    }
}
