//! Maintains the cluster's certificates before the plan, which depends on them.

use std::time::Instant;

use k8s_openapi::jiff::Timestamp;
use kube::{Resource as _, ResourceExt as _};
use raftlog_tls::{TlsClient, TlsMode};

use super::ClusterReconciler;
use crate::ca::UnixSeconds;
use crate::controller::apply::certificates::{CertificateReconcileContext, CertificateReconcileInputs};
use crate::controller::apply::error::ReconcileStepError;
use crate::controller::observe::dialer::PodDialTlsMode;
use crate::controller::plan::{DesiredRaftCluster, tls::uses_secrets};
use crate::controller::report::metrics::ClusterLabel;
use crate::controller::view::ObservedRaftCluster;
use crate::controller::view::raft::raft_of;
use crate::controller::view::tls::{ClusterCertificates, members};
use crate::crd::RaftCluster;
use crate::crd::tls::ClientTlsSpec;
use crate::resources::meta::{RENEW, REVOKE};
use crate::resources::record::OperatorClusterRecord;
use crate::resources::tls::cas_of;
use crate::resources::{KubeObjectKind, bootstrap, names};

/// Subject of failures to maintain certificates.
pub(super) const CERTIFICATES: &str = "certificates";

impl ClusterReconciler {
    /// Returns the certificates, which change only if `may_write`; none if the cluster has none.
    pub(super) async fn maintain_certificates(
        &mut self,
        desired: &DesiredRaftCluster<'_>,
        observed: &ObservedRaftCluster,
        may_write: bool,
    ) -> Option<ClusterCertificates> {
        if !uses_secrets(desired, observed) {
            self.failures.succeeded(CERTIFICATES);
            self.dialer.set(PodDialTlsMode::Plaintext);
            self.to_replicators.set(PodDialTlsMode::Plaintext);
            self.set_expiry_metric(None);
            return None;
        }
        if self.failures.may_try(CERTIFICATES, Instant::now()) {
            let cluster = desired.cluster;
            let result = match self.certificate_context(desired, observed) {
                Ok(now) => {
                    if may_write {
                        self.certificates.update(&now).await
                    } else {
                        self.certificates.load(&now).await.map(|()| false)
                    }
                }
                Err(error) => Err(error),
            };
            self.record_outcome(cluster, CERTIFICATES, CERTIFICATES.into(), result, None)
                .await;
            for (kind, reason, message) in self.certificates.take_events() {
                self.reporter
                    .publish(&cluster.object_ref(&()), kind, reason, &message)
                    .await;
            }
        }
        self.dialer.set(dial_mode(
            self.certificates.client().cloned(),
            desired.cluster,
            &observed.record,
        ));
        self.to_replicators
            .set(self.replicator_dial_mode(desired.cluster));
        let certificates = self.certificates.certificates().cloned();
        self.set_expiry_metric(certificates.as_ref());
        certificates
    }

    /// Sets the metric of the certificate that expires first, or removes it.
    pub(super) fn set_expiry_metric(&self, certificates: Option<&ClusterCertificates>) {
        let label = ClusterLabel {
            namespace: self.key.namespace.clone(),
            raftcluster: self.key.name.clone(),
        };
        let metric = &self.shared.metrics.certificates;
        let expiries = certificates.map(|all| [all.peer_expires, all.serving_expires]);
        match expiries.into_iter().flatten().flatten().min() {
            Some(expires) => {
                metric.get_or_create(&label).set(expires);
            }
            None => {
                metric.remove(&label);
            }
        }
    }

    /// The dial mode for replicators. They recognize the operator by its certificate, and then grant it every permission.
    fn replicator_dial_mode(&self, cluster: &RaftCluster) -> PodDialTlsMode {
        let tls = cluster.spec.tls.as_ref();
        let clients = tls.map_or_default(|tls| tls.clients);
        match (self.certificates.client_of_replicators().cloned(), clients) {
            (None, _) | (_, ClientTlsSpec::Off) => PodDialTlsMode::Plaintext,
            (Some(client), ClientTlsSpec::Allow) => PodDialTlsMode::TlsOrPlaintext(client),
            (Some(client), ClientTlsSpec::Require) => PodDialTlsMode::Tls(client),
        }
    }

