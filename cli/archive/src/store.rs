//! An archive in an object store. It creates and deletes objects. Only an erasure changes one.

use std::sync::Arc;

use bytes::Bytes;

use crate::{
    contents::{Contents, Listed, RuleNames, merge},
    error::{Error, unless_temporary},
    names::{self, LogName, Named},
    object::{ArchivePosition, DecodeError, Format, HEAD_BYTES_MAX, Head, Kind, OBJECT_BYTES_MAX},
    objects::{Created, Objects, Replaced},
    segment::{self, Operation, Segment, position_at},
};

/// The remedy for a corrupt object that the archiver has to continue.
pub(crate) const REWRITE: &str = "put back a copy of it, or, if you can lose those of its operations that the cluster has dropped, move it out of the archive, so that \
     the others are archived again";

/// An archive: the objects of any number of clusters under one URL.
#[derive(Debug, Clone)]
pub struct Store {
    objects: Arc<dyn Objects>,
}

impl Store {
    /// The archive in this store.
    pub fn new(objects: Arc<dyn Objects>) -> Self {
        Self { objects }
    }

    /// The URL of the archive.
    pub fn url(&self) -> &str {
        self.objects.url()
    }

    /// Whether it is in an object store, and not in a directory.
    pub(crate) fn is_bucket(&self) -> bool {
        self.objects.server().is_some()
    }

    /// Whether both are one archive. A mirror on another server may have the same URL.
    pub(crate) fn is_same_as(&self, other: &Self) -> bool {
        self.url() == other.url() && self.objects.server() == other.objects.server()
    }

    /// Creates an object, unless it exists.
    pub async fn create(&self, name: &str, object: Bytes) -> Result<Created, Error> {
        self.objects.create(name, object).await
    }

    /// See [`Objects::replace`].
    pub(crate) async fn replace(&self, name: &str, old: Bytes, new: Bytes) -> Result<Replaced, Error> {
        self.objects.replace(name, old, new).await
    }

    /// See [`Objects::remove_incomplete`].
    pub(crate) async fn remove_incomplete(&self, cluster: u64) -> Result<(), Error> {
        self.objects.remove_incomplete(&names::cluster(cluster)).await
    }

    /// Lists only the rules of a cluster.
    pub(crate) async fn rule_names(&self, cluster: u64) -> Result<RuleNames, Error> {
        let names = self.objects.list(&names::erasures(cluster), None).await?;
        Ok(Contents::unmerged(cluster, &names).rules)
    }

    /// Checks that the store refuses to overwrite an object. The object remains, so that the check needs no permission to delete.
    pub async fn check_create_only(&self) -> Result<(), Error> {
        let object = Bytes::from_static(b"This object shows that the store does not overwrite objects.\n");
        for _ in 0..2 {
            if self.create(names::CHECK, object.clone()).await? == Created::Before {
                return Ok(());
            }
        }
        Err(Error::lasting(format!(
            "cannot archive to {}: it overwrites objects although it is asked not to, so that two archivers could destroy data; use a store \
             that supports If-None-Match",
            self.url()
        )))
    }

    /// Whether an object exists.
    pub async fn has(&self, name: &str) -> Result<bool, Error> {
        Ok(self.objects.read(name, 1).await?.is_some())
    }

    /// Reads an object. `None` if there is no such object.
    pub async fn read(&self, name: &str) -> Result<Option<Bytes>, Error> {
        let object = self.objects.read(name, OBJECT_BYTES_MAX + 1).await?;
        if object
            .as_ref()
            .is_some_and(|object| object.len() as u64 > OBJECT_BYTES_MAX)
        {
            return Err(self.corrupt(name, "it is longer than any object of an archive"));
        }
        Ok(object)
    }

    /// Reads an object that has to exist.
    pub(crate) async fn read_existing(&self, name: &str) -> Result<Bytes, Error> {
        self.read(name)
            .await?
            .ok_or_else(|| self.corrupt(name, "it is missing"))
    }

    /// Reads an object of the log, and checks that it is what its name says.
    pub async fn read_log(&self, cluster: u64, name: LogName) -> Result<(Head, Bytes), Error> {
        let path = name.path(cluster);
        let object = self.read_existing(&path).await?;
        let (head, body) = Head::split(&object).map_err(|error| self.undecodable(&path, &error))?;
        self.check_head(&head, cluster, name)?;
        Ok((head, body))
    }

