//! The feature level of an archived cluster, which a restored cluster keeps.
//!
//! Operations with attributes show level 3, and tables of consumers level 4. A higher level may leave no trace until the next snapshot, so
//! the archiver records it as the name of an object, which version 0.3.0 ignores.

use raftlog_raft::feature::FeatureLevel;

use crate::{
    contents::Contents,
    error::Error,
    restore::{MICROS_PER_MILLISECOND, Target},
};

/// The content of each record.
pub(crate) const TEXT: &str =
    "The name of this object has an operation, a time, and the feature level of the cluster by then.\n";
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

/// The first time that the archiver saw a level.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Record {
    /// That level.
    pub reached: Reached,
    /// In milliseconds since 1970.
    pub time: i64,
}

impl Record {
    /// Whether the raise is known to precede the target, whose last operation is `index`. In doubt it does not: a command can raise the
    /// level of a restored cluster, but nothing lowers it.
    fn precedes(self, target: Target, index: u64) -> bool {
        match target {
            Target::Last => true,
            Target::Index(_) => self.reached.index < index,
            Target::Time(micros) => {
                self.reached.index < index || self.time <= micros / MICROS_PER_MILLISECOND
            }
        }
    }
}

/// The highest level in these records, and at least [`IMPLIED_MAX`].
pub(crate) fn highest<'a>(records: impl Iterator<Item = &'a Record>) -> FeatureLevel {
    records
        .map(|record| record.reached.level)
        .fold(IMPLIED_MAX, Ord::max)
}

/// The level above [`IMPLIED_MAX`] of a cluster that is restored to the operation `index`, whose nearest snapshot has the level `of_snapshot`.
pub(crate) fn at(
    contents: &Contents,
    target: Target,
    index: u64,
    of_snapshot: FeatureLevel,
) -> Result<Option<FeatureLevel>, Error> {
    let earlier = contents
        .levels
        .iter()
        .filter(|record| record.precedes(target, index));
    let level = highest(earlier).max(of_snapshot);
    if level > FeatureLevel::LATEST {
        return Err(Error::lasting(format!(
            "the cluster had feature level {level} at operation {index}, which this version does not support: use a newer raftctl"
        )));
    }
    Ok((level > IMPLIED_MAX).then_some(level))
}
