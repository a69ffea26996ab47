//! A bucket of any provider, or a prefix in it.

use std::{
    fmt::Display,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use bytes::Bytes;
use futures::TryStreamExt as _;
use http::StatusCode;
use object_store::{
    Error as StoreError, GetOptions, GetRange, ObjectStore, ObjectStoreExt as _, PutMode, PutPayload,
    RetryConfig, UpdateVersion, path::Path,
};

use super::{failure::CloudRequestError, rejection::CloudErrorResponse};
use crate::{
    ArchiveError, BucketLocation, CloudProvider,
    backend::{ArchiveFuture, CreateObjectOutcome, ObjectStoreBackend, ReplaceObjectOutcome},
};

/// How often, and how long, a failed request is sent again.
pub(super) fn retries() -> RetryConfig {
    RetryConfig {
        max_retries: 5,
        retry_timeout: Duration::from_mins(1),
        ..RetryConfig::default()
    }
}

/// The error of settings that `object_store` does not accept.
pub(super) fn unusable(location: &BucketLocation, why: &dyn Display) -> ArchiveError {
    ArchiveError::permanent(format!("cannot use {location}: {why}"))
}

/// The kind of a request to a bucket. Each kind needs a permission of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BucketAction {
    List,
    Read,
    Write,
    Delete,
}

/// Explains a rejection with the terms of a provider, and says what to do next. `None` if it knows nothing about it.
pub(super) type ExplainRejectionFn = fn(&CloudErrorResponse, BucketAction) -> Option<String>;

/// Whether the store has rejected the form of a request.
fn is_invalid(error: &StoreError) -> bool {
    CloudRequestError::rejection(error)
        .is_some_and(|rejection| rejection.status == StatusCode::BAD_REQUEST && !rejection.is_transient())
}

/// The form of the entity tag in `If-Match`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum EtagForm {
    /// In quotes, as HTTP requires.
    AsReceived,
    /// Without quotes. Some stores that are based on Ceph match no other.
    Bare,
}

impl EtagForm {
    fn apply(self, mut version: UpdateVersion) -> UpdateVersion {
        if self == Self::Bare {
            version.e_tag = version.e_tag.map(|tag| tag.trim_matches('"').to_owned());
        }
        version
    }
}

/// It is generic, so that a binary does not contain the calls of `ObjectStore` that archives have no use for.
#[derive(Debug)]
pub(super) struct CloudObjectStore<S> {
    store: S,
    /// The same store with a checksum in each write, and whether that has turned out to be needed.
    checksummed: Option<(S, AtomicBool)>,
    /// Whether the last replacement succeeded with [`EtagForm::Bare`].
    needs_bare_etags: AtomicBool,
    provider: CloudProvider,
    prefix: Path,
    url: String,
    server: String,
    explain: ExplainRejectionFn,
}

impl<S: ObjectStore> CloudObjectStore<S> {
    /// `server` is for messages, and tells a bucket from its mirror.
    pub(super) fn new(
        store: S,
        location: &BucketLocation,
        server: &str,
        explain: ExplainRejectionFn,
    ) -> Result<Self, ArchiveError> {
        Ok(Self {
            store,
            checksummed: None,
            needs_bare_etags: AtomicBool::new(false),
            provider: location.provider,
            prefix: Path::parse(&location.prefix).map_err(|error| unusable(location, &error))?,
            url: location.to_string(),
            server: server.to_owned(),
            explain,
        })
    }

    /// Buckets with Object Lock reject writes without a checksum, and some stores reject the header of a checksum. So `store`, which sends
    /// it, is used once a write has been rejected as invalid.
    pub(super) fn or_with_checksums(self, store: S) -> Self {
        Self {
            checksummed: Some((store, AtomicBool::new(false))),
            ..self
        }
    }

    async fn put(&self, path: &Path, object: Bytes, mode: PutMode) -> Result<(), StoreError> {
        let put = async |store: &S| {
            let payload = PutPayload::from_bytes(object.clone());
            store.put_opts(path, payload, mode.clone().into()).await.map(drop)
        };
        let Some((checksummed, is_needed)) = &self.checksummed else {
            return put(&self.store).await;
        };
        if !is_needed.load(Ordering::Relaxed) {
            match put(&self.store).await {
                Err(error) if is_invalid(&error) => {}
                ended => return ended,
            }
        }
        let ended = put(checksummed).await;
        if ended.is_ok() {
            is_needed.store(true, Ordering::Relaxed);
        }
        ended
    }

