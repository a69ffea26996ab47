//! The objects of a cluster, as one log.
//!
//! A cluster has a list of objects in each [`ArchiveObjectFormat`]. They overlap if an archiver of an earlier version ran at feature level 3: it writes plain
//! objects, whatever attributes the operations have. Each operation is taken from a segment with attributes if there is such a segment, and
//! otherwise from a plain object. So some objects count only in part, and others not at all.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use crate::{
    delivery::ExecutorProgressRecord,
    level,
    names::{
        self, ArchiveLogObjectName, ConsumerTableChangeWindow, ConsumerTableObjectName,
        ErasureRuleObjectName, ParsedObjectName, SnapshotObjectName,
    },
    object::ArchiveObjectFormat,
};

/// The rules of erasures, as far as the names of objects describe them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ArchivedErasureRuleListing {
    /// By index. Two archivers may both store a rule, and the earlier copy counts.
    pub(crate) stored: BTreeMap<u64, ErasureRuleObjectName>,
    /// The indexes of the rules whose data no object has any more.
    pub(crate) applied: BTreeSet<u64>,
}

impl ArchivedErasureRuleListing {
    pub(crate) fn add(&mut self, name: ErasureRuleObjectName) {
        let known = self.stored.entry(name.index).or_insert(name);
        *known = name.min(*known);
    }

    /// The rules that are not applied yet.
    pub(crate) fn pending(&self) -> impl Iterator<Item = ErasureRuleObjectName> {
        self.stored
            .values()
            .copied()
            .filter(|name| !self.applied.contains(&name.index))
    }
}

/// An object of the log, or the part of it that counts: a segment or a gap.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListedArchiveLogObject {
    /// The object.
    pub name: ArchiveLogObjectName,
    /// Its first operation that counts.
    pub first: u64,
    /// Its operations after this index do not count. It may end earlier.
    pub through: u64,
    /// Length of the whole object.
    pub bytes: u64,
}

impl ListedArchiveLogObject {
    /// An object that counts as a whole.
    pub fn whole(name: ArchiveLogObjectName, bytes: u64) -> Self {
        Self {
            name,
            first: name.first,
            through: u64::MAX,
            bytes,
        }
    }

    /// Whether the object is a gap, which is the only kind of object without a body.
    pub fn is_gap(&self) -> bool {
        self.bytes == self.name.format.head_bytes() as u64
    }
}

/// The names under the prefix of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ArchiveContents {
    /// The ID of the cluster.
    pub cluster: u64,
    /// Segments and gaps, in the order of their operations.
    pub log: Vec<ListedArchiveLogObject>,
    /// The objects of the log in the format with attributes, in order, whether they count or not.
    pub with_attributes: Vec<ListedArchiveLogObject>,
    /// The complete snapshots, in the order of their operations.
    pub snapshots: Vec<SnapshotObjectName>,
    /// The complete tables of consumers, the oldest first.
    pub tables: Vec<ConsumerTableObjectName>,
    /// When the cluster got these tables, as far as the archiver has recorded it.
    pub time_records: BTreeMap<ConsumerTableObjectName, ConsumerTableChangeWindow>,
    /// The newest record of the executor `http` or `exec`.
    pub progress: Option<ExecutorProgressRecord>,
    /// The records of feature levels.
    pub levels: Vec<level::FeatureLevelRecord>,
    /// The rules of erasures.
    pub rules: ArchivedErasureRuleListing,
    /// The cluster has run without a cap.
    pub keeps_history: bool,
    /// Length of all objects.
    pub bytes: u64,
}

impl ArchiveContents {
    /// Sorts the names by their kind. The log has only the plain objects until [`merge`] adds the others.
    pub(crate) fn unmerged(cluster: u64, names: &[(String, u64)]) -> Self {
        let mut contents = Self {
            cluster,
            ..Self::default()
        };
        for (name, bytes) in names {
            contents.bytes += bytes;
            match names::parse(cluster, name) {
                Some(ParsedObjectName::Log(name)) => match name.format {
                    ArchiveObjectFormat::Plain => {
                        contents.log.push(ListedArchiveLogObject::whole(name, *bytes));
                    }
                    ArchiveObjectFormat::Attributes => contents
                        .with_attributes
                        .push(ListedArchiveLogObject::whole(name, *bytes)),
                },
                // Earlier archivers saved snapshots of empty clusters, which cannot be read.
                Some(ParsedObjectName::Manifest(name)) if name.index > 0 => contents.snapshots.push(name),
                Some(ParsedObjectName::Level(record)) => contents.levels.push(record),
                Some(ParsedObjectName::Rule(name)) => contents.rules.add(name),
                Some(ParsedObjectName::Applied(index)) => _ = contents.rules.applied.insert(index),
                Some(ParsedObjectName::RetainAll) => contents.keeps_history = true,
                Some(ParsedObjectName::Table(name, 0)) => contents.tables.push(name),
                Some(ParsedObjectName::TimeRecord(table, sighting)) => {
                    _ = contents.time_records.insert(table, sighting);
                }
                Some(ParsedObjectName::Progress(record)) => {
                    contents.progress = contents
                        .progress
                        .into_iter()
                        .chain([record])
                        .max_by_key(ExecutorProgressRecord::sort_key);
                }
                _ => {}
            }
        }
        contents.log.sort_unstable_by_key(|listed| listed.first);
        contents
            .with_attributes
            .sort_unstable_by_key(|listed| listed.first);
        contents.snapshots.sort_unstable();
        contents.tables.sort_unstable();
        contents
    }

