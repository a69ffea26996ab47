//! Maintains the Secrets with a cluster's certificates. The operator may not list or watch Secrets: it reads its own by name now and then.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Secret;
use kube::api::{Patch, PostParams};
use kube::{Api, Client, ResourceExt as _};
use raftlog_tls::ca::{CertificatePurpose, PemCertAndKey};
use raftlog_tls::{TlsClient, TlsMode};
use serde_json::{Value, json};

use super::applier::merge;
use super::certificate_events::{self, CA_NOTICE_PERIOD, CertificateEvent, CertificateVerifyingParty};
use super::error::ReconcileStepError;
use crate::api::{KubeApiError, call};
use crate::ca::certificate::{DAY, YEAR, der, fingerprint, issued};
use crate::ca::certificate_set::CertificateRotationInputs;
use crate::ca::trust::has_enough_confirmations;
use crate::ca::{CaAndNodeCertificates, CertificateWithKey, MemberTlsState, NodeTlsReport, UnixSeconds};
use crate::controller::observe::ownership;
use crate::controller::view::tls::ClusterCertificates;
use crate::crd::RaftCluster;
use crate::resources::meta::{KubeAppComponent, MANAGER, metadata};
use crate::resources::{names, tls};

/// The Secrets are read again at this interval, because others may have changed or deleted them.
const READ_EVERY: Duration = Duration::from_mins(5);
/// While the [`CertificateReconcileInputs`] stay the same, the certificates are checked only at this interval, because verifying signatures takes
/// time.
const CHECK_EVERY: Duration = Duration::from_mins(1);
/// After a revocation, the old CA of peers is withdrawn when their new certificate has this age, even if no node has confirmed it. The
/// kubelet updates mounted Secrets in less time.
const REVOKED_WITHIN: UnixSeconds = 120;
/// The age at which the CA for clients is replaced, which costs them an update.
const SERVING_CA_AGE_MAX: UnixSeconds = 9 * YEAR;

/// Everything that certificates depend on, except for the Secrets.
#[derive(Debug)]
pub struct CertificateReconcileContext<'a> {
    /// The cluster.
    pub cluster: &'a RaftCluster,
    /// The time.
    pub now: UnixSeconds,
    /// The inputs that come from the spec, from published objects and from the nodes.
    pub inputs: CertificateReconcileInputs,
}

/// The contents of spec and published objects, and the reports of nodes. While they are the same, certificates are checked only now and
/// then.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateReconcileInputs {
    /// The generation of the spec.
    pub generation: Option<i64>,
    /// Certificates that are older than this time are renewed.
    pub renew_before: Option<UnixSeconds>,
    /// CAs for clients that are older than this time are replaced without notice.
    pub revoke_before: Option<UnixSeconds>,
    /// Whether the cluster continues the data of an earlier cluster, whose clients trust another CA.
    pub has_predecessor: bool,
    /// The published CAs of peers.
    pub peer_cas: Vec<String>,
    /// The published CAs for clients.
    pub cas: Vec<String>,
    /// The nodes with their reports.
    pub members: Vec<MemberTlsState>,
    /// The mode between nodes; none if it is unknown.
    pub mode: Option<TlsMode>,
}

