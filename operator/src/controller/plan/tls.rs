//! Decides which clusters have certificates, and chooses the next TLS mode between their nodes.

use raftlog_health::RaftStatusView;
use raftlog_tls::TlsMode;

use super::{DesiredRaftCluster, restore};
use crate::ca::mode;
use crate::controller::view::ObservedRaftCluster;
use crate::controller::view::tls::{members, needs_certificates, target_mode};
use crate::resources::bootstrap::RestoreContainerStage;
use crate::resources::feature_levels::{MemberContainerKind, has_released_defaults};
use crate::resources::pod::{self, PinnedPodSettings, revision};
use crate::resources::pod_defaults::ReplicatorDefaults;
use crate::resources::tls::has_certificates;
use crate::resources::{DesiredKubeObject, tls};

/// The settings that the cluster's template has to keep. A template never loses its certificates, because a pod without them could not join
/// the others. It gets them only once they exist, because a node does not start without its access file.
pub(super) fn pinned_settings(
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
) -> PinnedPodSettings {
    let kept = current_settings(desired, observed);
    let may_change = observed.stateful_set.is_none() || is_ready(desired, observed);
    PinnedPodSettings {
        certificates: kept.certificates || (may_change && has_tls(desired, observed)),
        ..kept
    }
}

/// The fields of [`PinnedPodSettings`] that the pods of a released operator may lack.
#[derive(Clone, Copy)]
struct VersionDependentPodSettings {
    http_api: bool,
    ends_retain_all: bool,
    replicator: ReplicatorDefaults,
}

/// The settings that pods with the wanted images may keep until they restart anyway, and the settings that they get then.
///
/// Images of 0.5.0 get the template of its operator, so that neither an upgrade nor a rollback of the operator restarts them. Later images
/// never keep that template, because they would print every event.
fn version_dependent_settings(
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
) -> (Vec<VersionDependentPodSettings>, VersionDependentPodSettings) {
    let retention = &desired.cluster.spec.replicator.retention;
    let current = VersionDependentPodSettings {
        http_api: true,
        ends_retain_all: retention.has_cap(),
        replicator: ReplicatorDefaults::Current,
    };
    let recorded = observed.fields.as_ref().and_then(|fields| fields.retains_all);
    // The operator of 0.5.0 goes on ending --retain-all after the cap was removed from the spec.
    let released = VersionDependentPodSettings {
        ends_retain_all: retention.has_cap() || recorded == Some(false),
        replicator: ReplicatorDefaults::Released,
        ..current
    };
    // It keeps the pods of earlier operators, unless they have to forget --retain-all.
    let earlier = [false, true].map(|http_api| VersionDependentPodSettings {
        http_api,
        ends_retain_all: recorded == Some(false),
        ..released
    });
    let all = [&earlier[..], &[released, current]].concat();
    let image = desired.images(observed).node;
    let level = observed.feature_levels().of(MemberContainerKind::Node, &image);
    match level.map(has_released_defaults) {
        // They would ignore the file with the rules of expiry.
        Some(true) if !desired.cluster.spec.expire.is_empty() => (earlier.to_vec(), released),
        Some(true) => (all, released),
        Some(false) => (Vec::new(), current),
        None => (all, current),
    }
}

/// The properties of the template in use, or else of the last that worked, or else those of a new cluster.
fn current_settings(desired: &DesiredRaftCluster<'_>, observed: &ObservedRaftCluster) -> PinnedPodSettings {
    let in_use = observed.stateful_set.as_ref().map(|set| set.has_certificates);
    let recorded = || observed.record.good_template.as_ref().map(has_certificates);
    let with = |VersionDependentPodSettings {
                    http_api,
                    ends_retain_all,
                    replicator,
                }| {
        let mut kept = PinnedPodSettings {
            defaults: observed.pod_defaults(),
            certificates: in_use
                .or_else(recorded)
                .unwrap_or(desired.certificates_by_default),
            restore: RestoreContainerStage::Finished,
            http_api,
            ends_retain_all,
            replicator,
        };
        kept.restore = restore::stage(desired, observed, kept);
        kept
    };
    let (may_stay, after_restart) = version_dependent_settings(desired, observed);
    may_stay
        .into_iter()
        .map(with)
        .find(|kept| desired.is_in_use(observed, *kept))
        .unwrap_or_else(|| with(after_restart))
}

fn is_ready(desired: &DesiredRaftCluster<'_>, observed: &ObservedRaftCluster) -> bool {
    observed.certificates.is_some() || !needs_certificates(desired.cluster)
}

