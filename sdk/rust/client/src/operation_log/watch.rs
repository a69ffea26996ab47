//! A watch or a read in progress, which continues at another replicator after a failure.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use raftlog_proto::{
    error::{expired_through_of, first_index_of},
    reason,
    v1::{ReadRequest, WatchRequest},
};
use tonic::{Code, Status};

use super::{
    batch::{Batch, next_after, next_after_gaps},
    replicators::{SharedLogReaderState, log_client, not_connected},
    stream::{ActiveReadStream, LogResponseStream, LogStreamMessage},
};
use crate::{
    connection::GrpcConnection,
    connection::loads::BatchedSubjectReadOutcome,
    endpoint::Endpoint,
    error::{Class, Error, describe, is_denied, reason_of, reason_of_denial},
    holder_search::ReplicaWithHistorySearch,
    leader_preference::SLOW_LOAD,
    retry::{CallAttemptFailure, CallRetryDecision, CallRetryProperties, CallRetryState, FailedCallOutcome},
    security::CallCredentials,
    selection::{ExpiredRange, History, ReadResultLimit, Selection},
    traced,
};

/// A watch that breaks after this time, without an error of its replicator, may only have been idle for too long for a proxy.
const IDLE_MIN: Duration = Duration::from_secs(1);

/// With a short timeout, this part of it takes the place of [`IDLE_MIN`], so that a watch can count as idle before it times out.
const IDLE_TIMEOUT_DIVISOR: u32 = 2;

/// The highest feature level whose watches an archiver can follow through this reader.
const ARCHIVER_FEATURE_LEVEL: u32 = 7;

#[derive(Clone, Copy, Debug)]
pub(super) enum LogReadMode {
    Watch {
        until_current: bool,
    },
    Read,
    /// A read that can use `ReadMany`. It becomes `Read` with its first attempt on a connection.
    Load,
    /// Only the attempts of [`OperationLog::subjects`](crate::OperationLog::subjects).
    Subjects,
    /// Only the attempts of [`OperationLog::schedules`](crate::OperationLog::schedules).
    Schedules,
}

/// A watch or a read in progress.
#[derive(Debug)]
pub struct Watch {
    shared: Arc<SharedLogReaderState>,
    mode: LogReadMode,
    /// Its count is what remains to be read.
    selection: Selection,
    searched_through: Option<u64>,
    is_archiver: bool,
    /// See [`OperationLog::waiting_for_holders`](crate::OperationLog::waiting_for_holders).
    holder_wait: Duration,
    /// `None` after a resume, until the first operation arrives.
    next_index: Option<u64>,
    /// From the last message, if it contained a token.
    resume_token: Option<String>,
    source: Option<ActiveReadStream>,
    /// The identity that the last attempt used.
    identity: CallCredentials,
    attempts: CallRetryState,
    /// Time of the first failure since the last progress.
    failing_since: Option<Instant>,
    /// The latest replicator that explained a failure since the last progress, with its explanation. It says more than a timeout.
    explained: Option<(Endpoint, String)>,
    holders: ReplicaWithHistorySearch,
    expired: Option<ExpiredRange>,
    ended: bool,
}

/// The treatment of batches without operations, which only report that a filter has passed over operations.
#[derive(Clone, Copy, PartialEq, Eq)]
enum EmptyBatchPolicy {
    Skip,
    Return,
}

impl Watch {
    pub(super) fn new(
        shared: Arc<SharedLogReaderState>,
        is_archiver: bool,
        holder_wait: Duration,
        mut selection: Selection,
        mode: LogReadMode,
    ) -> Self {
        let endpoints = shared.targets().count();
        let attempts = CallRetryState::new(shared.options.backoff, endpoints, CallRetryProperties::READ);
        let source = None;
        let failing_since = None;
        let resume_token = selection.resume_token.take();
        if resume_token.is_some() {
            selection.since_micros = 0;
        }
        Self {
            shared,
            mode,
            is_archiver,
            holder_wait,
            next_index: resume_token.is_none().then_some(selection.from_index.max(1)),
            resume_token,
            selection,
            searched_through: None,
            source,
            identity: CallCredentials::default(),
            attempts,
            failing_since,
            holders: ReplicaWithHistorySearch::default(),
            explained: None,
            expired: None,
            ended: false,
        }
    }

