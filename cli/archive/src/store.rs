//! An archive in an object store. It creates and deletes objects, and never changes them.

use std::{ops::RangeInclusive, sync::Arc};

use bytes::Bytes;

use crate::{
    error::Error,
    names::{self, Named, SnapshotName},
    object::{ArchivePosition, DecodeError, HEAD_BYTES, Head, Kind, OBJECT_BYTES_MAX},
    objects::{Created, Objects},
    segment::{self, Operation},
};

/// An archive: the objects of any number of clusters under one URL.
#[derive(Debug, Clone)]
pub struct Store {
    objects: Arc<dyn Objects>,
}

/// An object of the log: a segment or a gap.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Listed {
    /// Its first operation.
    pub first: u64,
    /// Its length.
    pub bytes: u64,
}

impl Listed {
    /// Only a gap has no body.
    pub fn is_gap(&self) -> bool {
        self.bytes == HEAD_BYTES as u64
    }
}

/// The names under the prefix of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Contents {
    /// Segments and gaps, in the order of their operations.
    pub log: Vec<Listed>,
    /// The complete snapshots, in the order of their operations.
    pub snapshots: Vec<SnapshotName>,
    /// Length of all objects.
    pub bytes: u64,
}

impl Contents {
    /// Sorts the names under the prefix of a cluster.
    pub fn of(cluster: u64, names: &[(String, u64)]) -> Self {
        let mut contents = Self::default();
        for (name, bytes) in names {
            contents.bytes += bytes;
            match names::parse(cluster, name) {
                Some(Named::Log(first)) => contents.log.push(Listed { first, bytes: *bytes }),
                // Earlier archivers saved snapshots of empty clusters, which cannot be read.
                Some(Named::Manifest(name)) if name.index > 0 => contents.snapshots.push(name),
                _ => {}
            }
        }
        contents.log.sort_unstable_by_key(|listed| listed.first);
        contents.snapshots.sort_unstable();
        contents
    }

    /// The objects that have any of these operations.
    pub fn covering(&self, indexes: &RangeInclusive<u64>) -> &[Listed] {
        if indexes.is_empty() {
            return &[];
        }
        let after = |index: u64| self.log.partition_point(|listed| listed.first <= index);
        let places = after(*indexes.start()).saturating_sub(1)..after(*indexes.end());
        self.log.get(places).unwrap_or_default()
    }

    /// The object that has this operation, unless the operation is after the end of the archive.
    pub fn containing(&self, index: u64) -> Option<Listed> {
        let after = self.log.partition_point(|listed| listed.first <= index);
        after.checked_sub(1).and_then(|at| self.log.get(at)).copied()
    }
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

