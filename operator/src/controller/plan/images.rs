//! Keeps images that are too old for the cluster's feature level out of its pods. A level never goes down, and such a pod would not start.

use super::{DesiredRaftCluster, ReconcilePlanProblem};
use crate::controller::view::ObservedRaftCluster;
use crate::crd::status::ClusterImages;
use crate::resources::feature_levels::{KnownFeatureLevels, MemberContainerKind};

/// Reason: the spec asks for an image that does not support the cluster's feature level.
pub const IMAGE_TOO_OLD: &str = "ImageTooOld";

/// The images for the pods of members: the requested, except those that are known to be too old. An image that has never run has to be tried.
pub(super) fn for_members(requested: &ClusterImages, observed: &ObservedRaftCluster) -> ClusterImages {
    replace_if(requested, observed, |supports| supports == Some(false))
}

/// The images for archiver, web UI and test client, which get a new image only after a member has shown that it supports the level. An old
/// archiver would start, and leave out the fields that it does not know.
pub(super) fn for_clients(of_members: &ClusterImages, observed: &ObservedRaftCluster) -> ClusterImages {
    replace_if(of_members, observed, |supports| supports != Some(true))
}

fn replace_if(
    images: &ClusterImages,
    observed: &ObservedRaftCluster,
    is_unfit: fn(Option<bool>) -> bool,
) -> ClusterImages {
    let levels = observed.feature_levels();
    let templates = observed.templates();
    let choose = |container: MemberContainerKind| {
        let image = container.image(images);
        let substitute = levels.supporting(container, templates.iter().map(|(_, images)| images));
        let substitute = substitute.filter(|_| is_unfit(levels.supports(container, image)));
        substitute.unwrap_or(image).to_owned()
    };
    ClusterImages {
        node: choose(MemberContainerKind::Node),
        replicator: choose(MemberContainerKind::Replicator),
    }
}

/// Reports a requested image that is not used.
pub(super) fn too_old(
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
    levels: &KnownFeatureLevels,
) -> Option<ReconcilePlanProblem> {
    let requested = desired.requested_images(observed);
    let used = desired.images(observed);
    let mut all = MemberContainerKind::ALL.into_iter();
    let container = all.find(|container| container.image(&requested) != container.image(&used))?;
    let image = container.image(&requested);
    let level = levels.level;
    Some(ReconcilePlanProblem {
        reason: IMAGE_TOO_OLD,
        message: format!(
            "the cluster is at feature level {level}, which cannot be lowered, and {image} did not support it when it last ran, so pods \
             keep {}: set spec.image.{} to an image that supports level {level}, under another tag or by its digest",
            container.image(&used),
            container.name()
        ),
    })
}