    /// Index of the next operation. `None` after [`OperationLog::resume`](crate::OperationLog::resume), until the first batch arrives. With [`Selection::since`], it is
    /// only a lower bound until then.
    pub fn next_index(&self) -> Option<u64> {
        self.next_index
    }

    /// The token for [`OperationLog::resume`](crate::OperationLog::resume) that continues where this watch is; `None` until a replicator has sent one.
    pub fn resume_token(&self) -> Option<&str> {
        self.resume_token.as_deref()
    }

    /// No operation up to this index is selected, except those that were returned. At the end of a read, this is the index for
    /// [`Append::unchanged_since`](crate::Append::unchanged_since). `None` until a replicator has responded.
    pub fn searched_through(&self) -> Option<u64> {
        self.searched_through
    }

    /// If not 0, operations up to this index may be missing, because they have expired. It is known with the first response, and rises
    /// later only with [`Selection::skip_expired`].
    pub fn expired_through(&self) -> u64 {
        self.selection.expired_through.unwrap_or_default()
    }

    /// As [`History::expiry_checksum`].
    pub fn expiry_checksum(&self) -> u64 {
        self.selection.expiry_checksum
    }

    /// The expired operations at which the watch has failed, with [`Error::Refused`] and the reason `OUT_OF_RANGE`.
    /// [`Selection::skip_expired`] passes over them.
    pub fn expired(&self) -> Option<ExpiredRange> {
        self.expired
    }

    /// For archivers: the prefixes and cutoffs that cover the holes of the last batch.
    #[doc(hidden)]
    pub fn cutoffs(&self) -> impl Iterator<Item = (&str, u64)> {
        let cutoffs = self.source.iter().flat_map(|source| &source.cutoffs);
        cutoffs.map(|(prefix, index)| (prefix.as_str(), *index))
    }

    /// Reads all remaining operations into memory. A watch without `until_current` never returns them.
    pub async fn collect(mut self) -> Result<History, Error> {
        let mut operations = Vec::new();
        while let Some(batch) = self.next().await? {
            operations.extend(batch.operations);
        }
        Ok(History {
            operations,
            searched_through: self.searched_through.unwrap_or_default(),
            expired_through: self.expired_through(),
            expiry_checksum: self.expiry_checksum(),
        })
    }

    /// The replicator that the watch is connected to, if any.
    pub fn replicator(&self) -> Option<&Endpoint> {
        self.source.as_ref().map(|connection| &connection.endpoint)
    }

    /// Waits for the next batch, which is never empty. Returns `None` at the end of a read, or of a watch with `until_current`.
    ///
    /// After a connection failure it continues at the next operation, if necessary at another replicator. It fails if there is no
    /// progress until the timeout in [`Options`](crate::Options). Time in which nothing is committed does not count.
    pub async fn next(&mut self) -> Result<Option<Batch>, Error> {
        self.receive(EmptyBatchPolicy::Skip).await
    }

    /// Like [`Watch::next`], but also returns a batch without operations when a filter has passed over operations. Store its resume token,
    /// so that the position of a rare subject does not fall out of retention.
    pub async fn next_or_progress(&mut self) -> Result<Option<Batch>, Error> {
        let empty_batches = if self.selection.has_filter() {
            EmptyBatchPolicy::Return
        } else {
            EmptyBatchPolicy::Skip
        };
        self.receive(empty_batches).await
    }

