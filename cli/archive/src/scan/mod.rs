//! Reads the heads of all objects of a cluster, and finds the objects that are missing or corrupt as far as heads and lengths tell it.
//!
//! Names alone do not show a missing segment: only its head says where a segment ends.

mod chains;

use std::{collections::BTreeMap, ops::RangeInclusive};

use futures::TryStreamExt as _;

use crate::{
    contents::{ArchiveContents, ListedArchiveLogObject},
    error::{ArchiveError, unless_temporary},
    names::{self, ArchiveLogObjectName, SnapshotObjectName},
    object::{ArchiveObjectFormat, ArchiveObjectHeader, ArchiveObjectKind, ArchivePosition},
    read_ahead,
    snapshot::{self, ArchivedSnapshotManifest, PART_BYTES},
    store::ArchiveStore,
};

pub(crate) use chains::ContiguousArchiveRange;

/// An archive that seems incomplete is listed at most this often: objects may be created or deleted during a scan.
const LISTINGS_MAX: usize = 4;

/// The result of a scan of a cluster's objects.
#[derive(Debug, Default)]
pub(crate) struct ArchiveScanResult {
    /// The names, without those of corrupt snapshots.
    pub(crate) contents: ArchiveContents,
    /// The intact heads of the log, in order.
    pub(crate) heads: Vec<ArchiveObjectHeader>,
    /// The snapshots that have a manifest and all parts.
    pub(crate) snapshots: BTreeMap<SnapshotObjectName, (ArchiveObjectHeader, ArchivedSnapshotManifest)>,
    /// The defects of the log in order, and then those of snapshots.
    pub(crate) defects: Vec<ArchiveDefect>,
}

/// An object that is missing, corrupt, unavailable, or of a newer format.
#[derive(Debug)]
pub(crate) struct ArchiveDefect {
    /// The operations that it may have had, or the last operation of a snapshot. They have no end if the log ends with the defect.
    pub(crate) operations: RangeInclusive<u64>,
    /// It belongs to the log, and not to a snapshot.
    pub(crate) is_in_log: bool,
    /// Its message has the name of the object.
    pub(crate) error: ArchiveError,
}

impl ArchiveDefect {
    /// The error with its remedy.
    pub(crate) fn describe(&self) -> String {
        let remedy = if self.is_in_log {
            "put back a copy of it"
        } else {
            snapshot::REMEDY
        };
        self.error.clone().with_advice(remedy).to_string()
    }
}

/// Operations of the log whose objects are missing, before an object that exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LostLogRange {
    /// The position before its first operation.
    pub(crate) before: ArchivePosition,
    /// Its last operation.
    pub(crate) last: u64,
    /// The object after it.
    pub(crate) next: ListedArchiveLogObject,
    /// When the operations after the lost range were received, if that is known. The missing operations were received by then.
    pub(crate) received: Option<i64>,
}

impl ArchiveScanResult {
    /// Sends a request for each object of the log and for each manifest. Fails only if the store does.
    pub(crate) async fn of(store: &ArchiveStore, cluster: u64) -> Result<Self, ArchiveError> {
        Self::default().rescan_from(store, cluster, 0).await
    }

    /// A new scan of the objects from the object `first` of the log on. The heads that this scan has are not read again.
    pub(crate) async fn rescan_from(
        &self,
        store: &ArchiveStore,
        cluster: u64,
        first: u64,
    ) -> Result<Self, ArchiveError> {
        let mut names = store.names_from(cluster, first).await?;
        let mut survey = self.rescan(store, cluster, &names).await?;
        for _ in 1..LISTINGS_MAX {
            if survey.defects.is_empty() && survey.is_end_restorable() {
                break;
            }
            let now = store.names_from(cluster, first).await?;
            if now == names {
                break;
            }
            names = now;
            survey = survey.rescan(store, cluster, &names).await?;
        }
        Ok(survey)
    }

    /// Scans these objects, without reading known heads again.
    async fn rescan(
        &self,
        store: &ArchiveStore,
        cluster: u64,
        names: &[(String, u64)],
    ) -> Result<Self, ArchiveError> {
        let mut survey = Self {
            contents: store.contents_of(cluster, names).await?,
            ..Self::default()
        };
        survey.read_log(store, &self.heads).await?;
        survey.read_snapshots(store, names).await?;
        survey.check_end(store);
        Ok(survey)
    }

