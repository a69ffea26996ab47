//! Restores a snapshot into the state machine, piece by piece as the node sends it.

use std::future::pending;
use std::pin::pin;

use anyhow::anyhow;
use bytes::Bytes;
use raftlog_model::ids::ClusterId;
use raftlog_proto::v1::state_machine_client::StateMachineClient;
use raftlog_proto::v1::{RestoreHeader, RestoreProgress, RestoreRequest, restore_request};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;

use super::{
    StateMachineExecutor, StateMachineFailure, StateMachineTaskEvent, StateMachineTaskMode,
    StateMachineTaskRequest, connect, reject_query,
};
use crate::effect::{ExecutorEvent, SnapshotToRestore};

/// The longest piece in one message.
const PIECE_BYTES: usize = 1 << 20;
/// Pieces that wait for flow control.
const PIECES_MAX: usize = 1;

impl StateMachineExecutor {
    /// Forwards pieces until the state machine responds, and reports the result. Ends early if the driver stops, aborts the restore or
    /// begins another.
    pub(super) async fn restore(&mut self, snapshot: SnapshotToRestore) -> StateMachineTaskMode {
        let restore = snapshot.id;
        self.last_sent = self.last_sent.max(snapshot.position.index);
        self.hashes.restored(snapshot.position.index);
        let result = match self.forward_snapshot(snapshot).await {
            Ok(result) => result,
            Err(next) => {
                self.restore_status(None);
                return next;
            }
        };
        self.restore_status(None);
        let reported = result
            .as_ref()
            .copied()
            .map_err(|failure| anyhow!(failure.message.clone()));
        if let Err(stop) = self
            .report(StateMachineTaskEvent::Event(ExecutorEvent::Restored {
                restore,
                result: reported,
            }))
            .await
        {
            return stop;
        }
        match result {
            Ok(()) => {
                self.clear_failure();
                StateMachineTaskMode::Apply
            }
            Err(failure) => StateMachineTaskMode::Wait(failure),
        }
    }

    async fn forward_snapshot(
        &mut self,
        snapshot: SnapshotToRestore,
    ) -> Result<Result<(), StateMachineFailure>, StateMachineTaskMode> {
        let (pieces, outgoing) = mpsc::channel(PIECES_MAX);
        let mut pieces = Some(pieces);
        let url = self.url.clone();
        let mut response = pin!(send(url, header(&snapshot), outgoing));
        let mut progress = RestoreProgress {
            index: snapshot.position.index.0,
            received_bytes: 0,
            total_bytes: snapshot.bytes,
        };
        self.restore_status(Some(progress));
        loop {
            if progress.received_bytes >= snapshot.bytes {
                // The stream ends after the last piece, which lets the state machine complete the restore.
                pieces = None;
            }
            let request = tokio::select! {
                result = &mut response => return Ok(result),
                request = self.requests.recv() => request.ok_or(StateMachineTaskMode::Stop)?,
                Some(query) = self.queries.recv() => {
                    reject_query(query);
                    continue;
                }
            };
            match request {
                StateMachineTaskRequest::RestorePiece(data) => {
                    let bytes = data.len();
                    for piece in split(data) {
                        let Some(pieces) = &pieces else { continue };
                        tokio::select! {
                            result = &mut response => return Ok(result),
                            // Fails where the call has ended, and then it has a response.
                            _ = pieces.send(piece) => {}
                        }
                    }
                    progress.received_bytes = progress.received_bytes.saturating_add(bytes as u64);
                    self.restore_status(Some(progress));
                    let taken = ExecutorEvent::RestoreTaken {
                        restore: snapshot.id,
                        bytes,
                    };
                    self.report(StateMachineTaskEvent::Event(taken)).await?;
                }
                StateMachineTaskRequest::RestoreAbort(restore) if restore == snapshot.id => {
                    return Err(StateMachineTaskMode::Apply);
                }
                StateMachineTaskRequest::RestoreBegin(restore) => {
                    return Err(StateMachineTaskMode::Restore(restore));
                }
                StateMachineTaskRequest::RestoreAbort(_)
                | StateMachineTaskRequest::Reattach
                | StateMachineTaskRequest::Reject(_) => {}
            }
        }
    }
}

fn split(mut data: Bytes) -> impl Iterator<Item = RestoreRequest> {
    std::iter::from_fn(move || {
        let piece = data.split_to(data.len().min(PIECE_BYTES));
        (!piece.is_empty()).then(|| RestoreRequest {
            message: Some(restore_request::Message::Data(piece)),
        })
    })
}

fn header(snapshot: &SnapshotToRestore) -> RestoreRequest {
    let header = RestoreHeader {
        applied_index: snapshot.position.index.0,
        cluster_id: snapshot.cluster.map_or(0, ClusterId::get),
        size: snapshot.bytes,
    };
    RestoreRequest {
        message: Some(restore_request::Message::Header(header)),
    }
}

/// A single call, whose stream ends with the pieces, and breaks where this future is dropped.
async fn send(
    url: String,
    header: RestoreRequest,
    mut pieces: mpsc::Receiver<RestoreRequest>,
) -> Result<(), StateMachineFailure> {
    let mut client: StateMachineClient<Channel> = connect(&url).await?;
    let (requests, outgoing) = mpsc::channel(PIECES_MAX);
    let call = client.restore(ReceiverStream::new(outgoing));
    let feed = async move {
        let mut next = Some(header);
        while let Some(request) = next {
            if requests.send(request).await.is_err() {
                break;
            }
            next = pieces.recv().await;
        }
        // Ends the stream; the response follows.
        drop(requests);
        pending::<()>().await;
    };
    tokio::select! {
        restored = call => restored.map(|_| ()).map_err(|status| StateMachineFailure::status(&status)),
        () = feed => unreachable!("the answer ends the call"),
    }
}
