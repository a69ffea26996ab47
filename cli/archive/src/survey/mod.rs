//! Reads the heads of all objects of a cluster, and finds the objects that are missing or corrupt as far as heads and lengths tell it.
//!
//! Names alone do not show a missing segment: only its head says where a segment ends.

mod chains;

use std::{collections::BTreeMap, ops::RangeInclusive};

use futures::TryStreamExt as _;

use crate::{
    ahead,
    contents::{Contents, Listed},
    error::{Error, unless_temporary},
    names::{self, LogName, SnapshotName},
    object::{ArchivePosition, Format, Head, Kind},
    snapshot::{self, Manifest, PART_BYTES},
    store::Store,
};

pub(crate) use chains::Chain;

/// An archive that seems incomplete is listed at most this often: objects may be created or deleted during a survey.
const LISTINGS_MAX: usize = 4;

/// The objects of a cluster.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    /// The names, without those of corrupt snapshots.
    pub(crate) contents: Contents,
    /// The intact heads of the log, in order.
    pub(crate) heads: Vec<Head>,
    /// The snapshots that have a manifest and all parts.
    pub(crate) snapshots: BTreeMap<SnapshotName, (Head, Manifest)>,
    /// The flaws of the log in order, and then those of snapshots.
    pub(crate) flaws: Vec<Flaw>,
}

/// An object that is missing, corrupt, unavailable, or of a newer format.
#[derive(Debug)]
pub(crate) struct Flaw {
    /// The operations that it may have had, or the last operation of a snapshot. They have no end if the log ends with the flaw.
    pub(crate) operations: RangeInclusive<u64>,
    /// It belongs to the log, and not to a snapshot.
    pub(crate) is_in_log: bool,
    /// Its message has the name of the object.
    pub(crate) error: Error,
}

impl Flaw {
    /// The error with its remedy.
    pub(crate) fn describe(&self) -> String {
        let remedy = if self.is_in_log {
            "put back a copy of it"
        } else {
            snapshot::REMEDY
        };
        self.error.clone().advising(remedy).to_string()
    }
}

/// Operations of the log whose objects are missing, before an object that exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Hole {
    /// The position before its first operation.
    pub(crate) before: ArchivePosition,
    /// Its last operation.
    pub(crate) last: u64,
    /// When the operations after it were received, if that is known. Its own were received by then.
    pub(crate) received: Option<i64>,
}

impl Survey {
    /// Sends a request for each object of the log and for each manifest. Fails only if the store does.
    pub(crate) async fn of(store: &Store, cluster: u64) -> Result<Self, Error> {
        Self::default().since(store, cluster, 0).await
    }

    /// A new survey of the objects from the object `first` of the log on. The heads that this survey has are not read again.
    pub(crate) async fn since(&self, store: &Store, cluster: u64, first: u64) -> Result<Self, Error> {
        let mut names = store.names_from(cluster, first).await?;
        let mut survey = self.again(store, cluster, &names).await?;
        for _ in 1..LISTINGS_MAX {
            if survey.flaws.is_empty() && survey.is_end_restorable() {
                break;
            }
            let now = store.names_from(cluster, first).await?;
            if now == names {
                break;
            }
            names = now;
            survey = survey.again(store, cluster, &names).await?;
        }
        Ok(survey)
    }

    /// Surveys these objects, without reading known heads again.
    async fn again(&self, store: &Store, cluster: u64, names: &[(String, u64)]) -> Result<Self, Error> {
        let mut survey = Self {
            contents: store.contents_of(cluster, names).await?,
            ..Self::default()
        };
        survey.read_log(store, &self.heads).await?;
        survey.read_snapshots(store, names).await?;
        survey.check_end(store);
        Ok(survey)
    }

