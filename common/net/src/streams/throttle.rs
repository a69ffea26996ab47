//! Bounds the tasks of responses that are ready to run, so that readers do not delay commits.
//!
//! The runtime runs tasks in the order in which they were woken. One operation wakes the task of every response that follows the log, so
//! each step of the next commit would wait for all of them. Therefore whatever wakes such a task only puts it into a queue here. At most
//! [`READY_MAX`] of them are passed on to the runtime at a time, and the next only after it has polled its sockets and timers.
//!
//! That order holds for a runtime with one worker. The queue is also used with several workers, where the order is not strict.
//!
//! The queue has each task at most once, so the slots bound it, and their metric shows that bound.

use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Wake, Waker};

use tokio::sync::mpsc;

/// The most tasks that are passed on at a time. Each task costs about one write to a socket. With fewer, the runtime would spend a
/// noticeable part of its time polling its sockets in between.
const READY_MAX: usize = 8;

/// The queue of woken response writers. Its task begins with the first writer, and ends after this and all writers are dropped.
#[derive(Debug, Default)]
pub(super) struct StreamTaskThrottle(OnceLock<mpsc::UnboundedSender<Waker>>);

/// The waker that the future of a writer sees.
struct ThrottledWaker {
    task: Waker,
    is_woken: AtomicBool,
    queue: mpsc::UnboundedSender<Waker>,
}

impl Wake for ThrottledWaker {
    fn wake(self: Arc<Self>) {
        if !self.is_woken.swap(true, Ordering::AcqRel) {
            // This fails if the runtime is shutting down.
            let _ = self.queue.send(self.task.clone());
        }
    }
}

impl StreamTaskThrottle {
    pub(super) fn spawn(&self, writer: impl Future<Output = ()> + Send + 'static) {
        let queue = self.0.get_or_init(|| {
            let (queue, woken) = mpsc::unbounded_channel();
            tokio::spawn(forward_wakeups(woken));
            queue
        });
        let queue = queue.clone();
        let mut writer = Box::pin(writer);
        tokio::spawn(async move {
            let queued = Arc::new(ThrottledWaker {
                task: poll_fn(|context| Poll::Ready(context.waker().clone())).await,
                is_woken: AtomicBool::new(false),
                queue,
            });
            let waker = Waker::from(Arc::clone(&queued));
            poll_fn(|_| {
                // This is a swap and not a store, so that the poll sees the effects of those who woke the task while it was queued.
                queued.is_woken.swap(false, Ordering::AcqRel);
                writer.as_mut().poll(&mut Context::from_waker(&waker))
            })
            .await;
        });
    }
}

async fn forward_wakeups(mut woken: mpsc::UnboundedReceiver<Waker>) {
    let mut ready = Vec::with_capacity(READY_MAX);
    while woken.recv_many(&mut ready, READY_MAX).await > 0 {
        ready.drain(..).for_each(Waker::wake);
        // Returns when the runtime has run the tasks that are ready, and has polled its sockets and timers.
        tokio::task::yield_now().await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use tokio::sync::{oneshot, watch};
    use tokio::task::yield_now;

    use super::*;

    const WRITERS: usize = 1_000;

    /// Wakes writers that wait for these futures, and follows a commit whose steps each wake the task of the next.
    async fn assert_commit_passes<F: Future + Send + 'static>(awaited: Vec<F>, wake: impl FnOnce()) {
        let writers = StreamTaskThrottle::default();
        let [waiting, written] = [(); 2].map(|()| Arc::new(AtomicUsize::new(0)));
        for future in awaited {
            let waiting = Arc::clone(&waiting);
            let written = Arc::clone(&written);
            writers.spawn(async move {
                waiting.fetch_add(1, Ordering::Relaxed);
                future.await;
                written.fetch_add(1, Ordering::Relaxed);
            });
        }
        while waiting.load(Ordering::Relaxed) < WRITERS {
            yield_now().await;
        }
        wake();
        let mut before = 0;
        for _ in 0..10 * WRITERS {
            let written = Arc::clone(&written);
            let step = tokio::spawn(async move { written.load(Ordering::Relaxed) });
            let now = step.await.unwrap();
            assert!(
                now - before <= READY_MAX,
                "a step has waited for {} writers",
                now - before
            );
            before = now;
        }
        assert_eq!(before, WRITERS, "commits do not keep writers from running");
    }

    #[tokio::test]
    async fn a_commit_waits_for_few_of_the_writers_that_share_a_source() {
        let source = watch::Sender::new(());
        let awaited = (0..WRITERS).map(|_| {
            let mut changes = source.subscribe();
            async move { changes.changed().await }
        });
        assert_commit_passes(awaited.collect(), || source.send_replace(())).await;
    }

    #[tokio::test]
    async fn a_commit_waits_for_few_of_the_writers_that_have_a_source_each() {
        let (sources, awaited): (Vec<_>, _) = (0..WRITERS).map(|_| oneshot::channel::<()>()).unzip();
        assert_commit_passes(awaited, || drop(sources)).await;
    }
}
