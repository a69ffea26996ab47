//! The names of objects, below the URL of the archive.

use raftlog_model::feature::FeatureLevel;

use crate::{
    delivery::{DeliveryExecutorKind, ExecutorProgressRecord},
    level::{FeatureLevelRecord, ReachedFeatureLevel},
    object::ArchiveObjectFormat,
};

/// The object that shows whether the store refuses to overwrite.
pub const CREATE_ONLY_CHECK: &str = "create-only";
const LOG: &str = "log";
/// The prefix of the log in the format with attributes. Only tables, their time records, erasures, progress and
/// levels sort before it.
const ATTRIBUTES_PREFIX: &str = "level3";
const CONSUMERS: &str = "consumers";
const TIME_RECORDS: &str = "consumer-times";
const ERASURES: &str = "erasures";
const APPLIED: &str = "-applied";
const EXECUTOR: &str = "executor";
const FEATURE_LEVEL: &str = "feature-level";
const RETAIN_ALL: &str = "retain-all";
const SNAPSHOTS: &str = "snapshots";
const MANIFEST: &str = "manifest";

/// The object that a name belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ParsedObjectName {
    /// A segment or a gap.
    Log(ArchiveLogObjectName),
    /// The manifest of a snapshot.
    Manifest(SnapshotObjectName),
    /// The data of a snapshot.
    Data(SnapshotObjectName),
    /// See [`retain_all`].
    RetainAll,
    /// The part with this number of a table of consumers.
    Table(ConsumerTableObjectName, usize),
    /// See [`ConsumerTableChangeWindow`].
    TimeRecord(ConsumerTableObjectName, ConsumerTableChangeWindow),
    /// See [`progress`].
    Progress(ExecutorProgressRecord),
    /// See [`level()`].
    Level(FeatureLevelRecord),
    /// See [`ErasureRuleObjectName`].
    Rule(ErasureRuleObjectName),
    /// See [`applied`].
    Applied(u64),
}

/// The name of the rule of an [erasure](crate::erasures).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ErasureRuleObjectName {
    /// The index of the `$erase` operation.
    pub index: u64,
    /// When the rule was stored, in milliseconds since 1970.
    pub time: i64,
    /// CRC-32 of the object.
    pub crc: u32,
}

impl ErasureRuleObjectName {
    /// The whole name.
    pub fn path(self, cluster: u64) -> String {
        let Self { index, time, crc } = self;
        format!("{}/{index:020}-{time}-{crc:08x}", erasures(cluster))
    }

    fn parse(name: &str) -> Option<Self> {
        let mut fields = name.split('-');
        Some(Self {
            index: fields.next()?.parse().ok()?,
            time: fields.next()?.parse().ok()?,
            crc: u32::from_str_radix(fields.next()?, 16).ok()?,
        })
    }
}

/// The name of a table of consumers. Later tables have higher names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConsumerTableObjectName {
    /// The last operation that was committed with it.
    pub index: u64,
    /// Its revision in the cluster.
    pub revision: u64,
    /// CRC-32 of all its parts.
    pub crc: u32,
}

impl ConsumerTableObjectName {
    /// The whole name of a part.
    pub fn path(self, cluster: u64, part: usize) -> String {
        format!("{cluster:016x}/{CONSUMERS}/{}-{part:02}", self.fields())
    }

    fn fields(self) -> String {
        let Self { index, revision, crc } = self;
        format!("{index:020}-{revision:020}-{crc:08x}")
    }

    fn parse<'a>(fields: &mut impl Iterator<Item = &'a str>) -> Option<Self> {
        Some(Self {
            index: fields.next()?.parse().ok()?,
            revision: fields.next()?.parse().ok()?,
            crc: u32::from_str_radix(fields.next()?, 16).ok()?,
        })
    }
}

/// The two moments between which a cluster got a table. Consumers change without operations, so the index of a table does not tell that. A
/// time record is only a name, and archives of version 0.3.0 have none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConsumerTableChangeWindow {
    /// When the archiver received the table, in milliseconds since 1970.
    pub time: i64,
    /// The last moment at which it saw an earlier table.
    pub previous: ObservedConsumerTableRevision,
}

/// A moment at which a cluster still had a revision of its table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ObservedConsumerTableRevision {
    /// That revision.
    pub revision: u64,
    /// The last committed operation.
    pub index: u64,
    /// When the archiver requested the table, in milliseconds since 1970; 0 if an earlier run requested it.
    pub time: i64,
}

