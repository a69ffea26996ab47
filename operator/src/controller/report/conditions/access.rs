//! Conditions `AccessUnrestricted` and `AccessApplied`, and the report of a cluster that is open by default.

use super::{ClusterStatusContext, degraded_by};
use crate::controller::observe::access::AccessRulesRolloutState;
use crate::controller::report::condition::{ACCESS_APPLIED, ACCESS_UNRESTRICTED, StatusConditionValue};
use crate::crd::access::PermissionSpec;
use crate::resources::access::AccessDefault;
use crate::resources::feature_levels::{MemberContainerKind, has_released_defaults};
use crate::resources::names::{NODE_HTTP_PORT, REPLICATOR_HTTP_PORT};
use crate::resources::{access, tls};

/// Reason of Degraded: the operator has found the cluster open, and the spec does not say whether it should be.
pub const OPEN_BY_DEFAULT: &str = "OpenByDefault";

impl ClusterStatusContext<'_> {
    pub(super) fn open_by_default(&self) -> Option<StatusConditionValue> {
        let is_open = self.observed.access_default == Some(AccessDefault::Open);
        is_open.then(|| {
            let everything = if self.desired.cluster.spec.allows_erasure() { "[admin, erase]" } else { "[admin]" };
            let message = format!(
                "every client that reaches the cluster may do everything until spec.access.anonymous is set; {everything} keeps it open. {}",
                self.advice_to_close()
            );
            degraded_by(OPEN_BY_DEFAULT, message)
        })
    }

    /// The lines that close the cluster and keep its applications. A rule alone would close nothing, and `anonymous` alone admit nobody.
    fn advice_to_close(&self) -> String {
        let cluster = self.desired.cluster;
        let set = self.observed.stateful_set.as_ref();
        let has_certificates = self.desired.certificates_by_default || self.observed.certificates.is_some();
        if !access::has_client_tls(cluster) || !has_certificates {
            return "Without TLS no client can authenticate, so to allow only what applications need, write access: {anonymous: [submit, \
                    read, consume]}"
                .into();
        }
        let (whom, account) = if self.image_without_groups().is_some() {
            ("each ServiceAccount by its NAME", "NAME")
        } else {
            ("its namespace", "*")
        };
        let restart = if set.is_some_and(|set| !set.has_certificates) {
            " first set spec.tls: {}, which restarts the pods,"
        } else {
            ""
        };
        format!(
            "To close it and admit {whom},{restart} let applications mount the volume of docs/operating/kubernetes-tls.md, keep or add the \
             rules for all other clients, and write access: {{anonymous: [], rules: [{}]}}",
            access::application_rule(cluster, account)
        )
    }

    /// The image of nodes, if it is known to take `NAMESPACE/*` for the name of one ServiceAccount.
    fn image_without_groups(&self) -> Option<String> {
        let image = self.desired.images(self.observed).node;
        let level = self
            .observed
            .feature_levels()
            .of(MemberContainerKind::Node, &image)?;
        has_released_defaults(level).then_some(image)
    }

    /// A warning of a rule that gives more or less than it seems to.
    fn rule_warning(&self) -> Option<String> {
        let cluster = self.desired.cluster;
        match access::first_group(cluster).zip(self.image_without_groups()) {
            Some((group, image)) => Some(format!(
                "the rule for {group} admits nobody, as {image} is too old for it: upgrade the images, or name each ServiceAccount in \
                 spec.access.rules"
            )),
            None => access::prefix_warning(cluster),
        }
    }

    pub(super) fn access_unrestricted(&self) -> StatusConditionValue {
        let state =
            |is, reason, message: &str| StatusConditionValue::new(ACCESS_UNRESTRICTED, is, reason, message);
        if access::anonymous(self.desired.cluster).contains(&PermissionSpec::Admin) {
            let message = format!(
                "every client that reaches the cluster may do everything, whatever spec.access.rules say, until spec.access.anonymous is \
                 set and lacks admin. {}",
                self.advice_to_close()
            );
            return state(true, "NoRules", &message);
        }
        let set = self.observed.stateful_set.as_ref();
        if set.is_some_and(|set| !set.has_certificates) {
            let message = "every client that reaches the cluster may do everything until the pods have restarted: see Progressing";
            return state(true, "NoRules", message);
        }
        let mut pods = self.observed.pods.values().filter(|pod| pod.node.is_some());
        match pods.find(|pod| !pod.tls.as_ref().is_some_and(|tls| tls.has_rules)) {
            Some(pod) => state(
                true,
                "NotApplied",
                &format!("pod {} does not apply spec.access yet", pod.name),
            ),
            None if self.access_applied().is_true != Some(true) => state(
                false,
                "Unconfirmed",
                "clients are restricted, but possibly by earlier rules: see AccessApplied",
            ),
            None => state(
                false,
                "RulesApply",
                "clients have the permissions of spec.access, or of its default",
            ),
        }
    }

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
            AccessRulesRolloutState::Applied => {
                let warning = self.rule_warning();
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
        }
    }
}
