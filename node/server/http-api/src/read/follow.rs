//! A response that follows the log.

use std::sync::Arc;

use prometheus_client::metrics::gauge::Gauge;
use raftlog_net::streams::BackpressuredHttpBodyWriter;
use raftlog_proto::v1;
use tonic::Status;

use super::batch::{HttpEncodedBatch, ReadResponseFormat};
use super::expiry::HttpReportedExpiry;
use super::feed::{SharedWatchSubscription, WatchFanoutGroup, WatchFanoutRegistry};
use super::id::{self, SseResumePosition};
use super::selection::HttpLogReadOptions;
use super::upstream::{ReplicatorReadClient, ReplicatorResponseReader, broken};
use super::writer::{HttpReadAbortReason, write_budgeted};
use crate::events::position_event;

/// A response subscribes to the feed when it is at most this many operations behind the commit index.
const NEAR_OPERATIONS: u64 = 1_024;

pub(super) struct HttpWatchTask {
    calls: ReplicatorReadClient,
    group: Arc<WatchFanoutGroup>,
    /// The client has, or does not want, the operations up to this index.
    after: u64,
    /// The last index that the client wants, inclusive. It is `u64::MAX` if the client gives none.
    to: u64,
    /// The number of operations that the client still wants.
    limit: u64,
    /// The ID after which an event stream has resumed, until its first batch.
    resumed: Option<String>,
    /// The first message of the watch, if the head of the response had to wait for it.
    first: Option<Result<Arc<HttpEncodedBatch>, Status>>,
    /// The values for the head of the response.
    pub(super) expiry: HttpReportedExpiry,
    /// The watch with which the response began, until it has the subscription instead.
    own_watch: Option<ReplicatorResponseReader>,
    subscription: Option<SharedWatchSubscription>,
    /// The metric of responses that follow the log. It counts this response until it is dropped.
    following: Gauge,
}

/// `None` if the client already has all that it asks for.
pub(super) async fn start(
    mut selection: HttpLogReadOptions,
    calls: ReplicatorReadClient,
    groups: &Arc<WatchFanoutRegistry>,
    following: &Gauge,
) -> Result<Option<HttpWatchTask>, Status> {
    let resumed = selection.resumed.as_ref().map(SseResumePosition::id);
    let position = match (selection.resumed.take(), selection.last) {
        (Some(position), _) => position,
        (None, Some(_)) if selection.to.is_none_or(|to| selection.from <= to) => {
            before_last(&selection, &calls).await?
        }
        (None, _) => SseResumePosition::after(selection.from - 1),
    };
    let after = position.after;
    let format = selection.view.format;
    if selection.to.is_some_and(|to| after >= to) {
        return Ok(None);
    }
    let mut expiry = position.expiry;
    let is_continued = expiry.through > 0 || resumed.is_some();
    if is_continued && selection.expired_through <= Some(expiry.through) {
        selection.expired_through = Some(expiry.through);
        selection.expiry_checksum = expiry.checksum;
    }
    let mut own = calls.watch(&selection.watch(position), format).await?;
    let mut first = None;
    if selection.may_skip_expired(after) {
        first = Some(own.expect_next().await.map(Arc::new));
    }
    if let Some(Ok(batch)) = &first {
        expiry = expiry.max(batch.expiry);
    }
    following.inc();
    Ok(Some(HttpWatchTask {
        calls,
        group: groups.join(selection.view),
        after,
        to: selection.to.unwrap_or(u64::MAX),
        limit: selection.limit.unwrap_or(u64::MAX),
        resumed,
        first,
        expiry,
        own_watch: Some(own),
        subscription: None,
        following: following.clone(),
    }))
}

