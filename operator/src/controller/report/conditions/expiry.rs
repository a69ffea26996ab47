//! Conditions `ExpiryPending` and `ExpiryHeldBack`, and the rules in their grace period. They come from the statuses of nodes,
//! which have no subjects.

use kube::ResourceExt as _;
use raftlog_health::words;
use raftlog_proto::schedule::SCHEDULE_PREFIX;
use raftlog_proto::v1::{ExpiryStatus, NodeStatus, PrefixExpiry, PrefixExpiryState};

use super::ClusterStatusContext;
use crate::controller::report::condition::{EXPIRY_HELD_BACK, EXPIRY_PENDING, StatusConditionValue};
use crate::controller::report::members::index;
use crate::crd::expiry::{ExpiryRuleSpec, parse_rules};
use crate::crd::status::AnnouncedExpiryStatus;
use crate::resources::expiry::is_by_variable;
use crate::text::excerpt;

/// The states in which a rule does not act, the most urgent first, each with its reason and explanation.
const PENDING_STATES: [(PrefixExpiryState, &str, &str); 4] = [
    (
        PrefixExpiryState::Announced,
        "Announced",
        "is new or shorter, and removes operations once its grace period ends",
    ),
    (
        PrefixExpiryState::TooManyPrefixes,
        "TooManyPrefixes",
        "cannot act, because 256 other prefixes have had rules",
    ),
    (
        PrefixExpiryState::Waiting,
        "Waiting",
        "waits for a grace period, because the leader has started or the time has jumped",
    ),
    (PrefixExpiryState::Unspecified, "Waiting", "is not in the log yet"),
];

impl ClusterStatusContext<'_> {
    pub(super) fn expiry_pending(&self) -> StatusConditionValue {
        let pending =
            |reason, message: String| StatusConditionValue::new(EXPIRY_PENDING, true, reason, message);
        let differing = self.pods_with(|status| self.has_other_rules(status));
        if !differing.is_empty() {
            let message = format!(
                "the rules differ from spec.expire in {differing}, and the leader's rules apply: if this lasts, see Progressing, and \
                 check that the kubelets of these pods respond"
            );
            return pending("RulesDiffer", message);
        }
        if let Some(obstacle) = self.leader_expiry().and_then(|expiry| expiry.obstacle.as_ref()) {
            return pending("Blocked", excerpt(&obstacle.message));
        }
        for (state, reason, explanation) in PENDING_STATES {
            if let Some(prefix) = self.prefixes_in(state).next() {
                return pending(
                    reason,
                    format!(
                        "the rule {} {explanation}; {}",
                        excerpt(&prefix.rule),
                        self.expiry_advice()
                    ),
                );
            }
        }
        self.expiry_verdict(EXPIRY_PENDING, "Active", "the leader applies all rules")
    }

    /// Whether `spec.expire` is on its way to a node.
    pub(super) fn awaits_expiry_rules(&self) -> bool {
        self.observed
            .statuses()
            .any(|status| self.has_other_rules(status))
    }

    pub(super) fn expiry_held_back(&self) -> StatusConditionValue {
        let held = self.expiring_prefixes().iter().find_map(|prefix| {
            let hold = prefix.hold.as_ref()?;
            (hold.held_milliseconds > prefix.after_milliseconds).then_some((&hold.consumer, &prefix.rule))
        });
        let Some((consumer, rule)) = held else {
            return self.expiry_verdict(
                EXPIRY_HELD_BACK,
                "NotHeldBack",
                "nothing holds a rule back for longer than its age",
            );
        };
        if consumer.is_empty() && rule.starts_with(SCHEDULE_PREFIX) {
            let message = format!(
                "a pending schedule has held the rule {} back for longer than its age, so the data of later schedules stay readable and \
                 the volumes fill: cancel it, and set it under a prefix of its own; {}",
                excerpt(rule),
                self.expiry_advice()
            );
            return StatusConditionValue::new(EXPIRY_HELD_BACK, true, "PendingSchedule", message);
        }
        if consumer.is_empty() {
            let message = format!(
                "a parked operation of the executor has held the rule {} back for longer than its age, so the volumes fill: retry or drop \
                 it; {}",
                excerpt(rule),
                self.expiry_advice()
            );
            return StatusConditionValue::new(EXPIRY_HELD_BACK, true, "Executor", message);
        }
        let message = format!(
            "consumer {consumer} has held the rule {} back for longer than its age, so the volumes fill: let it handle or drop its oldest \
             operation, or delete it; {}",
            excerpt(rule),
            self.expiry_advice()
        );
        StatusConditionValue::new(EXPIRY_HELD_BACK, true, "Consumer", message)
    }

    /// The rules in their grace period, once the leader has counted their operations.
    pub fn announced_expiry(&self) -> Vec<AnnouncedExpiryStatus> {
        let describe = |prefix: &PrefixExpiry| {
            Some(AnnouncedExpiryStatus {
                rule: prefix.rule.clone(),
                time: words::rfc3339(prefix.next_time_micros)?,
                operations: index(prefix.next_operations?),
            })
        };
        // A rule that is not new may still remove much at once, as after a restore.
        let waiting = self
            .prefixes_in(PrefixExpiryState::Waiting)
            .filter(|prefix| prefix.next_operations != Some(0));
        self.prefixes_in(PrefixExpiryState::Announced)
            .chain(waiting)
            .filter_map(describe)
            .collect()
    }

    /// A condition that no rule has made true. It is false only if the leader has examined the rules, or there are none.
    fn expiry_verdict(&self, kind: &'static str, reason: &str, message: &str) -> StatusConditionValue {
        let mut reports = self
            .observed
            .statuses()
            .filter_map(|status| status.expiry.as_ref());
        let has_rules = !self.desired.cluster.spec.expire.is_empty()
            || reports.any(|expiry| !expiry.configured_rules.is_empty());
        if !has_rules {
            StatusConditionValue::new(kind, false, "NoRules", "spec.expire is not set")
        } else if self.expiring_prefixes().is_empty() {
            StatusConditionValue::unknown(kind, "NotReported", "no leader has examined the rules")
        } else {
            StatusConditionValue::new(kind, false, reason, message)
        }
    }

    /// Whether the rules of a node are neither those of the spec, nor come from `spec.env`.
    fn has_other_rules(&self, status: &NodeStatus) -> bool {
        let spec = &self.desired.cluster.spec;
        let configured = status.expiry.iter().flat_map(|expiry| &expiry.configured_rules);
        !is_by_variable(self.desired.cluster)
            && parse_rules(configured) != parse_rules(spec.expire.iter().map(ExpiryRuleSpec::text))
    }

    /// `None` without a leader, and if that has no rules.
    fn leader_expiry(&self) -> Option<&ExpiryStatus> {
        let (_, leader) = self.raft.leader?;
        leader
            .expiry
            .as_ref()
            .filter(|expiry| !expiry.configured_rules.is_empty())
    }

    fn expiring_prefixes(&self) -> &[PrefixExpiry] {
        self.leader_expiry()
            .map_or_default(|expiry| expiry.prefixes.as_slice())
    }

    fn prefixes_in(&self, state: PrefixExpiryState) -> impl Iterator<Item = &PrefixExpiry> {
        self.expiring_prefixes()
            .iter()
            .filter(move |prefix| prefix.state() == state)
    }

    fn expiry_advice(&self) -> String {
        format!(
            "for details, run kubectl raft explain {}",
            self.desired.cluster.name_any()
        )
    }
}

