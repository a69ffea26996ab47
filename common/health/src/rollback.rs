//! Whether an upgrade can be undone until the feature level is raised. The level of the cluster does not tell: after a restore to an
//! earlier time, the directory of a replicator keeps the formats of the level that it has had.

use std::fmt;

use raftlog_proto::v1::{Member, NodeStatus};

use crate::{member, words};

/// Whether a version that supports only the cluster's feature level can read the directories of all replicators. It is shown as a clause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VersionRollbackFeasibility {
    /// That version can read all directories.
    Possible,
    /// The replicators of these nodes do not report the level of their directories.
    Unchecked(Vec<u32>),
    /// That version cannot read some directories.
    Blocked {
        /// The nodes whose replicators' directories have had a later level.
        nodes: Vec<u32>,
        /// The highest of those levels.
        level: u32,
    },
}

impl VersionRollbackFeasibility {
    /// Judges the members of `configuration` by the statuses that they have given.
    pub(crate) fn of(configuration: &[Member], statuses: &[&NodeStatus], cluster_level: u32) -> Self {
        let mut unchecked = Vec::new();
        let mut nodes = Vec::new();
        let mut level = cluster_level;
        for member in configuration {
            let status = statuses.iter().find(|it| it.member_id == member.member_id);
            match status.copied().and_then(directory_level) {
                None => unchecked.push(member.node),
                Some(needed) if needed > cluster_level => {
                    nodes.push(member.node);
                    level = level.max(needed);
                }
                Some(_) => {}
            }
        }
        nodes.sort_unstable();
        unchecked.sort_unstable();
        if !nodes.is_empty() {
            Self::Blocked { nodes, level }
        } else if unchecked.is_empty() {
            Self::Possible
        } else {
            Self::Unchecked(unchecked)
        }
    }
}

fn directory_level(status: &NodeStatus) -> Option<u32> {
    Some(member::replicator(status)?.directory_feature_level).filter(|level| *level > 0)
}

impl fmt::Display for VersionRollbackFeasibility {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Possible => formatter.write_str("until then the upgrade can be undone"),
            Self::Unchecked(nodes) => write!(
                formatter,
                "it was not checked whether an older version can read the replicator's directory on {}",
                words::nodes(nodes)
            ),
            Self::Blocked { nodes, level } => write!(
                formatter,
                "the replicator's directory on {} has had level {level}, so a version without that level cannot read it (see \"Go back\" \
                 in docs/operating/upgrades.md)",
                words::nodes(nodes)
            ),
        }
    }
}