/// Whether the operator maintains certificates for the cluster. A running cluster gets them when its spec asks for them, or when its pods
/// restart anyway.
pub fn has_tls(desired: &DesiredRaftCluster<'_>, observed: &ObservedRaftCluster) -> bool {
    let kept = current_settings(desired, observed);
    let asks = || tls::is_wanted(desired.cluster);
    let restarts = || {
        let images = desired.images(observed);
        let without = pod::template_with(desired.cluster, &images, kept);
        let set = observed.stateful_set.as_ref();
        set.is_some_and(|set| set.revision.as_deref() != revision(&without))
    };
    kept.certificates || asks() || has_mode(observed) || (desired.certificates_by_default && restarts())
}

fn has_mode(observed: &ObservedRaftCluster) -> bool {
    observed.record.peer_tls.is_some_and(|mode| mode > TlsMode::Allow)
}

/// Whether the operator reads and writes the cluster's Secrets. Without the flag for certificates, it may lack the RBAC permission, and a
/// cluster without TLS does not need them.
pub fn uses_secrets(desired: &DesiredRaftCluster<'_>, observed: &ObservedRaftCluster) -> bool {
    let cluster = desired.cluster;
    let mode = || {
        observed
            .record
            .peer_tls
            .or_else(|| first_mode(observed, target_mode(cluster)))
    };
    has_tls(desired, observed)
        && (desired.certificates_by_default || needs_certificates(cluster) || mode() != Some(TlsMode::Off))
}

/// When the first certificate expires that pods have last reported, if the spec provides one.
pub(super) fn reported_expiry(
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
) -> Option<i64> {
    let tls = desired.cluster.spec.tls.as_ref()?;
    let reported = observed.pods.values().filter_map(|pod| pod.tls.as_ref()?.expires);
    let last = reported.min().or(observed.record.certificate_expires);
    last.filter(|_| !tls.secret_name.is_empty())
}

/// The next mode; `None` while the mode in force is unknown.
pub(super) fn next_mode(
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
    raft: &RaftStatusView<'_>,
) -> Option<TlsMode> {
    if !has_tls(desired, observed) || !is_ready(desired, observed) {
        return observed.record.peer_tls;
    }
    let target = target_mode(desired.cluster);
    let members = members(desired.cluster, observed, raft);
    let Some(current) = observed.record.peer_tls else {
        return first_mode(observed, target);
    };
    let good = observed.record.good_template.as_ref();
    Some(mode::next(
        current,
        target,
        &members,
        good.is_none_or(has_certificates),
    ))
}

/// The mode of a new cluster is the mode of its spec, and that of a cluster without certificates is off. If the record was lost, it is the
/// lowest that a node reports: all nodes understand that.
fn first_mode(observed: &ObservedRaftCluster, target: TlsMode) -> Option<TlsMode> {
    match &observed.stateful_set {
        Some(set) if !set.has_certificates => return Some(TlsMode::Off),
        None if !observed.is_formed() => return Some(target),
        _ if observed.pods.is_empty() => return Some(target),
        _ => {}
    }
    let responding = observed.pods.values().filter(|pod| pod.node.is_some());
    let modes = responding.map(|pod| pod.tls.as_ref().map_or(TlsMode::Off, |tls| tls.peers));
    modes.min()
}

/// The ConfigMaps with CAs and access rules. `mode` is the recorded mode.
pub(super) fn objects(
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
    mode: Option<TlsMode>,
) -> Vec<DesiredKubeObject> {
    let cluster = desired.cluster;
    let certificates = observed.certificates.iter();
    let mut objects: Vec<DesiredKubeObject> = certificates
        .flat_map(|certificates| {
            [
                tls::peer_trust(cluster, &certificates.peer_cas),
                tls::ca(cluster, &certificates.cas),
            ]
        })
        .collect();
    let mode = mode.filter(|_| has_tls(desired, observed));
    objects.extend(mode.map(|mode| tls::access(cluster, mode)));
    objects
}

/// Why no pod may be created yet: without its files, a node would begin without TLS.
pub(super) fn pod_creation_blocker(
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
) -> Option<String> {
    let is_new = observed.stateful_set.is_none();
    let lacks = observed.certificates.is_none() && needs_certificates(desired.cluster);
    (is_new && lacks && has_tls(desired, observed))
        .then(|| "waits until the cluster's certificates exist".into())
}
