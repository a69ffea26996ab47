//! Decides what clients may do if the spec does not say it. Every cluster is closed, except one that the operator has found open.
//!
//! The spec is [completed](complete) before anything else reads it, so all objects and conditions follow the same rules.

use raftlog_tls::TlsMode;

use super::ReconcilePlanProblem;
use crate::controller::view::ObservedRaftCluster;
use crate::crd::RaftCluster;
use crate::resources::access::{self, AccessDefault, CertificateSupply};
use crate::resources::home;

/// Reason: no client can authenticate, and the spec does not say what anonymous clients may do.
pub const NOBODY_ADMITTED: &str = "NobodyAdmitted";

/// Writes the defaults into the spec, and notes in `observed` what the spec no longer shows then.
pub fn complete(
    cluster: &mut RaftCluster,
    observed: &mut ObservedRaftCluster,
    certificates_by_default: bool,
) {
    let default = default_of(cluster, observed);
    let stored_mode = observed.stored_access.and_then(|stored| stored.peers);
    let mode = observed.record.peer_tls.or(stored_mode).unwrap_or(TlsMode::Off);
    let certificates = CertificateSupply::of(certificates_by_default, mode);
    let names_anonymous = access::names_anonymous(cluster);
    access::complete(cluster, default, certificates);
    observed.access_default = Some(default);
    observed.admits_nobody =
        default == AccessDefault::Closed && !names_anonymous && !access::has_client_tls(cluster);
}

/// A cluster is open only while its spec, its record and its pods' access file all leave it open. So whichever of them closes it first,
/// it never opens again by default. The status does not count, because it is copied with a manifest.
fn default_of(cluster: &RaftCluster, observed: &ObservedRaftCluster) -> AccessDefault {
    let record = &observed.record;
    let set = observed.stateful_set.as_ref();
    let has_run = set.is_some() || record.good_template.is_some();
    let was_open = match record.access_default {
        Some(recorded) => recorded == AccessDefault::Open,
        None => has_run,
    };
    let is_file_open = match observed.stored_access {
        Some(stored) => stored.is_open,
        // Pods that read an access file which is gone are open only if a record bears that out.
        None => record.good_template.is_some() || set.is_none_or(|set| !set.has_certificates),
    };
    let of_record = record.good_template.as_ref().and_then(home::of_template);
    let mut homes = set.and_then(|set| set.home.clone()).into_iter().chain(of_record);
    let is_copy = homes.any(|home| home != home::of(cluster));
    if access::leaves_anonymous_to_default(cluster) && was_open && is_file_open && !is_copy {
        AccessDefault::Open
    } else {
        AccessDefault::Closed
    }
}

/// Reports a cluster that no client could use.
pub(super) fn problem(observed: &ObservedRaftCluster) -> Option<ReconcilePlanProblem> {
    observed.admits_nobody.then(|| ReconcilePlanProblem {
        reason: NOBODY_ADMITTED,
        message: "no client can authenticate without TLS, and spec.access.anonymous is not set: use TLS for clients (spec.tls.clients: \
                  Allow, with the chart's tls.enabled: true), or, to admit everybody who reaches the cluster, write access: {anonymous: \
                  [submit, read, consume]}"
            .into(),
    })
}

/// Why a new cluster gets no pods. Without TLS between them, everybody could control them before the user has agreed to that.
pub(super) fn pod_creation_blocker(observed: &ObservedRaftCluster) -> Option<String> {
    let is_new = observed.stateful_set.is_none() && observed.record.good_template.is_none();
    (observed.admits_nobody && is_new).then(|| "waits until spec.access.anonymous is set: see Stalled".into())
}
