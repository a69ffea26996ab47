//! The task of a watch or read: it sends operations as they are committed, and as fast as its client reads.

use std::time::Duration;

use prost::Message as _;
use raftlog_proto::v1::{ReadResponse, WatchResponse};
use raftlog_raft::ids::OperationIndex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};
use tonic::Status;

use crate::core::OperationPosition;
use crate::runtime::grpc::contact::Contact;
use crate::runtime::grpc::encoded::{LIVE_MAX, Lane, Selection, Tokens};
use crate::runtime::grpc::matches::{Matches, Search, Step};
use crate::runtime::grpc::operation_log::dropped_status;
use crate::runtime::grpc::outlet::Outlet;
use crate::runtime::grpc::resume_token::Token;
use crate::runtime::grpc::watchers::{Watch, Watchers};
use crate::runtime::grpc::wire;
use crate::runtime::handle::Handle;

/// On request, a watch sends a message without operations after this time without any message.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// A call with a filter and an end says this often how far it has searched, because its client has a time limit for each message.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// The start of a watch or read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Start {
    At(OperationIndex),
    /// After the operation of this token, which is in this log.
    After(Token),
    /// After the operation of this token, once that is known to be in this log.
    Behind(Token),
}

impl Start {
    pub(super) fn index(&self) -> OperationIndex {
        match self {
            Self::At(index) => *index,
            Self::After(token) | Self::Behind(token) => token.next(),
        }
    }
}

/// The end of a call.
pub(super) enum End {
    /// After this operation.
    At(OperationIndex),
    /// When the replicator has lost contact with the cluster.
    WithoutContact {
        contact: Contact,
        began: Instant,
        keep_alive: bool,
    },
}

impl End {
    fn index(&self) -> Option<OperationIndex> {
        match self {
            Self::At(index) => Some(*index),
            Self::WithoutContact { .. } => None,
        }
    }
}

/// The operations that a call sends.
pub(super) struct Wanted {
    pub(super) start: Start,
    pub(super) end: End,
    /// The filter, and the maximum number of its matches.
    pub(super) matching: Option<(Search, Option<u64>)>,
    /// The request has `limit` or `last`. It gets at least one message, which shows that they were not ignored.
    pub(super) is_counted: bool,
}

/// A watch or read in progress.
pub(super) struct Sending {
    handle: Handle,
    watchers: Watchers,
    outlet: Outlet,
    /// Absent for a read.
    watch: Option<Watch>,
    next: OperationIndex,
    /// The token that continues with `next`, once it is known. A read has none.
    token: Option<Token>,
    has_sent: bool,
}

impl Sending {
    /// Starts a task that sends the operations, until the client disconnects or the process shuts down.
    pub(super) fn spawn(
        handle: Handle,
        watchers: Watchers,
        outlet: Outlet,
        watch: Option<Watch>,
        wanted: Wanted,
    ) {
        let token = match wanted.start {
            Start::At(_) => None,
            Start::After(token) | Start::Behind(token) => Some(token),
        };
        let sending = Self {
            handle,
            watchers,
            outlet,
            watch,
            next: wanted.start.index(),
            token,
            has_sent: false,
        };
        tokio::spawn(sending.run(wanted));
    }

    /// A client that does not read up to the final status keeps its place among the readers, because its connection still uses memory.
    async fn run(mut self, wanted: Wanted) {
        let (stopping, closed) = (self.handle.stopping.clone(), self.outlet.closed());
        tokio::pin!(closed);
        let ended = tokio::select! {
            ended = self.send(wanted) => ended,
            () = &mut closed => return,
            () = stopping.cancelled() => Err(wire::stopping()),
        };
        self.watch = None;
        let status = ended.err().unwrap_or_else(|| Status::ok(""));
        self.watchers.ended(&status);
        tokio::select! {
            () = self.outlet.end(status) => {}
            () = closed => {}
        }
    }