    /// The version of an object, if it has this content.
    async fn version_with(&self, name: &str, content: &Bytes) -> Result<Option<UpdateVersion>, ArchiveError> {
        let unread = |error| self.failed(BucketAction::Read, Some(name), &error);
        let found = self
            .store
            .get_opts(&self.path(name), GetOptions::default())
            .await
            .map_err(unread)?;
        let version = UpdateVersion {
            e_tag: found.meta.e_tag.clone(),
            version: found.meta.version.clone(),
        };
        let is_same =
            found.meta.size == content.len() as u64 && found.bytes().await.map_err(unread)? == *content;
        Ok(is_same.then_some(version))
    }

    fn path(&self, name: &str) -> Path {
        self.prefix.parts().chain(Path::from(name).parts()).collect()
    }

    /// The name of an object below the prefix.
    fn name(&self, path: &Path) -> Option<String> {
        let parts: Vec<_> = path
            .prefix_match(&self.prefix)?
            .map(|part| part.as_ref().to_owned())
            .collect();
        Some(parts.join("/"))
    }

    fn failed(&self, action: BucketAction, object: Option<&str>, error: &StoreError) -> ArchiveError {
        let Self { url, server, .. } = self;
        let rejection = CloudRequestError::rejection(error);
        let why = match rejection {
            Some(rejection) if rejection.is_of_cold_object() => {
                format!(
                    "it is in cold storage ({}): have the store restore it if you need it",
                    rejection.code
                )
            }
            Some(rejection) => (self.explain)(rejection, action)
                .unwrap_or_else(|| format!("it answers {rejection}; check its log and the endpoint")),
            None => CloudRequestError::explanation(error),
        };
        let verb = match action {
            BucketAction::List => "list",
            BucketAction::Read => "read from",
            BucketAction::Write => "write to",
            BucketAction::Delete => "delete from",
        };
        let object = object.map_or_default(|name| format!(" (object {name})"));
        let message = format!("cannot {verb} {url} at {server}{object}: {why}");
        if action == BucketAction::Read
            && rejection
                .is_some_and(|rejection| rejection.is_of_cold_object() || rejection.is_of_retired_key())
        {
            return ArchiveError::unavailable(message);
        }
        ArchiveError::temporary(message)
    }
}

impl<S: ObjectStore> ObjectStoreBackend for CloudObjectStore<S> {
    fn url(&self) -> &str {
        &self.url
    }

    fn server(&self) -> Option<&str> {
        Some(&self.server)
    }

    fn create<'a>(&'a self, name: &'a str, object: Bytes) -> ArchiveFuture<'a, CreateObjectOutcome> {
        Box::pin(async move {
            match self.put(&self.path(name), object, PutMode::Create).await {
                Ok(()) => Ok(CreateObjectOutcome::Created),
                Err(StoreError::AlreadyExists { .. }) => Ok(CreateObjectOutcome::AlreadyExists),
                Err(error) => Err(self.failed(BucketAction::Write, Some(name), &error)),
            }
        })
    }