/// The position after which the last operations of a selection begin.
async fn before_last(
    selection: &HttpLogReadOptions,
    calls: &ReplicatorReadClient,
) -> Result<SseResumePosition, Status> {
    let read = selection.read();
    if read.last == 0 {
        // A watch with a filter sends a message even if it has nothing to search, and that says where the log ends.
        // The subject has no special meaning, since the watch begins far beyond the end of the log.
        let end = v1::WatchRequest {
            from_index: u64::MAX - 1,
            until_current: true,
            allow_stale: read.allow_stale,
            subjects: vec!["$end".to_owned()],
            ..Default::default()
        };
        let mut upstream = calls.watch(&end, ReadResponseFormat::Data).await?;
        let commit = upstream.expect_next().await?.commit_index;
        return Ok(SseResumePosition::after(commit.max(selection.from - 1)));
    }
    let mut upstream = calls.read(&read, ReadResponseFormat::Data).await?;
    let mut position = SseResumePosition::after(selection.from - 1);
    while let Some(batch) = upstream.next().await? {
        position.expiry = batch.expiry;
        if let Some(first) = batch.first_index() {
            position.after = first.saturating_sub(1);
            break;
        }
        position.after = position.after.max(batch.searched_through);
    }
    Ok(position)
}

impl HttpWatchTask {
    pub(super) async fn run(
        mut self,
        writer: &mut BackpressuredHttpBodyWriter,
    ) -> Result<(), HttpReadAbortReason> {
        loop {
            let batch = self.next(writer).await;
            // Some clients forget their last ID at an event without an ID. So a stream that begins with an error repeats the ID first.
            if let (Err(_), Some(id)) = (&batch, self.resumed.take()) {
                writer.write(position_event(&id).as_bytes()).await;
            }
            let batch = batch?;
            let (text, count) = batch.part(self.after, self.to, self.limit);
            self.after = self.after.max(batch.searched_through);
            self.limit -= count;
            let is_done = self.limit == 0 || self.after >= self.to;
            write_budgeted(writer, text, &batch.share).await?;
            if !is_done && self.needs_position(&batch) {
                let id = id::with_expiry(id::of_idle(&batch.token, self.after), self.after, batch.expiry);
                write_budgeted(writer, position_event(&id).as_bytes(), &batch.share).await?;
            }
            if is_done {
                // A browser reconnects with the last ID, and only gets its 204 if that has reached `to`.
                let lacks_id = self.limit > 0 && batch.part(self.to - 1, self.to, 1).1 == 0;
                if lacks_id && self.group.view.format == ReadResponseFormat::Events {
                    let last = position_event(&id::of_idle(&batch.token, self.to));
                    write_budgeted(writer, last.as_bytes(), &batch.share).await?;
                }
                return Ok(());
            }
            // If the client has resumed beyond the end of this log, its position is not checked yet. Only its own watch can do that.
            // The feed would not wait for a leader either, or pass over the same expired operations.
            let is_checked = batch.searched_through == self.after
                && !batch.awaits_leader
                && batch.expiry.through <= self.after;
            if self.own_watch.is_some()
                && is_checked
                && batch.commit_index.saturating_sub(self.after) <= NEAR_OPERATIONS
            {
                // The group either takes the watch and returns a subscription, or leaves the watch for another try after the next batch.
                self.subscription =
                    self.group
                        .subscribe(&mut self.own_watch, &batch, &self.calls, &self.following);
            }
        }
    }

    /// Whether only a further event can tell the client how far this batch has searched. A batch that was read to catch up carries the feed's
    /// token, which may be ahead of this client. Then no position is sent, and the client keeps its last ID.
    fn needs_position(&self, batch: &HttpEncodedBatch) -> bool {
        self.group.view.format == ReadResponseFormat::Events
            && match batch.last_index() {
                None => !id::is_ahead(&batch.token, self.after),
                Some(last) => last < self.after && id::is_at(&batch.token, self.after),
            }
    }

    async fn next(
        &mut self,
        writer: &mut BackpressuredHttpBodyWriter,
    ) -> Result<Arc<HttpEncodedBatch>, Status> {
        if let Some(first) = self.first.take() {
            return first;
        }
        if let Some(subscription) = &mut self.subscription {
            return subscription.next(self.after, &self.calls, writer).await;
        }
        // A client that does not read holds no message.
        writer.ready().await;
        self.own_watch
            .as_mut()
            .ok_or_else(broken)?
            .expect_next()
            .await
            .map(Arc::new)
    }
}

impl Drop for HttpWatchTask {
    fn drop(&mut self) {
        self.following.dec();
    }
}
