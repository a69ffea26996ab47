//! The committed log: all that the reader and the index of subjects need of the replicator.

mod error;

use std::fmt::Debug;
use std::sync::Arc;

use raftlog_model::ids::{ClusterId, OperationIndex};
use raftlog_model::lineage::RecoverySourceCluster;
use raftlog_replicate_log::expiry::ExpiryCutoffs;
use raftlog_replicate_log::{LogOperation, OperationPosition};
use tokio::sync::watch;

pub use error::LogReadError;

/// The committed operations.
#[tonic::async_trait]
pub trait CommittedLog: Debug + Send + Sync {
    /// Consecutive operations from `first` up to `last`: at most as many as fit into `bytes_max`, and at least one if `first` is committed.
    ///
    /// Expired operations are among them until a pass has made [holes](raftlog_replicate_log::hole) of them. No hole begins before
    /// `first`, but the last may end after `last`.
    async fn fetch(
        &self,
        first: OperationIndex,
        last: OperationIndex,
        bytes_max: usize,
    ) -> Result<Vec<LogOperation>, LogReadError>;

    /// Like [`CommittedLog::fetch`], if that takes only microseconds: the operation `first` is in a short block, which the page cache has.
    fn fetch_at_once(&self, first: OperationIndex, last: OperationIndex, bytes_max: usize) -> ImmediateFetch;

    /// One operation, or the rest of its hole, if it is committed. Any number of callers may ask at once.
    async fn look_up(&self, index: OperationIndex) -> Result<Option<LogOperation>, LogReadError>;

    /// The commit index, and its changes. It may lag slightly behind what [`CommittedLog::fetch`] returns.
    fn commit(&self) -> watch::Receiver<OperationIndex>;

    /// The last committed `$erase` operation, or 0, and its changes. It is never behind the commit index or a fetch. Operations that were
    /// fetched before it has changed may have erased data.
    fn last_erasure(&self) -> watch::Receiver<OperationIndex>;

    /// The cutoffs, and their changes. They are never behind the commit index or a fetch, and they account for every hole.
    fn cutoffs(&self) -> watch::Receiver<Arc<ExpiryCutoffs>>;

    /// The cutoffs that survive a crash, and their changes.
    fn durable_cutoffs(&self) -> watch::Receiver<Arc<ExpiryCutoffs>>;

    /// Whether a file may still be from before an erasure. An operation that is fetched meanwhile can become a tombstone although
    /// [`CommittedLog::last_erasure`] stays the same.
    fn is_auditing_erasures(&self) -> bool;

    /// The last operation that was dropped, and its changes.
    fn dropped(&self) -> watch::Receiver<OperationPosition>;

    /// The cluster, once it is known, and its changes.
    fn cluster(&self) -> watch::Receiver<Option<ClusterId>>;

    /// The lowest operation with a subject or a tag that a node has sent to this process, and its changes.
    fn first_subject(&self) -> watch::Receiver<Option<OperationIndex>>;

    /// No operation before this has attributes, such as a subject. It is at most one above the commit index.
    fn first_with_attributes(&self) -> OperationIndex;

    /// Where the log comes from.
    fn origin(&self) -> LogClusterLineage;
}

/// The result of [`CommittedLog::fetch_at_once`].
#[derive(Debug)]
pub enum ImmediateFetch {
    /// At least one operation.
    Fetched(Vec<LogOperation>),
    /// The block is short, but the fetch has to wait.
    WouldBlock,
    /// A fetch may read or decompress many other operations too.
    InLongBlock,
}

/// The origin of a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogClusterLineage {
    /// The cluster, once it is known.
    pub cluster: Option<ClusterId>,
    /// The cluster from which it was recovered.
    pub parent: Option<RecoverySourceCluster>,
    /// The node has reported the parent, or that there is none.
    pub is_known: bool,
}
