//! Responses at the end of the log share one watch and one encoding if they have the same view.
//!
//! Each response begins with a watch of its own. When a group has several, the first that nears the end of the log turns its watch into the
//! feed of the group, and the others subscribe. A subscriber that falls behind goes back to a watch of its own, so it holds up nobody.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::broadcast;
use tonic::Status;

use super::batch::Batch;
use super::selection::View;
use super::upstream::Upstream;

/// A subscriber may be this many messages behind.
const BATCHES_MAX: usize = 256;
/// A group writes to its sockets at most once in this time, on average. That is about twice the CPU time of a write.
const WRITE_INTERVAL: Duration = Duration::from_micros(20);
/// Timers are no more exact than this.
const PAUSE_MIN: Duration = Duration::from_millis(1);

type Message = Result<Arc<Batch>, Status>;

/// The groups that have members. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Groups(Arc<Mutex<HashMap<Arc<View>, Weak<Group>>>>);

/// The responses with one view. Each holds one reference.
pub(super) struct Group {
    pub(super) view: Arc<View>,
    feed: Arc<Mutex<Option<Feed>>>,
    of: Groups,
}

struct Feed {
    sender: broadcast::Sender<Message>,
    /// Every operation of the view above this index is still to be sent.
    after: u64,
}

/// Gets every operation of the view above the index `after`.
pub(super) struct Subscription {
    pub(super) messages: broadcast::Receiver<Message>,
    pub(super) after: u64,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Groups {
    pub(super) fn join(&self, view: View) -> Arc<Group> {
        let mut groups = lock(&self.0);
        if let Some(group) = groups.get(&view).and_then(Weak::upgrade) {
            return group;
        }
        let group = Arc::new(Group {
            view: Arc::new(view),
            feed: Arc::default(),
            of: self.clone(),
        });
        groups.insert(Arc::clone(&group.view), Arc::downgrade(&group));
        group
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        let mut groups = lock(&self.of.0);
        // A new group may have taken the entry.
        if groups
            .get(&self.view)
            .is_some_and(|group| group.strong_count() == 0)
        {
            groups.remove(&self.view);
        }
    }
}

impl Group {
    /// Waits after a write, so that the members of a large group write several batches at a time. Otherwise their writes would take the
    /// node's whole thread, and each step of a commit would wait for all of them.
    pub(super) async fn pause(self: &Arc<Self>) {
        let pause = WRITE_INTERVAL * u32::try_from(Arc::strong_count(self)).unwrap_or(u32::MAX);
        if pause >= PAUSE_MIN {
            tokio::time::sleep(pause).await;
        }
    }

    /// Subscribes a member, unless it is alone. If there is no feed, this takes the member's watch, which has passed the index `after`.
    pub(super) fn subscribe(
        self: &Arc<Self>,
        own: &mut Option<Upstream>,
        after: u64,
    ) -> Option<Subscription> {
        let mut feed = lock(&self.feed);
        if let Some(Feed { sender, after }) = &*feed {
            return Some(Subscription {
                messages: sender.subscribe(),
                after: *after,
            });
        }
        let upstream = own.take_if(|_| Arc::strong_count(self) > 1)?;
        let (sender, messages) = broadcast::channel(BATCHES_MAX);
        tokio::spawn(run(upstream, sender.clone(), Arc::clone(&self.feed)));
        *feed = Some(Feed { sender, after });
        Some(Subscription { messages, after })
    }
}

/// Sends the messages of the watch until it fails, or nobody subscribes.
async fn run(mut upstream: Upstream, sender: broadcast::Sender<Message>, feed: Arc<Mutex<Option<Feed>>>) {
    let failure = loop {
        let batch = tokio::select! {
            batch = upstream.next_of_watch() => batch,
            () = sender.closed() => break None,
        };
        match batch {
            Ok(batch) => {
                // Under the lock, so that a new subscriber either gets the batch or knows that it has missed it.
                if let Some(feed) = &mut *lock(&feed) {
                    feed.after = batch.last_index().unwrap_or(feed.after);
                    let _ = feed.sender.send(Ok(Arc::new(batch)));
                }
            }
            Err(status) => break Some(status),
        }
    };
    *lock(&feed) = None;
    if let Some(status) = failure {
        let _ = sender.send(Err(status));
    }
}
