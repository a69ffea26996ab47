//! The cluster as the archiver sees it: a log of committed operations, and snapshots.

use std::future::Future;

use bytes::Bytes;
use raftlog_proto::v1::{LoggedOperation, SnapshotManifest};
use raftlog_replicate_log::expiry::ExpiryCutoffs;

use crate::{
    consumers::ExportedConsumerTable, delivery::ExecutorProgressRecord, error::ArchiveError,
    level::ReachedFeatureLevel, object::ArchivePosition,
};

/// A cluster to archive.
pub trait ArchiveSource: Sync {
    /// See [`ArchiveSourceLogStream`].
    type Operations: ArchiveSourceLogStream;
    /// See [`SnapshotDataStream`].
    type Data: SnapshotDataStream;

    /// Begins a session: finds the cluster.
    fn cluster(&self) -> impl Future<Output = Result<ArchiveSourceClusterInfo, ArchiveError>> + Send;

    /// Whether a replicator of this cluster says that it keeps its history. `None` if none responds.
    fn keeps_history(&self, cluster: u64) -> impl Future<Output = Option<bool>> + Send;

    /// Asks each replicator which operations it has dropped, after [`ArchiveSourceReadEvent::NoLongerHeld`] instead of the operation `next`.
    fn dropped(&self, cluster: u64, next: u64) -> impl Future<Output = CompactedLogPrefix> + Send;

    /// Reads the committed operations of this cluster from this index on.
    fn operations(&self, cluster: u64, from: u64, until: ArchiveSourceReadLimit) -> Self::Operations;

    /// The committed table of this cluster's consumers; `None` below their feature level. The consumers may be left out unless the
    /// revision is above `known`.
    fn consumers(
        &self,
        cluster: u64,
        known: u64,
    ) -> impl Future<Output = Result<Option<ExportedConsumerTable>, ArchiveError>> + Send;

    /// The progress of this cluster's executor, if that is `http` or `exec` and a node reports it.
    fn progress(&self, cluster: u64) -> impl Future<Output = Option<ExecutorProgressRecord>> + Send;

    /// The committed feature level of this cluster, if a node reports it that knows the operation `committed` to be committed.
    fn level(&self, cluster: u64, committed: u64)
    -> impl Future<Output = Option<ReachedFeatureLevel>> + Send;

    /// Has a node take a snapshot.
    fn snapshot(
        &self,
    ) -> impl Future<Output = Result<(ArchiveSourceSnapshotInfo, Self::Data), ArchiveError>> + Send;
}

/// The point at which a read of operations ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ArchiveSourceReadLimit {
    /// It ends with [`ArchiveSourceReadEvent::End`] after the operations that are committed when it begins.
    Current,
    /// It waits for new operations until its caller stops reading.
    Stopped,
}

/// A cluster as one of its replicators knows it, which may lag.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ArchiveSourceClusterInfo {
    /// Its ID.
    pub cluster: u64,
    /// The last committed operation.
    pub committed: ArchivePosition,
    /// The first operation with attributes; 0 until that is committed.
    pub attributes_from: u64,
}

/// Committed operations in order.
pub trait ArchiveSourceLogStream: Send {
    /// Waits for more operations. Nothing is lost if the returned future is dropped.
    fn next(&mut self) -> impl Future<Output = Result<ArchiveSourceReadEvent, ArchiveError>> + Send;
}

/// The next part of a log.
#[derive(Debug, Clone, PartialEq)]
pub enum ArchiveSourceReadEvent {
    /// Operations without gaps, and the cutoffs that the holes among them obey.
    Operations(Vec<LoggedOperation>, ExpiryCutoffs),
    /// All operations that were committed at the start were read.
    End,
    /// No replicator that responds holds the next operation.
    NoLongerHeld,
    /// The replicators belong to another cluster by now, or have lost operations, or the cluster has new replicators.
    SourceChanged,
}

/// The operations that all replicators have dropped.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CompactedLogPrefix {
    /// The last of them, if a replicator names it.
    pub last: Option<ArchivePosition>,
    /// Why a replicator may still hold the next operation.
    pub may_be_held: Option<String>,
}

/// The data of a snapshot.
pub trait SnapshotDataStream: Send {
    /// Waits for more data. `None` at the end.
    fn next(&mut self) -> impl Future<Output = Result<Option<Bytes>, ArchiveError>> + Send;
}

/// A snapshot that a node has taken.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ArchiveSourceSnapshotInfo {
    /// The last operation in it.
    pub position: ArchivePosition,
    /// Its description.
    pub manifest: SnapshotManifest,
    /// The kind of the executor whose state it contains.
    pub executor: String,
}
