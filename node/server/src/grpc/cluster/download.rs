//! `DownloadSnapshot`: reads the data of a snapshot in chunks, as fast as the caller receives them.

use bytes::Bytes;
use raftlog_proto::v1;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tonic::Status;

use crate::grpc::cluster::ClusterService;
use crate::grpc::rejection;
use raftlog_core::SnapshotId;

/// Maximum number of concurrent downloads: each reads from the disk to which the log is written.
pub(crate) const DOWNLOADS_MAX: usize = 4;

/// Sends the data from the offset on, until the end of the snapshot, until the caller disconnects, or until the node drains.
pub(crate) async fn run(
    service: ClusterService,
    snapshot: SnapshotId,
    mut offset: u64,
    responses: mpsc::Sender<Result<v1::DownloadSnapshotResponse, Status>>,
    _permit: OwnedSemaphorePermit,
) {
    loop {
        let response = match service.core.read_snapshot(snapshot, offset).await {
            Some(data) if data.is_empty() => return,
            Some(data) => Ok(chunk(&service, &mut offset, data)),
            None => Err(rejection::snapshot_removed()),
        };
        let is_last = response.is_err();
        tokio::select! {
            taken = responses.send(response) => if taken.is_err() || is_last { return },
            () = service.lifecycle.drain.cancelled() => return,
        }
    }
}

fn chunk(service: &ClusterService, next: &mut u64, data: Bytes) -> v1::DownloadSnapshotResponse {
    let offset = *next;
    let bytes = u64::try_from(data.len()).unwrap_or(u64::MAX);
    *next = offset.saturating_add(bytes);
    service.metrics.snapshot_bytes_downloaded.inc_by(bytes);
    v1::DownloadSnapshotResponse { offset, data }
}
