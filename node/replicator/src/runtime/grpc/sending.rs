//! The task of a watch or read: it sends the batches of a cursor as fast as its client reads.
//!
//! The next batch is read only when the connection has written the previous. A message has no operations only if it is
//! [due](ReadStreamTask::is_due).

use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use prost::Message as _;
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::OperationIndex;
use raftlog_net::streams::grpc::{PlaceholderStream, respond};
use raftlog_net::streams::{BackpressuredHttpBodyWriter, StreamSlot};
use raftlog_proto::v1::{ReadResponse, WatchResponse};
use raftlog_reads::committed::LogReadError;
use raftlog_reads::reader::{OperationReader, ParsedResumeToken, ReadBatch, ReadCursor, ReadCursorOutcome};
use raftlog_reads::subjects::OperationFilterFingerprint;
use tokio::time::{Instant, sleep_until};
use tonic::body::Body;
use tonic::{Response, Status};

use crate::runtime::grpc::archivers::ArchiverWatch;
use crate::runtime::grpc::contact::{CONTACT_TIMEOUT, LeaderContactMonitor};
use crate::runtime::grpc::message::OutgoingReadMessage;
use crate::runtime::grpc::watchers::{WatchRegistration, WatcherRegistry};
use crate::runtime::handle::ReplicatorCoreHandle;

/// On request, a watch sends a message without operations after this time without any message.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// A call with a filter and an end says this often how far it has searched, because its client has a time limit for each message.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// Starts the tasks of the watches and reads of a port, and has the state that they share.
pub(super) struct ReadStreamSpawner {
    pub(super) reader: Arc<OperationReader>,
    pub(super) watchers: WatcherRegistry,
    pub(super) contact: LeaderContactMonitor,
    pub(super) handle: ReplicatorCoreHandle,
}

/// The options of a watch or read, apart from the operations that its cursor selects.
#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub(super) struct ReadStreamOptions {
    /// Absent for a read.
    pub(super) watch: Option<WatchRegistration>,
    /// Present for the watch of an archiver.
    pub(super) archiver: Option<Box<ArchiverWatch>>,
    /// The token that continues after the operations that were sent, once it is known.
    pub(super) token: Option<ParsedResumeToken>,
    /// The filter of a watch.
    pub(super) filter: Option<OperationFilterFingerprint>,
    /// The operation of the client's token is not known to be in this log yet.
    pub(super) is_unchecked: bool,
    /// The watch gets no operation until a leader has confirmed that this replicator has all erasures.
    pub(super) awaits_leader: bool,
    /// The watch pauses while this replicator may lack a later cutoff of its filter.
    pub(super) needs_recent_cutoffs: bool,
    /// The call gets a message whenever it has been idle for some time, or its filter has passed over operations.
    pub(super) keep_alive: bool,
    /// The call gets at least one message, which shows the client that its filter, time, `limit` or `last` was not ignored.
    pub(super) needs_message: bool,
    /// The index at which the call has begun, if it has asked for a time.
    pub(super) since_index: Option<OperationIndex>,
}

/// A watch or read in progress.
struct ReadStreamTask {
    spawner: Arc<ReadStreamSpawner>,
    options: ReadStreamOptions,
    cursor: ReadCursor,
    outlet: BackpressuredHttpBodyWriter,
    /// The last message that was begun.
    message: Option<OutgoingReadMessage>,
    /// The last erasure before the cursor's latest step.
    last_erasure: OperationIndex,
    /// The generation of the cutoffs before that step.
    expiry_generation: u64,
    began: Instant,
    /// When a leader last confirmed the cutoffs to this task, or else when the call began.
    confirmed_at: Instant,
    /// When that message, or else the call, began.
    sent_at: Instant,
    /// The `searched_through` of that message.
    reported: OperationIndex,
    /// The filter has passed over later operations, and the client is to learn of that now.
    has_progress: bool,
    /// The earliest time for the next such report.
    progress_due: Instant,
}

