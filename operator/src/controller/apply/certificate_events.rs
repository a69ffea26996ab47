//! The changes of certificates that deserve an Event.

use k8s_openapi::jiff::Timestamp;
use kube::runtime::events::EventType;

use crate::ca::certificate::DAY;
use crate::ca::{CaAndNodeCertificates, UnixSeconds};
use crate::resources::names;

/// Clients get a new CA this long before it signs: the operator cannot know when they trust it.
pub(super) const CA_NOTICE_PERIOD: UnixSeconds = 30 * DAY;

/// Type, reason and message of an Event.
pub type CertificateEvent = (EventType, &'static str, String);

/// The side that verifies a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CertificateVerifyingParty {
    Peers,
    Clients,
}

/// The Events for the changes from one set to the next. The first certificates of a cluster get no Event.
pub(super) fn for_changes(
    verifier: CertificateVerifyingParty,
    cluster: &str,
    set: &CaAndNodeCertificates,
    next: &CaAndNodeCertificates,
) -> Vec<CertificateEvent> {
    let (what, secret, config_map) = match verifier {
        CertificateVerifyingParty::Peers => (
            "between nodes",
            names::peer_certificate(cluster),
            names::peer_trust(cluster),
        ),
        CertificateVerifyingParty::Clients => (
            "for clients",
            names::serving_certificate(cluster),
            names::ca(cluster),
        ),
    };
    let mut news = Vec::new();
    let announced = next.next.as_ref().filter(|_| next.next != set.next);
    if let Some(ca) = announced.filter(|_| verifier == CertificateVerifyingParty::Clients) {
        let message = format!(
            "ConfigMap {config_map} has an additional CA: clients with a copy of it need the new content by {}, or at once after a revocation",
            time(ca.issued().saturating_add(CA_NOTICE_PERIOD))
        );
        news.push((EventType::Normal, "CAPublished", message));
    }
    let renewed = next
        .certificate
        .as_ref()
        .filter(|_| next.certificate != set.certificate);
    if let Some(certificate) = renewed.filter(|_| !set.trusted.is_empty()) {
        let until = time(certificate.expires());
        let message = format!("renewed the certificate {what} in Secret {secret}; it is valid until {until}");
        news.push((EventType::Normal, "CertificateRenewed", message));
    }
    if set.trusted.iter().any(|trusted| !next.trusted.contains(trusted)) {
        let message = format!("removed the previous CA of certificates {what} from ConfigMap {config_map}");
        news.push((EventType::Normal, "CAWithdrawn", message));
    }
    news
}

/// The warning for a cluster with the data of an earlier cluster, but without its CA.
pub(super) fn ca_changed_warning(cluster: &str) -> CertificateEvent {
    let message = format!(
        "this cluster has a new CA, which the clients of the earlier cluster do not trust: give those that have a copy of it the new \
         ca.crt of ConfigMap {}",
        names::ca(cluster)
    );
    (EventType::Warning, "CAChanged", message)
}

fn time(seconds: UnixSeconds) -> Timestamp {
    Timestamp::from_second(seconds).unwrap_or(Timestamp::MAX)
}
