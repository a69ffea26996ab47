//! The names of objects, below the URL of the archive.

use raftlog_raft::feature::FeatureLevel;

use crate::{
    delivery::{Executor, Progress},
    level::{Reached, Record},
    object::Format,
};

/// The object that shows whether the store refuses to overwrite.
pub const CHECK: &str = "create-only";
const LOG: &str = "log";
/// The prefix of the log in the format with attributes. Earlier binaries ignore it. Only tables, their sightings, erasures, progress and levels sort before it.
const LEVEL_3: &str = "level3";
const CONSUMERS: &str = "consumers";
const SIGHTINGS: &str = "consumer-times";
const ERASURES: &str = "erasures";
const APPLIED: &str = "-applied";
const EXECUTOR: &str = "executor";
const FEATURE_LEVEL: &str = "feature-level";
const RETAIN_ALL: &str = "retain-all";
const SNAPSHOTS: &str = "snapshots";
const MANIFEST: &str = "manifest";

/// The object that a name belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Named {
    /// A segment or a gap.
    Log(LogName),
    /// The manifest of a snapshot.
    Manifest(SnapshotName),
    /// The data of a snapshot.
    Data(SnapshotName),
    /// See [`retain_all`].
    RetainAll,
    /// The part with this number of a table of consumers.
    Table(TableName, usize),
    /// See [`Sighting`].
    Sighting(TableName, Sighting),
    /// See [`progress`].
    Progress(Progress),
    /// See [`level()`].
    Level(Record),
    /// See [`RuleName`].
    Rule(RuleName),
    /// See [`applied`].
    Applied(u64),
}

/// The name of the rule of an [erasure](crate::erasures).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct RuleName {
    /// The index of the `$erase` operation.
    pub index: u64,
    /// When the rule was stored, in milliseconds since 1970.
    pub time: i64,
    /// CRC-32 of the object.
    pub crc: u32,
}

impl RuleName {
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
pub struct TableName {
    /// The last operation that was committed with it.
    pub index: u64,
    /// Its revision in the cluster.
    pub revision: u64,
    /// CRC-32 of all its parts.
    pub crc: u32,
}

impl TableName {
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

/// The two moments between which a cluster got a table. Consumers change without operations, so the index of a table does not tell that.
/// A sighting is only a name, which version 0.3.0 neither writes nor reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sighting {
    /// When the archiver received the table, in milliseconds since 1970.
    pub time: i64,
    /// The last moment at which it saw an earlier table.
    pub previous: Observed,
}

/// A moment at which a cluster still had a revision of its table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Observed {
    /// That revision.
    pub revision: u64,
    /// The last committed operation.
    pub index: u64,
    /// When the archiver asked, in milliseconds since 1970; 0 if an earlier run has asked.
    pub time: i64,
}

impl Sighting {
    /// The whole name.
    pub fn path(self, cluster: u64, table: TableName) -> String {
        let Observed {
            revision,
            index,
            time,
        } = self.previous;
        format!(
            "{cluster:016x}/{SIGHTINGS}/{}-{}-{revision}-{index}-{time}",
            table.fields(),
            self.time
        )
    }

    fn parse<'a>(fields: &mut impl Iterator<Item = &'a str>) -> Option<Self> {
        Some(Self {
            time: fields.next()?.parse().ok()?,
            previous: Observed {
                revision: fields.next()?.parse().ok()?,
                index: fields.next()?.parse().ok()?,
                time: fields.next()?.parse().ok()?,
            },
        })
    }
}

/// The name of a segment or gap.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogName {
    /// Each format has a prefix of its own.
    pub format: Format,
    /// Its first operation.
    pub first: u64,
}

impl LogName {
    /// The whole name.
    pub fn path(self, cluster: u64) -> String {
        match self.format {
            Format::Plain => log(cluster, self.first),
            Format::Attributes => format!("{}/{LOG}/{:020}", level_3(cluster), self.first),
        }
    }
}

/// The name of a snapshot. Snapshots of different members at the same operation may have different data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SnapshotName {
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
pub fn level_3(cluster: u64) -> String {
    format!("{cluster:016x}/{LEVEL_3}")
}

/// The object that records that the cluster has run with `--retain-all`.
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
pub fn progress(cluster: u64, progress: Progress) -> String {
    let executed = progress.executed;
    let parked = progress.first_parked;
    let kind = progress.executor.kind();
    format!("{cluster:016x}/{EXECUTOR}/{executed:020}-{parked:020}-{kind}")
}

/// The object that records a feature level.
pub fn level(cluster: u64, Record { reached, time }: Record) -> String {
    let Reached { index, level } = reached;
    format!("{cluster:016x}/{FEATURE_LEVEL}/{index:020}-{level}-{time}")
}