    fn replace<'a>(
        &'a self,
        name: &'a str,
        old: Bytes,
        new: Bytes,
    ) -> ArchiveFuture<'a, ReplaceObjectOutcome> {
        Box::pin(async move {
            let path = self.path(name);
            let forms = if self.needs_bare_etags.load(Ordering::Relaxed) {
                [EtagForm::Bare, EtagForm::AsReceived]
            } else {
                [EtagForm::AsReceived, EtagForm::Bare]
            };
            let mut outcome = Ok(ReplaceObjectOutcome::Conflict);
            for form in forms {
                // Reading again tells a real conflict from a rejected form.
                let Some(version) = self.version_with(name, &old).await? else {
                    return Ok(ReplaceObjectOutcome::Conflict);
                };
                match self
                    .put(&path, new.clone(), PutMode::Update(form.apply(version)))
                    .await
                {
                    Ok(()) => {
                        self.needs_bare_etags
                            .store(form == EtagForm::Bare, Ordering::Relaxed);
                        return Ok(ReplaceObjectOutcome::Replaced);
                    }
                    Err(StoreError::Precondition { .. }) => {}
                    Err(error) if is_invalid(&error) => outcome = Err(error),
                    Err(error) => {
                        outcome = Err(error);
                        break;
                    }
                }
            }
            outcome.map_err(|error| {
                let error = self.failed(BucketAction::Write, Some(name), &error);
                ArchiveError::temporary(format!(
                    "{error}; an erasure has to overwrite objects, on S3 with If-Match"
                ))
            })
        })
    }

    fn is_versioned<'a>(&'a self, name: &'a str) -> ArchiveFuture<'a, bool> {
        Box::pin(async move {
            // Google gives every object a generation, also without versioning.
            if self.provider == CloudProvider::Google {
                return Ok(false);
            }
            let found = self.store.get_opts(&self.path(name), GetOptions::default()).await;
            let found = found.map_err(|error| self.failed(BucketAction::Read, Some(name), &error))?;
            // S3 overwrites an object with the version "null".
            Ok(found.meta.version.is_some_and(|version| version != "null"))
        })
    }

    fn read<'a>(&'a self, name: &'a str, bytes_max: u64) -> ArchiveFuture<'a, Option<Bytes>> {
        Box::pin(async move {
            let options = GetOptions {
                range: Some(GetRange::Bounded(0..bytes_max)),
                ..GetOptions::default()
            };
            let read = async {
                let found = self.store.get_opts(&self.path(name), options).await?;
                found.bytes().await
            };
            // An empty object has no range.
            let is_empty =
                |rejection: &CloudErrorResponse| rejection.status == StatusCode::RANGE_NOT_SATISFIABLE;
            match read.await {
                Ok(object) => Ok(Some(object)),
                Err(StoreError::NotFound { .. }) => Ok(None),
                Err(error) if CloudRequestError::rejection(&error).is_some_and(is_empty) => {
                    Ok(Some(Bytes::new()))
                }
                Err(error) => Err(self.failed(BucketAction::Read, Some(name), &error)),
            }
        })
    }

    fn list<'a>(
        &'a self,
        directory: &'a str,
        after: Option<&'a str>,
    ) -> ArchiveFuture<'a, Vec<(String, u64)>> {
        Box::pin(async move {
            let directory = self.path(directory);
            let found = match after {
                Some(after) => self.store.list_with_offset(Some(&directory), &self.path(after)),
                None => self.store.list(Some(&directory)),
            };
            let found = found.try_filter_map(async |object| {
                Ok(self.name(&object.location).map(|name| (name, object.size)))
            });
            let found: Result<Vec<_>, _> = found.try_collect().await;
            found.map_err(|error| self.failed(BucketAction::List, None, &error))
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> ArchiveFuture<'a, ()> {
        Box::pin(async move {
            match self.store.delete(&self.path(name)).await {
                Ok(()) | Err(StoreError::NotFound { .. }) => Ok(()),
                Err(error) => Err(self.failed(BucketAction::Delete, Some(name), &error)),
            }
        })
    }

    fn directories(&self) -> ArchiveFuture<'_, Vec<String>> {
        Box::pin(async {
            let prefix = Some(&self.prefix).filter(|prefix| !prefix.as_ref().is_empty());
            let found = self.store.list_with_delimiter(prefix).await;
            let found = found.map_err(|error| self.failed(BucketAction::List, None, &error))?;
            Ok(found
                .common_prefixes
                .iter()
                .filter_map(|directory| self.name(directory))
                .collect())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mirror_on_another_server_is_another_archive() {
        let Ok(crate::ArchiveLocation::Bucket(location)) = crate::ArchiveLocation::parse("s3://backups")
        else {
            panic!("this is a bucket");
        };
        let at = |server| {
            let objects = object_store::memory::InMemory::new();
            crate::ArchiveStore::new(std::sync::Arc::new(
                CloudObjectStore::new(objects, &location, server, |_, _| None).unwrap(),
            ))
        };
        assert!(at("a").is_same_as(&at("a")));
        assert!(!at("a").is_same_as(&at("b")));
        assert_eq!(at("the S3 service of AWS").name(), "s3://backups");
        assert_eq!(
            at("https://Mirror:9000/secret/").name(),
            "s3://backups at mirror:9000"
        );
    }
}
