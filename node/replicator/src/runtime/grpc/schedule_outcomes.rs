//! Derives the response to a setting or a cancellation from the committed log, so that a duplicate gets the same under any leader.

use raftlog_history::committed::LogReadError;
use raftlog_history::reader::{OperationReader, ReadMemoryBudgetClass};
use raftlog_history::subjects::SubjectFilter;
use raftlog_proto::v1::ScheduleOperationOutcome;
use raftlog_raft::ids::OperationIndex;
use raftlog_replicate_log::LogOperation;
use raftlog_replicate_log::history_requests::ScheduleOutcomesRequest;
use raftlog_replicate_log::schedule::{ScheduleRecord, ScheduleSetting};
use tonic::Status;

use super::erasure::await_commit;
use super::shared::ReplicatorGrpcState;

/// The node limits the time.
pub(super) async fn serve(
    request: ScheduleOutcomesRequest,
    shared: &ReplicatorGrpcState,
) -> Result<Vec<ScheduleOperationOutcome>, Status> {
    let mut outcomes = Vec::with_capacity(request.indexes.len());
    for index in request.indexes {
        await_commit(index, shared).await?;
        match outcome_of(OperationIndex(index), &shared.reader).await {
            // A setting that was dropped cannot fire.
            Err(LogReadError::Dropped { .. }) => outcomes.push(ScheduleOperationOutcome::default()),
            outcome => outcomes.push(outcome?),
        }
    }
    Ok(outcomes)
}

async fn outcome_of(
    index: OperationIndex,
    reader: &OperationReader,
) -> Result<ScheduleOperationOutcome, LogReadError> {
    let mut outcome = ScheduleOperationOutcome::default();
    let Some(operation) = reader.look_up_kept(index).await? else {
        return Ok(outcome);
    };
    match (ScheduleRecord::of(&operation), &operation.attributes) {
        (Some(ScheduleRecord::Setting(setting)), Some(attributes)) => {
            outcome.due_time_micros = setting.due_time(attributes.time).0;
        }
        (Some(ScheduleRecord::Cancelled), _) => {
            outcome.cancelled = follows_setting(&operation, reader).await?;
        }
        _ => {}
    }
    Ok(outcome)
}

/// Whether the previous operation with the marker's subject is a setting.
async fn follows_setting(marker: &LogOperation, reader: &OperationReader) -> Result<bool, LogReadError> {
    let filter =
        SubjectFilter::new(&[marker.subject().to_owned()], &[]).expect("the subject of a marker is valid");
    let lane = ReadMemoryBudgetClass::Reserved;
    let previous = reader
        .start_of_last(OperationIndex(1), marker.index - 1, filter.as_ref(), 1, lane)
        .await?;
    if previous == marker.index {
        return Ok(false);
    }
    let operation = reader.look_up_kept(previous).await?;
    Ok(operation.as_ref().and_then(ScheduleSetting::of).is_some())
}
