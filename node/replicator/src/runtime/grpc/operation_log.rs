//! The service `OperationLog`: committed operations for clients.
//!
//! `Watch` and `Read` return messages of about 256 KiB, with at least one operation each. A client that reads
//! slowly delays only itself: one message waits here and one in the connection, and the next is read from the
//! log only when there is room for it.
//!
//! * `Watch` starts at any index, even if that is not committed yet, and continues with new operations. With
//!   `until_current` it ends where a `Read` would, and is as linearizable. It can also resume after a message
//!   of an earlier watch, at this or another replicator ([`super::resume_token`]).
//! * `Read` is linearizable unless `allow_stale` is set: it first requests the commit index from the leader.
//!   If the range ends beyond the commit index, the existing part is returned. If it begins more than one
//!   beyond the commit index, the call fails with `OUT_OF_RANGE`.
//!
//! In both calls, compacted operations are `OUT_OF_RANGE`, and the error's metadata has the first index in
//! the log. This includes index 1, and index 0, which means 1: a client that requests the beginning does not
//! expect a later index. A watch that is so slow that the log is compacted beyond it ends in the same way:
//! no operation is kept for it.
//!
//! A watch without `until_current` ends with `UNAVAILABLE` when it waits at a replicator that has lost contact with
//! the cluster ([`super::contact`]).

use std::time::Duration;

use raftlog_net::listener::Caller;
use raftlog_proto::error::{self, status};
use raftlog_proto::reason;
use raftlog_proto::v1::operation_log_server::OperationLog;
use raftlog_proto::v1::{
    GetLogStatusRequest, GetLogStatusResponse, LoggedOperation, ReadRequest, ReadResponse, WatchRequest,
    WatchResponse,
};
use raftlog_raft::ids::{ClusterId, OperationIndex};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Response, Status};

use crate::core::{Busy, FetchError, Operation, OperationPosition, ReadIndexError};
use crate::runtime::grpc::contact::Contact;
use crate::runtime::grpc::resume_token::Token;
use crate::runtime::grpc::watchers::{Reader, Watch, Watchers};
use crate::runtime::grpc::wire;
use crate::runtime::handle::{Handle, Stopping};

/// Maximum size of the operations in a message, in bytes. A single larger operation is sent alone.
const MESSAGE_BYTES: usize = 256 << 10;
/// Maximum time that a read waits for its read index.
const READ_INDEX_MAX: Duration = Duration::from_secs(5);

/// See [`OperationLog`].
pub(in crate::runtime) struct OperationLogService {
    handle: Handle,
    contact: Contact,
    watchers: Watchers,
}

/// The start of a watch or read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Start {
    At(OperationIndex),
    /// After the operation of this token, once that is known to be in this log.
    Behind(Token),
}

impl Start {
    fn index(&self) -> OperationIndex {
        match self {
            Self::At(index) => *index,
            Self::Behind(token) => token.next(),
        }
    }
}

/// The end of a call.
enum End {
    /// After this operation.
    At(OperationIndex),
    /// When the replicator has lost contact with the cluster, for a watch that began at this time.
    WithoutContact(Contact, Instant),
}

impl End {
    /// The last operation to send.
    fn index(&self) -> OperationIndex {
        match self {
            Self::At(index) => *index,
            Self::WithoutContact(..) => OperationIndex::MAX,
        }
    }

    /// Waits for a result, or until the call has to end without it.
    async fn before<T>(
        &self,
        result: impl Future<Output = Result<T, Status>>,
        received: Option<Instant>,
    ) -> Result<T, Status> {
        match self {
            Self::At(_) => result.await,
            Self::WithoutContact(contact, began) => tokio::select! {
                biased;
                result = result => result,
                status = contact.lost(*began, received) => Err(status),
            },
        }
    }
}

impl OperationLogService {
    pub(in crate::runtime) fn new(handle: Handle, watchers: Watchers) -> Self {
        Self {
            contact: Contact::new(handle.clone()),
            handle,
            watchers,
        }
    }

    /// The first index of a request, or an error if it was compacted.
    fn first(&self, from_index: OperationIndex) -> Result<OperationIndex, Status> {
        let first = self.handle.dropped().borrow().index.saturating_add(1);
        match from_index.max(OperationIndex(1)) {
            from if from < first => Err(dropped_status(from, first)),
            from => Ok(from),
        }
    }

    /// The start of a watch. Errors that are already known are returned at once.
    async fn start(&self, request: &WatchRequest) -> Result<Start, Status> {
        if request.resume_token.is_empty() {
            return self.first(OperationIndex(request.from_index)).map(Start::At);
        }
        if request.from_index != 0 {
            return Err(wire::invalid("give from_index or resume_token, not both"));
        }
        let token = Token::parse(&request.resume_token)?;
        if token.is_checkable(&self.handle) {
            token.check(&self.handle).await?;
            return self.first(token.next()).map(Start::At);
        }
        Ok(Start::Behind(token))
    }