    async fn read_log(&mut self, store: &Store, known: &[Head]) -> Result<(), Error> {
        let Contents { cluster, ref log, .. } = self.contents;
        let reads = log.iter().map(|&listed| {
            let at = known.binary_search_by_key(&listed.first, Head::first);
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
        let mut heads = ahead::read(ahead::HEADS, reads);
        let mut ends = log.iter().skip(1).map(|next| next.first.saturating_sub(1));
        let mut last: Option<ArchivePosition> = None;
        let mut flaw = |operations, error| {
            self.flaws.push(Flaw {
                operations,
                is_in_log: true,
                error,
            });
        };
        while let Some((Listed { name, first, .. }, mut read)) = heads.try_next().await? {
            let end = ends.next().unwrap_or(u64::MAX);
            if let Some(last) = last.take() {
                if last.index + 1 < first {
                    let missing = LogName {
                        first: last.index + 1,
                        ..name
                    };
                    flaw(last.index + 1..=first - 1, store.missing(cluster, missing));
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
                Err(error) => flaw(first..=end, error),
            }
        }
        Ok(())
    }

    async fn read_snapshots(&mut self, store: &Store, names: &[(String, u64)]) -> Result<(), Error> {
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
        let mut manifests = ahead::read(ahead::HEADS, reads);
        while let Some((name, read)) = manifests.try_next().await? {
            let checked = read.and_then(|(head, manifest)| {
                check_parts(store, cluster, name, &manifest, &lengths).map(|()| (head, manifest))
            });
            match checked {
                Ok(found) => {
                    self.contents.snapshots.push(name);
                    self.snapshots.insert(name, found);
                }
                Err(error) => self.flaws.push(Flaw {
                    operations: name.index..=name.index,
                    is_in_log: false,
                    error,
                }),
            }
        }
        Ok(())
    }

    /// Adds a flaw if a snapshot shows that the log was longer than it is now.
    fn check_end(&mut self, store: &Store) {
        let end = self.end();
        let mut snapshots = self.snapshots.iter();
        let was_longer = snapshots.any(|(name, (_, manifest))| manifest.is_in_log && name.index > end);
        if was_longer && self.flaw_of(u64::MAX).is_none() {
            let format = match self.attributes_from() {
                Some(from) if from <= end + 1 => Format::Attributes,
                _ => Format::Plain,
            };
            let name = LogName {
                format,
                first: end + 1,
            };
            let flaw = Flaw {
                operations: end + 1..=u64::MAX,
                is_in_log: true,
                error: store.missing(self.contents.cluster, name),
            };
            let at = self.flaws.partition_point(|flaw| flaw.is_in_log);
            self.flaws.insert(at, flaw);
        }
    }

    /// The objects of the log, with the lengths that they would have without compression.
    pub(crate) fn uncompressed_log(&self) -> Vec<Listed> {
        let uncompressed = |listed: &Listed| Listed {
            bytes: self
                .head_of(listed.first)
                .map_or(listed.bytes, Head::uncompressed_bytes),
            ..*listed
        };
        self.contents.log.iter().map(uncompressed).collect()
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
        let is_first = |head: &&Head| {
            (head.format, head.kind, head.before.attributes_hash) == (Format::Attributes, Kind::Segment, 0)
        };
        stated
            .find(|from| *from > 0)
            .or_else(|| self.heads.iter().find(is_first).map(Head::first))
    }

    /// The operations from this index on that are in plain segments, in order.
    pub(crate) fn plain_from(&self, first: u64) -> impl Iterator<Item = RangeInclusive<u64>> {
        let heads = self.heads.iter();
        heads
            .filter(move |head| {
                (head.format, head.kind) == (Format::Plain, Kind::Segment) && head.after.index >= first
            })
            .map(move |head| head.first().max(first)..=head.after.index)
    }

    /// Whether a restore without a target finds all that it needs.
    pub(crate) fn is_end_restorable(&self) -> bool {
        self.chains().last().is_some_and(|chain| {
            chain.restorable(&self.contents.snapshots).is_some()
                && self.flaws.iter().all(|flaw| *flaw.operations.end() <= chain.last)
        })
    }

    /// Whether no object of the log can have this operation or a later one.
    pub(crate) fn ends_before(&self, index: u64) -> bool {
        let last = self.contents.log.last().map(|listed| listed.first);
        last == self.heads.last().map(Head::first) && self.end() < index
    }

    /// The holes, in order. Operations that are missing before the first object count only from the newest snapshot on, because retention
    /// deletes the earlier ones.
    pub(crate) fn holes(&self) -> Vec<Hole> {
        let log = &self.contents.log;
        let hole = |before: ArchivePosition, at: usize| {
            let next = log.get(at).filter(|next| next.first > before.index + 1)?;
            Some(Hole {
                before,
                last: next.first - 1,
                received: self.head_of(next.first).map(|head| head.times.earliest),
            })
        };
        let newest = self.snapshots.values().next_back();
        let leading = newest.and_then(|(head, _)| hole(head.after, 0));
        let others = self.heads.iter().filter_map(|head| {
            hole(
                head.after,
                log.partition_point(|listed| listed.first <= head.first()),
            )
        });
        leading.into_iter().chain(others).collect()
    }

    /// The intact head of the object that has this operation.
    pub(crate) fn head_of(&self, index: u64) -> Option<&Head> {
        let at = self.heads.partition_point(|head| head.after.index < index);
        self.heads.get(at).filter(|head| head.first() <= index)
    }

    /// The flaw of the log that may have had this operation.
    pub(crate) fn flaw_of(&self, index: u64) -> Option<&Flaw> {
        let mut flaws = self.flaws.iter();
        flaws.find(|flaw| flaw.is_in_log && flaw.operations.contains(&index))
    }
}

async fn read_head(store: &Store, cluster: u64, listed: Listed) -> Result<Head, Error> {
    let head = store.read_head(cluster, listed).await?;
    if head.object_bytes() != listed.bytes {
        let why = format!("it has {} bytes instead of {}", listed.bytes, head.object_bytes());
        return Err(store.corrupt(&listed.name.path(cluster), &why));
    }
    Ok(head)
}

/// Checks that all parts of a snapshot are listed with their lengths.
fn check_parts(
    store: &Store,
    cluster: u64,
    name: SnapshotName,
    manifest: &Manifest,
    lengths: &BTreeMap<&str, u64>,
) -> Result<(), Error> {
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
