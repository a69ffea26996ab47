//! Conditions `CertificateExpiring` and `AccessUnrestricted`, and certificates or access rules that a node cannot use.

use super::{ClusterStatusContext, degraded_by};
use crate::ca::UnixSeconds;
use crate::ca::certificate::DAY;
use crate::controller::observe::access::AccessRulesRolloutState;
use crate::controller::report::condition::{ACCESS_UNRESTRICTED, CERTIFICATE_EXPIRING, StatusConditionValue};

use crate::crd::access::PermissionSpec;
use crate::resources::access::anonymous;
use crate::resources::meta::RENEW;
use crate::text::excerpt;

/// A certificate is reported this long before it expires. Certificates are renewed yearly, which is much earlier.
const WARNED_BEFORE: UnixSeconds = 30 * DAY;

impl ClusterStatusContext<'_> {
    /// Reports a certificate that a node cannot use. The node's own message names the file, and the certificate that it uses instead.
    pub(super) fn unusable_certificate(&self) -> Option<StatusConditionValue> {
        let mut problems = self
            .observed
            .responding()
            .map(|(pod, status)| (pod, excerpt(&status.security_problem)));
        let (pod, problem) = problems.find(|(_, problem)| !problem.is_empty())?;
        let tls = self.desired.cluster.spec.tls.as_ref();
        let secret = tls.map_or("", |tls| &tls.secret_name);
        let way_out = if secret.is_empty() {
            format!("run kubectl logs {} --container node for details", pod.name)
        } else {
            format!("check tls.crt and tls.key in Secret {secret}")
        };
        let message = format!("pod {}: {problem}; {way_out}", pod.name);
        Some(degraded_by("CertificateUnusable", message))
    }

    pub(super) fn certificate_expiring(&self) -> StatusConditionValue {
        let until = self.now.as_second().saturating_add(WARNED_BEFORE);
        let expires_soon = |expires: Option<UnixSeconds>| expires.is_some_and(|expires| expires <= until);
        let own = self.observed.certificates.as_ref();
        let message = if own
            .is_some_and(|own| expires_soon(own.peer_expires) || expires_soon(own.serving_expires))
        {
            format!(
                "a certificate of the cluster expires within 30 days: see Degraded for why the operator does not renew it, or request it \
                 by annotation {RENEW}"
            )
        } else {
            let mut pods = self.observed.pods.values();
            let pod = pods.find(|pod| pod.tls.as_ref().is_some_and(|tls| expires_soon(tls.expires)));
            let Some(pod) = pod else {
                let message = "no certificate of the operator expires within 30 days";
                return StatusConditionValue::new(CERTIFICATE_EXPIRING, false, "NoneExpires", message);
            };
            format!(
                "the certificate in use by pod {0} expires within 30 days: run kubectl logs {0} --container node to see why \
                 the node does not read the current certificate",
                pod.name
            )
        };
        StatusConditionValue::new(CERTIFICATE_EXPIRING, true, "ExpiresSoon", message)
    }

    pub(super) fn access_unrestricted(&self) -> StatusConditionValue {
        let unrestricted =
            |is, reason, message: String| StatusConditionValue::new(ACCESS_UNRESTRICTED, is, reason, message);
        let set = self.observed.stateful_set.as_ref();
        if !set.is_some_and(|set| set.has_certificates)
            || anonymous(self.desired.cluster).contains(&PermissionSpec::Admin)
        {
            let message = "every client that reaches the cluster may do everything: name the permissions of clients in spec.access";
            return unrestricted(true, "NoRules", message.into());
        }
        let mut pods = self.observed.pods.values().filter(|pod| pod.node.is_some());
        let ignores = pods.find(|pod| !pod.tls.as_ref().is_some_and(|tls| tls.has_rules));
        match ignores {
            Some(pod) => unrestricted(
                true,
                "NotApplied",
                format!(
                    "pod {} does not apply spec.access yet: its image may be too old",
                    pod.name
                ),
            ),
            None if self.access_applied().is_true != Some(true) => unrestricted(
                false,
                // Released images never confirm which rules they apply. They keep the reason `RulesApply`, because scripts wait for it.
                if self.observed.access.values().min() == Some(&AccessRulesRolloutState::Unreported) {
                    "RulesApply"
                } else {
                    "Unconfirmed"
                },
                "clients are restricted, but possibly by earlier rules: see AccessApplied".into(),
            ),
            None => unrestricted(
                false,
                "RulesApply",
                "clients have the permissions of spec.access".into(),
            ),
        }
    }
}
