//! The service `OperationLog`: committed operations for clients.
//!
//! `Watch` and `Read` return messages of about 256 KiB, with at least one operation each unless they are keep-alive
//! messages or the call has a filter ([`super::matches`]) or a count. The next is read from the log only when the connection has written
//! the previous ([`super::sending`]).
//!
//! * `Watch` starts at any index, even if that is not committed yet, and continues with new operations. With
//!   `until_current` it ends where a `Read` would, and is as linearizable. It can also resume after an operation or
//!   a message of an earlier watch, at this or another replicator ([`super::resume_token`]).
//! * `Read` is linearizable unless `allow_stale` is set: it first requests the commit index from the leader.
//!   If the range ends beyond the commit index, the existing part is returned. If it begins more than one
//!   beyond the commit index, the call fails with `OUT_OF_RANGE`.
//!
//! In both calls, compacted operations are `OUT_OF_RANGE`, and the error's metadata has the first index in
//! the log. This includes index 1, and index 0, which means 1: a client that requests the beginning does not
//! expect a later index. A watch that is so slow that the log is compacted beyond it ends in the same way:
//! no operation is kept for it. With a filter, operations from before feature level 3 do not count, as they have no subject.
//!
//! A watch without `until_current` ends with `UNAVAILABLE` when it waits at a replicator that has lost contact with
//! the cluster ([`super::contact`]).

use std::time::Duration;

use raftlog_net::listener::Caller;
use raftlog_proto::error::{self, status};
use raftlog_proto::reason;
use raftlog_proto::v1::operation_log_server::OperationLog;
use raftlog_proto::v1::{
    GetLogStatusRequest, GetLogStatusResponse, ReadRequest, ReadResponse, WatchRequest, WatchResponse,
};
use raftlog_raft::ids::OperationIndex;
use raftlog_replicator_log::Busy;
use tokio::time::{Instant, timeout};
use tonic::{Code, Request, Response, Status};

use crate::core::ReadIndexError;
use crate::runtime::grpc::contact::Contact;
use crate::runtime::grpc::encoded::Lane;
use crate::runtime::grpc::matches::Search;
use crate::runtime::grpc::outlet::{Outlet, Placeholder};
use crate::runtime::grpc::resume_token::Token;
use crate::runtime::grpc::sending::{End, Sending, Start, Wanted};
use crate::runtime::grpc::watchers::{Kind, Reader, Watch, Watchers};
use crate::runtime::grpc::wire;
use crate::runtime::handle::{Handle, Stopping};
use crate::runtime::subjects::{Filter, SubjectIndex};

/// Maximum time that a read waits for its read index.
const READ_INDEX_MAX: Duration = Duration::from_secs(5);

/// See [`OperationLog`].
pub(in crate::runtime) struct OperationLogService {
    handle: Handle,
    contact: Contact,
    watchers: Watchers,
    subjects: SubjectIndex,
}

impl OperationLogService {
    pub(in crate::runtime) fn new(handle: Handle, watchers: Watchers, subjects: SubjectIndex) -> Self {
        Self {
            contact: Contact::new(handle.clone()),
            handle,
            watchers,
            subjects,
        }
    }

    /// `None` if the request has no filter.
    fn search(&self, subjects: &[String], prefixes: &[String]) -> Result<Option<Search>, Status> {
        let filter =
            Filter::new(subjects, prefixes).map_err(|invalid| wire::invalid(&invalid.to_string()))?;
        Ok(filter.map(|filter| Search {
            filter,
            index: self.subjects.clone(),
            handle: self.handle.clone(),
            buffers: self.watchers.buffers().clone(),
        }))
    }

    /// The first index of a request, or an error if it was compacted.
    fn first(&self, from_index: OperationIndex, search: Option<&Search>) -> Result<OperationIndex, Status> {
        let first = self.handle.dropped().borrow().index.saturating_add(1);
        match (from_index.max(OperationIndex(1)), search) {
            (from, Some(search)) => search.held_from(from).map(|_| from),
            (from, None) if from < first => Err(dropped_status(from, first)),
            (from, None) => Ok(from),
        }
    }

    /// The start of a watch. Errors that are already known are returned at once.
    async fn start(&self, request: &WatchRequest, search: Option<&Search>) -> Result<Start, Status> {
        if request.resume_token.is_empty() {
            return self
                .first(OperationIndex(request.from_index), search)
                .map(Start::At);
        }
        if request.from_index != 0 {
            return Err(wire::invalid("give from_index or resume_token, not both"));
        }
        let token = Token::parse(&request.resume_token)?;
        if token.is_checkable(&self.handle) {
            token.check(&self.handle).await?;
            return self.first(token.next(), search).map(|_| Start::After(token));
        }
        Ok(Start::Behind(token))
    }