impl ReadStreamSpawner {
    /// Starts a task that sends the operations, until the client disconnects or the process shuts down.
    pub(super) fn start<M>(
        self: &Arc<Self>,
        slot: &Arc<StreamSlot>,
        cursor: ReadCursor,
        options: ReadStreamOptions,
    ) -> Response<PlaceholderStream<M>> {
        let (outlet, body) = BackpressuredHttpBodyWriter::open(Some(Arc::clone(slot)));
        let sending = ReadStreamTask {
            spawner: Arc::clone(self),
            options,
            cursor,
            outlet,
            message: None,
            last_erasure: OperationIndex(0),
            expiry_generation: 0,
            began: Instant::now(),
            confirmed_at: Instant::now(),
            sent_at: Instant::now(),
            reported: OperationIndex(0),
            has_progress: false,
            progress_due: Instant::now(),
        };
        slot.spawn(sending.run());
        respond(tokio_stream::empty(), Body::new(body))
    }
}

impl ReadStreamTask {
    /// Sends all operations, and then the final status. A client that does not read up to that status keeps its slot, because its
    /// connection still uses memory.
    async fn run(mut self) {
        let sender = Arc::clone(&self.spawner);
        let mut closed = pin!(self.outlet.closed());
        let mut ended = tokio::select! {
            ended = self.send_all() => ended,
            () = &mut closed => return,
            () = sender.handle.stopping.cancelled() => Err(LogReadError::Stopping.into()),
        };
        self.options.watch = None;
        if let Err(status) = &ended {
            sender.watchers.ended(status);
        }
        // The last message may be unfinished, so its rest is sent first. If its operations can no longer be read, the status follows a part
        // of the message. A client may then see `INTERNAL`, and learns the cause when it calls again.
        if let Some(message) = &mut self.message {
            tokio::select! {
                sent = message.send(&mut self.outlet, &self.cursor, sender.reader.copies()) => {
                    ended = sent.map_err(Status::from).and(ended);
                }
                () = closed => return,
            }
        }
        self.outlet
            .complete_with(&ended.err().unwrap_or_else(|| Status::ok("")));
    }

    async fn send_all(&mut self) -> Result<(), Status> {
        if let Some(token) = self.options.token.filter(|_| self.options.is_unchecked) {
            Box::pin(self.check(token)).await?;
        }
        if self.options.awaits_leader {
            Box::pin(self.await_leader()).await?;
            self.options.awaits_leader = false;
        }
        let mut reads_backlog = true;
        loop {
            if self.may_lack_cutoff() {
                // A watch makes no checks while it reads a backlog, so its time without contact counts from this pause.
                let paused_at = reads_backlog.then(Instant::now);
                Box::pin(self.await_cutoffs(paused_at)).await?;
            }
            self.last_erasure = *self.spawner.reader.log().last_erasure().borrow();
            self.expiry_generation = self.spawner.reader.expiry_generation();
            let step = self.cursor.step().await;
            if let Some(archiver) = &mut self.options.archiver {
                archiver.check()?;
            }
            let step = step?;
            reads_backlog = !matches!(step, ReadCursorOutcome::Idle);
            if let Some(watch) = &self.options.watch {
                match &step {
                    ReadCursorOutcome::Found(batch) => watch.set_next(batch.span.first),
                    ReadCursorOutcome::Idle if self.cursor.has_filter() => watch.set_idle(),
                    ReadCursorOutcome::NoMatch | ReadCursorOutcome::Idle => {
                        watch.set_next(self.cursor.next());
                    }
                }
            }
            match step {
                ReadCursorOutcome::Found(batch) => self.send(Some(batch)).await?,
                _ if self.is_due(&step) => self.send(None).await?,
                ReadCursorOutcome::NoMatch => {}
                ReadCursorOutcome::Idle => self.await_news().await?,
            }
            if self.cursor.is_done() {
                return Ok(());
            }
        }
    }

