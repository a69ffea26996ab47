//! The service `OperationLog`: committed operations for clients.
//!
//! `Watch` and `Read` return messages of about 256 KiB, with at least one operation each unless they are keep-alive
//! messages or the call has a filter or a count. Both turn their request into a cursor of the [`OperationReader`], which a task then
//! [sends](super::sending).
//!
//! * `Watch` starts at any index, even if that is not committed yet, and continues with new operations. With
//!   `until_current` it ends where a `Read` would, and is as linearizable. It can also resume after an operation or
//!   a message of an earlier watch, at this or another replicator ([`ParsedResumeToken`]).
//! * `Read` is linearizable unless `allow_stale` is set: it first requests the commit index from the leader.
//!   If the range ends beyond the commit index, the existing part is returned. If it begins more than one
//!   beyond the commit index, the call fails with `OUT_OF_RANGE`.
//! * `ReadMany` serves several [loads](super::loads) with one slot and one read index. `Read` also tries a load before it opens a cursor.
//! * With `since_micros`, both begin at the index of that time, and confirm it in every message. With `until_micros`, they end before
//!   the index of that time. `ListSubjects` is linearizable as `Read` is.
//!
//! In all calls, compacted operations are `OUT_OF_RANGE`, and the error's metadata has the first index in
//! the log. This includes index 1, and index 0, which means 1: a client that requests the beginning does not
//! expect a later index. A watch that is so slow that the log is compacted beyond it ends in the same way:
//! no operation is kept for it. With a filter, operations from before feature level 3 do not count, as they have no subject.
//!
//! Expired operations are `OUT_OF_RANGE` without a first index, unless the request [passes over them](super::expired_reads).
//!
//! Each call begins with its [`AuthorizedReadScope`]: a client that is limited to prefixes gets nothing outside them, and no hashes.
//!
//! A watch without `until_current` ends with `UNAVAILABLE` when it waits at a replicator that has lost contact with
//! the cluster ([`super::contact`]).

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use raftlog_access::{AuthorizedReadScope, ReadAuthorizer};
use raftlog_model::attributes::{TagFilter, check_subject};
use raftlog_model::ids::OperationIndex;
use raftlog_net::budget::ClientFairnessKey;
use raftlog_net::listener::CallerConnection;
use raftlog_net::streams::grpc::{PlaceholderStream, prefix, respond};
use raftlog_net::streams::loads::is_load;
use raftlog_net::streams::{BackpressuredHttpBodyWriter, StreamSlot, StreamSlotKind};
use raftlog_proto::error::status;
use raftlog_proto::reason;
use raftlog_proto::schedule::owning_subject;
use raftlog_proto::v1::operation_log_server::OperationLog;
use raftlog_proto::v1::{
    GetLogStatusRequest, GetLogStatusResponse, ListSubjectsRequest, ListSubjectsResponse, ReadManyRequest,
    ReadManyResponse, ReadRequest, ReadResponse, WatchRequest, WatchResponse,
};
use raftlog_reads::committed::{CommittedLog as _, LogReadError};
use raftlog_reads::reader::{
    ExpiredReadGuard, ExpiredReadPolicy, LogHashVisibility, OperationReader, ParsedResumeToken, ReadCursor,
    ReadLane, SubjectReadLimit, SubjectReadRequest,
};
use raftlog_reads::subjects::{OperationFilter, OperationFilterFingerprint};
use raftlog_replicate_log::relayed::{CLIENT, READ_INDEX};
use raftlog_time::UnixMicros;
use tokio::time::timeout;
use tonic::body::Body;
use tonic::{Code, Request, Response, Status};

use crate::core::ReadIndexError;
use crate::runtime::grpc::archivers::ArchiverWatch;
use crate::runtime::grpc::contact::LeaderContactMonitor;
use crate::runtime::grpc::sending::{ReadStreamOptions, ReadStreamSpawner};
use crate::runtime::grpc::watchers::WatcherRegistry;
use crate::runtime::grpc::{expired_reads, loads, wire};
use crate::runtime::handle::{ReplicatorCoreHandle, ReplicatorShutdownError};

/// Maximum time that a read waits for its read index.
const READ_INDEX_MAX: Duration = Duration::from_secs(5);