    /// The commit index that a read has to include. The published index may lag slightly behind the core's
    /// answer.
    async fn readable(&self, allow_stale: bool) -> Result<OperationIndex, Status> {
        let published = self.handle.commit();
        if allow_stale {
            return Ok(*published.borrow());
        }
        match timeout(READ_INDEX_MAX, self.handle.read_index()).await {
            Ok(Ok(Ok(index))) => Ok(index.max(*published.borrow())),
            Ok(Ok(Err(ReadIndexError::Busy(busy)))) => Err(busy_status(busy)),
            Ok(Ok(Err(no_leader @ ReadIndexError::NoLeader))) => Err(no_leader_status(&no_leader)),
            Ok(Err(Stopping)) => Err(wire::stopping()),
            Err(_) => Err(no_leader_status(&ReadIndexError::NoLeader)),
        }
    }
}

#[tonic::async_trait]
impl OperationLog for OperationLogService {
    type WatchStream = ReceiverStream<Result<WatchResponse, Status>>;
    type ReadStream = ReceiverStream<Result<ReadResponse, Status>>;

    async fn watch(&self, request: Request<WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let peer = Caller::of(request.extensions()).and_then(Caller::address);
        let began = Instant::now();
        let request = request.into_inner();
        let reader = self.watchers.reader()?;
        let start = self.start(&request).await?;
        let end = if request.until_current {
            End::At(self.readable(request.allow_stale).await?)
        } else {
            End::WithoutContact(self.contact.clone(), began)
        };
        let (messages, queue) = mpsc::channel(1);
        let watch = self.watchers.watch(peer, start.index());
        let client = Client {
            messages,
            watch: Some(watch),
            watchers: self.watchers.clone(),
        };
        tokio::spawn(serve(self.handle.clone(), start, end, client, reader));
        Ok(Response::new(ReceiverStream::new(queue)))
    }

    async fn read(&self, request: Request<ReadRequest>) -> Result<Response<Self::ReadStream>, Status> {
        let request = request.into_inner();
        let from = self.first(OperationIndex(request.from_index))?;
        let reader = self.watchers.reader()?;
        let commit = self.readable(request.allow_stale).await?;
        let (from, to) = range(from, OperationIndex(request.to_index), commit)?;
        let (messages, queue) = mpsc::channel(1);
        let client = Client {
            messages,
            watch: None,
            watchers: self.watchers.clone(),
        };
        tokio::spawn(serve(
            self.handle.clone(),
            Start::At(from),
            End::At(to),
            client,
            reader,
        ));
        Ok(Response::new(ReceiverStream::new(queue)))
    }

    async fn get_log_status(
        &self,
        _: Request<GetLogStatusRequest>,
    ) -> Result<Response<GetLogStatusResponse>, Status> {
        let (status, disconnected) = (self.handle.status(), self.handle.disconnected());
        let dropped = *self.handle.dropped().borrow();
        Ok(Response::new(wire::log_status(&status, dropped, disconnected)))
    }
}

/// The range to return; empty if `from` is one beyond `to`.
fn range(
    from: OperationIndex,
    to: OperationIndex,
    commit: OperationIndex,
) -> Result<(OperationIndex, OperationIndex), Status> {
    if to != OperationIndex(0) && to < from {
        return Err(wire::invalid(&format!(
            "to_index {to} is before from_index {from}"
        )));
    }
    if from > commit.saturating_add(1) {
        let message = format!(
            "index {from} is not committed yet, the commit index is {commit}: watch it, or read later"
        );
        return Err(status(Code::OutOfRange, reason::OUT_OF_RANGE, message));
    }
    Ok((
        from,
        if to == OperationIndex(0) {
            commit
        } else {
            to.min(commit)
        },
    ))
}

/// A message with operations.
trait Message: Send + 'static {
    fn new(
        operations: Vec<LoggedOperation>,
        commit_index: OperationIndex,
        cluster: Option<ClusterId>,
    ) -> Self;
}

impl Message for WatchResponse {
    fn new(
        operations: Vec<LoggedOperation>,
        commit_index: OperationIndex,
        cluster: Option<ClusterId>,
    ) -> Self {
        let token = |(cluster, last): (ClusterId, &LoggedOperation)| Token {
            cluster,
            index: OperationIndex(last.index),
            running_hash: last.running_hash,
        };
        let token = cluster.zip(operations.last()).map(token);
        Self {
            resume_token: token.map_or_else(String::new, |token| token.to_string()),
            operations,
            commit_index: commit_index.0,
        }
    }
}

impl Message for ReadResponse {
    fn new(operations: Vec<LoggedOperation>, commit_index: OperationIndex, _: Option<ClusterId>) -> Self {
        Self {
            operations,
            commit_index: commit_index.0,
        }
    }
}

/// The client of a call.
struct Client<M> {
    /// The queue has room for one message.
    messages: mpsc::Sender<Result<M, Status>>,
    /// Absent for a read.
    watch: Option<Watch>,
    watchers: Watchers,
}

