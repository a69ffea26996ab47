//! A selected schedule may fire between the end of an erasure's range and its `$erase` operation, and so copy its data. None fires later. So
//! the leader searches that interval afterwards, and erases the copies by index. If it fails meanwhile, a repeat of the call finds them again.

use std::sync::Arc;

use raftlog_proto::{error, reason};
use raftlog_raft::ids::OperationIndex;
use raftlog_replicate_log::erasure::ErasureSelection;
use raftlog_replicate_log::history_requests::LateFiringsRequest;
use tonic::{Code, Status};

use super::ErasureService;
use crate::grpc::origin::RequestCallerInfo;
use crate::grpc::rejection;

impl ErasureService {
    /// Returns the index of the last `$erase` operation.
    pub(super) async fn append_with_late_firings(
        &self,
        erasure: ErasureSelection,
        origin: &RequestCallerInfo,
    ) -> Result<OperationIndex, Status> {
        let service = self.clone();
        let origin = origin.clone();
        let slot = Arc::clone(&self.firing_searches).acquire_owned().await;
        // A task of its own, so that a client that hangs up leaves no copy behind.
        let erasing = tokio::spawn(async move {
            let _slot = slot;
            let index = service.append(&erasure, &origin).await?;
            let request = LateFiringsRequest {
                from: OperationIndex(erasure.through + 1),
                erasure: index,
            };
            let last = service.erase_late_firings(request, &origin).await;
            last.map_err(|cause| incomplete(index, &cause))
        });
        erasing.await.map_err(|_| rejection::timed_out())?
    }

    async fn erase_late_firings(
        &self,
        mut request: LateFiringsRequest,
        origin: &RequestCallerInfo,
    ) -> Result<OperationIndex, Status> {
        let mut last = request.erasure;
        while request.from < request.erasure {
            let found = self.history.call_own_replicator(&request).await?;
            request.from = found.through + 1;
            if let (Some(&from), Some(&through)) = (found.fired.first(), found.fired.last()) {
                let erasure = ErasureSelection {
                    indexes: found.fired.into_iter().collect(),
                    from,
                    through,
                    ..ErasureSelection::default()
                };
                last = self.append(&erasure, origin).await?;
            }
        }
        Ok(last)
    }
}

/// The reason of the cause might claim that nothing was appended.
fn incomplete(erasure: OperationIndex, cause: &Status) -> Status {
    let message = format!(
        "erasure {erasure} is committed, but operations that its schedules have just fired may be left ({}): repeat the call, which is safe",
        cause.message()
    );
    error::status(Code::DeadlineExceeded, reason::TIMED_OUT, message)
}