    /// Creates an object, unless it exists.
    pub async fn create(&self, name: &str, object: Bytes) -> Result<Created, Error> {
        self.objects.create(name, object).await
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

    /// Reads an object of the log, and checks that it is what its name says.
    pub async fn read_log(&self, cluster: u64, first: u64) -> Result<(Head, Bytes), Error> {
        let name = names::log(cluster, first);
        let object = self.read(&name).await?;
        let object = object.ok_or_else(|| self.corrupt(&name, "it is missing"))?;
        let (head, body) = Head::split(&object).map_err(|error| self.undecodable(&name, &error))?;
        self.check_head(&name, &head, cluster, first)?;
        Ok((head, body))
    }

    /// Reads the operations in an object of the log, and checks them. A gap has none.
    pub async fn read_segment(&self, cluster: u64, first: u64) -> Result<(Head, Vec<Operation>), Error> {
        let (head, body) = self.read_log(cluster, first).await?;
        let operations = segment::decode_any(&head, body)
            .map_err(|error| self.undecodable(&names::log(cluster, first), &error))?;
        Ok((head, operations))
    }

    /// Reads only the head of an object of the log.
    pub async fn read_head(&self, cluster: u64, first: u64) -> Result<Head, Error> {
        let name = names::log(cluster, first);
        let head = self.objects.read(&name, HEAD_BYTES as u64).await?;
        let head = head.ok_or_else(|| self.corrupt(&name, "it is missing"))?;
        let head = Head::decode(&head).map_err(|error| self.undecodable(&name, &error))?;
        self.check_head(&name, &head, cluster, first)?;
        Ok(head)
    }

    fn check_head(&self, name: &str, head: &Head, cluster: u64, first: u64) -> Result<(), Error> {
        if head.kind == Kind::Snapshot || (head.cluster, head.first()) != (cluster, first) {
            let why = format!(
                "it contains operations from {} of cluster {:016x}: it was exchanged",
                head.first(),
                head.cluster
            );
            return Err(self.corrupt(name, &why));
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

    /// Like [`Store::names`], without the objects of the log before the name `first`, and without the snapshots before that object.
    pub(crate) async fn names_from(&self, cluster: u64, first: u64) -> Result<Vec<(String, u64)>, Error> {
        let Some(before) = first.checked_sub(1) else {
            return self.names(cluster).await;
        };
        // The names of snapshots come after those of the log.
        let after = names::log(cluster, before);
        let mut found = self.objects.list(&names::cluster(cluster), Some(&after)).await?;
        found.retain(|(name, _)| match names::parse(cluster, name) {
            Some(Named::Log(index)) => index > before,
            Some(Named::Manifest(snapshot) | Named::Data(snapshot)) => snapshot.index >= before,
            None => false,
        });
        Ok(found)
    }

    /// Lists the objects of a cluster.
    pub async fn contents(&self, cluster: u64) -> Result<Contents, Error> {
        Ok(Contents::of(cluster, &self.names(cluster).await?))
    }

    /// Whether retention has deleted objects since `contents` was listed.
    pub async fn is_shortened(&self, cluster: u64, contents: &Contents) -> Result<bool, Error> {
        let first = |contents: &Contents| {
            let log = contents.log.first().map(|listed| listed.first);
            (log, contents.snapshots.first().copied())
        };
        Ok(first(&self.contents(cluster).await?) != first(contents))
    }

    /// The end of a cluster's archive.
    pub async fn end(&self, cluster: u64, contents: &Contents) -> Result<ArchivePosition, Error> {
        match contents.log.last() {
            Some(last) => {
                let head = self.read_head(cluster, last.first).await;
                head.map(|head| head.after).map_err(|error| {
                    error.advising(
                        "put back a copy of it, or move it out of the archive, so that its operations are archived again",
                    )
                })
            }
            None => Ok(ArchivePosition::default()),
        }
    }

    /// The error of an operation that no object has.
    pub(crate) fn missing(&self, cluster: u64, index: u64) -> Error {
        Error::lasting(format!(
            "{} is missing in {}, and no other object has operation {index}",
            names::log(cluster, index),
            self.url()
        ))
    }

    /// The error of an object of the log that does not begin at the end of its predecessor.
    pub(crate) fn discontinuous(&self, last: ArchivePosition, head: &Head) -> Error {
        let before = head.before;
        if before.index > last.index {
            return self.missing(head.cluster, last.index + 1);
        }
        let why = format!(
            "it begins after operation {} and running hash {:016x}, and the object before it ends with {} and {:016x}: either of them \
             was exchanged",
            before.index, before.running_hash, last.index, last.running_hash
        );
        self.corrupt(&names::log(head.cluster, head.first()), &why)
    }

    /// The error of an object that is not what it should be.
    pub fn corrupt(&self, name: &str, why: &str) -> Error {
        Error::lasting(format!("{name} in {} is corrupt: {why}", self.url()))
    }

    pub(crate) fn undecodable(&self, name: &str, error: &DecodeError) -> Error {
        match error {
            DecodeError::Version(_) => {
                Error::lasting(format!("cannot read {name} in {}: {error}", self.url()))
            }
            DecodeError::Corrupt(why) => self.corrupt(name, why),
        }
    }
}