    /// The objects that have any of these operations.
    pub fn covering(&self, indexes: &RangeInclusive<u64>) -> &[ListedArchiveLogObject] {
        covering(&self.log, indexes)
    }

    /// The object that has this operation, unless the operation is after the end of the archive.
    pub fn containing(&self, index: u64) -> Option<ListedArchiveLogObject> {
        self.covering(&(index..=index)).first().copied()
    }

    /// The name of a missing object that begins with this operation, in the format of the next object, or else of the last.
    pub(crate) fn name_of_missing(&self, first: u64) -> ArchiveLogObjectName {
        let next = self.log.iter().find(|listed| listed.first > first);
        let neighbour = next.or(self.log.last());
        let format = neighbour.map_or(ArchiveObjectFormat::Plain, |listed| listed.name.format);
        ArchiveLogObjectName { format, first }
    }
}

/// The objects of `log` that have any of these operations.
pub(crate) fn covering<'a>(
    log: &'a [ListedArchiveLogObject],
    indexes: &RangeInclusive<u64>,
) -> &'a [ListedArchiveLogObject] {
    if indexes.is_empty() {
        return &[];
    }
    let after = |index: u64| log.partition_point(|listed| listed.first <= index);
    let range = after(*indexes.start()).saturating_sub(1)..after(*indexes.end());
    log.get(range).unwrap_or_default()
}

/// Merges the `plain` objects, which end with the operation `plain_end`, and the `others`, which have attributes and end with `end` if that
/// is known. Plain objects count before the objects with attributes, in their gaps, and after them.
pub(crate) fn merge(
    plain: &[ListedArchiveLogObject],
    plain_end: u64,
    others: &[ListedArchiveLogObject],
    end: Option<u64>,
) -> Vec<ListedArchiveLogObject> {
    let plain_part = |first: u64, through: u64| {
        covering(plain, &(first..=through))
            .iter()
            .map(move |listed| ListedArchiveLogObject {
                first: listed.first.max(first),
                through,
                ..*listed
            })
    };
    let plain_start = plain.first().map_or(u64::MAX, |listed| listed.first);
    let start = others.first().map_or(u64::MAX, |listed| listed.first);
    let mut log: Vec<_> = plain_part(1, start.saturating_sub(1)).collect();
    let mut ends = others.iter().skip(1).map(|next| next.first.saturating_sub(1));
    for &(mut listed) in others {
        if let Some(last) = ends.next().or(end)
            && listed.is_gap()
            && listed.first <= plain_end
            && plain_start <= last
        {
            if listed.first < plain_start {
                log.push(ListedArchiveLogObject {
                    through: plain_start - 1,
                    ..listed
                });
            }
            log.extend(plain_part(listed.first, last));
            if plain_end >= last {
                continue;
            }
            listed.first = plain_end + 1;
        }
        log.push(listed);
    }
    if let Some(end) = end.filter(|end| *end < plain_end) {
        log.extend(plain_part(end + 1, u64::MAX));
    }
    log
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_objects_count_only_where_no_segment_has_attributes() {
        let object = |format, first, bytes| {
            ListedArchiveLogObject::whole(ArchiveLogObjectName { format, first }, bytes)
        };
        let plain = [1, 11, 21].map(|first| object(ArchiveObjectFormat::Plain, first, 500));
        let segment = |first| object(ArchiveObjectFormat::Attributes, first, 500);
        let gap = |first| {
            object(
                ArchiveObjectFormat::Attributes,
                first,
                ArchiveObjectFormat::Attributes.head_bytes() as u64,
            )
        };
        for (others, end, expected) in [
            (&[segment(31)][..], 40, "p1 p11 p21 a31"),
            (&[segment(15)], 40, "p1 p11 a15"),
            (&[segment(1)], 30, "a1"),
            (&[segment(15)], 17, "p1 p11 a15 p11@18 p21"),
            (&[gap(5), segment(25)], 40, "p1 p1@5 p11 p21 a25"),
            (&[gap(25), segment(35)], 40, "p1 p11 p21 p21@25 a25@31 a35"),
            (&[segment(1), gap(15)], 25, "a1 p11@15 p21 p21@26"),
        ] {
            let show = |listed: &ListedArchiveLogObject| {
                let format = if listed.name.format == ArchiveObjectFormat::Plain {
                    'p'
                } else {
                    'a'
                };
                let from = (listed.first != listed.name.first).then(|| format!("@{}", listed.first));
                format!("{format}{}{}", listed.name.first, from.unwrap_or_default())
            };
            let log = merge(&plain, 30, others, Some(end));
            assert_eq!(log.iter().map(show).collect::<Vec<_>>().join(" "), expected);
            for pair in log.windows(2).filter(|pair| pair[0].name == pair[1].name) {
                assert_eq!(pair[0].through + 1, pair[1].first, "{expected}");
            }
        }
        let after_retention = merge(&plain[1..], 30, &[gap(5)], Some(30));
        let parts: Vec<_> = after_retention
            .iter()
            .map(|part| (part.first, part.through))
            .collect();
        assert_eq!(parts, [(5, 10), (11, 30), (21, 30)]);
    }
}
