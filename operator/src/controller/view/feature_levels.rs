//! Learns feature levels from the statuses of nodes.

use raftlog_health::member;
use raftlog_proto::v1::NodeStatus;

use super::ObservedRaftCluster;
use super::raft::hex;
use crate::crd::status::ClusterImages;
use crate::resources::feature_levels::{KnownFeatureLevels, MemberContainerKind};
use crate::resources::pod;

impl ObservedRaftCluster {
    /// The recorded levels, with what nodes report now.
    pub fn feature_levels(&self) -> KnownFeatureLevels {
        let mut levels = self.record.feature_levels.clone();
        self.learn_cluster_level(&mut levels);
        for container in MemberContainerKind::ALL {
            self.learn_image_levels(container, &mut levels);
        }
        levels
    }

    /// Revision and images of the StatefulSet's template, and then of the last template that worked. The images are not read from the pods:
    /// an admission webhook may have renamed them.
    pub fn templates(&self) -> Vec<(&str, ClusterImages)> {
        let set = self.stateful_set.as_ref();
        let in_use = set.and_then(|set| Some((set.revision.as_deref()?, set.images.clone())));
        let good = self.record.good_template.as_ref();
        let good = good.and_then(|good| Some((pod::revision(good)?, pod::images_of(good))));
        in_use.into_iter().chain(good).collect()
    }

    fn learn_cluster_level(&self, levels: &mut KnownFeatureLevels) {
        let nodes = self.statuses();
        let formed = nodes.filter(|status| status.cluster_id != 0 && status.feature_level > 0);
        let mut ids = formed.clone().map(|status| hex(status.cluster_id));
        if ids.clone().all(|id| id != levels.cluster_id)
            && let Some(id) = ids.next()
        {
            levels.cluster_id = id;
            levels.level = 0;
        }
        // A node that has restarted may not know yet what is committed.
        let own = formed.filter(|status| hex(status.cluster_id) == levels.cluster_id);
        let level = own
            .map(|status| status.feature_level)
            .fold(levels.level, u32::max);
        levels.level = level;
    }

    fn learn_image_levels(&self, container: MemberContainerKind, levels: &mut KnownFeatureLevels) {
        let templates = self.templates();
        for (_, images) in &templates {
            let image = container.image(images);
            let has_image = |revision: Option<&str>| {
                let mut all = templates.iter();
                all.any(|(known, images)| Some(*known) == revision && container.image(images) == image)
            };
            let pods = self
                .pods
                .values()
                .filter(|pod| has_image(pod.revision.as_deref()));
            let statuses = pods.filter_map(|pod| pod.node.as_ref());
            // After a tag has moved, pods with the same image name may run different versions. The highest level counts.
            let reported = statuses.filter_map(|status| highest(container, status));
            if let Some(level) = reported.max() {
                levels.record(container, image, level);
            }
        }
    }
}

/// The highest level that a container supports, if its node reports it.
fn highest(container: MemberContainerKind, status: &NodeStatus) -> Option<u32> {
    match container {
        MemberContainerKind::Node => Some(status.feature_level_max).filter(|level| *level > 0),
        MemberContainerKind::Replicator => member::replicator_feature_level(status),
    }
}
