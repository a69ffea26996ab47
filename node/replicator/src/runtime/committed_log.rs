//! Gives the reader the operations of the core.

use raftlog_raft::ids::{ClusterId, OperationIndex};
use replicate_log::{Operation, OperationPosition};
use tokio::sync::watch;

use super::handle::{Fetched, Handle, Stopping};
use super::reader::{Log, Origin, ReadError};
use raftlog_replicator_log::FetchError;

#[tonic::async_trait]
impl Log for Handle {
    async fn fetch(
        &self,
        first: OperationIndex,
        last: OperationIndex,
        bytes_max: usize,
    ) -> Result<Vec<Operation>, ReadError> {
        operations(first, Handle::fetch(self, first, last, bytes_max).await)
    }

    async fn look_up(&self, index: OperationIndex) -> Result<Option<Operation>, ReadError> {
        Ok(operations(index, Handle::look_up(self, index).await)?.pop())
    }

    fn commit(&self) -> watch::Receiver<OperationIndex> {
        Handle::commit(self)
    }

    fn dropped(&self) -> watch::Receiver<OperationPosition> {
        Handle::dropped(self)
    }

    fn cluster(&self) -> watch::Receiver<Option<ClusterId>> {
        Handle::cluster(self)
    }

    fn first_with_attributes(&self) -> OperationIndex {
        Handle::first_with_attributes(self)
    }

    fn origin(&self) -> Origin {
        let status = self.status();
        Origin {
            cluster: status.cluster,
            parent: status.parent,
            // The replicator is not ready before its node has connected.
            is_known: status.readiness.ready,
        }
    }
}

fn operations(from: OperationIndex, fetched: Result<Fetched, Stopping>) -> Result<Vec<Operation>, ReadError> {
    match fetched.map_err(|Stopping| ReadError::Stopping)? {
        Ok((operations, _)) => Ok(operations),
        Err(FetchError::Busy(busy)) => Err(ReadError::Busy(busy.into())),
        Err(FetchError::Compacted { first }) => Err(ReadError::Dropped { from, first }),
    }
}