impl CertificateReconcileContext<'_> {
    /// Whether enough nodes confirm a change that was made at the time `since`. Without mTLS between nodes, no confirmation is needed,
    /// because no node depends on the CA of another.
    fn nodes_confirm(&self, confirms: impl Fn(&NodeTlsReport) -> bool, since: UnixSeconds) -> bool {
        let waited = self.now.saturating_sub(since);
        self.inputs.mode == Some(TlsMode::Off)
            || has_enough_confirmations(&self.inputs.members, confirms, waited)
    }

    /// The next set of peer certificates.
    fn advance_peers(&self, set: &CaAndNodeCertificates) -> anyhow::Result<CaAndNodeCertificates> {
        let trust = |next: &CertificateWithKey| {
            let own = fingerprint(next.certificate());
            let trusts = |fingerprint: &String| Some(fingerprint) == own.as_ref();
            self.nodes_confirm(|tls| tls.trusts.iter().any(trusts), next.issued())
        };
        // A node reports only the earliest expiry among its certificates. That is the expiry of the peer certificate, because the
        // certificate for clients is never older, unless the user provides it.
        let use_it = |certificate: &CertificateWithKey| {
            self.nodes_confirm(
                |tls| tls.expires == Some(certificate.expires()),
                certificate.issued(),
            )
        };
        let timeout = if self.is_revoked(set) { REVOKED_WITHIN } else { DAY };
        set.advance(&CertificateRotationInputs {
            name: &self.title("peers"),
            purpose: CertificatePurpose::Member,
            names: &tls::peer_names(self.cluster),
            now: self.now,
            renew_before: self.inputs.renew_before,
            issued_since: None,
            ca_age_max: YEAR,
            may_sign: &trust,
            is_used: &|certificate| self.has_aged(certificate, timeout) || use_it(certificate),
        })
    }

    /// The next set of certificates for clients.
    fn advance_serving(
        &self,
        set: &CaAndNodeCertificates,
        peers: &CaAndNodeCertificates,
    ) -> anyhow::Result<CaAndNodeCertificates> {
        let is_urgent = self.is_revoked(set);
        set.advance(&CertificateRotationInputs {
            name: &self.title("servers"),
            purpose: CertificatePurpose::Server,
            names: &tls::serving_names(self.cluster),
            now: self.now,
            renew_before: self.inputs.renew_before,
            issued_since: peers.certificate.as_ref().map(CertificateWithKey::issued),
            ca_age_max: SERVING_CA_AGE_MAX,
            may_sign: &|next| is_urgent || self.has_aged(next, CA_NOTICE_PERIOD),
            is_used: &|certificate| is_urgent || self.has_aged(certificate, DAY),
        })
    }

    /// Whether a CA that is still trusted has to be withdrawn.
    fn is_revoked(&self, set: &CaAndNodeCertificates) -> bool {
        set.trusted.iter().any(|ca| {
            let times = issued(ca).zip(self.inputs.revoke_before);
            times.is_some_and(|(issued, before)| issued < before)
        })
    }

    fn has_aged(&self, certified: &CertificateWithKey, age: UnixSeconds) -> bool {
        certified.issued().saturating_add(age) <= self.now
    }

    fn title(&self, of: &str) -> String {
        let namespace = self.cluster.namespace().unwrap_or_default();
        format!("{namespace}/{} {of}", self.cluster.name_any())
    }

    fn failed(&self, error: &anyhow::Error) -> ReconcileStepError {
        ReconcileStepError::Certificate {
            cluster: self.cluster.name_any(),
            message: format!("{error:#}"),
        }
    }
}

/// A Secret as it was read or written last.
#[derive(Debug, Clone, Default)]
struct CachedSecret {
    /// Whether the RaftCluster owns it: Kubernetes then deletes it with the RaftCluster.
    owned: bool,
    uid: Option<String>,
    version: Option<String>,
    data: BTreeMap<String, String>,
}

/// Maintains the certificates of one RaftCluster.
pub struct CertificateManager {
    client: Client,
    namespace: String,
    owner: String,
    stored: BTreeMap<String, CachedSecret>,
    read_at: Option<Instant>,
    /// The latest check that found nothing to do.
    checked: Option<(CertificateReconcileInputs, Instant)>,
    certificates: Option<ClusterCertificates>,
    to_nodes: Option<TlsClient>,
    to_replicators: Option<TlsClient>,
    /// The changes of the latest update.
    events: Vec<CertificateEvent>,
}

impl CertificateManager {
    /// Creates the manager for the RaftCluster with the UID `owner`.
    pub fn new(client: Client, namespace: String, owner: String) -> Self {
        Self {
            client,
            namespace,
            owner,
            stored: BTreeMap::new(),
            read_at: None,
            checked: None,
            certificates: None,
            to_nodes: None,
            to_replicators: None,
            events: Vec::new(),
        }
    }

    /// The certificates that exist.
    pub fn certificates(&self) -> Option<&ClusterCertificates> {
        self.certificates.as_ref()
    }

    /// The changes since the last call, for Events.
    pub fn take_events(&mut self) -> Vec<CertificateEvent> {
        std::mem::take(&mut self.events)
    }

    /// The TLS client with which the operator connects to nodes, as a member of the cluster.
    pub fn client(&self) -> Option<&TlsClient> {
        self.to_nodes.as_ref()
    }