/// The plain segment, or gap, that begins with this operation.
pub fn log(cluster: u64, first: u64) -> String {
    format!("{cluster:016x}/{LOG}/{first:020}")
}

/// The manifest of a snapshot.
pub fn manifest(cluster: u64, SnapshotName { index, crc }: SnapshotName) -> String {
    format!("{cluster:016x}/{SNAPSHOTS}/{index:020}-{crc:08x}/{MANIFEST}")
}

/// A part of a snapshot's data, which begins at this offset.
pub fn data(cluster: u64, SnapshotName { index, crc }: SnapshotName, offset: u64) -> String {
    format!("{cluster:016x}/{SNAPSHOTS}/{index:020}-{crc:08x}/{offset:020}")
}

/// Reads the name of an object. `None` if no object of this cluster's archive has such a name.
pub fn parse(cluster: u64, name: &str) -> Option<Named> {
    let mut parts = name.split('/').skip(1);
    let log = |format, first: &str| {
        Some(Named::Log(LogName {
            format,
            first: first.parse().ok()?,
        }))
    };
    let named = match (parts.next()?, parts.next(), parts.next()) {
        (LOG, Some(first), None) => log(Format::Plain, first)?,
        (LEVEL_3, Some(LOG), Some(first)) => log(Format::Attributes, first)?,
        (RETAIN_ALL, None, None) => Named::RetainAll,
        (CONSUMERS, Some(table), None) => {
            let mut fields = table.split('-');
            Named::Table(TableName::parse(&mut fields)?, fields.next()?.parse().ok()?)
        }
        (SIGHTINGS, Some(sighting), None) => {
            let mut fields = sighting.split('-');
            Named::Sighting(TableName::parse(&mut fields)?, Sighting::parse(&mut fields)?)
        }
        (ERASURES, Some(rule), None) => match rule.strip_suffix(APPLIED) {
            Some(index) => Named::Applied(index.parse().ok()?),
            None => Named::Rule(RuleName::parse(rule)?),
        },
        (EXECUTOR, Some(record), None) => {
            let mut fields = record.split('-');
            Named::Progress(Progress {
                executed: fields.next()?.parse().ok()?,
                first_parked: fields.next()?.parse().ok()?,
                executor: Executor::of(fields.next()?)?,
            })
        }
        (FEATURE_LEVEL, Some(record), None) => {
            let mut fields = record.split('-');
            let reached = Reached {
                index: fields.next()?.parse().ok()?,
                level: FeatureLevel::new(fields.next()?.parse().ok()?)?,
            };
            let time = fields.next()?.parse().ok()?;
            Named::Level(Record { reached, time })
        }
        (SNAPSHOTS, Some(snapshot), Some(part)) => {
            let (index, crc) = snapshot.split_once('-')?;
            let name = SnapshotName {
                index: index.parse().ok()?,
                crc: u32::from_str_radix(crc, 16).ok()?,
            };
            if part == MANIFEST {
                Named::Manifest(name)
            } else {
                let _: u64 = part.parse().ok()?;
                Named::Data(name)
            }
        }
        _ => return None,
    };
    let is_canonical = match named {
        Named::Log(log) => name == log.path(cluster),
        Named::RetainAll => name == retain_all(cluster),
        Named::Manifest(snapshot) => name == manifest(cluster, snapshot),
        Named::Table(table, part) => name == table.path(cluster, part),
        Named::Sighting(table, sighting) => name == sighting.path(cluster, table),
        Named::Progress(record) => name == progress(cluster, record),
        Named::Level(record) => name == level(cluster, record),
        Named::Rule(rule) => name == rule.path(cluster),
        Named::Applied(index) => name == applied(cluster, index),
        Named::Data(_) => parts.next().is_none(),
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
        let snapshot = SnapshotName { index: 7, crc: 0xab };
        let [plain, other] = [Format::Plain, Format::Attributes].map(|format| LogName { format, first: 12 });
        for (name, named) in [
            (log(5, 12), Some(Named::Log(plain))),
            (other.path(5), Some(Named::Log(other))),
            (other.path(5) + "/x", None),
            (retain_all(5), Some(Named::RetainAll)),
            (manifest(5, snapshot), Some(Named::Manifest(snapshot))),
            (data(5, snapshot, 9), Some(Named::Data(snapshot))),
            (log(5, 12) + "/x", None),
            (log(5, 12).replace("00012", "0012"), None),
            (log(6, 12), None),
            (CHECK.to_owned(), None),
        ] {
            assert_eq!(parse(5, &name), named, "{name}");
        }
        assert_eq!(parse_cluster(&cluster(5)), Some(5));
        assert_eq!(parse_cluster(CHECK), None);
    }

    #[test]
    fn order_of_names_is_that_of_operations() {
        assert!([9, 10, u64::MAX].map(|first| log(1, first)).is_sorted());
    }
}
