//! The workload of expiry. An administrator changes the rules. The `cores` of consumers propose cutoffs from the `log`, while their
//! `clients` fail, lag and go back. [`ExpiryChecker`] judges the results.

mod clients;
mod cores;
mod holes;
mod log;
mod readers;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raftlog_core::{ExpiryPolicy, NodeInput, ReplicatorStreamEvent};
use raftlog_model::attributes::Tags;
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::{NodeNumber, OperationIndex};
use raftlog_replicate_log::expiry::{ExpiryCutoffs, ExpiryRules};
use rand::RngExt as _;

use super::SimCluster;
use super::administrator::SimAdminPhase;
use super::processes::PodProcessKind;
use crate::event::{SimEvent, SimEventTarget};
use crate::expiry::{ExpiryChecker, GRACE, NOTHING_LOST};
use crate::violation::check_invariant;
use cores::SimExpiringConsumers;
pub(crate) use cores::SimExpiryReadResult;
pub(crate) use holes::ObservedHoleLimits;
use readers::SimExpiryReader;

/// The longest time between two turns.
const TURN_MAX: Duration = Duration::from_millis(300);
/// One in this many turns changes the rules.
const CHANGE_ONE_IN: u32 = 150;
/// The prefixes of different sets overlap.
const RULE_SETS: [&[&str]; 6] = [
    &["orders/=2s"],
    &["orders/=4s", "new/=2s"],
    &["orders/=2s..4s"],
    &["orders/0=2s..6s", "orders/1=2s", "new/=10s"],
    &["orders/=3s..20s"],
    &[],
];

#[derive(Debug, Default)]
pub(super) struct SimExpiryWorkload {
    /// The rules that a node gets at its next start.
    rules: ExpiryRules,
    cores: BTreeMap<NodeNumber, SimExpiringConsumers>,
    readers: BTreeMap<NodeNumber, SimExpiryReader>,
    last_call: u64,
}

impl SimCluster {
    pub(super) fn begin_expiry(&mut self) {
        self.invariants.expiry = Some(ExpiryChecker::default());
        self.draw_rules();
        self.event_queue
            .add(self.now, SimEventTarget::Global, SimEvent::ExpiryTurn);
    }

    fn draw_rules(&mut self) {
        let texts = RULE_SETS[self.random.random_range(0..RULE_SETS.len())];
        self.trace_line(|| format!("nodes now start with the rules {texts:?}"));
        self.expiry.rules = ExpiryRules::parse(texts).expect("the rules are valid");
    }

    pub(super) fn expiry_policy(&self) -> ExpiryPolicy {
        ExpiryPolicy {
            rules: self.expiry.rules.clone(),
            grace: GRACE,
        }
    }

    pub(super) fn expiry_turn(&mut self) {
        let at = self.soon(TURN_MAX);
        self.event_queue
            .add(at, SimEventTarget::Global, SimEvent::ExpiryTurn);
        // A replicator may serve although its node no longer leads.
        for number in self.numbers() {
            if self.is_awake(number) {
                self.fetch_member_cutoffs(number);
                self.read_under_expiry(number);
                self.call_expiring_consumers(number);
                self.serve_expiry(number);
                self.settle(number);
            }
        }
        if self.admin_phase == SimAdminPhase::Faults && self.disturbs_expiry(CHANGE_ONE_IN) {
            self.change_rules();
        }
    }

    /// Gives a follower with a full disk the cutoffs of the leader's replicator, as its runtime does.
    fn fetch_member_cutoffs(&mut self, number: NodeNumber) -> Option<()> {
        let leader = self.leader().filter(|leader| *leader != number)?;
        let cutoffs = Arc::unwrap_or_clone(self.cutoffs_of(leader));
        let now = self.pod_time(number);
        let node = &mut self.pod(number).node.as_mut()?.node;
        if node.raft()?.disk_full() {
            node.handle(
                now,
                NodeInput::Replicator(ReplicatorStreamEvent::MemberCutoffs(cutoffs)),
            );
        }
        Some(())
    }

    /// Restarts most nodes, so that the members may have different rules.
    fn change_rules(&mut self) {
        if !self.one_in(4) {
            self.draw_rules();
        }
        for number in self.numbers() {
            if self.is_awake(number) && !self.one_in(4) {
                self.kill_node(number, false);
                self.start_one_soon(number, PodProcessKind::Node, Duration::from_millis(500));
            }
        }
    }

    /// True once in `of` cases while faults occur.
    fn disturbs_expiry(&mut self, of: u32) -> bool {
        !self.has_healed() && self.one_in(of)
    }

    /// The cutoffs of a running replicator.
    pub(super) fn cutoffs_of(&self, number: NodeNumber) -> Arc<ExpiryCutoffs> {
        let replicator = self.pods[&number].replicator.as_ref();
        replicator.map_or_default(|replicator| Arc::clone(replicator.cutoffs()))
    }

    /// A replicator obeys the cutoffs in its own log, and none that the cluster has not committed.
    pub(super) fn observe_cutoffs(&mut self, number: NodeNumber) {
        let Some((_, commit)) = self.searchable(number) else {
            return;
        };
        let own = self.cutoffs_of(number);
        let log = &self.invariants.submissions;
        let describe = || format!("replicator {number} has {own:?} at the commit index {commit}");
        let is_committed = log.cutoffs_at(OperationIndex::MAX).includes(&own) && own.highest() <= commit;
        let verdict = check_invariant(
            own.includes(log.cutoffs_at(commit)),
            "no read returns expired operations",
            describe,
        );
        self.record_check(verdict.and(check_invariant(is_committed, NOTHING_LOST, describe)));
    }

    /// Describes an operation that has yet to reach a consumer, or to expire by the leader's rules.
    pub(super) fn unfinished_expiry(&self) -> Option<String> {
        let checker = self.invariants.expiry.as_ref()?;
        self.latest_raft().filter(|raft| {
            raft.committed_feature_level() >= FeatureLevel::EXPIRY && self.has_level_for_executor(raft)
        })?;
        let leader = self.leader()?;
        let status = self.pods[&leader]
            .node
            .as_ref()?
            .node
            .status(self.pod_time(leader))
            .expiry
            .unwrap_or_default();
        let rules = ExpiryRules::parse(&status.configured_rules).expect("the rules are valid");
        let log = &self.invariants.submissions;
        let is_unfinished = |index: &OperationIndex| {
            let subject = log.subject_of(*index);
            let has_rule = rules.iter().any(|rule| subject.starts_with(rule.prefix()));
            has_rule && !log.has_expired(*index, OperationIndex::MAX)
                || checker
                    .consumers
                    .values()
                    .any(|stored| stored.is_pending(*index, subject, Tags::default()))
        };
        let index = OperationIndex(1)
            .through(self.invariants.operations())
            .rfind(is_unfinished)?;
        Some(format!(
            "operation {index}, with {status:?} and {:?}",
            checker.consumers
        ))
    }
}
