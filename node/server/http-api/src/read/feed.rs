//! Lets responses that follow the end of the log share one watch at the replicator, and one encoding of its messages.
//!
//! The responses with the same [`ReadFilterAndFormat`] are the members of a *group*. Each begins with a watch of its own. When a group has several
//! members, the first that nears the end of the log turns its watch into the group's *feed*. The feed puts its batches into a *tail*, a
//! cache of the latest batches, and never waits for a member.
//!
//! The other members then subscribe to the feed, and end their own watches. A member that falls behind finds its batches in the tail. If
//! the tail has dropped them, one member at a time reads them again for all.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use prometheus_client::metrics::gauge::Gauge;
use raftlog_net::streams::{BackpressuredHttpBodyWriter, LogTailCache, LogTailCachePool, progress_interval};
use raftlog_proto::v1;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tonic::Status;

use super::batch::HttpEncodedBatch;
use super::selection::ReadFilterAndFormat;
use super::upstream::{ReplicatorReadClient, ReplicatorResponseReader, broken};
use crate::shared::SHORT_BUDGET_BYTES;

/// Maximum size of the tails of all groups. It leaves half of the budget for short messages to other responses, and the longest batch still
/// fits.
const TAILS_BYTES: usize = SHORT_BUDGET_BYTES / 2;

/// The groups that have members.
pub(crate) struct WatchFanoutRegistry {
    by_view: Mutex<HashMap<Arc<ReadFilterAndFormat>, Weak<WatchFanoutGroup>>>,
    tails: Arc<LogTailCachePool<HttpEncodedBatch>>,
}

/// The responses with one view. Each holds one reference.
pub(super) struct WatchFanoutGroup {
    pub(super) view: Arc<ReadFilterAndFormat>,
    feed: Mutex<Weak<SharedUpstreamWatch>>,
    registry: Arc<WatchFanoutRegistry>,
}

/// A shared watch. It ends when this is dropped.
struct SharedUpstreamWatch {
    tail: Arc<LogTailCache<HttpEncodedBatch>>,
    head: watch::Receiver<Arc<SharedWatchProgress>>,
}

/// The state of a feed after its latest message.
#[derive(Default)]
struct SharedWatchProgress {
    /// The tail has got all batches up to this index.
    through: u64,
    /// The resume token of the last message.
    token: String,
    /// The last message, if it had no operations.
    keep_alive: Option<Arc<HttpEncodedBatch>>,
    failure: Option<Status>,
}

/// A member that takes its batches from the feed.
pub(super) struct SharedWatchSubscription {
    feed: Arc<SharedUpstreamWatch>,
    head: watch::Receiver<Arc<SharedWatchProgress>>,
    view: Arc<ReadFilterAndFormat>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl WatchFanoutRegistry {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            by_view: Mutex::default(),
            tails: LogTailCachePool::new(TAILS_BYTES),
        })
    }

    pub(super) fn join(self: &Arc<Self>, view: ReadFilterAndFormat) -> Arc<WatchFanoutGroup> {
        let mut groups = lock(&self.by_view);
        if let Some(group) = groups.get(&view).and_then(Weak::upgrade) {
            return group;
        }
        let group = Arc::new(WatchFanoutGroup {
            view: Arc::new(view),
            feed: Mutex::default(),
            registry: Arc::clone(self),
        });
        groups.insert(Arc::clone(&group.view), Arc::downgrade(&group));
        group
    }
}

impl Drop for WatchFanoutGroup {
    fn drop(&mut self) {
        let mut groups = lock(&self.registry.by_view);
        // A new group may have taken the entry.
        if groups
            .get(&self.view)
            .is_some_and(|group| group.strong_count() == 0)
        {
            groups.remove(&self.view);
        }
    }
}

impl WatchFanoutGroup {
    /// Subscribes a member whose `own` watch has just sent `last`, and takes that watch. Returns `None` and leaves the watch if the member
    /// is alone, or further behind than the tail. Reading its history through the tail would push out the latest batches of all groups.
    pub(super) fn subscribe(
        self: &Arc<Self>,
        own: &mut Option<ReplicatorResponseReader>,
        last: &HttpEncodedBatch,
        calls: &ReplicatorReadClient,
        following: &Gauge,
    ) -> Option<SharedWatchSubscription> {
        let mut shared = lock(&self.feed);
        let running = shared
            .upgrade()
            .filter(|feed| feed.head.borrow().failure.is_none());
        // A feed with a filter may not have heard of the erasure or cutoff that this response has begun after.
        if let Some(feed) = &running {
            feed.tail.advance_generation(last.generation);
        }
        let own = own.take_if(|_| match &running {
            Some(feed) => feed.has_all_after(last.searched_through),
            None => Arc::strong_count(self) > 1,
        })?;
        let feed = running.unwrap_or_else(|| {
            let (sender, head) = watch::channel(Arc::new(SharedWatchProgress {
                through: last.searched_through,
                token: last.token.clone(),
                ..SharedWatchProgress::default()
            }));
            let tail = self.registry.tails.open();
            calls
                .slot
                .spawn(fill(own, Arc::clone(&tail), sender, following.clone()));
            Arc::new(SharedUpstreamWatch { tail, head })
        });
        *shared = Arc::downgrade(&feed);
        Some(SharedWatchSubscription {
            head: feed.head.clone(),
            feed,
            view: Arc::clone(&self.view),
        })
    }
}

