//! Makes kubelets fetch changed certificates and access rules at once.

use super::step::Step;
use crate::controller::view::Observed;

pub(super) fn refresh(observed: &Observed) -> impl Iterator<Item = Step> {
    let pods = observed.pods.values().filter(|pod| !pod.deleting);
    pods.filter_map(|pod| {
        Some(Step::RefreshFiles {
            annotation: pod.files.next(observed.files.as_ref()?)?,
            pod: pod.name.clone(),
            uid: pod.uid.clone(),
        })
    })
}
