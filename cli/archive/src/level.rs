//! The feature level of an archived cluster, which a restored cluster keeps.
//!
//! Operations with attributes show level 3, and tables of consumers level 4. A higher level may leave no trace until the next snapshot, so
//! the archiver records it as the name of an object, which version 0.3.0 ignores.

use raftlog_raft::feature::FeatureLevel;

use crate::{contents::Contents, error::Error};

/// The content of each record.
pub(crate) const TEXT: &str =
    "The name of this object has an operation, and the feature level of the cluster after it.\n";
/// Levels up to this one need no record.
pub(crate) const IMPLIED_MAX: FeatureLevel = FeatureLevel::CONSUMERS;

/// A cluster had a feature level when an operation was its last.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reached {
    /// That operation.
    pub index: u64,
    /// That level.
    pub level: FeatureLevel,
}

/// The highest level that is recorded up to the operation `index`, and at least [`IMPLIED_MAX`].
pub(crate) fn recorded(contents: &Contents, index: u64) -> FeatureLevel {
    let earlier = contents.levels.iter().filter(|reached| reached.index <= index);
    earlier.map(|reached| reached.level).fold(IMPLIED_MAX, Ord::max)
}

/// The level above [`IMPLIED_MAX`] of a cluster that is restored to the operation `index`, whose nearest snapshot has the level `of_snapshot`.
pub(crate) fn at(
    contents: &Contents,
    index: u64,
    of_snapshot: FeatureLevel,
) -> Result<Option<FeatureLevel>, Error> {
    let level = recorded(contents, index).max(of_snapshot);
    if level > FeatureLevel::LATEST {
        return Err(Error::lasting(format!(
            "the cluster had feature level {level} at operation {index}, which this version does not support: use a newer raftctl"
        )));
    }
    Ok((level > IMPLIED_MAX).then_some(level))
}
