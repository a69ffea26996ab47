//! The latest progress and status of the executor, for a node. A status that was published before a progress is sent before it, so that
//! the node knows the outcomes of all operations up to the executed index.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use raftlog_proto::v1::ExecutorStatus;
use raftlog_replicate_log::{FromReplicator, ReplicatorProgress};
use tokio::sync::watch;
use tokio_stream::Stream;
use tokio_stream::wrappers::WatchStream;

pub(super) struct ReplicatorProgressStream {
    progresses: WatchStream<ReplicatorProgress>,
    /// A progress that is sent after the status that precedes it.
    progress: Option<ReplicatorProgress>,
    /// This receiver has seen the statuses that were sent.
    status: watch::Receiver<Option<ExecutorStatus>>,
    /// This stream serves only to wake the task when the status changes.
    status_changes: WatchStream<Option<ExecutorStatus>>,
}

impl ReplicatorProgressStream {
    pub(super) fn new(
        progress: watch::Receiver<ReplicatorProgress>,
        status: watch::Receiver<Option<ExecutorStatus>>,
    ) -> Self {
        Self {
            progresses: WatchStream::from_changes(progress),
            progress: None,
            status_changes: WatchStream::from_changes(status.clone()),
            status,
        }
    }

    fn unsent_status(&mut self) -> Option<FromReplicator> {
        let status = self.status.borrow_and_update();
        let unsent = status.as_ref().filter(|_| status.has_changed());
        unsent.cloned().map(Box::new).map(FromReplicator::Executor)
    }
}

impl Stream for ReplicatorProgressStream {
    type Item = FromReplicator;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if let Some(progress) = self.progress.take() {
            return Poll::Ready(Some(FromReplicator::Progress(progress)));
        }
        if let Poll::Ready(Some(progress)) = Pin::new(&mut self.progresses).poll_next(context) {
            let status = self.unsent_status();
            self.progress = status.is_some().then_some(progress);
            return Poll::Ready(status.or(Some(FromReplicator::Progress(progress))));
        }
        // The driver drops both senders together.
        while ready!(Pin::new(&mut self.status_changes).poll_next(context)).is_some() {
            if let Some(status) = self.unsent_status() {
                return Poll::Ready(Some(status));
            }
        }
        Poll::Ready(None)
    }
}

#[cfg(test)]
mod tests {
    use tokio_stream::StreamExt as _;

    use super::*;

    #[tokio::test]
    async fn status_precedes_the_progress_and_is_sent_once() {
        let (progress, progresses) = watch::channel(ReplicatorProgress::default());
        let (status, statuses) = watch::channel(None);
        let mut reports = ReplicatorProgressStream::new(progresses, statuses);
        let executor = FromReplicator::Executor(Box::default());
        status.send_replace(Some(ExecutorStatus::default()));
        assert_eq!(reports.next().await, Some(executor.clone()));
        status.send_replace(Some(ExecutorStatus::default()));
        progress.send_replace(ReplicatorProgress::default());
        drop((progress, status));
        let rest: Vec<_> = reports.collect().await;
        assert_eq!(
            rest,
            [executor, FromReplicator::Progress(ReplicatorProgress::default())]
        );
    }
}
