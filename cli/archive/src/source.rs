//! The cluster as the archiver sees it: a log of committed operations, and snapshots.

use std::future::Future;

use bytes::Bytes;
use raftlog_proto::v1::{LoggedOperation, SnapshotManifest};

use crate::{consumers::Exported, delivery::Progress, error::Error, level::Reached, object::ArchivePosition};

/// A cluster to archive.
pub trait Source: Sync {
    /// See [`Operations`].
    type Operations: Operations;
    /// See [`Data`].
    type Data: Data;

    /// Begins a session: finds the cluster.
    fn cluster(&self) -> impl Future<Output = Result<Found, Error>> + Send;

    /// Whether a replicator of this cluster says that it runs with `--retain-all`. `None` if none answers.
    fn retains_all(&self, cluster: u64) -> impl Future<Output = Option<bool>> + Send;

    /// Asks each replicator which operations it has dropped, after [`Next::NoLongerHeld`] instead of the operation `next`.
    fn dropped(&self, cluster: u64, next: u64) -> impl Future<Output = Dropped> + Send;

    /// Reads the committed operations of this cluster from this index on.
    fn operations(&self, cluster: u64, from: u64, until: Until) -> Self::Operations;

    /// The committed table of this cluster's consumers; `None` below their feature level. The consumers may be left out unless the
    /// revision is above `known`.
    fn consumers(
        &self,
        cluster: u64,
        known: u64,
    ) -> impl Future<Output = Result<Option<Exported>, Error>> + Send;

    /// The progress of this cluster's executor, if that is `http` or `exec` and a node reports it.
    fn progress(&self, cluster: u64) -> impl Future<Output = Option<Progress>> + Send;

    /// The committed feature level of this cluster, if a node reports it.
    fn level(&self, cluster: u64) -> impl Future<Output = Option<Reached>> + Send;

    /// Has a node take a snapshot.
    fn snapshot(&self) -> impl Future<Output = Result<(Taken, Self::Data), Error>> + Send;
}

/// The point at which a read of operations ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Until {
    /// It ends with [`Next::End`] after the operations that are committed when it begins.
    Current,
    /// It waits for new operations until its caller stops reading.
    Stopped,
}

/// A cluster as one of its replicators knows it, which may lag.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Found {
    /// Its ID.
    pub cluster: u64,
    /// The last committed operation.
    pub committed: ArchivePosition,
    /// The first operation with attributes; 0 until that is committed.
    pub attributes_from: u64,
}

/// Committed operations in order.
pub trait Operations: Send {
    /// Waits for more operations. Nothing is lost if the returned future is dropped.
    fn next(&mut self) -> impl Future<Output = Result<Next, Error>> + Send;
}

/// The next part of a log.
#[derive(Debug, Clone, PartialEq)]
pub enum Next {
    /// Operations without gaps.
    Operations(Vec<LoggedOperation>),
    /// All operations that were committed at the start were read.
    End,
    /// No replicator that answers holds the next operation.
    NoLongerHeld,
    /// The replicators belong to another cluster by now, have lost operations, or are others.
    OtherHistory,
}

/// The operations that all replicators have dropped.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Dropped {
    /// The last of them. Replicators of earlier versions do not name it.
    pub last: Option<ArchivePosition>,
    /// Why a replicator may still hold the next operation.
    pub doubt: Option<String>,
}

/// The data of a snapshot.
pub trait Data: Send {
    /// Waits for more data. `None` at the end.
    fn next(&mut self) -> impl Future<Output = Result<Option<Bytes>, Error>> + Send;
}

/// A snapshot that a node has taken.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Taken {
    /// The last operation in it.
    pub position: ArchivePosition,
    /// Its description.
    pub manifest: SnapshotManifest,
    /// The kind of the executor whose state it contains.
    pub executor: String,
}