    /// The TLS client with which the operator connects to replicators, as a member of the cluster.
    pub fn client_of_replicators(&self) -> Option<&TlsClient> {
        self.to_replicators.as_ref()
    }

    /// Creates, renews and restores certificates; returns whether it wrote any. After a failure, it reads all Secrets again.
    pub async fn update(
        &mut self,
        now: &CertificateReconcileContext<'_>,
    ) -> Result<bool, ReconcileStepError> {
        let is_recent = |(inputs, at): &(CertificateReconcileInputs, Instant)| {
            *inputs == now.inputs && at.elapsed() < CHECK_EVERY
        };
        if self.checked.as_ref().is_some_and(is_recent) {
            return Ok(false);
        }
        let updated = self.try_update(now).await;
        let is_settled = matches!(updated, Ok(false)) && self.certificates.is_some();
        self.checked = is_settled.then(|| (now.inputs.clone(), Instant::now()));
        if updated.is_err() {
            self.read_at = None;
        }
        updated
    }

    /// Reads existing certificates, but writes nothing: without them, the operator could not connect to the nodes.
    pub async fn load(&mut self, now: &CertificateReconcileContext<'_>) -> Result<(), ReconcileStepError> {
        let [peers, serving] = secrets_of(now.cluster);
        if self.certificates.is_some() || !self.read_all(now.cluster).await? {
            return Ok(());
        }
        let peers = self.stored(&peers, &now.inputs.peer_cas);
        if peers.certificate.is_some() {
            let serving = self.stored(&serving, &now.inputs.cas);
            self.use_certificates(now.cluster, &peers, &serving);
        }
        Ok(())
    }

    /// Reads the Secrets now and then; returns false if one of them belongs to an earlier RaftCluster of that name.
    async fn read_all(&mut self, cluster: &RaftCluster) -> Result<bool, ReconcileStepError> {
        if self.read_at.is_some_and(|at| at.elapsed() < READ_EVERY) {
            return Ok(true);
        }
        for secret in secrets_of(cluster).as_flattened() {
            if !self.read(&cluster.name_any(), secret).await? {
                // The Secret belongs to an earlier RaftCluster, and Kubernetes is about to delete it.
                return Ok(false);
            }
        }
        self.read_at = Some(Instant::now());
        Ok(true)
    }

    async fn try_update(
        &mut self,
        now: &CertificateReconcileContext<'_>,
    ) -> Result<bool, ReconcileStepError> {
        if !self.read_all(now.cluster).await? {
            return Ok(false);
        }
        let [peers, serving] = secrets_of(now.cluster);
        let set = self.stored(&peers, &now.inputs.peer_cas);
        let next_peers = now.advance_peers(&set).map_err(|error| now.failed(&error))?;
        let mut changed = self.store(now.cluster, &peers, &set, &next_peers).await?;
        let name = now.cluster.name_any();
        self.events.extend(certificate_events::for_changes(
            CertificateVerifyingParty::Peers,
            &name,
            &set,
            &next_peers,
        ));
        let set = self.stored(&serving, &now.inputs.cas);
        let next = now.advance_serving(&set, &next_peers);
        let next = next.map_err(|error| now.failed(&error))?;
        changed |= self.store(now.cluster, &serving, &set, &next).await?;
        self.events.extend(certificate_events::for_changes(
            CertificateVerifyingParty::Clients,
            &name,
            &set,
            &next,
        ));
        if now.inputs.has_predecessor && set == CaAndNodeCertificates::default() {
            self.events.push(certificate_events::ca_changed_warning(&name));
        }
        self.use_certificates(now.cluster, &next_peers, &next);
        Ok(changed)
    }

    fn use_certificates(
        &mut self,
        cluster: &RaftCluster,
        peers: &CaAndNodeCertificates,
        serving: &CaAndNodeCertificates,
    ) {
        self.to_nodes = client(cluster, peers, &peers.trusted);
        self.to_replicators = client(cluster, peers, &serving.trusted);
        self.certificates = Some(ClusterCertificates::new(peers, serving));
    }