    async fn read_log(
        &mut self,
        store: &ArchiveStore,
        known: &[ArchiveObjectHeader],
    ) -> Result<(), ArchiveError> {
        let ArchiveContents { cluster, ref log, .. } = self.contents;
        let reads = log.iter().map(|&listed| {
            let at = known.binary_search_by_key(&listed.first, ArchiveObjectHeader::first);
            let known = at.ok().and_then(|at| known.get(at)).copied();
            let store = store.clone();
            let known = known.filter(|head| {
                (head.format, head.object_bytes()) == (listed.name.format, listed.bytes)
                    && head.after.index <= listed.through
            });
            async move {
                let head = match known {
                    Some(head) => Ok(head),
                    None => read_head(&store, cluster, listed).await,
                };
                Ok((listed, unless_temporary(head)?))
            }
        });
        let mut heads = read_ahead::read(read_ahead::CONCURRENT_HEADS, reads);
        let mut ends = log.iter().skip(1).map(|next| next.first.saturating_sub(1));
        let mut last: Option<ArchivePosition> = None;
        let mut defect = |operations, error| {
            self.defects.push(ArchiveDefect {
                operations,
                is_in_log: true,
                error,
            });
        };
        while let Some((ListedArchiveLogObject { name, first, .. }, mut read)) = heads.try_next().await? {
            let end = ends.next().unwrap_or(u64::MAX);
            if let Some(last) = last.take() {
                if last.index + 1 < first {
                    let missing = ArchiveLogObjectName {
                        first: last.index + 1,
                        ..name
                    };
                    defect(last.index + 1..=first - 1, store.missing(cluster, missing));
                } else if let Ok(head) = read
                    && !head.before.agrees_with(last)
                {
                    read = Err(store.discontinuous(last, &head, name));
                }
            }
            match read {
                Ok(head) => {
                    last = Some(head.after);
                    self.heads.push(head);
                }
                Err(error) => defect(first..=end, error),
            }
        }
        Ok(())
    }

    async fn read_snapshots(
        &mut self,
        store: &ArchiveStore,
        names: &[(String, u64)],
    ) -> Result<(), ArchiveError> {
        let cluster = self.contents.cluster;
        let lengths: BTreeMap<&str, u64> = names
            .iter()
            .map(|(name, bytes)| (name.as_str(), *bytes))
            .collect();
        let reads = std::mem::take(&mut self.contents.snapshots)
            .into_iter()
            .map(|name| {
                let store = store.clone();
                async move {
                    let reading = async {
                        let found = snapshot::read_manifest(&store, cluster, name).await?;
                        // By default S3 moves only large objects to cold storage. So the data may be in cold storage while the manifest is
                        // not, and this request fails then.
                        store.has(&names::data(cluster, name, 0)).await?;
                        Ok(found)
                    };
                    Ok((name, unless_temporary(reading.await)?))
                }
            });
        let mut manifests = read_ahead::read(read_ahead::CONCURRENT_HEADS, reads);
        while let Some((name, read)) = manifests.try_next().await? {
            let checked = read.and_then(|(head, manifest)| {
                check_parts(store, cluster, name, &manifest, &lengths).map(|()| (head, manifest))
            });
            match checked {
                Ok(found) => {
                    self.contents.snapshots.push(name);
                    self.snapshots.insert(name, found);
                }
                Err(error) => self.defects.push(ArchiveDefect {
                    operations: name.index..=name.index,
                    is_in_log: false,
                    error,
                }),
            }
        }
        Ok(())
    }

    /// Adds a defect if a snapshot shows that the log was longer than it is now.
    fn check_end(&mut self, store: &ArchiveStore) {
        let end = self.end();
        let mut snapshots = self.snapshots.iter();
        let was_longer = snapshots.any(|(name, (_, manifest))| manifest.is_in_log && name.index > end);
        if was_longer && self.defect_of(u64::MAX).is_none() {
            let format = match self.attributes_from() {
                Some(from) if from <= end + 1 => ArchiveObjectFormat::Attributes,
                _ => ArchiveObjectFormat::Plain,
            };
            let name = ArchiveLogObjectName {
                format,
                first: end + 1,
            };
            let defect = ArchiveDefect {
                operations: end + 1..=u64::MAX,
                is_in_log: true,
                error: store.missing(self.contents.cluster, name),
            };
            let at = self.defects.partition_point(|defect| defect.is_in_log);
            self.defects.insert(at, defect);
        }
    }

    /// The objects of the log, with the lengths that they would have without compression.
    pub(crate) fn uncompressed_log(&self) -> Vec<ListedArchiveLogObject> {
        let uncompressed = |listed: &ListedArchiveLogObject| ListedArchiveLogObject {
            bytes: self
                .head_of(listed.first)
                .map_or(listed.bytes, ArchiveObjectHeader::uncompressed_bytes),
            ..*listed
        };
        self.contents.log.iter().map(uncompressed).collect()
    }

    /// The heads of the segments with a hole or an `$expire` operation.
    pub(crate) fn expiry_heads(&self) -> Vec<ArchiveObjectHeader> {
        let heads = self.heads.iter().copied();
        heads
            .filter(|head| head.has_holes || head.has_expiry_record)
            .collect()
    }