    fn certificate_context<'a>(
        &self,
        desired: &DesiredRaftCluster<'a>,
        observed: &ObservedRaftCluster,
    ) -> Result<CertificateReconcileContext<'a>, ReconcileStepError> {
        let cluster = desired.cluster;
        let now = Timestamp::now().as_second();
        let reached = |annotation| {
            Ok::<_, ReconcileStepError>(time_in(cluster, annotation)?.filter(|time| *time <= now))
        };
        let revoke_before = reached(REVOKE)?;
        let has_earlier_data = bootstrap::origin(cluster).is_some() || observed.has_kept_data();
        let published = |name: String| {
            let config_map = self.observer.object(KubeObjectKind::ConfigMap, &name);
            config_map.map_or_default(|config_map| cas_of(&config_map))
        };
        let raft = raft_of(&observed.pods, desired.liveness_timeout());
        Ok(CertificateReconcileContext {
            cluster,
            now,
            inputs: CertificateReconcileInputs {
                generation: cluster.metadata.generation,
                renew_before: reached(RENEW)?.max(revoke_before),
                revoke_before,
                has_predecessor: has_earlier_data && observed.stateful_set.is_none(),
                peer_cas: published(names::peer_trust(&cluster.name_any())),
                cas: published(names::ca(&cluster.name_any())),
                members: members(cluster, observed, &raft),
                mode: observed.record.peer_tls,
            },
        })
    }
}

/// Chooses between TLS and plaintext for connections to nodes. Their TLS mode is unknown if the record was lost.
fn dial_mode(
    client: Option<TlsClient>,
    cluster: &RaftCluster,
    record: &OperatorClusterRecord,
) -> PodDialTlsMode {
    match (client, record.peer_tls) {
        (None, _) | (_, Some(TlsMode::Off | TlsMode::Allow)) => PodDialTlsMode::Plaintext,
        (Some(client), Some(TlsMode::Require)) if cluster.spec.tls.is_some() => PodDialTlsMode::Tls(client),
        (Some(client), _) => PodDialTlsMode::TlsOrPlaintext(client),
    }
}

/// The time in an annotation of the RaftCluster, if it has that.
fn time_in(cluster: &RaftCluster, annotation: &str) -> Result<Option<UnixSeconds>, ReconcileStepError> {
    let Some(text) = cluster.annotations().get(annotation) else {
        return Ok(None);
    };
    let time: Result<Timestamp, _> = text.parse();
    let time = time.map_err(|_| ReconcileStepError::Certificate {
        cluster: cluster.name_any(),
        message: format!("annotation {annotation} is not a time: write for example 2027-01-31T12:00:00Z"),
    })?;
    Ok(Some(time.as_second()))
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;
    use crate::ca::certificate::der;
    use crate::resources::tests::cluster;

    #[test]
    fn renewal_is_requested_by_a_time() {
        let mut cluster = cluster("replicas: 3");
        assert_eq!(time_in(&cluster, RENEW).unwrap(), None);
        let mut annotate = |text: &str| {
            cluster.annotations_mut().insert(RENEW.into(), text.into());
            time_in(&cluster, RENEW).map_err(|error| error.to_string())
        };
        assert_eq!(annotate("1970-01-01T00:01:00Z"), Ok(Some(60)));
        assert!(annotate("now").unwrap_err().contains("write for example"));
    }

    #[test]
    fn plaintext_is_refused_once_a_cluster_requires_tls() {
        let now = SystemTime::now();
        let ca = raftlog_tls::ca::CertificateAuthority::create("peers", now).unwrap();
        let roots = [der(&ca.pair().certificate).unwrap()];
        let client = TlsClient::new(&roots, None).unwrap();
        let dial = |spec: &str, mode| {
            let record = OperatorClusterRecord {
                peer_tls: mode,
                ..OperatorClusterRecord::default()
            };
            match dial_mode(Some(client.clone()), &cluster(spec), &record) {
                PodDialTlsMode::Plaintext => "plaintext",
                PodDialTlsMode::TlsOrPlaintext(_) => "either",
                PodDialTlsMode::Tls(_) => "tls",
            }
        };
        for (spec, mode, expected) in [
            ("tls: {peers: Require}", Some(TlsMode::Require), "tls"),
            ("tls: {peers: Require}", Some(TlsMode::Prefer), "either"),
            ("tls: {peers: Require}", Some(TlsMode::Allow), "plaintext"),
            ("tls: {peers: Require}", None, "either"),
            ("replicas: 3", Some(TlsMode::Require), "either"),
        ] {
            assert_eq!(dial(spec, mode), expected, "{spec} {mode:?}");
        }
    }
}
