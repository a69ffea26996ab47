//! Lets concurrent reads share a request for the read index.
//!
//! One request is in flight. A caller takes only the response to a request that began after the caller arrived, because an earlier read
//! index could lack an acknowledged write. The slots of reads bound the number of callers.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Mutex;

#[derive(Debug)]
pub(super) struct RequestCoalescer<T> {
    /// The number of requests that have begun.
    begun: AtomicU64,
    /// The latest response, after the number of its request. The caller that makes a request holds the lock.
    latest: Mutex<Option<(u64, T)>>,
}

impl<T: Clone> RequestCoalescer<T> {
    pub(super) fn new() -> Self {
        Self {
            begun: AtomicU64::new(0),
            latest: Mutex::new(None),
        }
    }

    /// Runs `request`, unless another caller's will do. If this is cancelled, the next caller runs its own.
    pub(super) async fn run(&self, request: impl Future<Output = T>) -> T {
        let begun_at_arrival = self.begun.load(Ordering::SeqCst);
        let mut latest = self.latest.lock().await;
        if let Some((number, response)) = &*latest
            && *number > begun_at_arrival
        {
            return response.clone();
        }
        let number = self.begun.fetch_add(1, Ordering::SeqCst) + 1;
        let response = request.await;
        *latest = Some((number, response.clone()));
        response
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};
    use std::task::{Context, Waker};

    use tokio::sync::oneshot;

    use super::*;

    fn waiting<F: Future>(call: F) -> impl Future<Output = F::Output> {
        let mut call = Box::pin(call);
        assert!(
            call.as_mut()
                .poll(&mut Context::from_waker(Waker::noop()))
                .is_pending()
        );
        call
    }

    #[tokio::test]
    async fn callers_share_the_next_request_and_never_an_earlier_one() {
        let requests = RequestCoalescer::new();
        let (respond, response) = oneshot::channel();
        let first = waiting(requests.run(async { response.await.unwrap() }));
        let second = waiting(requests.run(ready(2)));
        let third = waiting(requests.run(ready(3)));
        respond.send(1).unwrap();
        assert_eq!([first.await, second.await, third.await], [1, 2, 2]);
        assert_eq!(requests.run(ready(4)).await, 4);
    }

    #[tokio::test]
    async fn a_cancelled_request_does_not_block_the_next() {
        let requests = RequestCoalescer::new();
        let first = waiting(requests.run(pending()));
        let second = waiting(requests.run(ready(2)));
        drop(first);
        assert_eq!(second.await, 2);
    }
}
