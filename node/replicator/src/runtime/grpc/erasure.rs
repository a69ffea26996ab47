//! Serves the node's requests about erasures. No response has the data of an operation.

use std::path::Path;

use raftlog_executors::has_dead_letters;
use raftlog_history::ErasureAuditStatus;
use raftlog_model::ids::OperationIndex;
use raftlog_proto::v1::{self, ErasureState};
use raftlog_reads::committed::{CommittedLog, LogReadError};
use raftlog_replicate_log::erasure::ErasureSelection;
use raftlog_replicate_log::history_requests::{
    AgedOperationsRequest, AgedOperationsResponse, ErasureProgressRequest, ErasureProgressResponse,
    ErasureRangeResponse, LateFiringsRequest, LateFiringsResponse,
};
use raftlog_storage::quarantine;
use raftlog_time::UnixMicros;
use tonic::Status;

use super::shared::ReplicatorGrpcState;
use super::wire;
use crate::runtime::handle::ReplicatorCoreRequest;

/// The range of a new erasure. The node limits the time.
pub(super) async fn range(
    request: &v1::EraseRequest,
    shared: &ReplicatorGrpcState,
) -> Result<ErasureRangeResponse, Status> {
    let mut erasure =
        ErasureSelection::from_request(request).map_err(|why| wire::invalid(&why.to_string()))?;
    await_commit(request.through, shared).await?;
    if !request.force
        && let Some(slip) = Box::pin(shared.reader.unmatched_pattern(&erasure)).await?
    {
        return Err(wire::invalid(&format!(
            "{slip}; or set force (--force) if you mean it"
        )));
    }
    let covers_expired = shared
        .reader
        .narrow(&mut erasure, request.before_micros.map(UnixMicros))
        .await?;
    let has_schedules = shared
        .reader
        .may_have_schedules("", OperationIndex(request.through))
        .await;
    let mut settings = Vec::new();
    if has_schedules {
        erasure.before = request.before_micros;
        settings.extend(Box::pin(shared.reader.include_schedules(&mut erasure)).await?);
    }
    let range = v1::EraseResponse {
        index: 0,
        first_index: if erasure.range().is_empty() {
            0
        } else {
            erasure.from
        },
        through: erasure.through,
        covers_expired,
        has_schedules,
        withdrawn_settings: Vec::new(),
    };
    Ok(ErasureRangeResponse { range, settings })
}

/// The next operations that the schedules of an erasure have fired after its range.
pub(super) async fn late_firings(
    request: LateFiringsRequest,
    shared: &ReplicatorGrpcState,
) -> Result<LateFiringsResponse, Status> {
    await_commit(request.to.0, shared).await?;
    let operation = CommittedLog::look_up(&shared.handle, request.erasure).await?;
    let erasure = operation.as_ref().and_then(ErasureSelection::of);
    let erasure = erasure.ok_or_else(|| wire::invalid("give the index of an erasure"))?;
    Ok(Box::pin(shared.reader.late_firings(&erasure, request)).await?)
}

/// The next operations that an erasure by time has to select by index.
pub(super) async fn aged_operations(
    request: &AgedOperationsRequest,
    shared: &ReplicatorGrpcState,
) -> Result<AgedOperationsResponse, Status> {
    let erasure = &request.erasure;
    let selection = ErasureSelection {
        from: request.from.0,
        through: request.to.0.min(erasure.through),
        ..ErasureSelection::from_request(erasure).map_err(|why| wire::invalid(&why.to_string()))?
    };
    await_commit(erasure.through, shared).await?;
    let before = UnixMicros(erasure.before_micros());
    let commit = *shared.handle.commit().borrow();
    Ok(Box::pin(
        shared
            .reader
            .aged_operations(&selection, request.kind, before, commit),
    )
    .await?)
}

pub(super) async fn await_commit(index: u64, shared: &ReplicatorGrpcState) -> Result<(), Status> {
    let mut commit = shared.handle.commit();
    let reached = commit.wait_for(|commit| commit.0 >= index).await;
    reached.map(drop).map_err(|_| wire::stopping())
}