    /// Starts to send. `watch` is absent for a read.
    fn respond<M>(&self, reader: Reader, watch: Option<Watch>, wanted: Wanted) -> Response<Placeholder<M>> {
        let search = wanted.matching.as_ref().map(|(search, _)| search.clone());
        let (outlet, response) = Outlet::open(
            reader,
            self.watchers.buffers().clone(),
            self.handle.clone(),
            search,
        );
        Sending::spawn(self.handle.clone(), self.watchers.clone(), outlet, watch, wanted);
        response
    }

    /// The commit index that a read has to include. The published index may lag slightly behind the core's
    /// answer.
    async fn readable(&self, allow_stale: bool) -> Result<OperationIndex, Status> {
        let published = self.handle.commit();
        if allow_stale {
            return Ok(*published.borrow());
        }
        let index = read_index(&self.handle).await?;
        Ok(index.max(*published.borrow()))
    }
}

/// The read index that the leader confirms, once it is committed here.
pub(super) async fn read_index(handle: &Handle) -> Result<OperationIndex, Status> {
    match timeout(READ_INDEX_MAX, handle.read_index()).await {
        Ok(Ok(Ok(index))) => Ok(index),
        Ok(Ok(Err(ReadIndexError::Busy(busy)))) => Err(busy_status(busy)),
        Ok(Ok(Err(no_leader @ ReadIndexError::NoLeader))) => Err(no_leader_status(&no_leader)),
        Ok(Err(Stopping)) => Err(wire::stopping()),
        Err(_) => Err(no_leader_status(&ReadIndexError::NoLeader)),
    }
}

#[tonic::async_trait]
impl OperationLog for OperationLogService {
    type WatchStream = Placeholder<WatchResponse>;
    type ReadStream = Placeholder<ReadResponse>;

    async fn watch(&self, request: Request<WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let peer = Caller::of(request.extensions()).and_then(Caller::address);
        let began = Instant::now();
        let request = request.into_inner();
        let search = self.search(&request.subjects, &request.subject_prefixes)?;
        let kind = match (request.archiver, request.until_current) {
            (true, _) => Kind::Archiver,
            (false, true) => Kind::Finite,
            (false, false) => Kind::Following,
        };
        let reader = self.watchers.reader(kind, peer)?;
        let start = self.start(&request, search.as_ref()).await?;
        let end = if request.until_current {
            End::At(self.readable(request.allow_stale).await?)
        } else {
            End::WithoutContact {
                contact: self.contact.clone(),
                began,
                keep_alive: request.keep_alive,
            }
        };
        let watch = self.watchers.watch(peer, start.index());
        let matching = search.map(|search| (search, None));
        Ok(self.respond(
            reader,
            Some(watch),
            Wanted {
                start,
                end,
                matching,
                is_counted: false,
            },
        ))
    }

    async fn read(&self, request: Request<ReadRequest>) -> Result<Response<Self::ReadStream>, Status> {
        let peer = Caller::of(request.extensions()).and_then(Caller::address);
        let request = request.into_inner();
        let search = self.search(&request.subjects, &request.subject_prefixes)?;
        let [limit, last] = [request.limit, request.last].map(|count| Some(count).filter(|count| *count > 0));
        let from = match (limit, last) {
            (Some(_), Some(_)) => return Err(wire::invalid("give limit or last, not both")),
            // Whether dropped operations matter is known only later.
            (None, Some(_)) => OperationIndex(request.from_index.max(1)),
            (_, None) => self.first(OperationIndex(request.from_index), search.as_ref())?,
        };
        let kind = if request.to_index == from.0 {
            Kind::Single
        } else {
            Kind::Finite
        };
        let reader = self.watchers.reader(kind, peer)?;
        let commit = self.readable(request.allow_stale).await?;
        let (from, to) = range(from, OperationIndex(request.to_index), commit)?;
        let (from, to) = match (&search, limit, last) {
            (None, Some(limit), _) => (from, to.min(from.saturating_add(limit - 1))),
            (None, _, Some(last)) => (self.first(from.max((to + 1).saturating_sub(last)), None)?, to),
            (Some(search), _, Some(last)) => (
                search.start_of_last((from, to), last, Lane::of(&reader)).await?,
                to,
            ),
            _ => (from, to),
        };
        let wanted = Wanted {
            start: Start::At(from),
            end: End::At(to),
            matching: search.map(|search| (search, limit)),
            is_counted: limit.or(last).is_some(),
        };
        Ok(self.respond(reader, None, wanted))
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

pub(in crate::runtime) fn dropped_status(from: OperationIndex, first: OperationIndex) -> Status {
    let message = format!(
        "index {from} was dropped: this replicator keeps operations from {first} on, so ask another, or start there (--from {first}) \
         if a part of the history is enough; --retain-all keeps all future operations, and the other --retain flags set limits"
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
