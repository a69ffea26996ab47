//! Clients that pipeline operations: each has a stream with as many operations in progress as a session allows.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use raftlog_client::{SEQUENCES_MAX, Session};
use tokio::{sync::mpsc, task::JoinSet};

use crate::{
    connection::LoadTestWriteError,
    recorder::{LoadTestRecorder, LoadTestResult, join},
    span::LoadTestTimeSpan,
};

/// Runs a stream for each session. Calls `tick` about ten times a second with the elapsed time.
pub async fn run(
    sessions: Vec<Session>,
    operation: &Bytes,
    span: LoadTestTimeSpan,
    tick: impl FnMut(Duration),
) -> LoadTestResult {
    let recorder = Arc::new(LoadTestRecorder::new(span));
    let mut tasks = JoinSet::new();
    for session in sessions {
        tasks.spawn(stream(session, operation.clone(), Arc::clone(&recorder)));
    }
    join(tasks, span.begin, tick).await;
    Arc::into_inner(recorder)
        .expect("all clients have ended")
        .into_outcome()
}

/// Keeps as many operations in progress as a stream allows.
async fn stream(session: Session, operation: Bytes, recorder: Arc<LoadTestRecorder>) {
    let (sender, mut receiver) = session.into_stream();
    let (times, mut sent_at) = mpsc::channel(usize::try_from(SEQUENCES_MAX).unwrap_or(1));
    let recorder = &*recorder;
    // The stream ends when this future completes and drops the sender; then the responses end as well.
    let sending = async move {
        while !recorder.is_over() {
            // The capacity of this channel limits the operations in progress.
            if times.send(Instant::now()).await.is_err() {
                return;
            }
            if !matches!(sender.send(operation.clone()).await, Ok(true)) {
                return;
            }
        }
    };
    let receiving = async {
        while let Some(answered) = receiver.next().await {
            match answered {
                Ok(answered) => {
                    for _ in 0..answered.count {
                        if let Some(sent) = sent_at.recv().await {
                            recorder.record_success(sent);
                        }
                    }
                }
                Err(error) => recorder.record_failure(LoadTestWriteError::Client(error)),
            }
            if recorder.is_over() {
                return;
            }
        }
    };
    tokio::pin!(sending, receiving);
    tokio::select! {
        () = &mut receiving => {}
        () = &mut sending => receiving.await,
    }
}