    async fn receive(&mut self, empty_batches: EmptyBatchPolicy) -> Result<Option<Batch>, Error> {
        let wants_progress = empty_batches == EmptyBatchPolicy::Return;
        self.check_selection()?;
        while !self.ended {
            let Some(mut connection) = self.source.take() else {
                if self.selection.count.is_zero() {
                    break;
                }
                let began = Instant::now();
                if let Err((endpoint, status, failure)) = self.connect().await {
                    // Some proxies hold back the start of a response until its first message.
                    if self.may_be_idle(began, &status) && self.has_nothing_new(&endpoint).await {
                        self.progressed();
                    }
                    self.failed(&endpoint, &status, failure).await?;
                }
                continue;
            };
            let shared = Arc::clone(&self.shared);
            let is_finite = self.is_finite();
            let endpoint = connection.endpoint.clone();
            let message = tokio::select! {
                biased;
                message = self.message(&mut connection, wants_progress) => message,
                ahead = shared.replicator_ahead(&endpoint), if !is_finite => {
                    self.shared.targets().follow_leader(ahead);
                    continue;
                }
            };
            match message {
                Ok(Some((batch, searched))) => {
                    self.check_support(&endpoint, &batch)?;
                    let has_limit = connection.has_limit;
                    self.source = Some(connection);
                    self.progressed();
                    self.accept(&batch)?;
                    // Matches after the last operation of a limit were not returned, so that part of the log does not count as searched.
                    self.searched(searched.filter(|_| !(has_limit && self.selection.count.is_zero())));
                    if !batch.operations.is_empty() || (wants_progress && batch.resume_token.is_some()) {
                        return Ok(Some(batch));
                    }
                }
                Ok(None) if self.is_finite() => self.ended = true,
                Ok(None) => {
                    self.broken(
                        &connection,
                        &Status::unavailable("the replicator ended the stream"),
                    )
                    .await?;
                }
                Err(status) => self.broken(&connection, &status).await?,
            }
        }
        Ok(None)
    }

    fn check_selection(&self) -> Result<(), Error> {
        let problem = if matches!(self.mode, LogReadMode::Watch { .. }) && self.selection.has_end() {
            "to_index, limit and last apply only to reads that start at an index"
        } else if !self.is_finite() && self.selection.until_micros.is_some() {
            "until applies only to reads, and to watches with until_current"
        } else {
            return self.selection.filter.check();
        };
        Err(Error::Invalid(problem.to_owned()))
    }

    /// Fails if a batch shows that its server has ignored a part of the selection.
    fn check_support(&self, server: &Endpoint, batch: &Batch) -> Result<(), Error> {
        let Some(ignored) = batch
            .operations
            .iter()
            .find_map(|it| self.selection.ignored_by(it))
        else {
            return Ok(());
        };
        let reason = reason::FEATURE_UNAVAILABLE.to_owned();
        let message =
            format!("cannot read from {server}: the server is too old for {ignored} [{reason}]; upgrade it");
        Err(Error::Refused { reason, message })
    }

    /// Waits for the next message that is no keep-alive. The timeout applies only to finite streams, as others may have nothing to send.
    pub(super) async fn message(
        &mut self,
        source: &mut ActiveReadStream,
        wants_progress: bool,
    ) -> Result<Option<LogStreamMessage>, Status> {
        while !self.is_finite() {
            let message = source.message().await?;
            self.update_selection(source);
            match message {
                Some((batch, searched))
                    if batch.operations.is_empty()
                        && !(wants_progress && searched > self.searched_through) =>
                {
                    self.searched(searched);
                    self.resume_token = batch.resume_token.or(self.resume_token.take());
                    self.progressed();
                }
                message => return Ok(message),
            }
        }
        let message = tokio::time::timeout(self.shared.options.timeout, source.message()).await;
        self.update_selection(source);
        message.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer in time")))
    }

    /// Replaces the time of the selection by the index that a replicator has found for it, and keeps what had expired, for the next stream.
    fn update_selection(&mut self, source: &ActiveReadStream) {
        self.selection.expired_through = self.selection.expired_through.max(source.expired_through);
        self.selection.expiry_checksum = self.selection.expiry_checksum.max(source.expiry_checksum);
        if source.since_index > 0 && std::mem::take(&mut self.selection.since_micros) > 0 {
            self.continue_at(source.since_index);
        }
    }

    /// Whether the stream ends after the requested operations.
    fn is_finite(&self) -> bool {
        !matches!(self.mode, LogReadMode::Watch { until_current: false })
    }

    fn progressed(&mut self) {
        self.failing_since = None;
        self.holders = ReplicaWithHistorySearch::default();
        self.explained = None;
        self.attempts.progressed();
    }