    fn stored(&self, [ca, certificate]: &[String; 2], trusted: &[String]) -> CaAndNodeCertificates {
        let part = |secret: &String, part| parse(&self.stored.get(secret)?.data, part);
        CaAndNodeCertificates {
            current: part(ca, CURRENT),
            next: part(ca, NEXT),
            trusted: trusted.to_vec(),
            certificate: part(certificate, CERTIFICATE),
        }
    }

    /// Writes the changed objects; returns whether there were any. A CA is stored before anything that it has signed.
    async fn store(
        &mut self,
        cluster: &RaftCluster,
        [ca, certificate]: &[String; 2],
        set: &CaAndNodeCertificates,
        next: &CaAndNodeCertificates,
    ) -> Result<bool, ReconcileStepError> {
        let mut changed = false;
        let is_orphan = |name| self.stored.get(name).is_some_and(|stored| !stored.owned);
        let [lost_ca, lost_certificate] = [ca, certificate].map(is_orphan);
        if lost_ca || (&set.current, &set.next) != (&next.current, &next.next) {
            let current = next
                .current
                .iter()
                .flat_map(|current| secret_entries(current, CURRENT));
            let following = next.next.iter().flat_map(|next| secret_entries(next, NEXT));
            let data = current.chain(following).collect();
            self.write(cluster, ca, "Opaque", data).await?;
            changed = true;
        }
        if lost_certificate || set.certificate != next.certificate {
            let data = next
                .certificate
                .iter()
                .flat_map(|own| secret_entries(own, CERTIFICATE));
            self.write(cluster, certificate, "kubernetes.io/tls", data.collect())
                .await?;
            changed = true;
        }
        Ok(changed)
    }

    fn secrets(&self) -> Api<Secret> {
        Api::namespaced(self.client.clone(), &self.namespace)
    }

    /// Reads a Secret, and returns whether its name is free or it belongs to this RaftCluster. A Secret of another owner is an error.
    async fn read(&mut self, cluster: &str, name: &str) -> Result<bool, ReconcileStepError> {
        let found = call(self.secrets().get_opt(name)).await;
        let Some(secret) = found.map_err(|source| failed("read", name, source))? else {
            self.stored.remove(name);
            return Ok(true);
        };
        let object = json!({"metadata": secret.metadata});
        if !ownership::is_ours(&object, &self.owner) {
            if ownership::is_of_predecessor::<RaftCluster>(&object, cluster, &self.owner) {
                return Ok(false);
            }
            let object = format!("Secret {name}");
            return Err(ReconcileStepError::Foreign {
                object,
                kind: "RaftCluster".into(),
            });
        }
        let owned = is_owned(&secret);
        let data = secret.data.unwrap_or_default().into_iter();
        let texts = data.filter_map(|(key, value)| Some((key, String::from_utf8(value.0).ok()?)));
        let stored = CachedSecret {
            owned,
            uid: secret.metadata.uid,
            version: secret.metadata.resource_version,
            data: texts.collect(),
        };
        self.stored.insert(name.to_owned(), stored);
        Ok(true)
    }

    /// Creates the Secret, or changes it if it is still as it was read.
    async fn write(
        &mut self,
        cluster: &RaftCluster,
        name: &str,
        kind: &str,
        data: BTreeMap<String, String>,
    ) -> Result<(), ReconcileStepError> {
        let written = if let Some(last) = self.stored.get(name) {
            let change = secret_patch(last, &data, &metadata(cluster, KubeAppComponent::Node, name));
            call(self.secrets().patch(name, &merge(), &Patch::Merge(&change))).await
        } else {
            let body = json!({
                "metadata": metadata(cluster, KubeAppComponent::Node, name),
                "type": kind,
                "stringData": data,
            });
            let secret: Secret =
                serde_json::from_value(body).map_err(|error| ReconcileStepError::Certificate {
                    cluster: cluster.name_any(),
                    message: error.to_string(),
                })?;
            let parameters = PostParams {
                field_manager: Some(MANAGER.into()),
                ..PostParams::default()
            };
            call(self.secrets().create(&parameters, &secret)).await
        };
        let written = written.map_err(|source| failed("write", name, source))?;
        let stored = CachedSecret {
            owned: is_owned(&written),
            uid: written.metadata.uid,
            version: written.metadata.resource_version,
            data,
        };
        self.stored.insert(name.to_owned(), stored);
        Ok(())
    }
}