/// See [`OperationLog`].
pub(in crate::runtime) struct OperationLogService {
    handle: ReplicatorCoreHandle,
    spawner: Arc<ReadStreamSpawner>,
}

impl OperationLogService {
    pub(in crate::runtime) fn new(
        handle: ReplicatorCoreHandle,
        watchers: WatcherRegistry,
        reader: Arc<OperationReader>,
    ) -> Self {
        let spawner = Arc::new(ReadStreamSpawner {
            reader,
            watchers,
            contact: LeaderContactMonitor::new(handle.clone()),
            handle: handle.clone(),
        });
        Self { handle, spawner }
    }

    /// The commit index that a read has to include. The published index may lag slightly behind the core's response.
    async fn readable(&self, allow_stale: bool) -> Result<OperationIndex, Status> {
        let published = self.handle.commit();
        if allow_stale {
            return Ok(*published.borrow());
        }
        let index = read_index(&self.handle).await?;
        Ok(index.max(*published.borrow()))
    }

    /// Like [`Self::readable`], for a read to which the node may have attached its read index.
    async fn readable_with(
        &self,
        allow_stale: bool,
        attached: Option<u64>,
    ) -> Result<OperationIndex, Status> {
        let Some(index) = attached.filter(|_| !allow_stale) else {
            return self.readable(allow_stale).await;
        };
        let mut published = self.handle.commit();
        match timeout(READ_INDEX_MAX, published.wait_for(|commit| commit.0 >= index)).await {
            Ok(Ok(commit)) => Ok(*commit),
            Ok(Err(_)) => Err(wire::stopping()),
            Err(_) => Err(no_leader_status(&ReadIndexError::NoLeader)),
        }
    }

    /// The end of a range with `until_micros`. If that leaves nothing, it is the index before `from`.
    async fn end_before(
        &self,
        until_micros: Option<u64>,
        from: OperationIndex,
        to: OperationIndex,
    ) -> Result<OperationIndex, Status> {
        let Some(time) = until_micros.map(UnixMicros) else {
            return Ok(to);
        };
        let last = self.spawner.reader.last_before(time, to).await?;
        Ok(last.max(from - 1).min(to))
    }

    /// Makes the checks of a read that need no commit index, and returns its filter.
    fn validate(
        &self,
        request: &ReadRequest,
        visibility: AuthorizedReadScope,
    ) -> Result<Option<OperationFilter>, Status> {
        let filter = match visibility {
            AuthorizedReadScope::LimitedToOne => None,
            AuthorizedReadScope::Full | AuthorizedReadScope::Limited => filter(
                &request.subjects,
                &request.subject_prefixes,
                &request.tags,
                visibility,
            )?,
        };
        if request.limit > 0 && request.last > 0 {
            return Err(wire::invalid("give limit or last, not both"));
        }
        // With `last` or a time, whether dropped operations matter is known only later.
        if request.last == 0 && request.since_micros == 0 {
            let from = OperationIndex(request.from_index.max(1));
            self.spawner.reader.first_readable_from(from, filter.as_ref())?;
        }
        Ok(filter)
    }

    /// The whole response to a `Read` that is a load, unless it needs a stream.
    async fn try_load(
        &self,
        load: SubjectReadRequest,
        visibility: AuthorizedReadScope,
        slot: &Arc<StreamSlot>,
    ) -> Result<Option<Body>, Status> {
        let reader = &self.spawner.reader;
        let (mut outcomes, _share) = loads::load(reader, &[load], hashes(visibility), lane(slot)).await;
        let outcome = outcomes.pop().expect("each load has an outcome");
        outcome.into_body(Arc::clone(slot), reader.copies()).await
    }

    /// `None` unless the watch is that of an archiver. A watch with a filter archives nothing, so a client that may read only some prefixes
    /// cannot appear as an archiver in the status.
    fn admit_archiver(
        &self,
        request: &Request<WatchRequest>,
        peer: Option<SocketAddr>,
    ) -> Result<Option<Box<ArchiverWatch>>, Status> {
        let watch = request.get_ref();
        let has_filter =
            !(watch.subjects.is_empty() && watch.subject_prefixes.is_empty() && watch.tags.is_empty());
        if !watch.archiver || has_filter {
            return Ok(None);
        }
        let is_relayed = request.extensions().get::<AuthorizedReadScope>().is_some();
        let archivers = &self.spawner.watchers.archivers;
        let admitted = archivers.admit(
            &self.handle,
            watch.feature_level_max,
            peer.filter(|_| !is_relayed),
        )?;
        Ok(Some(Box::new(admitted)))
    }