    /// Handles a broken stream. If it lasted for some time, it counts as progress, even if there was nothing to send. So does the end of
    /// a watch at a replicator that has lost contact with the cluster, which may last long.
    async fn broken(&mut self, connection: &ActiveReadStream, status: &Status) -> Result<(), Error> {
        let is_live = !self.is_finite() && reason_of(status) == reason::NO_LEADER;
        let has_lasted = connection.since.elapsed() >= self.shared.options.timeout;
        if is_live || has_lasted || self.may_be_idle(connection.since, status) {
            self.progressed();
        }
        self.failed(&connection.endpoint, status, CallAttemptFailure::NotConnected)
            .await
    }

    /// Whether a call that began at this time may have ended only because it had nothing to send.
    fn may_be_idle(&self, began: Instant, status: &Status) -> bool {
        let idle_min = IDLE_MIN.min(self.shared.options.timeout / IDLE_TIMEOUT_DIVISOR);
        !self.is_finite() && reason_of(status).is_empty() && began.elapsed() >= idle_min
    }

    /// Whether a replicator responds, and has no operation that this watch is known to lack.
    async fn has_nothing_new(&self, replicator: &Endpoint) -> bool {
        let status = self
            .shared
            .status_of(replicator, self.shared.options.connect_timeout)
            .await;
        status.is_ok_and(|status| self.next_index.is_none_or(|next| status.commit_index < next))
    }

    fn remaining(&self) -> Duration {
        let failing = self.failing_since.map_or(Duration::ZERO, |since| since.elapsed());
        self.shared.options.timeout.saturating_sub(failing)
    }

    /// The endpoint for the next attempt.
    fn target(&self) -> Endpoint {
        let targets = self.shared.targets();
        if matches!(self.mode, LogReadMode::Load)
            && let Some(leader) = self.shared.load_target.among(targets.endpoints())
        {
            return leader;
        }
        targets.current()
    }

    /// The connection for the next attempt.
    pub(super) async fn connection(
        &mut self,
    ) -> Result<(Endpoint, GrpcConnection), (Endpoint, Status, CallAttemptFailure)> {
        let target = self.target();
        let options = &self.shared.options;
        let timeout = options.connect_timeout.min(self.remaining());
        let connected = self.shared.channels.get(&target, options, timeout).await;
        let channel = match connected {
            Ok(channel) => channel,
            Err(failed) if failed.is_untrusted => {
                return Err((
                    target,
                    not_connected(&failed),
                    CallAttemptFailure::Errored(Class::NotANode),
                ));
            }
            Err(failed) => return Err((target, not_connected(&failed), CallAttemptFailure::NotConnected)),
        };
        self.identity = channel.identity().clone();
        Ok((target, channel))
    }

    pub(super) async fn in_time<T>(
        &self,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let answer = tokio::time::timeout(self.remaining(), call).await;
        answer.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer in time")))
    }

    async fn connect(&mut self) -> Result<(), (Endpoint, Status, CallAttemptFailure)> {
        let (target, channel) = self.connection().await?;
        let opened = self.in_time(self.load_or_open(&target, channel)).await;
        if matches!(self.mode, LogReadMode::Load) {
            self.mode = LogReadMode::Read;
        }
        match opened {
            Ok(source) => {
                self.source = Some(ActiveReadStream {
                    endpoint: target,
                    source,
                    since: Instant::now(),
                    has_limit: matches!(self.selection.count, ReadResultLimit::First(_)),
                    since_index: 0,
                    expired_through: None,
                    expiry_checksum: 0,
                    cutoffs: BTreeMap::new(),
                });
                Ok(())
            }
            Err(status) => Err((target, status, CallAttemptFailure::NotConnected)),
        }
    }

