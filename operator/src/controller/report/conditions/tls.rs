//! Condition `CertificateExpiring`, and certificates or access rules that a node cannot use.

use k8s_openapi::jiff::Timestamp;

use super::{ClusterStatusContext, degraded_by};
use crate::ca::UnixSeconds;
use crate::ca::certificate::DAY;
use crate::controller::report::condition::{CERTIFICATE_EXPIRING, StatusConditionValue};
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
                return self.unreported_certificate(until).unwrap_or_else(|| {
                    let message = "no certificate of the operator expires within 30 days";
                    StatusConditionValue::new(CERTIFICATE_EXPIRING, false, "NoneExpires", message)
                });
            };
            format!(
                "the certificate in use by pod {0} expires within 30 days: run kubectl logs {0} --container node to see why \
                 the node does not read the current certificate",
                pod.name
            )
        };
        StatusConditionValue::new(CERTIFICATE_EXPIRING, true, "ExpiresSoon", message)
    }

    /// The condition while no pod reports on the certificate of the spec, as in a hibernation. Only pods read its Secret.
    fn unreported_certificate(&self, until: UnixSeconds) -> Option<StatusConditionValue> {
        let secret = &self.desired.cluster.spec.tls.as_ref()?.secret_name;
        if secret.is_empty() || self.observed.pods.values().any(|pod| pod.tls.is_some()) {
            return None;
        }
        let last = self.observed.record.certificate_expires;
        let Some(end) = last
            .filter(|end| *end <= until)
            .and_then(|end| Timestamp::from_second(end).ok())
        else {
            let message = format!("no pod runs that could check the certificate in Secret {secret}");
            return Some(StatusConditionValue::unknown(
                CERTIFICATE_EXPIRING,
                "NotReported",
                message,
            ));
        };
        let message = format!(
            "the certificate that pods have used last is valid only until {end}: renew that in Secret {secret}, which is checked when a \
             pod runs again"
        );
        Some(StatusConditionValue::new(
            CERTIFICATE_EXPIRING,
            true,
            "ExpiresSoon",
            message,
        ))
    }
}