    /// Reads the operations in an object of the log, and checks them. A gap has none. Head and operations are those of the part that counts.
    pub async fn read_segment(&self, cluster: u64, listed: Listed) -> Result<(Head, Vec<Operation>), Error> {
        let segment = self.read_with_blocks(cluster, listed).await?;
        Ok((segment.head, segment.operations))
    }

    /// Like [`Store::read_segment`], with the blocks that it has expanded.
    pub(crate) async fn read_with_blocks(&self, cluster: u64, listed: Listed) -> Result<Segment, Error> {
        let (whole, body) = self.read_log(cluster, listed.name).await?;
        let undecodable = |error| self.undecodable(&listed.name.path(cluster), &error);
        let Segment {
            mut operations,
            blocks,
            ..
        } = Segment::decode(&whole, body).map_err(undecodable)?;
        let first = listed.first;
        let last = listed.through.min(whole.after.index);
        if (first, last) == (whole.first(), whole.after.index) {
            return Ok(Segment {
                head: whole,
                operations,
                blocks,
            });
        }
        if first > last {
            return Err(self.missing(cluster, LogName { first, ..listed.name }));
        }
        let position = |index| position_at(&whole, &operations, index).unwrap_or(ArchivePosition::at(index));
        let before = position(first - 1);
        let after = position(last);
        operations.retain(|operation| (first..=last).contains(&operation.position.index));
        let times = segment::times(&operations).unwrap_or(whole.times);
        Ok(Segment {
            head: Head {
                before,
                after,
                times,
                ..whole
            },
            operations,
            blocks,
        })
    }

    /// Reads the head of an object of the log. The rest is read only if a part of the object does not count.
    pub async fn read_head(&self, cluster: u64, listed: Listed) -> Result<Head, Error> {
        let path = listed.name.path(cluster);
        let head = self.objects.read(&path, HEAD_BYTES_MAX as u64).await?;
        let head = head.ok_or_else(|| self.corrupt(&path, "it is missing"))?;
        let head = Head::decode(&head).map_err(|error| self.undecodable(&path, &error))?;
        self.check_head(&head, cluster, listed.name)?;
        if head.first() == listed.first && head.after.index <= listed.through {
            return Ok(head);
        }
        Ok(self.read_segment(cluster, listed).await?.0)
    }

    fn check_head(&self, head: &Head, cluster: u64, name: LogName) -> Result<(), Error> {
        let found = (head.cluster, head.first(), head.format);
        if head.kind == Kind::Snapshot || found != (cluster, name.first, name.format) {
            let why = format!(
                "it contains operations from {} of cluster {:016x} in format version {}: it was exchanged",
                head.first(),
                head.cluster,
                head.format as u8
            );
            return Err(self.corrupt(&name.path(cluster), &why));
        }
        Ok(())
    }

    /// The clusters that have objects.
    pub async fn clusters(&self) -> Result<Vec<u64>, Error> {
        let directories = self.objects.directories().await?;
        let mut clusters: Vec<_> = directories
            .iter()
            .filter_map(|directory| names::parse_cluster(directory))
            .collect();
        clusters.sort_unstable();
        Ok(clusters)
    }

    /// Deletes an object.
    pub async fn delete(&self, name: &str) -> Result<(), Error> {
        self.objects.delete(name).await
    }

    /// Lists the names and lengths of all objects under the prefix of a cluster.
    pub async fn names(&self, cluster: u64) -> Result<Vec<(String, u64)>, Error> {
        self.objects.list(&names::cluster(cluster), None).await
    }

