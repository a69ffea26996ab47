//! An archive in an object store. It creates and deletes objects. Only an erasure changes one.

use std::sync::Arc;

use bytes::Bytes;

use crate::{
    backend::{CreateObjectOutcome, ObjectStoreBackend, ReplaceObjectOutcome},
    contents::{ArchiveContents, ArchivedErasureRuleListing, ListedArchiveLogObject, merge},
    error::{ArchiveError, unless_temporary},
    location::BEFORE_HOST,
    names::{self, ArchiveLogObjectName, ParsedObjectName},
    object::{
        ArchiveObjectFormat, ArchiveObjectHeader, ArchiveObjectKind, ArchivePosition, HEAD_BYTES_MAX,
        OBJECT_BYTES_MAX, ObjectDecodeError,
    },
    segment::{self, ArchiveSegment, ArchivedOperation, position_at},
};

/// The remedy for a corrupt object that the archiver has to continue.
pub(crate) const REWRITE_REMEDY: &str = "put back a copy of it, or, if you can lose those of its operations that the cluster has dropped, move it out of the archive, so that \
     the others are archived again";

/// An archive: the objects of any number of clusters under one URL.
#[derive(Debug, Clone)]
pub struct ArchiveStore {
    backend: Arc<dyn ObjectStoreBackend>,
}

impl ArchiveStore {
    /// The archive in this store.
    pub fn new(backend: Arc<dyn ObjectStoreBackend>) -> Self {
        Self { backend }
    }

    /// The URL of the archive.
    pub fn url(&self) -> &str {
        self.backend.url()
    }

    /// The name by which a cluster remembers the archive: its URL, and the host of its endpoint if it has one. Neither can have credentials,
    /// and the rest of an endpoint is left out.
    pub fn name(&self) -> String {
        let url = self.backend.canonical_url();
        let endpoint = self.backend.server().and_then(|server| server.split_once("://"));
        match endpoint.and_then(|(_, rest)| rest.split('/').next()) {
            Some(host) => format!("{url}{BEFORE_HOST}{}", host.to_ascii_lowercase()),
            None => url.to_owned(),
        }
    }

    /// Whether it is in an object store, and not in a directory.
    pub(crate) fn is_bucket(&self) -> bool {
        self.backend.server().is_some()
    }

    /// Whether both are one archive. A mirror on another server may have the same URL.
    pub(crate) fn is_same_as(&self, other: &Self) -> bool {
        self.url() == other.url() && self.backend.server() == other.backend.server()
    }

    /// Creates an object, unless it exists.
    pub async fn create(&self, name: &str, object: Bytes) -> Result<CreateObjectOutcome, ArchiveError> {
        self.backend.create(name, object).await
    }

    /// See [`ObjectStoreBackend::replace`].
    pub(crate) async fn replace(
        &self,
        name: &str,
        old: Bytes,
        new: Bytes,
    ) -> Result<ReplaceObjectOutcome, ArchiveError> {
        self.backend.replace(name, old, new).await
    }

    /// See [`ObjectStoreBackend::remove_incomplete`].
    pub(crate) async fn remove_incomplete(&self, cluster: u64) -> Result<(), ArchiveError> {
        self.backend.remove_incomplete(&names::cluster(cluster)).await
    }

    /// See [`ObjectStoreBackend::is_versioned`].
    pub(crate) async fn is_versioned(&self, name: &str) -> Result<bool, ArchiveError> {
        self.backend.is_versioned(name).await
    }

    /// Lists only the rules of a cluster.
    pub(crate) async fn rule_names(&self, cluster: u64) -> Result<ArchivedErasureRuleListing, ArchiveError> {
        let names = self.backend.list(&names::erasures(cluster), None).await?;
        Ok(ArchiveContents::unmerged(cluster, &names).rules)
    }

    /// Checks that the store refuses to overwrite an object. The object remains, so that the check needs no permission to delete.
    pub async fn check_create_only(&self) -> Result<(), ArchiveError> {
        let object = Bytes::from_static(b"This object shows that the store does not overwrite objects.\n");
        for _ in 0..2 {
            if self.create(names::CREATE_ONLY_CHECK, object.clone()).await?
                == CreateObjectOutcome::AlreadyExists
            {
                return Ok(());
            }
        }
        Err(ArchiveError::permanent(format!(
            "cannot archive to {}: it overwrites objects although it is asked not to, so that two archivers could destroy data; use a store \
             that supports If-None-Match",
            self.url()
        )))
    }

    /// Whether an object exists.
    pub async fn has(&self, name: &str) -> Result<bool, ArchiveError> {
        Ok(self.backend.read(name, 1).await?.is_some())
    }

    /// Reads an object. `None` if there is no such object.
    pub async fn read(&self, name: &str) -> Result<Option<Bytes>, ArchiveError> {
        let object = self.backend.read(name, OBJECT_BYTES_MAX + 1).await?;
        if object
            .as_ref()
            .is_some_and(|object| object.len() as u64 > OBJECT_BYTES_MAX)
        {
            return Err(self.corrupt(name, "it is longer than any object of an archive"));
        }
        Ok(object)
    }