#[cfg(test)]
mod tests {
    use raftlog_proto::v1::ExpiryHold;

    use super::super::tests::states;
    use super::*;
    use crate::controller::apply::failures::ReconcileFailureTracker;
    use crate::controller::fixture::RaftClusterFixture;

    type ExpiryStatusEdit = fn(&mut ExpiryStatus);

    fn hold(expiry: &mut ExpiryStatus, held_milliseconds: u64) {
        expiry.prefixes[0].hold = Some(ExpiryHold {
            consumer: "mailer".into(),
            held_milliseconds,
            ..ExpiryHold::default()
        });
    }

    #[test]
    fn the_conditions_compare_the_spec_with_the_report_of_the_leader() {
        const RULE: &str = "expire: [{prefix: jobs/, after: 60s}]";
        let cases: [(&str, ExpiryStatusEdit, &str); 11] = [
            (RULE, |it| hold(it, 60_000), "Fine Active NotHeldBack"),
            (RULE, |it| hold(it, 60_001), "ExpiryHeldBack Active Consumer"),
            (
                RULE,
                |it| it.prefixes[0].hold.get_or_insert_default().held_milliseconds = 60_001,
                "ExpiryHeldBack Active Executor",
            ),
            (
                RULE,
                |it| {
                    it.prefixes[0].rule.insert_str(0, SCHEDULE_PREFIX);
                    it.prefixes[0].hold.get_or_insert_default().held_milliseconds = 60_001;
                },
                "ExpiryHeldBack Active PendingSchedule",
            ),
            (
                RULE,
                |it| it.prefixes[0].set_state(PrefixExpiryState::Announced),
                "Fine Announced NotHeldBack",
            ),
            (
                RULE,
                |it| it.prefixes[0].set_state(PrefixExpiryState::Waiting),
                "Fine Waiting NotHeldBack",
            ),
            (RULE, |it| it.prefixes.clear(), "Fine NotReported NotReported"),
            (
                RULE,
                |it| it.configured_rules.clear(),
                "Fine RulesDiffer NotReported",
            ),
            // A rule that was removed acts until the leader has read that.
            ("", |_| {}, "Fine RulesDiffer NotHeldBack"),
            ("", |it| it.configured_rules.clear(), "Fine NoRules NoRules"),
            (
                "env: [{name: RAFT_EXPIRE, value: jobs/=1m}]",
                |_| {},
                "Fine Active NotHeldBack",
            ),
        ];
        for (spec, edit, expected) in cases {
            let mut world = RaftClusterFixture::formed(1);
            world.set_spec(&format!("replicas: 1\n{spec}"));
            let mut expiry = RaftClusterFixture::active_expiry();
            edit(&mut expiry);
            world.pod(1).node.as_mut().unwrap().expiry = Some(expiry);
            let mut states = states(&world, &ReconcileFailureTracker::default(), None, None);
            states.retain(|state| ["Degraded", EXPIRY_PENDING, EXPIRY_HELD_BACK].contains(&state.kind));
            let reasons: Vec<_> = states.iter().map(|state| state.reason.as_str()).collect();
            assert_eq!(reasons.join(" "), expected, "{spec}: {states:?}");
        }
    }
}