    async fn load_or_open(
        &self,
        target: &Endpoint,
        channel: GrpcConnection,
    ) -> Result<LogResponseStream, Status> {
        if matches!(self.mode, LogReadMode::Load) && !traced::is_sampled() {
            let began = Instant::now();
            let outcome = channel.loads().load(&channel, self.read_request()).await;
            if began.elapsed() >= SLOW_LOAD {
                self.shared.load_target.mark_busy(target, Instant::now());
            }
            match outcome {
                BatchedSubjectReadOutcome::Complete(response) => {
                    return Ok(LogResponseStream::Loaded(Some(response)));
                }
                BatchedSubjectReadOutcome::Failed(status) => return Err(status),
                BatchedSubjectReadOutcome::NeedsStream => {}
            }
        }
        // Boxed, so that loads do not pay for its size.
        Box::pin(self.open(channel)).await
    }

    /// The request for the rest of a read.
    fn read_request(&self) -> ReadRequest {
        let selection = &self.selection;
        let (limit, last) = match selection.count {
            ReadResultLimit::All => (0, 0),
            ReadResultLimit::First(limit) => (limit, 0),
            ReadResultLimit::Last(last) => (0, last),
        };
        ReadRequest {
            from_index: self.next_index.unwrap_or_default(),
            to_index: selection.to_index,
            allow_stale: selection.allow_stale,
            subjects: selection.filter.subjects.clone(),
            subject_prefixes: selection.filter.prefixes.clone(),
            tags: selection.filter.tags.clone(),
            limit,
            last,
            since_micros: selection.since_micros,
            until_micros: selection.until_micros,
            skip_expired: selection.skip_expired,
            expired_through: selection.expired_through,
            expiry_checksum: selection.expiry_checksum,
        }
    }

    /// The request for the rest of a watch.
    fn watch_request(&self, until_current: bool) -> WatchRequest {
        let selection = &self.selection;
        let from_index = match self.resume_token {
            Some(_) => 0,
            None => self.next_index.unwrap_or_default(),
        };
        WatchRequest {
            from_index,
            until_current,
            allow_stale: selection.allow_stale,
            resume_token: self.resume_token.clone().unwrap_or_default(),
            keep_alive: !until_current,
            archiver: self.is_archiver,
            subjects: selection.filter.subjects.clone(),
            subject_prefixes: selection.filter.prefixes.clone(),
            tags: selection.filter.tags.clone(),
            since_micros: selection.since_micros,
            until_micros: selection.until_micros,
            skip_expired: selection.skip_expired,
            expired_through: selection.expired_through,
            expiry_checksum: selection.expiry_checksum,
            with_holes: self.is_archiver && !selection.has_filter(),
            feature_level_max: ARCHIVER_FEATURE_LEVEL,
        }
    }

    async fn open(&self, channel: GrpcConnection) -> Result<LogResponseStream, Status> {
        let mut client = log_client(channel);
        Ok(match self.mode {
            LogReadMode::Watch { until_current } => {
                let request = self.watch_request(until_current);
                LogResponseStream::Watch(client.watch(request).await?.into_inner())
            }
            LogReadMode::Read | LogReadMode::Load | LogReadMode::Subjects | LogReadMode::Schedules => {
                LogResponseStream::Read(client.read(self.read_request()).await?.into_inner())
            }
        })
    }

    /// Checks that a batch continues the previous batch, and moves on.
    fn accept(&mut self, batch: &Batch) -> Result<(), Error> {
        let Some(first) = batch.operations.first() else {
            self.resume_token = batch.resume_token.clone().or(self.resume_token.take());
            return Ok(());
        };
        let expected = self.next_index.unwrap_or(first.index);
        let next = if self.selection.is_selective() {
            next_after_gaps(expected, batch)
        } else {
            next_after(expected, self.expired_through(), batch)
        };
        let next = next.map_err(|actual| {
            let replicator = self
                .replicator()
                .map_or_else(|| "a replicator".to_owned(), Endpoint::to_string);
            Error::Failed(format!(
                "{replicator} sent operation {actual} instead of {expected}: do not use its answers, and see its log"
            ))
        })?;
        self.resume_token.clone_from(&batch.resume_token);
        self.selection.count = self.selection.count.after(batch.operations.len());
        self.searched_through = self.searched_through.max(Some(next - 1));
        self.continue_at(next);
        Ok(())
    }