    async fn send(&mut self, wanted: Wanted) -> Result<(), Status> {
        let Wanted {
            start,
            end,
            matching,
            is_counted,
        } = wanted;
        let handle = self.handle.clone();
        if let Start::Behind(token) = start {
            if end.index().is_some_and(|to| self.next > to.saturating_add(1)) {
                // The token is beyond the end of the read. Only its cluster can be checked.
                token.check_cluster_known(&handle).await?;
            } else {
                self.wait(token.check(&handle), &end, None).await?;
            }
        }
        let Some((search, limit)) = matching else {
            self.send_all(&end).await?;
            if is_counted && !self.has_sent {
                let commit = end.index().unwrap_or_default().max(*handle.commit().borrow());
                self.outlet.begin(None, self.fields(commit));
            }
            return Ok(());
        };
        let matches = Matches::new(search, self.next, end.index(), limit);
        Box::pin(self.send_matches(matches, &end)).await
    }

    async fn send_all(&mut self, end: &End) -> Result<(), Status> {
        let handle = self.handle.clone();
        let (mut commits, mut dropped) = (handle.commit(), handle.dropped());
        let to = end.index().unwrap_or(OperationIndex::MAX);
        // When the watch last waited for an operation, and when it was last at the end of the log.
        let (mut received, mut caught_up) = (None, None);
        while self.next <= to {
            let next = self.next;
            self.flush(&mut dropped, |_| true).await?;
            if *commits.borrow() < next {
                let committed = async {
                    let committed = commits.wait_for(|commit| *commit >= next).await;
                    committed.map(drop).map_err(|_| wire::stopping())
                };
                self.wait(committed, end, received).await?;
                received = Some(Instant::now());
                caught_up = received;
                // A keep-alive message may be on its way.
                continue;
            }
            let is_live = matches!(end, End::WithoutContact { .. })
                && caught_up.is_some_and(|at: Instant| at.elapsed() < LIVE_MAX);
            let lane = if is_live { Lane::Live } else { self.outlet.lane() };
            let commit_before = *commits.borrow();
            let encoded = self
                .watchers
                .buffers()
                .read(&handle, lane, next, to, self.tokens())
                .await?;
            let last = encoded.span.last;
            if last.index >= commit_before {
                caught_up = Some(Instant::now());
            }
            self.next = last.index + 1;
            if self.watch.is_some() {
                self.token = self.token_at(last);
            }
            // The published index may lag slightly behind the core.
            let fields = self.fields(last.index.max(*commits.borrow()));
            self.outlet.begin(Some((Selection::all(encoded), lane)), fields);
            self.has_sent = true;
        }
        Ok(())
    }

    /// Sends at least one message. The last of a call that ends says how far the search has reached.
    async fn send_matches(&mut self, mut matches: Matches, end: &End) -> Result<(), Status> {
        let (commits, mut dropped) = (self.handle.commit(), self.handle.dropped());
        let keep_alive = matches!(end, End::WithoutContact { keep_alive: true, .. });
        let silence_max = match end {
            End::At(_) => Some(PROGRESS_INTERVAL),
            End::WithoutContact { .. } => keep_alive.then_some(KEEP_ALIVE_INTERVAL),
        };
        let mut sent_at = Instant::now();
        // A keep-alive message may be on its way.
        self.outlet.flush().await?;
        loop {
            let step = matches.step(self.outlet.lane(), self.tokens()).await?;
            self.next = matches.next();
            if let Some(watch) = &self.watch {
                watch.set_next(match &step {
                    Step::Send(selection, _) => selection.span.first,
                    Step::Passed | Step::Idle => self.next,
                });
            }
            let is_due = matches.is_done() || silence_max.is_some_and(|max| sent_at.elapsed() >= max);
            let operations = match (step, end) {
                (Step::Send(selection, lane), _) => Some((selection, lane)),
                (Step::Passed, _) if !is_due => continue,
                (Step::Idle, End::WithoutContact { contact, began, .. }) if self.has_sent && !is_due => {
                    self.watch.iter().for_each(Watch::set_idle);
                    let received = matches.committed_at();
                    tokio::select! {
                        biased;
                        () = matches.woken() => {}
                        status = contact.lost(*began, received) => {
                            // Operations that do not match prove contact too, but do not wake the watch.
                            if matches.committed_at() == received {
                                return Err(status);
                            }
                        }
                        () = sleep_until(sent_at + KEEP_ALIVE_INTERVAL), if keep_alive => {}
                    }
                    continue;
                }
                (Step::Passed | Step::Idle, _) => None,
            };
            if self.watch.is_some() && self.token.is_none_or(|token| token.next() != self.next) {
                let read = matches.last_read().and_then(|place| self.token_at(place));
                self.token = match read.filter(|token| token.next() == self.next) {
                    Some(token) => Some(token),
                    // If this fails, an earlier token does as well: the operations after it have not matched.
                    None => Token::before(self.next, &self.handle)
                        .await
                        .or(read)
                        .or(self.token),
                };
            }
            let known = matches.last_read().map(|place| place.index).max(end.index());
            let fields = self.fields(known.unwrap_or_default().max(*commits.borrow()));
            self.outlet.begin(operations, fields);
            (self.has_sent, sent_at) = (true, Instant::now());
            if matches.is_done() {
                return Ok(());
            }
            self.flush(&mut dropped, |last| last.attributes_hash != 0).await?;
        }
    }

