//! The object store that an archive is in.

use std::{fmt::Debug, pin::Pin};

use bytes::Bytes;

use crate::error::ArchiveError;

/// A request to an object store or a cluster that is in progress. It is boxed, so that traits which return it can be used as `dyn`.
pub type ArchiveFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, ArchiveError>> + Send + 'a>>;

/// The result of an attempt to create an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CreateObjectOutcome {
    /// It was created.
    Created,
    /// There was an object of that name, which is unchanged. It may be the same object, if a response was lost.
    AlreadyExists,
}

/// The result of an attempt to replace an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplaceObjectOutcome {
    /// It has the new content.
    Replaced,
    /// It has changed meanwhile, and was left alone.
    Conflict,
}

/// An object store, or a prefix in it. Names consist of parts with `/` between them, and are relative to that prefix. Errors say what failed,
/// where, and what to do next.
pub trait ObjectStoreBackend: Debug + Send + Sync {
    /// The URL, for messages.
    fn url(&self) -> &str;

    /// The URL without links, and with one spelling for each archive.
    fn canonical_url(&self) -> &str {
        self.url()
    }

    /// The server, if the URL does not determine it.
    fn server(&self) -> Option<&str> {
        None
    }

    /// Creates an object, unless it exists. It is either complete or absent, and durable after the response.
    fn create<'a>(&'a self, name: &'a str, object: Bytes) -> ArchiveFuture<'a, CreateObjectOutcome>;

    /// Replaces an object if it still has the content `old`, so that no archiver brings back what another has erased. Readers get either
    /// content as a whole.
    fn replace<'a>(
        &'a self,
        name: &'a str,
        old: Bytes,
        new: Bytes,
    ) -> ArchiveFuture<'a, ReplaceObjectOutcome>;

    /// Removes what interrupted writes have left under a prefix. In a bucket they leave nothing.
    fn remove_incomplete<'a>(&'a self, _directory: &'a str) -> ArchiveFuture<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    /// Whether the store announces a version for this object, and so keeps the objects that are replaced or deleted.
    fn is_versioned<'a>(&'a self, _name: &'a str) -> ArchiveFuture<'a, bool> {
        Box::pin(async { Ok(false) })
    }

    /// Reads the first bytes of an object, at most `bytes_max`. `None` if there is no such object.
    fn read<'a>(&'a self, name: &'a str, bytes_max: u64) -> ArchiveFuture<'a, Option<Bytes>>;

    /// Lists the names and lengths of all objects under a prefix, at any depth. To save requests, it may leave out the names up to
    /// `after`.
    fn list<'a>(
        &'a self,
        directory: &'a str,
        after: Option<&'a str>,
    ) -> ArchiveFuture<'a, Vec<(String, u64)>>;

    /// Deletes an object, if it exists.
    fn delete<'a>(&'a self, name: &'a str) -> ArchiveFuture<'a, ()>;

    /// Lists the first parts of all names that have several parts.
    fn directories(&self) -> ArchiveFuture<'_, Vec<String>>;
}