    /// Takes the `searched_through` of a message, so that a new stream does not search the same operations again.
    fn searched(&mut self, through: Option<u64>) {
        self.searched_through = self.searched_through.max(through);
        // The last operations of a range can precede what was searched.
        let skips = self.selection.has_filter() && !matches!(self.selection.count, ReadResultLimit::Last(_));
        if let Some(through) = through.filter(|_| skips) {
            self.continue_at(through.saturating_add(1));
        }
    }

    fn continue_at(&mut self, next: u64) {
        self.next_index = self.next_index.max(Some(next));
        self.ended |= self.selection.to_index != 0 && next > self.selection.to_index;
    }

    /// The next operation, for error messages.
    fn next_description(&self) -> String {
        if matches!(self.mode, LogReadMode::Subjects) {
            return "the whole list of subjects".to_owned();
        }
        if matches!(self.mode, LogReadMode::Schedules) {
            return "the whole list of schedules".to_owned();
        }
        if self.selection.since_micros > 0 {
            return "the first operation since that time".to_owned();
        }
        self.next_index.map_or_else(
            || "operations after the resume token".to_owned(),
            |index| format!("operation {index}"),
        )
    }

    /// Waits before the next attempt, or returns the final error.
    pub(super) async fn failed(
        &mut self,
        target: &Endpoint,
        status: &Status,
        failure: CallAttemptFailure,
    ) -> Result<(), Error> {
        // The member has not failed, and no other has these operations.
        if let Some(expired_through) = expired_through_of(status) {
            self.expired = Some(ExpiredRange { expired_through });
            return Err(Error::Refused {
                reason: reason::OUT_OF_RANGE.to_owned(),
                message: format!("cannot read from {target}: {}", describe(status)),
            });
        }
        self.shared.channels.forget(target);
        self.shared.targets().failed(target);
        self.shared.load_target.mark_busy(target, Instant::now());
        let failing_for = self.failing_since.get_or_insert_with(Instant::now).elapsed();
        let held_from = first_index_of(status);
        self.holders.failed(target, held_from);
        let is_unusable = failure == CallAttemptFailure::Errored(Class::NotANode);
        if is_unusable {
            self.holders.rule_out(target);
        }
        let message = describe(status);
        let next = self.next_description();
        let is_silent = matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded);
        if !is_silent || is_unusable || !reason_of(status).is_empty() {
            self.explained = Some((target.clone(), message.clone()));
        }
        let (target, message) = self
            .explained
            .clone()
            .unwrap_or_else(|| (target.clone(), message));
        if is_denied(status.code()) && !self.shared.channels.has_replaced(&self.identity) {
            return Err(Error::Refused {
                reason: reason_of_denial(status),
                message: format!("cannot read {next} from {target}: {message}"),
            });
        }
        let fail = |advice: &str| {
            Err(Error::Failed(format!(
                "cannot read {next} from {target}: {message}; {advice}"
            )))
        };
        let reason = reason_of(status);
        if [reason::OTHER_PAST, reason::WRONG_CLUSTER].contains(&reason.as_str()) {
            return Err(Error::OtherPast(format!(
                "cannot continue at {target}: {message}"
            )));
        }
        if reason == reason::INVALID_REQUEST {
            return fail("correct the request");
        }
        if reason == reason::OUT_OF_RANGE && held_from.is_none() {
            return fail("request a committed operation");
        }
        let step = self.attempts.failed(failure, self.remaining(), rand::random());
        let endpoints = self.shared.targets().endpoints().to_vec();
        let is_search_over = matches!(step, CallRetryDecision::Stop(_))
            || self.holders.candidates(&endpoints).is_empty()
            || (failing_for >= self.holder_wait && self.holders.has_queried_all(&endpoints));
        if is_search_over && let Some(dropped) = self.holders.error(&endpoints, &next, &self.selection) {
            return Err(dropped);
        }
        match step {
            CallRetryDecision::Retry(delay) => {
                tokio::time::sleep(delay).await;
                Ok(())
            }
            CallRetryDecision::Stop(FailedCallOutcome::NoNode) => Err(Error::Failed(format!(
                "cannot read {next} from {target}: {message}"
            ))),
            CallRetryDecision::Stop(_) => fail("check --replicators, and that a replicator is ready"),
        }
    }
}
