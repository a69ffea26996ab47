//! The feature level of a cluster, and the levels of the images that it has run. The name of an image says nothing about its version, so
//! the operator remembers what pods have reported.

use serde::{Deserialize, Serialize};

use crate::crd::status::ClusterImages;

/// The level that every version supports.
const FIRST: u32 = 1;
/// The highest level of 0.5.0.
const OF_LAST_RELEASE: u32 = 6;
/// Images of each container that are remembered. The first that was seen is forgotten first.
const IMAGES_MAX: usize = 16;

/// Whether a node with that highest level has the defaults of 0.5.0: it drops old operations, and its replicator prints all.
pub fn has_released_defaults(level_max: u32) -> bool {
    level_max <= OF_LAST_RELEASE
}

/// A container whose image has a feature level.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberContainerKind {
    /// The node.
    Node,
    /// The replicator.
    Replicator,
}

impl MemberContainerKind {
    /// Both.
    pub const ALL: [Self; 2] = [Self::Node, Self::Replicator];

    /// Its name, which is also its field in `spec.image`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Node => "node",
            Self::Replicator => "replicator",
        }
    }

    /// Its image.
    pub fn image(self, images: &ClusterImages) -> &str {
        match self {
            Self::Node => &images.node,
            Self::Replicator => &images.replicator,
        }
    }
}

/// The highest level that an image supports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(expecting = "struct ImageLevel")]
struct ImageFeatureLevel {
    image: String,
    level: u32,
}

/// The operator's knowledge of the feature levels of a cluster and of its images.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, expecting = "struct FeatureLevels")]
pub struct KnownFeatureLevels {
    /// The cluster that has the level, as 16 hex digits. A restore forms another cluster, whose level may be lower.
    pub cluster_id: String,
    /// The highest committed level that a node of that cluster has reported; 0 before any has.
    pub level: u32,
    nodes: Vec<ImageFeatureLevel>,
    replicators: Vec<ImageFeatureLevel>,
}

impl KnownFeatureLevels {
    /// Whether nothing is known.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    fn known(&self, container: MemberContainerKind) -> &[ImageFeatureLevel] {
        match container {
            MemberContainerKind::Node => &self.nodes,
            MemberContainerKind::Replicator => &self.replicators,
        }
    }

    /// The highest level that an image supports, if it has run in this cluster.
    pub fn of(&self, container: MemberContainerKind, image: &str) -> Option<u32> {
        let known = self.known(container).iter().find(|known| known.image == image);
        known.map(|known| known.level)
    }

    /// Remembers the highest level of an image. It replaces an earlier level, as a tag can move.
    pub fn record(&mut self, container: MemberContainerKind, image: &str, level: u32) {
        let all = match container {
            MemberContainerKind::Node => &mut self.nodes,
            MemberContainerKind::Replicator => &mut self.replicators,
        };
        if let Some(known) = all.iter_mut().find(|known| known.image == image) {
            known.level = level;
            return;
        }
        all.drain(..all.len().saturating_sub(IMAGES_MAX - 1));
        let image = image.to_owned();
        all.push(ImageFeatureLevel { image, level });
    }

    /// Whether an image supports the cluster's level; none if that is unknown.
    pub fn supports(&self, container: MemberContainerKind, image: &str) -> Option<bool> {
        if self.level <= FIRST {
            return Some(true);
        }
        self.of(container, image).map(|level| level >= self.level)
    }

    /// One of these images that is not known to support the cluster's level.
    pub fn unverified_image<'a>(&self, images: &'a ClusterImages) -> Option<&'a str> {
        let mut all = MemberContainerKind::ALL.into_iter();
        let container =
            all.find(|container| self.supports(*container, container.image(images)) != Some(true));
        container.map(|container| container.image(images))
    }

    /// An image that supports the cluster's level: the first such of `preferred`, or else the newest.
    pub fn supporting<'a>(
        &'a self,
        container: MemberContainerKind,
        preferred: impl IntoIterator<Item = &'a ClusterImages>,
    ) -> Option<&'a str> {
        let preferred = preferred.into_iter().map(|images| container.image(images));
        let newest_first = self.known(container).iter().rev();
        preferred
            .chain(newest_first.map(|known| known.image.as_str()))
            .find(|image| self.supports(container, image) == Some(true))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_remembered_images_is_limited() {
        let mut levels = KnownFeatureLevels::default();
        for number in 0..=IMAGES_MAX {
            levels.record(MemberContainerKind::Node, &format!("node:{number}"), 3);
        }
        assert_eq!(levels.nodes.len(), IMAGES_MAX);
        assert_eq!(levels.of(MemberContainerKind::Node, "node:0"), None);
        assert_eq!(levels.of(MemberContainerKind::Node, "node:1"), Some(3));
    }
}