/// The Secrets with CA and certificate, for peers and for clients.
fn secrets_of(cluster: &RaftCluster) -> [[String; 2]; 2] {
    let name = cluster.name_any();
    [
        [names::peer_ca(&name), names::peer_certificate(&name)],
        [names::serving_ca(&name), names::serving_certificate(&name)],
    ]
}

/// Prefixes of keys in Secrets.
const CURRENT: &str = "ca";
const NEXT: &str = "next";
const CERTIFICATE: &str = "tls";

fn is_owned(secret: &Secret) -> bool {
    secret
        .owner_references()
        .iter()
        .any(|owner| owner.controller == Some(true))
}

/// The patch that gives a Secret this data. If the Secret has no owner, the patch also gives it the owner in `metadata`.
fn secret_patch(last: &CachedSecret, data: &BTreeMap<String, String>, metadata: &Value) -> Value {
    let removed = last.data.keys().filter(|key| !data.contains_key(*key));
    let removed: BTreeMap<&String, Value> = removed.map(|key| (key, Value::Null)).collect();
    let mut change = json!({
        "metadata": {"uid": last.uid, "resourceVersion": last.version},
        "data": removed,
        "stringData": data,
    });
    if !last.owned {
        change["metadata"]["ownerReferences"] = metadata["ownerReferences"].clone();
    }
    change
}

fn secret_entries(certified: &CertificateWithKey, part: &str) -> [(String, String); 2] {
    [
        (format!("{part}.crt"), certified.certificate().to_owned()),
        (format!("{part}.key"), certified.key().to_owned()),
    ]
}

/// Reads a certificate and its key from the data of a Secret. Returns `None` if either is missing or corrupt, so that both are replaced as
/// if they were lost.
fn parse(data: &BTreeMap<String, String>, part: &str) -> Option<CertificateWithKey> {
    let text = |key: &str| data.get(&format!("{part}.{key}")).cloned();
    let pair = PemCertAndKey {
        certificate: text("crt")?,
        key: text("key")?,
    };
    CertificateWithKey::new(pair).ok()
}

/// A TLS client that presents the nodes' own certificate. The operator reaches pods by their IP addresses, so it expects a server name that
/// the certificate of every pod covers.
fn client(cluster: &RaftCluster, peers: &CaAndNodeCertificates, trusted: &[String]) -> Option<TlsClient> {
    let cas = trusted.iter().filter_map(|ca| der(ca).ok());
    let cas: Vec<_> = cas.collect();
    let own = peers.certificate.as_ref()?.certified_key().ok()?;
    let client = TlsClient::new(&cas, Some(Arc::new(own))).ok()?;
    client.with_server_name(&names::host(cluster, "operator")).ok()
}

