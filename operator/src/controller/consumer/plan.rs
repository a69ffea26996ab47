//! Decides which objects a RaftConsumer needs: a pure function of its spec and of what was observed.

use super::copy;
use super::observe::{Cluster, Observed};
use crate::controller::plan::step::Step;
use crate::crd::RaftConsumer;
use crate::crd::tls::ClientTls;
use crate::resources::consumer::{self, Connection};
use crate::resources::meta::digest;
use crate::resources::{Resource, tls};

/// The label of the step that writes an object.
pub(super) const APPLY: &str = "apply";

/// The objects to apply and the steps to take for a RaftConsumer.
#[derive(Debug, Clone, Default)]
pub(super) struct Plan {
    /// The objects, each after those that it needs. There are none while it is unknown how workers connect.
    pub(super) objects: Vec<Resource>,
    /// Steps that make kubelets fetch another CA at once.
    pub(super) chores: Vec<Step>,
    /// The revision of pods with the present spec, if there are objects.
    pub(super) revision: Option<String>,
}

/// Plans the objects and steps of a RaftConsumer. `image` is the operator's default image of nodes.
pub(super) fn plan(consumer: &RaftConsumer, observed: &Observed, image: &str) -> Plan {
    let stored = observed.config_map.as_ref().and_then(Connection::of_config_map);
    let connection = connection(&observed.cluster, stored.clone());
    let Some(connection) = connection.filter(|_| !observed.has_leftover(consumer)) else {
        return Plan::default();
    };
    let (deployment, revision) = consumer::deployment(consumer, &connection, image);
    let objects = [consumer::config_map(consumer, &connection), deployment];
    Plan {
        objects: objects
            .map(|object| copy::protect(object, consumer, observed))
            .into(),
        // This uses the stored CA and not the wanted one, because a kubelet can only fetch what is stored.
        chores: match stored {
            Some(Connection::Tls(cas)) => refresh(observed, &digest(&cas.into())),
            Some(Connection::Plaintext) | None => Vec::new(),
        },
        revision: Some(revision),
    }
}

/// Workers use TLS whenever the cluster offers it, so that they have their identity. While the cluster is gone or has no CA yet, as
/// during a restore, they keep the `stored` connection, and can still be paused.
fn connection(cluster: &Cluster, stored: Option<Connection>) -> Option<Connection> {
    let Cluster::Found(cluster, cas) = cluster else {
        return stored;
    };
    let is_off = cluster
        .spec
        .tls
        .as_ref()
        .is_some_and(|tls| tls.clients == ClientTls::Off);
    let status = cluster.status.as_ref();
    let runs_without_certificates = !tls::is_wanted(cluster)
        && status.is_some_and(|status| status.cluster_id.is_some() && status.tls.is_none());
    if is_off || runs_without_certificates {
        return Some(Connection::Plaintext);
    }
    cas.clone().map(Connection::Tls).or(stored)
}

fn refresh(observed: &Observed, files: &str) -> Vec<Step> {
    let pods = observed.workers.iter().map(|worker| &worker.pod);
    pods.filter(|pod| !pod.deleting)
        .filter_map(|pod| {
            Some(Step::RefreshFiles {
                annotation: pod.files.next(files)?,
                pod: pod.name.clone(),
                uid: pod.uid.clone(),
            })
        })
        .collect()
}
