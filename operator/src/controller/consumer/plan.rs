//! Decides which objects a RaftConsumer needs: a pure function of its spec and of what was observed.

use super::copy;
use super::observe::{ObservedRaftConsumer, ReferencedCluster};
use crate::controller::plan::step::ReconcileStep;
use crate::crd::RaftConsumer;
use crate::crd::tls::ClientTlsSpec;
use crate::resources::consumer::{self, WorkerTransport};
use crate::resources::meta::digest;
use crate::resources::{DesiredKubeObject, home, tls};

/// The label of the step that writes an object.
pub(super) const APPLY: &str = "apply";

/// The objects to apply and the steps to take for a RaftConsumer.
#[derive(Debug, Clone, Default)]
pub(super) struct ConsumerReconcilePlan {
    /// The objects, each after those that it needs. There are none while it is unknown how workers connect.
    pub(super) objects: Vec<DesiredKubeObject>,
    /// Steps that make kubelets fetch another CA at once.
    pub(super) housekeeping: Vec<ReconcileStep>,
    /// The revision of pods with the present spec, if there are objects.
    pub(super) revision: Option<String>,
}

/// Plans the objects and steps of a RaftConsumer. `image` is the operator's default image of nodes.
pub(super) fn plan(
    consumer: &RaftConsumer,
    observed: &ObservedRaftConsumer,
    image: &str,
) -> ConsumerReconcilePlan {
    let stored = observed
        .config_map
        .as_ref()
        .and_then(WorkerTransport::of_config_map);
    let connection = connection(&observed.cluster, stored.clone());
    let Some(connection) = connection.filter(|_| !observed.has_leftover(consumer)) else {
        return ConsumerReconcilePlan::default();
    };
    let (mut deployment, revision) = consumer::deployment(consumer, &connection, image);
    if observed.cluster.hibernates() {
        home::stop(&mut deployment);
    }
    let objects = [consumer::config_map(consumer, &connection), deployment];
    ConsumerReconcilePlan {
        objects: objects
            .map(|object| copy::protect(object, consumer, observed))
            .into(),
        // This uses the stored CA and not the wanted one, because a kubelet can only fetch what is stored.
        housekeeping: match stored {
            Some(WorkerTransport::Tls(cas)) => refresh(observed, &digest(&cas.into())),
            Some(WorkerTransport::Plaintext) | None => Vec::new(),
        },
        revision: Some(revision),
    }
}

/// Workers use TLS whenever the cluster offers it, so that they have their identity. While the cluster is gone or has no CA yet, as
/// during a restore, they keep the `stored` connection, and can still be paused.
fn connection(cluster: &ReferencedCluster, stored: Option<WorkerTransport>) -> Option<WorkerTransport> {
    let ReferencedCluster::Found(cluster, cas) = cluster else {
        return stored;
    };
    let is_off = cluster
        .spec
        .tls
        .as_ref()
        .is_some_and(|tls| tls.clients == ClientTlsSpec::Off);
    let status = cluster.status.as_ref();
    let runs_without_certificates = !tls::is_wanted(cluster)
        && status.is_some_and(|status| status.cluster_id.is_some() && status.tls.is_none());
    if is_off || runs_without_certificates {
        return Some(WorkerTransport::Plaintext);
    }
    cas.clone().map(WorkerTransport::Tls).or(stored)
}

fn refresh(observed: &ObservedRaftConsumer, files: &str) -> Vec<ReconcileStep> {
    let pods = observed.workers.iter().map(|worker| &worker.pod);
    pods.filter(|pod| !pod.deleting)
        .filter_map(|pod| {
            Some(ReconcileStep::RefreshFiles {
                annotation: pod.files.next(files)?,
                pod: pod.name.clone(),
                uid: pod.uid.clone(),
            })
        })
        .collect()
}