impl SharedUpstreamWatch {
    fn has_all_after(&self, index: u64) -> bool {
        index >= self.head.borrow().through || self.tail.find(index).is_some()
    }
}

impl SharedWatchSubscription {
    /// A batch that covers the index `after + 1`, or a keep-alive message. The writer is flushed only before a wait, so batches that are
    /// available at once share a piece of the response.
    pub(super) async fn next(
        &mut self,
        after: u64,
        calls: &ReplicatorReadClient,
        writer: &mut BackpressuredHttpBodyWriter,
    ) -> Result<Arc<HttpEncodedBatch>, Status> {
        let mut has_waited = false;
        loop {
            let head = Arc::clone(&self.head.borrow_and_update());
            if let Some(batch) = self.feed.tail.find(after) {
                return Ok(batch);
            }
            if after < head.through {
                // Nothing is read for a client that does not read.
                let through = head.through;
                let token = head.token.clone();
                drop(head);
                writer.ready().await;
                let read = || async {
                    let generation = self.feed.tail.generation();
                    // Even from index 1, this continues a response, so it must not pass over what has expired meanwhile.
                    let request = v1::ReadRequest {
                        expired_through: Some(0),
                        ..self.view.read(after, through)
                    };
                    let upstream = calls.read(&request, self.view.format).await?;
                    let mut batch = upstream.with_token(token).expect_next().await?;
                    batch.generation = generation;
                    Some(Arc::new(batch))
                        .filter(|it| it.searched_through > after)
                        .ok_or_else(broken)
                };
                return self.feed.tail.find_or_read(after, read).await;
            }
            if let Some(status) = &head.failure {
                return Err(status.clone());
            }
            if let Some(batch) = head.keep_alive.as_ref().filter(|_| has_waited) {
                return Ok(Arc::clone(batch));
            }
            writer.flush();
            self.head.changed().await.map_err(|_| broken())?;
            has_waited = true;
        }
    }
}

/// Adds the messages of the watch to the tail until it fails, or nobody subscribes. The replicator counts a feed as one watch, so mere
/// progress is held back here, for as long as the number of responses that are `following` the log demands.
async fn fill(
    mut upstream: ReplicatorResponseReader,
    tail: Arc<LogTailCache<HttpEncodedBatch>>,
    head: watch::Sender<Arc<SharedWatchProgress>>,
    following: Gauge,
) {
    let publish = |batch: Arc<HttpEncodedBatch>| {
        let after = head.borrow().through;
        if batch.searched_through > after {
            tail.push(after, Arc::clone(&batch));
        }
        head.send_replace(Arc::new(SharedWatchProgress {
            through: batch.searched_through.max(after),
            token: batch.token.clone(),
            keep_alive: batch.last_index().is_none().then_some(batch),
            failure: None,
        }));
    };
    let filling = async {
        let mut progress = None;
        let mut progress_due = Instant::now();
        loop {
            let mut next = pin!(upstream.expect_next());
            // Each message covers what the one that is held back has searched.
            let batch = match progress.take() {
                None => next.await,
                Some(held) => tokio::select! {
                    biased;
                    () = sleep_until(progress_due) => {
                        publish(held);
                        progress_due = Instant::now() + progress_interval(following.get());
                        next.await
                    }
                    batch = &mut next => batch,
                },
            };
            let batch = Arc::new(batch?);
            tail.advance_generation(batch.generation);
            if batch.last_index().is_none() && batch.searched_through > head.borrow().through {
                progress = Some(batch);
            } else {
                publish(batch);
            }
        }
    };
    let failed: Result<(), Status> = tokio::select! {
        failed = filling => failed,
        () = head.closed() => return,
    };
    // Members that are late still get what the feed has seen.
    let last = Arc::clone(&head.borrow());
    head.send_replace(Arc::new(SharedWatchProgress {
        through: last.through,
        token: last.token.clone(),
        keep_alive: None,
        failure: failed.err(),
    }));
}
