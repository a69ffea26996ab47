//! Makes kubelets fetch changed certificates, access rules and rules of expiry at once.

use super::step::ReconcileStep;
use crate::controller::view::ObservedRaftCluster;

pub(super) fn refresh(observed: &ObservedRaftCluster) -> impl Iterator<Item = ReconcileStep> {
    let pods = observed.pods.values().filter(|pod| !pod.deleting);
    pods.filter_map(|pod| {
        Some(ReconcileStep::RefreshFiles {
            annotation: pod.files.next(observed.files.as_ref()?)?,
            pod: pod.name.clone(),
            uid: pod.uid.clone(),
        })
    })
}
