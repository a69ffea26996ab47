//! Serves the leader's lookups of the last operations of subjects, which it needs to decide conditions.

use raftlog_history::committed::CommittedLog as _;
use raftlog_history::subjects::{SubjectIndex, SubjectLookupError};
use raftlog_proto::error::status;
use raftlog_proto::v1::{LookUpSubjectsRequest, LookUpSubjectsResponse};
use raftlog_proto::{LOOKED_UP_SUBJECTS_MAX, reason};
use raftlog_raft::ids::{ClusterId, OperationIndex};
use tonic::{Code, Status};

use crate::runtime::grpc::wire;
use crate::runtime::handle::ReplicatorCoreHandle;

pub(super) async fn serve(
    request: LookUpSubjectsRequest,
    handle: &ReplicatorCoreHandle,
    index: &SubjectIndex,
) -> Result<LookUpSubjectsResponse, Status> {
    if request.conditions.len() > LOOKED_UP_SUBJECTS_MAX {
        return Err(wire::invalid(&format!(
            "give at most {LOOKED_UP_SUBJECTS_MAX} conditions"
        )));
    }
    if handle.cluster().borrow().map(ClusterId::get) != Some(request.cluster_id) {
        let message = "this replicator does not belong to that cluster, or has not met its node yet: ask the leader's own replicator";
        return Err(status(Code::FailedPrecondition, reason::WRONG_CLUSTER, message));
    }
    let conditions = request.conditions.iter();
    let subjects: Vec<_> = conditions
        .map(|it| (&*it.subject, OperationIndex(it.unchanged_since)))
        .collect();
    match index.look_up(&subjects, OperationIndex(request.through)).await {
        Ok(found) => Ok(LookUpSubjectsResponse {
            last_indexes: found
                .last_indexes
                .iter()
                .map(|last| last.unwrap_or_default().0)
                .collect(),
            first_index: found.first.0,
            searched_through: found.through.0,
            expired_through: cutoffs_of(&subjects, handle),
        }),
        Err(SubjectLookupError::TimedOut) => {
            let message = format!(
                "this replicator has not received and indexed the operations through {} yet: ask again later",
                request.through
            );
            Err(status(Code::Unavailable, reason::BACKPRESSURE, message))
        }
        Err(SubjectLookupError::Stopping) => Err(wire::stopping()),
    }
}

/// The cutoffs are read after the search, so that they cover every operation that it has passed over.
fn cutoffs_of(subjects: &[(&str, OperationIndex)], handle: &ReplicatorCoreHandle) -> Vec<u64> {
    let cutoffs = handle.cutoffs().borrow().clone();
    if cutoffs.is_empty() {
        return Vec::new();
    }
    subjects
        .iter()
        .map(|(subject, _)| cutoffs.of_subject(subject).0)
        .collect()
}