    /// Reads an object that has to exist.
    pub(crate) async fn read_existing(&self, name: &str) -> Result<Bytes, ArchiveError> {
        self.read(name)
            .await?
            .ok_or_else(|| self.corrupt(name, "it is missing"))
    }

    /// Reads an object of the log, and checks that it is what its name says.
    pub async fn read_log(
        &self,
        cluster: u64,
        name: ArchiveLogObjectName,
    ) -> Result<(ArchiveObjectHeader, Bytes), ArchiveError> {
        let path = name.path(cluster);
        let object = self.read_existing(&path).await?;
        let (head, body) =
            ArchiveObjectHeader::split(&object).map_err(|error| self.undecodable(&path, &error))?;
        self.check_head(&head, cluster, name)?;
        Ok((head, body))
    }

    /// Reads the operations in an object of the log, and checks them. A gap has none. Head and operations are those of the part that counts.
    pub async fn read_segment(
        &self,
        cluster: u64,
        listed: ListedArchiveLogObject,
    ) -> Result<(ArchiveObjectHeader, Vec<ArchivedOperation>), ArchiveError> {
        let segment = self.read_with_blocks(cluster, listed).await?;
        Ok((segment.head, segment.operations))
    }

    /// Like [`ArchiveStore::read_segment`], with the blocks that it has expanded.
    pub(crate) async fn read_with_blocks(
        &self,
        cluster: u64,
        listed: ListedArchiveLogObject,
    ) -> Result<ArchiveSegment, ArchiveError> {
        let (whole, body) = self.read_log(cluster, listed.name).await?;
        let undecodable = |error| self.undecodable(&listed.name.path(cluster), &error);
        let ArchiveSegment {
            mut operations,
            blocks,
            cutoffs,
            ..
        } = ArchiveSegment::decode(&whole, body).map_err(undecodable)?;
        let first = listed.first;
        let last = listed.through.min(whole.after.index);
        if (first, last) == (whole.first(), whole.after.index) {
            return Ok(ArchiveSegment {
                head: whole,
                operations,
                blocks,
                cutoffs,
            });
        }
        if first > last {
            return Err(self.missing(cluster, ArchiveLogObjectName { first, ..listed.name }));
        }
        let position = |index| position_at(&whole, &operations, index).unwrap_or(ArchivePosition::at(index));
        let before = position(first - 1);
        let after = position(last);
        operations.retain(|operation| (first..=last).contains(&operation.position.index));
        let times = segment::times(&operations).unwrap_or(whole.times);
        Ok(ArchiveSegment {
            head: ArchiveObjectHeader {
                before,
                after,
                times,
                ..whole
            },
            operations,
            blocks,
            cutoffs,
        })
    }

    /// Reads the head of an object of the log. The rest is read only if a part of the object does not count.
    pub async fn read_head(
        &self,
        cluster: u64,
        listed: ListedArchiveLogObject,
    ) -> Result<ArchiveObjectHeader, ArchiveError> {
        let path = listed.name.path(cluster);
        let head = self.backend.read(&path, HEAD_BYTES_MAX as u64).await?;
        let head = head.ok_or_else(|| self.corrupt(&path, "it is missing"))?;
        let head = ArchiveObjectHeader::decode(&head).map_err(|error| self.undecodable(&path, &error))?;
        self.check_head(&head, cluster, listed.name)?;
        if head.first() == listed.first && head.after.index <= listed.through {
            return Ok(head);
        }
        Ok(self.read_segment(cluster, listed).await?.0)
    }

