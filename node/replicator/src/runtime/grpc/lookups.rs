//! Serves the leader's lookups of the last operations of subjects and the first matches of filters, which it needs to decide conditions.

use raftlog_model::attributes::ERASE_SUBJECT;
use raftlog_model::ids::{ClusterId, OperationIndex};
use raftlog_proto::error::status;
use raftlog_proto::v1::{Condition, LookUpSubjectsRequest, LookUpSubjectsResponse, SearchedFilter};
use raftlog_proto::{LOOKED_UP_SUBJECTS_MAX, reason};
use raftlog_reads::committed::CommittedLog as _;
use raftlog_reads::subjects::{OperationFilter, SubjectLookupError};
use raftlog_replicate_log::schedule::SCHEDULE_PREFIX;
use tonic::{Code, Status};

use super::shared::ReplicatorGrpcState;
use crate::runtime::grpc::wire;
use crate::runtime::handle::ReplicatorCoreHandle;

pub(super) async fn serve(
    request: LookUpSubjectsRequest,
    shared: &ReplicatorGrpcState,
) -> Result<LookUpSubjectsResponse, Status> {
    let handle = &shared.handle;
    if request.conditions.len() + request.filters.len() > LOOKED_UP_SUBJECTS_MAX {
        return Err(wire::invalid(&format!(
            "give at most {LOOKED_UP_SUBJECTS_MAX} conditions"
        )));
    }
    if handle.cluster().borrow().map(ClusterId::get) != Some(request.cluster_id) {
        let message = "this replicator does not belong to that cluster, or has not met its node yet: ask the leader's own replicator";
        return Err(status(Code::FailedPrecondition, reason::WRONG_CLUSTER, message));
    }
    let conditions = request.conditions.iter();
    let mut subjects: Vec<_> = conditions
        .map(|it| (&*it.subject, OperationIndex(it.unchanged_since)))
        .collect();
    let asked = subjects.len();
    let runs = subjects.iter().filter(|it| may_name_run(it));
    if let Some(since) = runs.map(|(_, since)| *since).min() {
        subjects.push((ERASE_SUBJECT, since));
    }
    let searching = shared
        .subjects
        .look_up(&subjects, OperationIndex(request.through));
    let mut found = searching.await.map_err(|error| match error {
        SubjectLookupError::TimedOut => {
            let message = format!(
                "this replicator has not received and indexed the operations through {} yet: ask again later",
                request.through
            );
            status(Code::Unavailable, reason::BACKPRESSURE, message)
        }
        SubjectLookupError::Stopping => wire::stopping(),
    })?;
    subjects.truncate(asked);
    let erasure = found.last_indexes.get(asked).copied().flatten();
    let mut last_indexes = Vec::with_capacity(asked);
    for (condition, last) in subjects.iter().zip(&mut found.last_indexes) {
        let (subject, since) = *condition;
        if last.is_none()
            && may_name_run(condition)
            && erasure > Some(since)
            && shared.reader.is_erased_run(subject, since).await?
        {
            *last = erasure;
        }
        last_indexes.push(last.unwrap_or_default().0);
    }
    Ok(LookUpSubjectsResponse {
        filters: search_filters(&request.filters, found.through, shared).await?,
        last_indexes,
        first_index: found.first.0,
        searched_through: found.through.0,
        expired_through: cutoffs_of(&subjects, handle),
    })
}

async fn search_filters(
    conditions: &[Condition],
    through: OperationIndex,
    shared: &ReplicatorGrpcState,
) -> Result<Vec<SearchedFilter>, Status> {
    let mut filters = Vec::new();
    for condition in conditions {
        let filter = OperationFilter::of_request(&condition.subjects, &condition.prefixes, &condition.tags);
        let filter = filter
            .ok()
            .flatten()
            .ok_or_else(|| wire::invalid("a filter is empty or invalid"))?;
        filters.push((filter, OperationIndex(condition.unchanged_since)));
    }
    let found = shared.reader.find_first_matches(&filters, through).await;
    // As in `cutoffs_of`.
    let cutoffs = shared.handle.cutoffs().borrow().clone();
    let searched = filters
        .iter()
        .zip(found)
        .map(|((filter, _), found)| SearchedFilter {
            searched_through: found.searched_through.0,
            match_subject: found.match_subject,
            first_index: found.first.0,
            expired_through: filter.highest_cutoff(&cutoffs).0,
        });
    Ok(searched.collect())
}

/// Whether a condition may be that of a handler which sets the next run. If its own run was erased, the last erasure counts as a change.
fn may_name_run(&(subject, since): &(&str, OperationIndex)) -> bool {
    subject.starts_with(SCHEDULE_PREFIX) && since > OperationIndex(0)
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