    /// Keeps a lagging member from beginning a watch with erased or expired data. Returns whether the watch has yet to wait for a leader:
    /// at the end of the log it is not rejected, so that its client outlasts an outage.
    async fn check_erasures(&self, watch: &WatchRequest, from: OperationIndex) -> Result<bool, Status> {
        let may_lack_removal = self.handle.may_lack_erasure()
            || expired_reads::overlaps_cutoff(watch, &self.spawner.reader.cutoffs());
        if !needs_recent_removals(watch) || !may_lack_removal {
            return Ok(false);
        }
        match self.spawner.contact.confirm().await {
            Ok(()) => Ok(false),
            Err(_) if from > *self.handle.commit().borrow() => Ok(true),
            Err(no_leader) => Err(no_leader),
        }
    }

    fn cursor(
        &self,
        from: OperationIndex,
        filter: Option<OperationFilter>,
        visibility: AuthorizedReadScope,
        slot: &StreamSlot,
    ) -> ReadCursor {
        let cursor = self.spawner.reader.read(from, filter);
        cursor.in_lane(lane(slot)).with_hashes(hashes(visibility))
    }

    /// Checks that a committed range is one operation, whose subject has one of these prefixes, or may have had one.
    async fn check_single_operation(
        &self,
        from: OperationIndex,
        to: OperationIndex,
        prefixes: &[String],
    ) -> Result<(), Status> {
        let operation = self.spawner.reader.look_up_kept(from).await?;
        let cutoffs = self.spawner.reader.cutoffs();
        let is_within = |prefix: &String| match &operation {
            Some(operation) => owning_subject(operation.subject()).starts_with(prefix),
            None => from <= cutoffs.highest_overlapping(prefix),
        };
        if from == to && prefixes.iter().any(is_within) {
            return Ok(());
        }
        let message = "the operation is outside the prefixes of the client";
        Err(status(Code::PermissionDenied, reason::FORBIDDEN, message))
    }
}

/// Whether a leader has to confirm the erasures and cutoffs for a watch. An archive applies them itself, and needs the last operations most
/// when the majority is lost.
fn needs_recent_removals(watch: &WatchRequest) -> bool {
    !(watch.allow_stale || watch.until_current || watch.archiver)
}

/// The read index that the leader confirms, once it is committed here.
pub(super) async fn read_index(handle: &ReplicatorCoreHandle) -> Result<OperationIndex, Status> {
    match timeout(READ_INDEX_MAX, handle.read_index()).await {
        Ok(Ok(Ok(index))) => Ok(index),
        Ok(Ok(Err(ReadIndexError::Busy(busy)))) => Err(LogReadError::Busy(busy.into()).into()),
        Ok(Ok(Err(no_leader @ ReadIndexError::NoLeader))) => Err(no_leader_status(&no_leader)),
        Ok(Err(ReplicatorShutdownError)) => Err(wire::stopping()),
        Err(_) => Err(no_leader_status(&ReadIndexError::NoLeader)),
    }
}

#[tonic::async_trait]
impl OperationLog for OperationLogService {
    type WatchStream = PlaceholderStream<WatchResponse>;
    type ReadStream = PlaceholderStream<ReadResponse>;