    /// Like [`Store::names`], without the objects of the log before the name `first`, the snapshots before that object, tables and progress.
    pub(crate) async fn names_from(&self, cluster: u64, first: u64) -> Result<Vec<(String, u64)>, Error> {
        let Some(before) = first.checked_sub(1) else {
            return self.names(cluster).await;
        };
        let after = |format| {
            LogName {
                format,
                first: before,
            }
            .path(cluster)
        };
        let level_3 = names::level_3(cluster);
        let all = names::cluster(cluster);
        let mut found = self
            .objects
            .list(&level_3, Some(&after(Format::Attributes)))
            .await?;
        // All other names come after those of the plain log.
        let others = self.objects.list(&all, Some(&after(Format::Plain))).await?;
        found.extend(others.into_iter().filter(|(name, _)| !name.starts_with(&level_3)));
        found.retain(|(name, _)| match names::parse(cluster, name) {
            Some(Named::Log(name)) => name.first > before,
            Some(Named::RetainAll) => true,
            Some(Named::Manifest(snapshot) | Named::Data(snapshot)) => snapshot.index >= before,
            Some(
                Named::Table(..)
                | Named::Sighting(..)
                | Named::Progress(_)
                | Named::Level(_)
                | Named::Rule(_)
                | Named::Applied(_),
            )
            | None => false,
        });
        Ok(found)
    }

    /// Lists the objects of a cluster.
    pub async fn contents(&self, cluster: u64) -> Result<Contents, Error> {
        self.contents_of(cluster, &self.names(cluster).await?).await
    }

    /// Sorts the names under the prefix of a cluster. If the log has both formats, it reads where their lists end.
    pub(crate) async fn contents_of(&self, cluster: u64, names: &[(String, u64)]) -> Result<Contents, Error> {
        let mut contents = Contents::unmerged(cluster, names);
        let (Some(&plain), Some(&other)) = (contents.log.last(), contents.with_attributes.last()) else {
            contents.log.extend(&contents.with_attributes);
            return Ok(contents);
        };
        // An object that cannot be read is no error here. The code that needs it reports it.
        let end_of = async |listed| {
            let head = unless_temporary(self.read_head(cluster, listed).await)?;
            Ok::<_, Error>(head.ok().map(|head| head.after.index))
        };
        let plain_end = end_of(plain).await?.unwrap_or(plain.first);
        let end = if plain_end < other.first {
            None
        } else {
            end_of(other).await?
        };
        contents.log = merge(&contents.log, plain_end, &contents.with_attributes, end);
        Ok(contents)
    }

    /// Whether retention has deleted objects since `contents` was listed.
    pub async fn is_shortened(&self, contents: &Contents) -> Result<bool, Error> {
        let first = |contents: &Contents| {
            let log = contents.log.first().map(|listed| listed.first);
            (log, contents.snapshots.first().copied())
        };
        Ok(first(&self.contents(contents.cluster).await?) != first(contents))
    }

    /// The end of a cluster's archive.
    pub async fn end(&self, contents: &Contents) -> Result<ArchivePosition, Error> {
        match contents.log.last() {
            Some(last) => self.end_of(contents.cluster, *last).await,
            None => Ok(ArchivePosition::default()),
        }
    }

    /// The end of the last object of a log.
    pub(crate) async fn end_of(&self, cluster: u64, last: Listed) -> Result<ArchivePosition, Error> {
        let head = self.read_head(cluster, last).await;
        head.map(|head| head.after)
            .map_err(|error| error.advising(REWRITE))
    }

    /// The error of an operation that no object has, and that would be the first of this object.
    pub(crate) fn missing(&self, cluster: u64, name: LogName) -> Error {
        Error::lasting(format!(
            "{} is missing in {}, and no other object has operation {}",
            name.path(cluster),
            self.url(),
            name.first
        ))
    }

    /// The error of an object of the log that does not begin at the end of its predecessor.
    pub(crate) fn discontinuous(&self, last: ArchivePosition, head: &Head, name: LogName) -> Error {
        let before = head.before;
        if before.index > last.index {
            return self.missing(
                head.cluster,
                LogName {
                    first: last.index + 1,
                    ..name
                },
            );
        }
        let why = format!(
            "it begins after operation {} and {}, and the object before it ends with {} and {}: either of them was exchanged",
            before.index,
            before.hashes(),
            last.index,
            last.hashes()
        );
        self.corrupt(&name.path(head.cluster), &why)
    }

    /// The error of an object that is not what it should be.
    pub fn corrupt(&self, name: &str, why: &str) -> Error {
        Error::lasting(format!("{name} in {} is corrupt: {why}", self.url()))
    }

    pub(crate) fn undecodable(&self, name: &str, error: &DecodeError) -> Error {
        match error {
            DecodeError::Version(_) => Error::newer(format!("cannot read {name} in {}: {error}", self.url())),
            DecodeError::Corrupt(why) => self.corrupt(name, why),
        }
    }
}