    fn check_head(
        &self,
        head: &ArchiveObjectHeader,
        cluster: u64,
        name: ArchiveLogObjectName,
    ) -> Result<(), ArchiveError> {
        let found = (head.cluster, head.first(), head.format);
        if head.kind == ArchiveObjectKind::Snapshot || found != (cluster, name.first, name.format) {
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
    pub async fn clusters(&self) -> Result<Vec<u64>, ArchiveError> {
        let directories = self.backend.directories().await?;
        let mut clusters: Vec<_> = directories
            .iter()
            .filter_map(|directory| names::parse_cluster(directory))
            .collect();
        clusters.sort_unstable();
        Ok(clusters)
    }

    /// Deletes an object.
    pub async fn delete(&self, name: &str) -> Result<(), ArchiveError> {
        self.backend.delete(name).await
    }

    /// Lists the names and lengths of all objects under the prefix of a cluster.
    pub async fn names(&self, cluster: u64) -> Result<Vec<(String, u64)>, ArchiveError> {
        self.backend.list(&names::cluster(cluster), None).await
    }

    /// Like [`ArchiveStore::names`], without the objects of the log before the name `first`, the snapshots before that object, tables and progress.
    pub(crate) async fn names_from(
        &self,
        cluster: u64,
        first: u64,
    ) -> Result<Vec<(String, u64)>, ArchiveError> {
        let Some(before) = first.checked_sub(1) else {
            return self.names(cluster).await;
        };
        let after = |format| {
            ArchiveLogObjectName {
                format,
                first: before,
            }
            .path(cluster)
        };
        let level_3 = names::attributes_prefix(cluster);
        let all = names::cluster(cluster);
        let mut found = self
            .backend
            .list(&level_3, Some(&after(ArchiveObjectFormat::Attributes)))
            .await?;
        // All other names come after those of the plain log.
        let others = self
            .backend
            .list(&all, Some(&after(ArchiveObjectFormat::Plain)))
            .await?;
        found.extend(others.into_iter().filter(|(name, _)| !name.starts_with(&level_3)));
        found.retain(|(name, _)| match names::parse(cluster, name) {
            Some(ParsedObjectName::Log(name)) => name.first > before,
            Some(ParsedObjectName::RetainAll) => true,
            Some(ParsedObjectName::Manifest(snapshot) | ParsedObjectName::Data(snapshot)) => {
                snapshot.index >= before
            }
            Some(
                ParsedObjectName::Table(..)
                | ParsedObjectName::TimeRecord(..)
                | ParsedObjectName::Progress(_)
                | ParsedObjectName::Level(_)
                | ParsedObjectName::Rule(_)
                | ParsedObjectName::Applied(_),
            )
            | None => false,
        });
        Ok(found)
    }

    /// Lists the objects of a cluster.
    pub async fn contents(&self, cluster: u64) -> Result<ArchiveContents, ArchiveError> {
        self.contents_of(cluster, &self.names(cluster).await?).await
    }

    /// Sorts the names under the prefix of a cluster. If the log has both formats, it reads where their lists end.
    pub(crate) async fn contents_of(
        &self,
        cluster: u64,
        names: &[(String, u64)],
    ) -> Result<ArchiveContents, ArchiveError> {
        let mut contents = ArchiveContents::unmerged(cluster, names);
        let (Some(&plain), Some(&other)) = (contents.log.last(), contents.with_attributes.last()) else {
            contents.log.extend(&contents.with_attributes);
            return Ok(contents);
        };
        // An object that cannot be read is no error here. The code that needs it reports it.
        let end_of = async |listed| {
            let head = unless_temporary(self.read_head(cluster, listed).await)?;
            Ok::<_, ArchiveError>(head.ok().map(|head| head.after.index))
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
    pub async fn is_shortened(&self, contents: &ArchiveContents) -> Result<bool, ArchiveError> {
        let first = |contents: &ArchiveContents| {
            let log = contents.log.first().map(|listed| listed.first);
            (log, contents.snapshots.first().copied())
        };
        Ok(first(&self.contents(contents.cluster).await?) != first(contents))
    }

    /// The end of a cluster's archive.
    pub async fn end(&self, contents: &ArchiveContents) -> Result<ArchivePosition, ArchiveError> {
        match contents.log.last() {
            Some(last) => self.end_of(contents.cluster, *last).await,
            None => Ok(ArchivePosition::default()),
        }
    }

    /// The end of the last object of a log.
    pub(crate) async fn end_of(
        &self,
        cluster: u64,
        last: ListedArchiveLogObject,
    ) -> Result<ArchivePosition, ArchiveError> {
        let head = self.read_head(cluster, last).await;
        head.map(|head| head.after)
            .map_err(|error| error.with_advice(REWRITE_REMEDY))
    }

    /// The error of an operation that no object has, and that would be the first of this object.
    pub(crate) fn missing(&self, cluster: u64, name: ArchiveLogObjectName) -> ArchiveError {
        ArchiveError::permanent(format!(
            "{} is missing in {}, and no other object has operation {}",
            name.path(cluster),
            self.url(),
            name.first
        ))
    }

    /// The error of an object of the log that does not begin at the end of its predecessor.
    pub(crate) fn discontinuous(
        &self,
        last: ArchivePosition,
        head: &ArchiveObjectHeader,
        name: ArchiveLogObjectName,
    ) -> ArchiveError {
        let before = head.before;
        if before.index > last.index {
            return self.missing(
                head.cluster,
                ArchiveLogObjectName {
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
    pub fn corrupt(&self, name: &str, why: &str) -> ArchiveError {
        ArchiveError::permanent(format!("{name} in {} is corrupt: {why}", self.url()))
    }

    pub(crate) fn undecodable(&self, name: &str, error: &ObjectDecodeError) -> ArchiveError {
        match error {
            ObjectDecodeError::Version(_) => {
                ArchiveError::newer_format(format!("cannot read {name} in {}: {error}", self.url()))
            }
            ObjectDecodeError::Corrupt(why) => self.corrupt(name, why),
        }
    }
}
