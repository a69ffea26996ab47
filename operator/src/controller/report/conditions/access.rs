//! Condition `AccessApplied`: users wait for it after a change of the access rules.

use super::ClusterStatusContext;
use crate::controller::observe::access::AccessRulesRolloutState;
use crate::controller::report::condition::{ACCESS_APPLIED, StatusConditionValue};
use crate::resources::names::{NODE_HTTP_PORT, REPLICATOR_HTTP_PORT};
use crate::resources::{access, tls};

impl ClusterStatusContext<'_> {
    /// Whether a pod is known to apply other rules than those of the spec.
    pub(super) fn awaits_access(&self) -> bool {
        self.observed
            .access
            .values()
            .any(|applied| *applied == AccessRulesRolloutState::NotApplied)
    }

    pub(super) fn access_applied(&self) -> StatusConditionValue {
        let state =
            |is, reason, message: &str| StatusConditionValue::new(ACCESS_APPLIED, is, reason, message);
        let unknown =
            |reason, message: String| StatusConditionValue::unknown(ACCESS_APPLIED, reason, message);
        if self.observed.record.peer_tls.is_none() && !tls::is_wanted(self.desired.cluster) {
            return state(true, "NoRules", "the spec has no access rules");
        }
        let worst = self.observed.access.iter().min_by_key(|(_, applied)| **applied);
        let Some((pod, applied)) =
            worst.and_then(|(node, applied)| Some((self.observed.pods.get(node)?, applied)))
        else {
            return state(
                false,
                "Pending",
                "no pod runs with the access rules of the spec yet",
            );
        };
        let pod = &pod.name;
        match applied {
            AccessRulesRolloutState::Applied
                if access::is_incomplete(self.desired.cluster, self.observed.feature_levels().level) =>
            {
                state(
                    false,
                    "Pending",
                    &format!(
                        "the permission consume and prefixRules apply from feature level {} on, erase from level {} on, and the \
                         other permissions apply now: see FeatureLevelPending",
                        access::CONSUME_LEVEL,
                        access::ERASE_LEVEL
                    ),
                )
            }
            AccessRulesRolloutState::Applied => {
                let warning = access::prefix_warning(self.desired.cluster);
                let warning = warning.map_or_else(String::new, |warning| format!("; {warning}"));
                state(
                    true,
                    "Applied",
                    &format!("all running nodes and replicators apply spec.access{warning}"),
                )
            }
            AccessRulesRolloutState::NotApplied => state(
                false,
                "Pending",
                &format!("pod {pod} still applies earlier access rules"),
            ),
            AccessRulesRolloutState::Pending => {
                unknown("NoResponse", format!("pod {pod} has not responded yet"))
            }
            AccessRulesRolloutState::Unresponsive => unknown(
                "NoResponse",
                format!(
                    "pod {pod} may apply earlier access rules: check that it runs, and that the operator reaches its ports \
                     {NODE_HTTP_PORT} and {REPLICATOR_HTTP_PORT}"
                ),
            ),
            AccessRulesRolloutState::Unreported => unknown(
                "CannotConfirm",
                format!(
                    "an image of pod {pod} is too old to report which access rules it applies: set spec.image"
                ),
            ),
        }
    }
}