    async fn watch(&self, mut request: Request<WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let (_, visibility) = check(&mut request, |client, it| {
            client.narrow_reserved(&it.subjects, &mut it.subject_prefixes);
            client.check(&it.subjects, &it.subject_prefixes)
        })?;
        let peer = CallerConnection::of(request.extensions()).and_then(CallerConnection::address);
        let archiver = self.admit_archiver(&request, peer)?;
        let request = request.into_inner();
        let ReadStreamSpawner { reader, watchers, .. } = &*self.spawner;
        let filter = filter(
            &request.subjects,
            &request.subject_prefixes,
            &request.tags,
            visibility,
        )?;
        if request.until_micros.is_some() && !request.until_current {
            return Err(wire::invalid("until_micros ends a read: give until_current too"));
        }
        let policy = expired_reads::policy_of_watch(&request, filter.as_ref())?;
        let slot = watchers.slot(StreamSlotKind::of_watch(&request), peer)?;
        let token = match (&*request.resume_token, request.from_index) {
            ("", _) => None,
            (token, 0) if visibility == AuthorizedReadScope::Full => Some(ParsedResumeToken::parse(token)?),
            (token, 0) => Some(ParsedResumeToken::parse(token)?.without_hash()),
            _ => return Err(wire::invalid("give from_index or resume_token, not both")),
        };
        if let Some(token) = token {
            token.check_filter(filter.as_ref())?;
        }
        let fingerprint = filter.as_ref().map(OperationFilterFingerprint::of);
        let mut from = token.map_or(OperationIndex(request.from_index.max(1)), |token| token.next());
        let since = since(request.since_micros);
        if let Some(time) = since {
            if token.is_some() {
                return Err(wire::invalid("give since_micros or resume_token, not both"));
            }
            let commit = self.readable(request.allow_stale).await?;
            from = reader.start_since(from, time, commit).await?;
        }
        // Errors that are already known are returned at once.
        let is_unchecked = token.is_some_and(|token| !token.is_checkable(reader.log()));
        if !is_unchecked {
            if let Some(token) = token {
                token.check(reader.log()).await?;
            }
            reader.first_readable_from(from, filter.as_ref())?;
        }
        let mut cursor = self
            .cursor(from, filter.clone(), visibility, &slot)
            .with_tokens()
            .in_whole_submissions();
        if request.until_current {
            let commit = self.readable(request.allow_stale).await?;
            cursor = cursor.until(self.end_before(request.until_micros, from, commit).await?, None);
        }
        let awaits_leader = self.check_erasures(&request, from).await?;
        // A watch that waits sends `expired_through` before its first step, so it must not begin again under later cutoffs.
        let policy = match policy {
            ExpiredReadPolicy::SkipInitial if awaits_leader => {
                ExpiredReadPolicy::SkipThrough(OperationIndex::MAX)
            }
            policy => policy,
        };
        let guard = ExpiredReadGuard::new(policy, filter, from, reader.cutoffs());
        let cursor = cursor.guarded(guard).await?;
        let call = ReadStreamOptions {
            awaits_leader,
            needs_recent_cutoffs: needs_recent_removals(&request),
            archiver,
            watch: Some(watchers.watch(peer, from)),
            token,
            filter: fingerprint,
            is_unchecked,
            keep_alive: request.keep_alive,
            needs_message: cursor.has_filter() || since.is_some() || request.until_micros.is_some(),
            since_index: since.map(|_| from),
        };
        Ok(self.spawner.start(&slot, cursor, call))
    }

    async fn read(&self, mut request: Request<ReadRequest>) -> Result<Response<Self::ReadStream>, Status> {
        let (client, visibility) = check(&mut request, ReadAuthorizer::check_read)?;
        let peer = CallerConnection::of(request.extensions()).and_then(CallerConnection::address);
        let attached = relayed_number(&request, READ_INDEX);
        // A node tries `ReadMany` itself before it relays a read.
        let is_relayed = request.extensions().get::<AuthorizedReadScope>().is_some();
        let request = request.into_inner();
        let ReadStreamSpawner { reader, watchers, .. } = &*self.spawner;
        let filter = self.validate(&request, visibility)?;
        let slot = watchers.slot(StreamSlotKind::of_read(&request), peer)?;
        let commit = self.readable_with(request.allow_stale, attached).await?;
        if let Some(filter) = filter.clone().filter(|_| is_load(&request) && !is_relayed) {
            let load = subject_load(&request, filter, commit)?;
            if let Some(body) = self.try_load(load, visibility, &slot).await? {
                return Ok(respond(tokio_stream::empty(), body));
            }
        }
        let from = OperationIndex(request.from_index.max(1));
        let limit = (request.limit > 0).then_some(request.limit);
        let last = (request.last > 0).then_some(request.last);
        let since = since(request.since_micros);
        let (mut from, to) = range(from, OperationIndex(request.to_index), commit)?;
        if visibility == AuthorizedReadScope::LimitedToOne && from <= to {
            let checked = self
                .check_single_operation(from, to, &request.subject_prefixes)
                .await;
            checked.map_err(|failure| client.explain(visibility, failure))?;
        }
        if let Some(time) = since {
            from = reader.start_since(from, time, to).await?;
        }
        let to = self.end_before(request.until_micros, from, to).await?;
        let since_index = since.map(|_| from);
        let policy = expired_reads::policy_of_read(&request, filter.as_ref());
        let start = match last {
            Some(last) if filter.is_none() && policy != ExpiredReadPolicy::REJECT => {
                reader.start_of_last_kept(from, to, last, lane(&slot)).await?
            }
            Some(last) => {
                reader
                    .start_of_last(from, to, filter.as_ref(), last, lane(&slot))
                    .await?
            }
            None => reader.first_readable_from(from, filter.as_ref()).map(|_| from)?,
        };
        // The search for the last matches of a filter has passed over expired operations before `start`.
        let searched_from = if filter.is_some() { from } else { start };
        let guard = ExpiredReadGuard::new(policy, filter.clone(), searched_from, reader.cutoffs());
        let call = ReadStreamOptions {
            needs_message: filter.is_some()
                || limit.or(last).is_some()
                || since.is_some()
                || request.until_micros.is_some(),
            since_index,
            ..ReadStreamOptions::default()
        };
        let cursor = self.cursor(start, filter, visibility, &slot).until(to, limit);
        let cursor = cursor.guarded(guard).await?;
        Ok(self.spawner.start(&slot, cursor, call))
    }