    /// The heads of the segments with operations of schedules.
    pub(crate) fn schedule_heads(&self) -> Vec<ArchiveObjectHeader> {
        self.heads
            .iter()
            .copied()
            .filter(|head| head.has_schedules)
            .collect()
    }

    /// The last operation of the last intact head.
    pub(crate) fn end(&self) -> u64 {
        self.heads.last().map_or(0, |head| head.after.index)
    }

    /// The first operation of the cluster with attributes, if a snapshot or the segment of that operation shows it.
    pub(crate) fn attributes_from(&self) -> Option<u64> {
        let mut stated = self
            .snapshots
            .values()
            .map(|(_, manifest)| manifest.attributes_from);
        let is_first = |head: &&ArchiveObjectHeader| {
            (head.format, head.kind, head.before.attributes_hash)
                == (ArchiveObjectFormat::Attributes, ArchiveObjectKind::Segment, 0)
        };
        stated
            .find(|from| *from > 0)
            .or_else(|| self.heads.iter().find(is_first).map(ArchiveObjectHeader::first))
    }

    /// The operations from this index on that are in plain segments, in order.
    pub(crate) fn plain_from(&self, first: u64) -> impl Iterator<Item = RangeInclusive<u64>> {
        let heads = self.heads.iter();
        heads
            .filter(move |head| {
                (head.format, head.kind) == (ArchiveObjectFormat::Plain, ArchiveObjectKind::Segment)
                    && head.after.index >= first
            })
            .map(move |head| head.first().max(first)..=head.after.index)
    }

    /// Whether a restore without a target finds all that it needs.
    pub(crate) fn is_end_restorable(&self) -> bool {
        self.chains().last().is_some_and(|chain| {
            chain.restorable(&self.contents.snapshots).is_some()
                && self
                    .defects
                    .iter()
                    .all(|defect| *defect.operations.end() <= chain.last)
        })
    }

    /// Whether no object of the log can have this operation or a later one.
    pub(crate) fn ends_before(&self, index: u64) -> bool {
        let last = self.contents.log.last().map(|listed| listed.first);
        last == self.heads.last().map(ArchiveObjectHeader::first) && self.end() < index
    }

    /// The lost ranges, in order. Operations that are missing before the first object count only from the newest snapshot on, because retention
    /// deletes the earlier ones.
    pub(crate) fn lost_ranges(&self) -> Vec<LostLogRange> {
        let log = &self.contents.log;
        let range = |before: ArchivePosition, at: usize| {
            let next = log.get(at).filter(|next| next.first > before.index + 1)?;
            Some(LostLogRange {
                before,
                last: next.first - 1,
                next: *next,
                received: self.head_of(next.first).map(|head| head.times.earliest),
            })
        };
        let newest = self.snapshots.values().next_back();
        let leading = newest.and_then(|(head, _)| range(head.after, 0));
        let others = self.heads.iter().filter_map(|head| {
            range(
                head.after,
                log.partition_point(|listed| listed.first <= head.first()),
            )
        });
        leading.into_iter().chain(others).collect()
    }

    /// The intact head of the object that has this operation.
    pub(crate) fn head_of(&self, index: u64) -> Option<&ArchiveObjectHeader> {
        let at = self.heads.partition_point(|head| head.after.index < index);
        self.heads.get(at).filter(|head| head.first() <= index)
    }

    /// The defect of the log that may have had this operation.
    pub(crate) fn defect_of(&self, index: u64) -> Option<&ArchiveDefect> {
        let mut flaws = self.defects.iter();
        flaws.find(|defect| defect.is_in_log && defect.operations.contains(&index))
    }
}

async fn read_head(
    store: &ArchiveStore,
    cluster: u64,
    listed: ListedArchiveLogObject,
) -> Result<ArchiveObjectHeader, ArchiveError> {
    let head = store.read_head(cluster, listed).await?;
    if head.object_bytes() != listed.bytes {
        let why = format!("it has {} bytes instead of {}", listed.bytes, head.object_bytes());
        return Err(store.corrupt(&listed.name.path(cluster), &why));
    }
    Ok(head)
}

/// Checks that all parts of a snapshot are listed with their lengths.
fn check_parts(
    store: &ArchiveStore,
    cluster: u64,
    name: SnapshotObjectName,
    manifest: &ArchivedSnapshotManifest,
    lengths: &BTreeMap<&str, u64>,
) -> Result<(), ArchiveError> {
    for offset in (0..manifest.bytes).step_by(PART_BYTES) {
        let part = names::data(cluster, name, offset);
        let expected = (manifest.bytes - offset).min(PART_BYTES as u64);
        match lengths.get(part.as_str()) {
            None => return Err(store.corrupt(&part, "it is missing")),
            Some(bytes) if *bytes != expected => {
                return Err(store.corrupt(&part, &format!("it has {bytes} bytes instead of {expected}")));
            }
            Some(_) => {}
        }
    }
    Ok(())
}