fn failed(verb: &str, name: &str, source: KubeApiError) -> ReconcileStepError {
    let permission = match source.code() {
        Some(403) => " (the operator's chart grants this RBAC permission with tls.enabled: true)",
        _ => "",
    };
    ReconcileStepError::Call {
        action: format!("cannot {verb} Secret {name}{permission}"),
        source,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ca::certificate::tests::{NOW, ca};
    use crate::resources::tests::cluster;

    #[test]
    fn a_certificate_is_read_as_it_was_written() {
        let written = ca(NOW);
        let mut data: BTreeMap<String, String> = secret_entries(&written, NEXT).into();
        assert_eq!(parse(&data, NEXT), Some(written));
        assert_eq!(parse(&data, CURRENT), None);
        data.insert("next.key".into(), "corrupt".into());
        assert_eq!(parse(&data, NEXT), None);
    }

    #[test]
    fn a_change_restores_a_missing_owner() {
        let data = BTreeMap::from([("ca.crt".to_owned(), "new".to_owned())]);
        let metadata = metadata(&cluster("replicas: 3"), KubeAppComponent::Node, "demo-peer-ca");
        for owned in [true, false] {
            let last = CachedSecret {
                owned,
                data: BTreeMap::from([("next.crt".to_owned(), "old".to_owned())]),
                ..CachedSecret::default()
            };
            let change = secret_patch(&last, &data, &metadata);
            assert_eq!(change["data"], json!({"next.crt": null}));
            assert_eq!(change["stringData"], json!({"ca.crt": "new"}));
            let owner = change.pointer("/metadata/ownerReferences/0/name");
            assert_eq!(owner, (!owned).then_some(&json!("demo")), "owned: {owned}");
        }
    }

    #[test]
    fn nodes_need_not_confirm_a_rotation_only_if_they_are_known_to_use_no_tls() {
        let cluster = cluster("replicas: 3");
        for (mode, expected) in [
            (Some(TlsMode::Off), true),
            (Some(TlsMode::Allow), false),
            (None, false),
        ] {
            let circumstances = CertificateReconcileContext {
                cluster: &cluster,
                now: NOW,
                inputs: CertificateReconcileInputs {
                    generation: None,
                    renew_before: None,
                    revoke_before: None,
                    has_predecessor: false,
                    peer_cas: Vec::new(),
                    cas: Vec::new(),
                    members: vec![MemberTlsState {
                        votes: true,
                        runs: true,
                        ..MemberTlsState::default()
                    }],
                    mode,
                },
            };
            assert_eq!(circumstances.nodes_confirm(|_| true, NOW), expected, "{mode:?}");
        }
    }

    /// With a certificate of the user, nodes report its expiry, so they never confirm their new certificate for peers.
    #[test]
    fn a_revocation_withdraws_the_ca_of_peers_without_a_confirmation() {
        let cluster = cluster("replicas: 3");
        let settled = |mut set: CaAndNodeCertificates, now, revoke_before| {
            for _ in 0..6 {
                let tls = NodeTlsReport {
                    trusts: set.trusted.iter().filter_map(|it| fingerprint(it)).collect(),
                    expires: Some(NOW + DAY),
                    ..NodeTlsReport::default()
                };
                let inputs = CertificateReconcileInputs {
                    generation: None,
                    renew_before: revoke_before,
                    revoke_before,
                    has_predecessor: false,
                    peer_cas: Vec::new(),
                    cas: Vec::new(),
                    members: vec![MemberTlsState {
                        votes: true,
                        runs: true,
                        tls: Some(tls),
                    }],
                    mode: None,
                };
                let cluster = &cluster;
                set = CertificateReconcileContext { cluster, now, inputs }
                    .advance_peers(&set)
                    .unwrap();
            }
            set
        };
        let first = settled(CaAndNodeCertificates::default(), NOW, None);
        let at = NOW + 10;
        let renewed = settled(first.clone(), at, Some(at));
        assert_eq!(renewed.trusted.len(), 2);
        let revoked = settled(renewed, at + REVOKED_WITHIN, Some(at));
        assert!(revoked.trusted.len() == 1 && revoked.trusted != first.trusted);
    }

    #[test]
    fn a_revocation_withdraws_the_ca_for_clients_at_once_and_a_renewal_does_not() {
        let cluster = cluster("replicas: 3");
        let settled = |mut set: CaAndNodeCertificates, now, renew_before, revoke_before| {
            let inputs = CertificateReconcileInputs {
                generation: None,
                renew_before,
                revoke_before,
                has_predecessor: false,
                peer_cas: Vec::new(),
                cas: Vec::new(),
                members: Vec::new(),
                mode: None,
            };
            let circumstances = CertificateReconcileContext {
                cluster: &cluster,
                now,
                inputs,
            };
            for _ in 0..6 {
                set = circumstances
                    .advance_serving(&set, &CaAndNodeCertificates::default())
                    .unwrap();
            }
            set
        };
        let first = settled(CaAndNodeCertificates::default(), NOW, None, None);
        let renewed = settled(first.clone(), NOW + 10, Some(NOW + 10), None);
        assert_ne!(renewed.certificate, first.certificate);
        assert_eq!((&renewed.current, renewed.trusted.len()), (&first.current, 2));
        let at = NOW + 20;
        let revoked = settled(renewed.clone(), at, Some(at), Some(at));
        assert_eq!(revoked.trusted.len(), 1);
        assert!(
            !renewed.trusted.contains(&revoked.trusted[0]),
            "the next CA has leaked, too"
        );
        assert!(
            revoked
                .certificate
                .as_ref()
                .unwrap()
                .is_signed_by(&revoked.trusted[0], at)
        );
        let later = settled(revoked.clone(), at + 10, Some(at + 10), Some(at));
        assert_eq!(
            later.current, revoked.current,
            "the next renewal gives notice again"
        );
    }
}