    async fn read_many(
        &self,
        mut request: Request<ReadManyRequest>,
    ) -> Result<Response<ReadManyResponse>, Status> {
        let (client, visibility) = check(&mut request, |client, _| Ok(client.visibility()))?;
        let peer = CallerConnection::of(request.extensions()).and_then(CallerConnection::address);
        let attached = relayed_number(&request, READ_INDEX);
        let ReadStreamSpawner { reader, watchers, .. } = &*self.spawner;
        let (mut outcomes, reads) = client.check_many(request.into_inner().reads)?;
        let slot = watchers.slot(StreamSlotKind::Finite, peer)?;
        watchers.count_read_many(reads.len());
        let reads = outcomes.narrow(reads, |read| {
            let filter = self.validate(&read, visibility)?;
            Ok(filter.map(|filter| (read, filter)))
        });
        let all_allow_stale = reads.iter().all(|(read, _)| read.allow_stale);
        let confirmed = self.readable_with(all_allow_stale, attached).await;
        let published = *self.handle.commit().borrow();
        let wanted = outcomes.narrow(reads, |(read, filter)| {
            let commit = if read.allow_stale {
                published
            } else {
                confirmed.clone()?
            };
            subject_load(&read, filter, commit).map(Some)
        });
        let (loaded, _share) = loads::load(reader, &wanted, hashes(visibility), lane(&slot)).await;
        let body = outcomes.into_body(loaded, slot, reader.copies()).await;
        Ok(respond(ReadManyResponse::default(), body))
    }

    async fn list_subjects(
        &self,
        mut request: Request<ListSubjectsRequest>,
    ) -> Result<Response<ListSubjectsResponse>, Status> {
        let (caller, visibility) = check(&mut request, |client, it| client.check_list(it))?;
        let peer = CallerConnection::of(request.extensions()).and_then(CallerConnection::address);
        let client =
            relayed_number(&request, CLIENT).map_or_else(|| caller.fairness_key(peer), ClientFairnessKey);
        let request = request.into_inner();
        let ReadStreamSpawner { reader, watchers, .. } = &*self.spawner;
        for (name, text) in [("prefix", &request.prefix), ("after", &request.after)] {
            check_subject(text).map_err(|invalid| wire::invalid(&format!("{name} is invalid: {invalid}")))?;
        }
        let slot = watchers.slot(StreamSlotKind::Finite, peer)?;
        let from = OperationIndex(request.from_index.max(1));
        let to = OperationIndex(request.to_index);
        // Operations that are committed here never change, so later pages need no leader.
        let is_committed = to.0 != 0 && to <= *self.handle.commit().borrow();
        let (_, to) = range(from, to, self.readable(is_committed).await?)?;
        let (page, share) = reader
            .list_subjects(&request, to, hashes(visibility), client)
            .await?;
        let (mut writer, body) = BackpressuredHttpBodyWriter::open(Some(Arc::clone(&slot)));
        slot.spawn(async move {
            writer.write(&prefix(page.len())).await;
            if writer.write_budgeted(&page, &share).await.is_ok() {
                writer.complete_with(&Status::ok(""));
            }
        });
        Ok(respond(ListSubjectsResponse::default(), Body::new(body)))
    }

