//! Condition StateDiverged: state machines gave different results for the same operation, or one gave another result than before. It is
//! also true while a state machine reports dropped values, or other outputs than the log has.
//!
//! It stays true until the results of all members agree on later operations, or the application declares that results may differ. Nothing
//! but the condition itself has to be remembered for that, so it outlives a restart of the operator.

use kube::ResourceExt as _;
use raftlog_client::ResultComparison;

use super::ClusterStatusContext;
use super::lost::{PodDeletionMode, replacement};
use crate::controller::plan::dropped;
use crate::controller::report::condition::{STATE_DIVERGED, StatusConditionValue};
use crate::resources::names;

const SAME_VERSION: &str = "run the same version of the state machine in all pods";

impl ClusterStatusContext<'_> {
    pub(super) fn state_diverged(&self) -> StatusConditionValue {
        if let Some((pod, fields)) = self.observed.dropped_values().next() {
            let message = dropped::describe(self.desired.cluster, pod, fields);
            return StatusConditionValue::new(STATE_DIVERGED, true, "ValuesDropped", message);
        }
        let Some(message) = self.divergence().or_else(|| self.minority()) else {
            if let Some((pod, index)) = self.observed.differing_output() {
                let message = format!(
                    "the state machine of {} emits other outputs than the log has, first at operation {index}, and appends added outputs \
                     for old operations when it leads: run its previous version again; to accept that, set \
                     STATE_MACHINE_ACCEPT_OUTPUTS_THROUGH in its env to the commit index",
                    pod.name
                );
                return StatusConditionValue::new(STATE_DIVERGED, true, "OutputsDiffer", message);
            }
            if let Some(blocker) = self.comparison_blocker() {
                let message = format!(
                    "the operator cannot compare the results of state machines: {blocker}; compare them by raftctl verify"
                );
                return StatusConditionValue::unknown(STATE_DIVERGED, "CannotCompare", message);
            }
            let message = "no state machines are known to differ";
            return StatusConditionValue::new(STATE_DIVERGED, false, "NoneDiffers", message);
        };
        StatusConditionValue::new(STATE_DIVERGED, true, "ResultsDiffer", message)
    }

    /// The message for a node that has found its own state machine in the minority. Nodes compare results more often than the operator
    /// does.
    fn minority(&self) -> Option<String> {
        let (pod, index) = self.observed.minority_result()?;
        let node = pod.node.as_ref()?.node;
        Some(format!(
            "state machines gave different results for operation {index}: {}",
            self.advice_for(node)
        ))
    }

    fn comparison_blocker(&self) -> Option<&String> {
        let executor = self.desired.cluster.spec.replicator.executor();
        executor.state_machine.as_ref()?;
        self.observed.results.as_ref()?.blocker.as_ref()
    }

    fn divergence(&self) -> Option<String> {
        let executor = self.desired.cluster.spec.replicator.executor();
        executor.state_machine.as_ref()?;
        if let Some((pod, index)) = self.observed.changed_result() {
            return Some(format!(
                "the state machine of {} applied operation {index} again with another result than before: run its previous version \
                 again, or find out why it is not deterministic",
                pod.name
            ));
        }
        let reported = self.observed.last_status.diverged.as_ref();
        let Some(results) = &self.observed.results else {
            return reported.cloned();
        };
        let Some(difference) = results.comparison.diverged() else {
            let is_over = results.comparison.may_differ || results.is_complete;
            return reported.filter(|_| !is_over).cloned();
        };
        let advice = self.advice(&results.comparison);
        // Replicators forget old results, so a later comparison finds a later operation. The first message stays, as it names the first
        // one.
        let same = reported.filter(|message| message.ends_with(&advice));
        Some(same.cloned().unwrap_or_else(|| {
            format!(
                "state machines gave different results for operation {}: {advice}",
                difference.index
            )
        }))
    }

    fn advice_for(&self, node: u32) -> String {
        let cluster = self.desired.cluster.name_any();
        format!(
            "{0} is in the minority; {SAME_VERSION}; if you can lose its state and any history that only it has, {1}",
            names::pod(&cluster, node),
            replacement(
                &names::claim(&cluster, node),
                &names::pod(&cluster, node),
                PodDeletionMode::Graceful
            )
        )
    }

    /// The pods in the minority, and the way to repair them.
    fn advice(&self, comparison: &ResultComparison) -> String {
        let cluster = self.desired.cluster.name_any();
        let list = |nodes: &[u32]| {
            let pods: Vec<String> = nodes.iter().map(|node| names::pod(&cluster, *node)).collect();
            pods.join(", ")
        };
        match comparison.minority().as_deref() {
            Some(&[node]) => self.advice_for(node),
            Some(nodes) => format!(
                "{} are in the minority; {SAME_VERSION}; if you can lose their states and any history that only they have, replace them \
                 one after the other, while another pod leads, by deleting the PVC and then the pod of each",
                list(nodes)
            ),
            None => {
                let sides = comparison
                    .differences
                    .iter()
                    .flat_map(|difference| &difference.sides);
                let mut nodes: Vec<u32> = sides.flatten().copied().collect();
                nodes.sort_unstable();
                nodes.dedup();
                format!(
                    "{} differ, and no majority agrees; {SAME_VERSION}, compare their states by raftctl query --stale QUERY, and, if you \
                     can lose their states and any history that only they have, replace the pods with a wrong state",
                    list(&nodes)
                )
            }
        }
    }
}