/// Sends operations from `start` to `end`, until the client disconnects or the process shuts down.
///
/// A client that does not read the final status keeps its slot among the readers, because its connection
/// still uses memory.
async fn serve<M: Message>(handle: Handle, start: Start, end: End, mut client: Client<M>, _reader: Reader) {
    let stopping = handle.stopping.clone();
    let ended = tokio::select! {
        ended = send_all(&handle, start, &end, &client) => ended,
        () = client.messages.closed() => return,
        () = stopping.cancelled() => Err(wire::stopping()),
    };
    client.watch = None;
    if let Err(status) = ended {
        client.watchers.ended(&status);
        // This waits until the client has read everything before it: a stream must not end as if it were
        // complete.
        let _ = client.messages.send(Err(status)).await;
    }
}

async fn send_all<M: Message>(
    handle: &Handle,
    start: Start,
    end: &End,
    client: &Client<M>,
) -> Result<(), Status> {
    let (mut commits, mut dropped) = (handle.commit(), handle.dropped());
    let mut next = start.index();
    let to = end.index();
    if let Start::Behind(token) = start {
        if next > to.saturating_add(1) {
            // The token is beyond the end of the read. Only its cluster can be checked.
            token.check_cluster_known(handle).await?;
        } else {
            end.before(token.check(handle), None).await?;
        }
    }
    let mut received = None;
    while next <= to {
        let place = tokio::select! {
            biased;
            place = client.messages.reserve() => place,
            // No operation is kept for a client that does not read.
            Ok(last) = overtaken(&mut dropped, next) => return Err(dropped_status(next, last.index.saturating_add(1))),
        };
        let Ok(place) = place else { return Ok(()) };
        let is_new = *commits.borrow() < next;
        let committed = async {
            let committed = commits.wait_for(|commit| *commit >= next).await;
            committed.map(drop).map_err(|_| wire::stopping())
        };
        end.before(committed, received).await?;
        if is_new {
            received = Some(Instant::now());
        }
        let fetched = handle
            .fetch(next, to, MESSAGE_BYTES)
            .await
            .map_err(|Stopping| wire::stopping())?;
        let (operations, commit) = fetched.map_err(|error| match error {
            FetchError::Busy(busy) => busy_status(busy),
            FetchError::Compacted { first } => dropped_status(next, first),
        })?;
        next = operations.last().map_or(next, |last: &Operation| last.index + 1);
        let operations = operations.into_iter().map(wire::logged).collect();
        let cluster = *handle.cluster().borrow();
        place.send(Ok(M::new(operations, commit, cluster)));
        if let Some(watch) = &client.watch {
            watch.set_next(next);
        }
    }
    Ok(())
}

/// Waits until the operation `next` is compacted. Returns the last compacted operation.
async fn overtaken(
    dropped: &mut watch::Receiver<OperationPosition>,
    next: OperationIndex,
) -> Result<OperationPosition, watch::error::RecvError> {
    dropped
        .wait_for(|dropped| dropped.index >= next)
        .await
        .map(|dropped| *dropped)
}

pub(in crate::runtime) fn dropped_status(from: OperationIndex, first: OperationIndex) -> Status {
    let message = format!(
        "index {from} was dropped: this replicator keeps operations from {first} on, so start there (--from {first}), or ask another; \
         by default, each keeps up to a quarter of its volume, and its --retain flags change that"
    );
    error::no_longer_held(first.0, message)
}

pub(in crate::runtime) fn busy_status(busy: Busy) -> Status {
    status(Code::ResourceExhausted, reason::BACKPRESSURE, busy.to_string())
}

fn no_leader_status(error: &ReadIndexError) -> Status {
    status(Code::Unavailable, reason::NO_LEADER, error.to_string())
}

#[cfg(test)]
mod tests {
    use raftlog_proto::error::reason_of;

    use super::*;

    #[test]
    fn ranges_are_limited_to_committed_operations() {
        for (from, to, commit, expected) in [
            (1, 0, 0, Ok((1, 0))),
            (1, 0, 5, Ok((1, 5))),
            (2, 4, 5, Ok((2, 4))),
            (2, 9, 5, Ok((2, 5))),
            (6, 0, 5, Ok((6, 5))),
            (6, 9, 5, Ok((6, 5))),
            (7, 9, 5, Err(reason::OUT_OF_RANGE)),
            (u64::MAX, 0, 5, Err(reason::OUT_OF_RANGE)),
            (4, 3, 5, Err(reason::INVALID_REQUEST)),
        ] {
            let found = range(OperationIndex(from), OperationIndex(to), OperationIndex(commit))
                .map_err(|status| reason_of(&status).unwrap_or_default());
            assert_eq!(
                found.map(|(from, to)| (from.0, to.0)),
                expected.map_err(str::to_owned),
                "{from}..={to} of {commit}"
            );
        }
    }
}