    async fn get_log_status(
        &self,
        mut request: Request<GetLogStatusRequest>,
    ) -> Result<Response<GetLogStatusResponse>, Status> {
        let (_, visibility) = check(&mut request, |client, _| Ok(client.visibility()))?;
        let mut status = self.handle.status();
        if request.get_ref().scrub && visibility == AuthorizedReadScope::Full {
            status.scrubs = self.handle.request_scrub().await.map_err(|_| wire::stopping())?;
        }
        let disconnected = self.handle.disconnected();
        let dropped = *self.handle.dropped().borrow();
        let mut status = wire::log_status(&status, dropped, disconnected);
        if visibility != AuthorizedReadScope::Full {
            status.commit_hash = 0;
            status.commit_attributes_hash = 0;
            status.dropped_hash = 0;
            status.dropped_attributes_hash = 0;
        }
        Ok(Response::new(status))
    }
}

/// Checks that the client may make this request, unless the node has done that and relays the call.
fn check<M>(
    request: &mut Request<M>,
    check: impl FnOnce(&ReadAuthorizer, &mut M) -> Result<AuthorizedReadScope, Status>,
) -> Result<(ReadAuthorizer, AuthorizedReadScope), Status> {
    let client = ReadAuthorizer::of(request.extensions());
    let visibility = match request.extensions().get() {
        Some(&relayed) => relayed,
        None => check(&client, request.get_mut())?,
    };
    Ok((client, visibility))
}

/// A number in the metadata of a call that the paired node relays. The metadata of other callers are ignored.
fn relayed_number<M>(request: &Request<M>, key: &'static str) -> Option<u64> {
    request.extensions().get::<AuthorizedReadScope>()?;
    request.metadata().get(key)?.to_str().ok()?.parse().ok()
}

fn subject_load(
    read: &ReadRequest,
    filter: OperationFilter,
    commit: OperationIndex,
) -> Result<SubjectReadRequest, Status> {
    let from = OperationIndex(read.from_index.max(1));
    let (from, to) = range(from, OperationIndex(read.to_index), commit)?;
    let extent = match (read.limit, read.last) {
        (0, 0) => SubjectReadLimit::All,
        (0, last) => SubjectReadLimit::Last(last),
        (limit, _) => SubjectReadLimit::First(limit),
    };
    Ok(SubjectReadRequest {
        expired: expired_reads::policy_of_read(read, Some(&filter)),
        filter,
        from,
        to,
        extent,
    })
}

fn hashes(visibility: AuthorizedReadScope) -> LogHashVisibility {
    match visibility {
        AuthorizedReadScope::Full => LogHashVisibility::Shown,
        AuthorizedReadScope::Limited | AuthorizedReadScope::LimitedToOne => LogHashVisibility::Hidden,
    }
}

/// `None` if the request has no filter.
fn filter(
    subjects: &[String],
    prefixes: &[String],
    tags: &[String],
    visibility: AuthorizedReadScope,
) -> Result<Option<OperationFilter>, Status> {
    let filter = if visibility == AuthorizedReadScope::Full {
        OperationFilter::new(subjects, prefixes)
    } else {
        OperationFilter::with_named_schedules_only(subjects, prefixes)
    };
    filter
        .and_then(|subjects| Ok(OperationFilter::tagged(subjects, TagFilter::parse(tags)?)))
        .map_err(|invalid| wire::invalid(&invalid.to_string()))
}

/// `None` if the request has no time.
fn since(micros: u64) -> Option<UnixMicros> {
    (micros > 0).then_some(UnixMicros(micros))
}

/// The lane of a call, unless it is at the end of the log.
fn lane(slot: &StreamSlot) -> ReadLane {
    if slot.is_reserved() {
        ReadLane::Reserved
    } else {
        ReadLane::CatchUp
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
    let last = if to == OperationIndex(0) {
        commit
    } else {
        to.min(commit)
    };
    Ok((from, last))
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