impl ConsumerTableChangeWindow {
    /// The whole name.
    pub fn path(self, cluster: u64, table: ConsumerTableObjectName) -> String {
        let ObservedConsumerTableRevision {
            revision,
            index,
            time,
        } = self.previous;
        format!(
            "{cluster:016x}/{TIME_RECORDS}/{}-{}-{revision}-{index}-{time}",
            table.fields(),
            self.time
        )
    }

    fn parse<'a>(fields: &mut impl Iterator<Item = &'a str>) -> Option<Self> {
        Some(Self {
            time: fields.next()?.parse().ok()?,
            previous: ObservedConsumerTableRevision {
                revision: fields.next()?.parse().ok()?,
                index: fields.next()?.parse().ok()?,
                time: fields.next()?.parse().ok()?,
            },
        })
    }
}

/// The name of a segment or gap.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ArchiveLogObjectName {
    /// Each format has a prefix of its own.
    pub format: ArchiveObjectFormat,
    /// Its first operation.
    pub first: u64,
}

impl ArchiveLogObjectName {
    /// The whole name.
    pub fn path(self, cluster: u64) -> String {
        match self.format {
            ArchiveObjectFormat::Plain => log(cluster, self.first),
            ArchiveObjectFormat::Attributes => {
                format!("{}/{LOG}/{:020}", attributes_prefix(cluster), self.first)
            }
        }
    }
}

/// The name of a snapshot. Snapshots of different members at the same operation may have different data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SnapshotObjectName {
    /// The last operation in the snapshot.
    pub index: u64,
    /// CRC-32 of its data.
    pub crc: u32,
}

/// The prefix of the objects of a cluster.
pub fn cluster(cluster: u64) -> String {
    format!("{cluster:016x}")
}

/// The prefix of a cluster's log in the format with attributes.
pub fn attributes_prefix(cluster: u64) -> String {
    format!("{cluster:016x}/{ATTRIBUTES_PREFIX}")
}

/// The object that records that the cluster has run without a cap.
pub fn retain_all(cluster: u64) -> String {
    format!("{cluster:016x}/{RETAIN_ALL}")
}

/// The prefix of the rules of erasures.
pub fn erasures(cluster: u64) -> String {
    format!("{cluster:016x}/{ERASURES}")
}

/// The object that records that the rule with this index was applied.
pub fn applied(cluster: u64, index: u64) -> String {
    format!("{}/{index:020}{APPLIED}", erasures(cluster))
}

/// The object that records the progress of the executor.
pub fn progress(cluster: u64, progress: ExecutorProgressRecord) -> String {
    let executed = progress.executed;
    let parked = progress.first_parked;
    let kind = progress.executor.kind();
    format!("{cluster:016x}/{EXECUTOR}/{executed:020}-{parked:020}-{kind}")
}

/// The object that records a feature level.
pub fn level(cluster: u64, FeatureLevelRecord { reached, time }: FeatureLevelRecord) -> String {
    let ReachedFeatureLevel { index, level } = reached;
    format!("{cluster:016x}/{FEATURE_LEVEL}/{index:020}-{level}-{time}")
}

/// The plain segment, or gap, that begins with this operation.
pub fn log(cluster: u64, first: u64) -> String {
    format!("{cluster:016x}/{LOG}/{first:020}")
}

/// The manifest of a snapshot.
pub fn manifest(cluster: u64, SnapshotObjectName { index, crc }: SnapshotObjectName) -> String {
    format!("{cluster:016x}/{SNAPSHOTS}/{index:020}-{crc:08x}/{MANIFEST}")
}

/// A part of a snapshot's data, which begins at this offset.
pub fn data(cluster: u64, SnapshotObjectName { index, crc }: SnapshotObjectName, offset: u64) -> String {
    format!("{cluster:016x}/{SNAPSHOTS}/{index:020}-{crc:08x}/{offset:020}")
}