    /// Waits until the connection has written the message. No operation is kept for a client that does not read: this fails if the next
    /// is dropped meanwhile, and the last dropped operation `matters`.
    async fn flush(
        &mut self,
        dropped: &mut watch::Receiver<OperationPosition>,
        matters: fn(&OperationPosition) -> bool,
    ) -> Result<(), Status> {
        let next = self.next;
        let is_overtaken = |last: &OperationPosition| last.index >= next && matters(last);
        tokio::select! {
            biased;
            // Only now: the operations of a message that the client does not take are its lag.
            flushed = self.outlet.flush() => flushed.inspect(|()| self.watch.iter().for_each(|watch| watch.set_next(next))),
            Ok(first) = async { dropped.wait_for(is_overtaken).await.map(|last| last.index.saturating_add(1)) } => {
                Err(dropped_status(next, first))
            }
        }
    }

    fn token_at(&self, last: OperationPosition) -> Option<Token> {
        self.handle
            .cluster()
            .borrow()
            .map(|cluster| Token::after(last, cluster))
    }

    fn tokens(&self) -> Tokens {
        Tokens::of(&self.handle, self.watch.is_some())
    }

    /// Waits for a result, or until the call has to end without it. `received` is the time of the last new operation.
    async fn wait(
        &mut self,
        result: impl Future<Output = Result<(), Status>>,
        end: &End,
        received: Option<Instant>,
    ) -> Result<(), Status> {
        let End::WithoutContact {
            contact,
            began,
            keep_alive,
        } = end
        else {
            return result.await;
        };
        tokio::select! {
            biased;
            result = result => result,
            status = contact.lost(*began, received) => Err(status),
            failed = self.keep_alive(), if *keep_alive => failed,
        }
    }

    /// Sends messages without operations, until that fails. The first is sent at once if it is the first of the call: some proxies hold
    /// back the start of a response until then.
    async fn keep_alive(&mut self) -> Result<(), Status> {
        loop {
            if self.has_sent {
                sleep(KEEP_ALIVE_INTERVAL).await;
            }
            if self.token.is_none() {
                self.token = Token::before(self.next, &self.handle).await;
            }
            let commit = *self.handle.commit().borrow();
            self.outlet.begin(None, self.fields(commit));
            self.has_sent = true;
            self.outlet.flush().await?;
        }
    }

    /// The encoded fields that follow the operations.
    fn fields(&self, commit: OperationIndex) -> Vec<u8> {
        let searched_through = Some(self.next.saturating_sub(1).min(commit).0);
        if self.watch.is_none() {
            let fields = ReadResponse {
                operations: Vec::new(),
                commit_index: commit.0,
                searched_through,
            };
            return fields.encode_to_vec();
        }
        let fields = WatchResponse {
            operations: Vec::new(),
            commit_index: commit.0,
            resume_token: self.token.map_or_else(String::new, |token| token.to_string()),
            searched_through,
        };
        fields.encode_to_vec()
    }
}
