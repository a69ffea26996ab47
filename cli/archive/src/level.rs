//! The feature level of an archived cluster, which a restored cluster keeps.
//!
//! Operations with attributes show level 3, and tables of consumers level 4. A higher level may leave no trace until the next snapshot, so
//! the archiver records it as the name of an object.

use raftlog_model::feature::FeatureLevel;

/// The content of each record.
pub(crate) const TEXT: &str =
    "The name of this object has an operation, a time, and the feature level of the cluster by then.\n";
/// Levels up to this one need no record.
pub(crate) const IMPLIED_MAX: FeatureLevel = FeatureLevel::CONSUMERS;

/// The feature level that a cluster had when a certain operation was its last.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReachedFeatureLevel {
    /// The last operation before the raise. Below [`FeatureLevel::DATED_RAISE`], it is the last one when the archiver saw the level.
    pub index: u64,
    /// The feature level at that index.
    pub level: FeatureLevel,
}

/// The first time that the archiver saw a level.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FeatureLevelRecord {
    /// The level, and the operation after which it is known to hold.
    pub reached: ReachedFeatureLevel,
    /// In milliseconds since 1970.
    pub time: i64,
}

/// The highest level in these records, and at least [`IMPLIED_MAX`].
pub(crate) fn highest<'a>(records: impl Iterator<Item = &'a FeatureLevelRecord>) -> FeatureLevel {
    records
        .map(|record| record.reached.level)
        .fold(IMPLIED_MAX, Ord::max)
}