/// Reads the name of an object. `None` if no object of this cluster's archive has such a name.
pub fn parse(cluster: u64, name: &str) -> Option<ParsedObjectName> {
    let mut parts = name.split('/').skip(1);
    let log = |format, first: &str| {
        Some(ParsedObjectName::Log(ArchiveLogObjectName {
            format,
            first: first.parse().ok()?,
        }))
    };
    let named = match (parts.next()?, parts.next(), parts.next()) {
        (LOG, Some(first), None) => log(ArchiveObjectFormat::Plain, first)?,
        (ATTRIBUTES_PREFIX, Some(LOG), Some(first)) => log(ArchiveObjectFormat::Attributes, first)?,
        (RETAIN_ALL, None, None) => ParsedObjectName::RetainAll,
        (CONSUMERS, Some(table), None) => {
            let mut fields = table.split('-');
            ParsedObjectName::Table(
                ConsumerTableObjectName::parse(&mut fields)?,
                fields.next()?.parse().ok()?,
            )
        }
        (TIME_RECORDS, Some(sighting), None) => {
            let mut fields = sighting.split('-');
            ParsedObjectName::TimeRecord(
                ConsumerTableObjectName::parse(&mut fields)?,
                ConsumerTableChangeWindow::parse(&mut fields)?,
            )
        }
        (ERASURES, Some(rule), None) => match rule.strip_suffix(APPLIED) {
            Some(index) => ParsedObjectName::Applied(index.parse().ok()?),
            None => ParsedObjectName::Rule(ErasureRuleObjectName::parse(rule)?),
        },
        (EXECUTOR, Some(record), None) => {
            let mut fields = record.split('-');
            ParsedObjectName::Progress(ExecutorProgressRecord {
                executed: fields.next()?.parse().ok()?,
                first_parked: fields.next()?.parse().ok()?,
                executor: DeliveryExecutorKind::of(fields.next()?)?,
            })
        }
        (FEATURE_LEVEL, Some(record), None) => {
            let mut fields = record.split('-');
            let reached = ReachedFeatureLevel {
                index: fields.next()?.parse().ok()?,
                level: FeatureLevel::new(fields.next()?.parse().ok()?)?,
            };
            let time = fields.next()?.parse().ok()?;
            ParsedObjectName::Level(FeatureLevelRecord { reached, time })
        }
        (SNAPSHOTS, Some(snapshot), Some(part)) => {
            let (index, crc) = snapshot.split_once('-')?;
            let name = SnapshotObjectName {
                index: index.parse().ok()?,
                crc: u32::from_str_radix(crc, 16).ok()?,
            };
            if part == MANIFEST {
                ParsedObjectName::Manifest(name)
            } else {
                let _: u64 = part.parse().ok()?;
                ParsedObjectName::Data(name)
            }
        }
        _ => return None,
    };
    let is_canonical = match named {
        ParsedObjectName::Log(log) => name == log.path(cluster),
        ParsedObjectName::RetainAll => name == retain_all(cluster),
        ParsedObjectName::Manifest(snapshot) => name == manifest(cluster, snapshot),
        ParsedObjectName::Table(table, part) => name == table.path(cluster, part),
        ParsedObjectName::TimeRecord(table, sighting) => name == sighting.path(cluster, table),
        ParsedObjectName::Progress(record) => name == progress(cluster, record),
        ParsedObjectName::Level(record) => name == level(cluster, record),
        ParsedObjectName::Rule(rule) => name == rule.path(cluster),
        ParsedObjectName::Applied(index) => name == applied(cluster, index),
        ParsedObjectName::Data(_) => parts.next().is_none(),
    };
    is_canonical.then_some(named)
}

/// The cluster whose prefix this is.
pub fn parse_cluster(directory: &str) -> Option<u64> {
    let id = u64::from_str_radix(directory, 16).ok();
    id.filter(|id| directory == cluster(*id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_read_as_they_were_written() {
        let snapshot = SnapshotObjectName { index: 7, crc: 0xab };
        let [plain, other] = [ArchiveObjectFormat::Plain, ArchiveObjectFormat::Attributes]
            .map(|format| ArchiveLogObjectName { format, first: 12 });
        for (name, named) in [
            (log(5, 12), Some(ParsedObjectName::Log(plain))),
            (other.path(5), Some(ParsedObjectName::Log(other))),
            (other.path(5) + "/x", None),
            (retain_all(5), Some(ParsedObjectName::RetainAll)),
            (manifest(5, snapshot), Some(ParsedObjectName::Manifest(snapshot))),
            (data(5, snapshot, 9), Some(ParsedObjectName::Data(snapshot))),
            (log(5, 12) + "/x", None),
            (log(5, 12).replace("00012", "0012"), None),
            (log(6, 12), None),
            (CREATE_ONLY_CHECK.to_owned(), None),
        ] {
            assert_eq!(parse(5, &name), named, "{name}");
        }
        assert_eq!(parse_cluster(&cluster(5)), Some(5));
        assert_eq!(parse_cluster(CREATE_ONLY_CHECK), None);
    }

    #[test]
    fn order_of_names_is_that_of_operations() {
        assert!([9, 10, u64::MAX].map(|first| log(1, first)).is_sorted());
    }
}