/// The progress of an erasure in this replicator, once it has the commit index of the request.
pub(super) async fn progress(
    request: ErasureProgressRequest,
    shared: &ReplicatorGrpcState,
) -> Result<ErasureProgressResponse, Status> {
    await_commit(request.commit.0, shared).await?;
    let last = *shared.handle.last_erasure().borrow();
    let index = match request.erasure.index {
        0 => last,
        index => OperationIndex(index),
    };
    let is_erasure = match CommittedLog::look_up(&shared.handle, index).await {
        Ok(operation) => operation.is_some_and(|operation| ErasureSelection::of(&operation).is_some()),
        Err(LogReadError::Dropped { .. } | LogReadError::Damaged(_)) => index <= last,
        Err(error) => return Err(error.into()),
    };
    // Only the timer repeats a blocked pass, since a client may ask many times.
    if request.erasure.hurry && !shared.handle.status().erasure.is_blocked {
        shared
            .handle
            .request(ReplicatorCoreRequest::EraseNow(index))
            .await
            .map_err(|_| wire::stopping())?;
    }
    let directory = shared.data_dir.clone();
    let left_over = tokio::task::spawn_blocking(move || copies_out_of_reach(&directory)).await;
    let left_over = left_over.map_err(|_| wire::stopping())?;
    shared.handle.list_chunks().await.map_err(|_| wire::stopping())?;
    let status = shared.handle.status();
    let (state, message) = match left_over {
        Some(why) => (ErasureState::Blocked, why),
        None => erasure_state(index, &status),
    };
    let member = v1::MemberErasure {
        node: status.node,
        state: state.into(),
        erased_through: status.erasure.erased_through.0,
        message,
        knows_archive: false,
        archives: Vec::new(),
    };
    Ok(ErasureProgressResponse {
        index: if is_erasure { index } else { OperationIndex(0) },
        member,
    })
}

/// Describes files that may have erased data, and that only a person may delete.
fn copies_out_of_reach(directory: &Path) -> Option<String> {
    if has_dead_letters(directory) {
        return Some(format!(
            "an earlier executor has left dead letters in {}: delete dead-letters*.jsonl there",
            directory.display()
        ));
    }
    quarantine::check_none(directory).err().map(|why| why.to_string())
}

fn erasure_state(
    index: OperationIndex,
    status: &crate::core::ReplicatorCoreStatus,
) -> (ErasureState, String) {
    let blocked = |why: &str| (ErasureState::Blocked, why.to_owned());
    let pending = |why: &str| (ErasureState::Pending, why.to_owned());
    if status.parked.operations > 0 {
        blocked("its executor has copies of parked operations: retry or drop those in 'raftctl parked list'")
    } else if index <= status.erasure.erased_through && status.audit == ErasureAuditStatus::Passed {
        (ErasureState::Done, String::new())
    } else if let ErasureAuditStatus::StrayFile(file) = status.audit {
        blocked(&format!(
            "its replicator's file {file} is no part of the history, and may have the data: delete it"
        ))
    } else if status.held_schedule.is_some() {
        blocked(
            "its replicator has a cap, and seals nothing while a schedule is pending: start it without its --retain flags",
        )
    } else if status.chunks_to_erase > 0 {
        pending(&format!(
            "its replicator has {} chunks left to rewrite",
            status.chunks_to_erase
        ))
    } else if status.audit == ErasureAuditStatus::Running && !status.disk_full {
        pending("its replicator checks its chunks for erased data, and erases them again")
    } else if status.erasure.is_blocked || status.audit == ErasureAuditStatus::Blocked {
        blocked(
            "a damaged chunk may have the data: put it back or replace the member, as 'raftctl explain' says",
        )
    } else if status.disk_full {
        pending("its replicator's disk is full: make room")
    } else if status.commit.index < index {
        pending(&format!(
            "its replicator catches up, and has operation {}",
            status.commit.index
        ))
    } else {
        pending(
            "its replicator removes the data within ten minutes, or at once with 'raftctl erase status --wait'",
        )
    }
}