    /// Waits at the end of the log for a match, or until a message without operations is due.
    async fn await_news(&mut self) -> Result<(), Status> {
        let committed_at = self.cursor.committed_at();
        let idle = self.idle(committed_at);
        let passed = async {
            sleep_until(self.progress_due).await;
            let mut indexed = self.spawner.reader.index().indexed();
            indexed.wait_for(|last| *last > self.reported).await.is_ok()
        };
        let reports_progress = self.options.keep_alive && self.cursor.has_filter();
        tokio::select! {
            biased;
            woken = self.cursor.woken() => woken?,
            true = passed, if reports_progress => {
                self.has_progress = true;
                self.progress_due = Instant::now() + self.spawner.watchers.progress_interval();
            }
            idle = idle => {
                // Operations that do not match prove contact too, but do not wake the cursor.
                if self.cursor.committed_at() == committed_at {
                    idle?;
                }
            }
        }
        Ok(())
    }

    async fn await_leader(&mut self) -> Result<(), Status> {
        let sender = Arc::clone(&self.spawner);
        loop {
            tokio::select! {
                biased;
                () = sender.contact.confirmed() => return Ok(()),
                idle = self.idle(None) => idle?,
            }
            self.last_erasure = *sender.reader.log().last_erasure().borrow();
            self.send(None).await?;
        }
    }

    /// New operations do not show that a member is current: they may be a backlog, whose `$expire` is still to come.
    fn may_lack_cutoff(&self) -> bool {
        self.options.needs_recent_cutoffs
            && self.cursor.overlaps_cutoff()
            && self.confirmed_at.elapsed() >= CONTACT_TIMEOUT
    }

    async fn await_cutoffs(&mut self, paused_at: Option<Instant>) -> Result<(), Status> {
        let sender = Arc::clone(&self.spawner);
        self.confirmed_at = loop {
            tokio::select! {
                biased;
                confirmed_at = sender.contact.confirmed_recently() => break confirmed_at,
                idle = self.idle(paused_at) => idle?,
            }
            self.send(None).await?;
        };
        Ok(())
    }

    /// Waits until the operation of a token is known to be in this log.
    async fn check(&mut self, token: ParsedResumeToken) -> Result<(), Status> {
        let reader = Arc::clone(&self.spawner.reader);
        match self.cursor.end() {
            // The token is beyond the end of the read. Only its cluster can be checked.
            Some(to) if token.index > to => return Ok(token.check_cluster_known(reader.log()).await?),
            Some(_) => return Ok(token.check(reader.log()).await?),
            None => {}
        }
        while !token.is_checkable(reader.log()) {
            tokio::select! {
                biased;
                // This also fails for a token of another cluster, whose operation may never be committed here.
                checked = token.check(reader.log()) => return Ok(checked?),
                idle = self.idle(None) => idle?,
            }
            self.send(None).await?;
        }
        Ok(token.check(reader.log()).await?)
    }

    /// Whether a step that has found nothing is followed by a message.
    fn is_due(&self, step: &ReadCursorOutcome) -> bool {
        let is_first = self.message.is_none();
        let silence = self.sent_at.elapsed();
        if self.cursor.end().is_none() {
            // The first message is sent at once, because some proxies hold back the start of a response until then.
            let begins = is_first && matches!(step, ReadCursorOutcome::Idle);
            begins && (self.options.needs_message || self.options.keep_alive)
                || self.options.keep_alive && silence >= KEEP_ALIVE_INTERVAL
                || self.has_progress
        } else {
            // The last message says how far the search has reached.
            let needs_message = self.options.needs_message || self.cursor.expired_through().0 > 0;
            needs_message && (self.cursor.is_done() || silence >= PROGRESS_INTERVAL)
        }
    }

    /// Resolves when a keep-alive message is due, or fails when the replicator has lost contact with the cluster.
    fn idle(&self, committed_at: Option<Instant>) -> impl Future<Output = Result<(), Status>> + use<> {
        let sender = Arc::clone(&self.spawner);
        let began = self.began;
        let keep_alive = self.options.keep_alive;
        let is_first = self.message.is_none();
        let next = self.sent_at + KEEP_ALIVE_INTERVAL;
        let due = if is_first { self.began } else { next };
        async move {
            tokio::select! {
                biased;
                status = sender.contact.lost(began, committed_at) => Err(status),
                () = sleep_until(due), if keep_alive => Ok(()),
            }
        }
    }

    /// Sends a message, and waits until the connection has written it. No operation is kept for a client that does not read.
    async fn send(&mut self, batch: Option<ReadBatch>) -> Result<(), Status> {
        let token_filter = self.token_filter();
        let batch = batch.map(|batch| batch.with_token_filter(token_filter));
        self.has_progress = false;
        let fields = self.fields(batch.as_ref(), token_filter).await;
        let message = self.message.insert(OutgoingReadMessage::new(batch, fields));
        self.sent_at = Instant::now();
        let sending = async {
            message
                .send(&mut self.outlet, &self.cursor, self.spawner.reader.copies())
                .await?;
            // The last message of a read does not wait, so that it leaves together with the trailers.
            if self.options.watch.is_some() || !self.cursor.is_done() {
                self.outlet.ready().await;
            }
            Ok::<(), LogReadError>(())
        };
        tokio::select! {
            biased;
            sent = sending => sent?,
            dropped = self.cursor.overtaken_by_retention(), if !self.cursor.is_done() => return Err(dropped.into()),
        }
        // The progress is recorded only after the write, so that a message that the client does not take counts as lag.
        if let Some(watch) = &self.options.watch {
            watch.set_next(self.cursor.next());
        }
        Ok(())
    }

    /// The filter that tokens name, once all members accept that. An earlier token proves it while the node has yet to tell the level.
    fn token_filter(&self) -> Option<OperationFilterFingerprint> {
        self.options.filter.filter(|_| {
            self.options.token.is_some_and(|token| token.filter.is_some())
                || self.spawner.handle.feature_level() >= Some(FeatureLevel::FILTERED_TOKENS)
        })
    }

    /// The encoded fields that follow the operations.
    async fn fields(
        &mut self,
        batch: Option<&ReadBatch>,
        token_filter: Option<OperationFilterFingerprint>,
    ) -> Vec<u8> {
        let commit_index = self.cursor.commit().0;
        self.reported = self
            .cursor
            .next()
            .saturating_sub(1)
            .min(OperationIndex(commit_index));
        let searched_through = Some(self.reported.0);
        let since_index = self.options.since_index.unwrap_or_default().0;
        let expiry = self.cursor.reported_expiry();
        if self.options.watch.is_none() {
            let fields = ReadResponse {
                operations: Vec::new(),
                commit_index,
                searched_through,
                since_index,
                expired_through: expiry.through.0,
                expiry_checksum: expiry.checksum,
            };
            return fields.encode_to_vec();
        }
        self.options.token = self.cursor.token(self.options.token).await;
        if let Some(token) = &mut self.options.token {
            token.filter = token_filter;
        }
        let mut cutoffs = HashMap::new();
        if batch.is_some_and(|batch| batch.span.has_holes) {
            let current = self.spawner.reader.cutoffs();
            cutoffs.extend(
                current
                    .iter()
                    .map(|(prefix, cutoff)| (prefix.to_owned(), cutoff.0)),
            );
        }
        let fields = WatchResponse {
            operations: Vec::new(),
            commit_index,
            resume_token: self
                .options
                .token
                .map_or_else(String::new, |token| token.to_string()),
            last_erasure: self.last_erasure.0,
            awaits_leader: self.options.awaits_leader,
            searched_through,
            since_index,
            expired_through: expiry.through.0,
            expiry_checksum: expiry.checksum,
            cutoffs,
            expiry_generation: self.expiry_generation,
        };
        fields.encode_to_vec()
    }
}
