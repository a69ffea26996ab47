//! Submits a request that sets series. Their due times depend on the pending series, which only the replicator has. So the leader reads
//! those, and proposes on the condition that they are unchanged. If one has changed, it begins again with that submission, and those
//! after it.

use std::collections::BTreeSet;
use std::time::Duration;

use raftlog_access::PrefixAccessLimits;
use raftlog_core::{AppendCondition, NodeInput, Proposal, ProposalRejection};
use raftlog_model::ids::OperationIndex;
use raftlog_proto::v1;
use raftlog_replicate_log::history_requests::{
    PENDING_SERIES_MAX, PendingSeriesRequest, PendingSeriesResponse,
};
use raftlog_replicate_log::schedule::{ScheduleSeries, ScheduleUse};
use raftlog_series::{DatedSubmission, SeriesCalendarCache, series_subjects};
use raftlog_time::UnixMicros;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use super::{complete, fail, unless_all_rejected};
use crate::grpc::limits::MemoryReservation;
use crate::grpc::operation::invalid;
use crate::grpc::rejection;
use crate::grpc::submit::AppendPermit;
use crate::grpc::submit::permit::RequestProposals;

/// A request ends after this many attempts in a row that decide no submission. Its client then has to retry the rest.
const ATTEMPTS_MAX: usize = 16;
/// A request waits this long for the pending series. A limit is needed because its other submissions wait too.
const READ_WAIT_MAX: Duration = Duration::from_secs(5);
/// The number of `next_times` in an outcome.
const NEXT_TIMES: usize = 3;

const NOT_READ: ProposalRejection =
    ProposalRejection::NotAppended("the leader's replicator has not looked up the pending series in time");
const NO_DATE: ProposalRejection =
    ProposalRejection::NotAppended("this node does not lead, so it cannot give a series its due time");

/// A submission without an outcome so far.
struct OpenSubmission<'a> {
    /// As its client gave it.
    proposal: Proposal,
    outcome: &'a mut v1::SubmissionOutcome,
    /// The schedules that it sets as series.
    subjects: Vec<String>,
    /// The pending series that its last attempt has repeated.
    repeats: Option<v1::PendingSeries>,
}

impl OpenSubmission<'_> {
    /// The proposal for the next attempt.
    fn dated(
        &mut self,
        read: Option<&PendingSeriesResponse>,
        date: Option<UnixMicros>,
        calendars: &mut SeriesCalendarCache,
        limits: Option<&PrefixAccessLimits>,
    ) -> Result<Proposal, Status> {
        let mut proposal = self.proposal.clone();
        let Some(operations) = proposal.operations.as_mut().filter(|_| !self.subjects.is_empty()) else {
            return Ok(proposal);
        };
        let read = read.ok_or_else(|| rejection::proposal(NOT_READ))?;
        let date = date.ok_or_else(|| rejection::proposal(NO_DATE))?;
        let may_read = |subject: &str| limits.is_none_or(|limits| limits.may_read(subject));
        let dated = DatedSubmission::new(operations, read, date, calendars, may_read)
            .map_err(|why| invalid(why.to_string()))?;
        *operations = dated.operations;
        let conditions = dated.unchanged_since.into_iter();
        proposal
            .conditions
            .extend(conditions.map(|(subject, unchanged_since)| AppendCondition {
                subject,
                unchanged_since,
            }));
        if dated.repeats.is_some() {
            proposal.schedule_use = ScheduleUse::RepeatsSeries;
        }
        proposal.series_read_through = Some(read.through);
        self.repeats = dated.repeats;
        Ok(proposal)
    }

    fn bytes(&self) -> usize {
        self.proposal
            .operations
            .as_ref()
            .map_or(0, |it| it.as_bytes().len())
    }
}

/// Fills in the outcomes of the proposals. It fails only for a reason that concerns all of them.
pub(super) async fn submit(
    permit: &AppendPermit<'_>,
    proposals: RequestProposals,
    outcomes: Vec<&mut v1::SubmissionOutcome>,
    reservation: MemoryReservation,
) -> Result<(), Status> {
    let open = proposals.into_iter().zip(outcomes);
    let open = open.map(|(proposal, outcome)| OpenSubmission {
        subjects: proposal.operations.iter().flat_map(series_subjects).collect(),
        proposal,
        outcome,
        repeats: None,
    });
    let mut request = SeriesRequest {
        permit,
        open: open.collect(),
        through: permit.service.core.published().commit_index,
        calendars: SeriesCalendarCache::default(),
    };
    request
        .attempt(reservation)
        .await?
        .map_err(|rejected| permit.rejected(rejected))?;
    let rejected = request.repeat().await?;
    for submission in request.open {
        fail(submission.outcome, &permit.rejected(rejected.clone()));
    }
    Ok(())
}

struct SeriesRequest<'a> {
    permit: &'a AppendPermit<'a>,
    open: Vec<OpenSubmission<'a>>,
    /// The next read has to reach this committed operation.
    through: OperationIndex,
    calendars: SeriesCalendarCache,
}

impl SeriesRequest<'_> {
    /// Makes the further attempts. Returns the rejection for the submissions that stay open.
    async fn repeat(&mut self) -> Result<ProposalRejection, Status> {
        let mut fruitless = 0;
        while !self.open.is_empty() && fruitless < ATTEMPTS_MAX {
            let count = self.open.len();
            let bytes = self.open.iter().map(OpenSubmission::bytes).sum();
            let Some(reservation) = self.permit.service.limits.try_reserve(count, bytes) else {
                return Ok(ProposalRejection::Backpressure);
            };
            if let Err(rejected) = self.attempt(reservation).await? {
                return Ok(rejected);
            }
            fruitless = if self.open.len() < count { 0 } else { fruitless + 1 };
        }
        Ok(ProposalRejection::SeriesOutdated(self.through))
    }

    /// Leaves open the submissions from the first whose series has changed since the read. The errors are those of [`AppendPermit::submit`].
    async fn attempt(
        &mut self,
        reservation: MemoryReservation,
    ) -> Result<Result<(), ProposalRejection>, Status> {
        let read = self.read().await;
        let date = self.permit.service.core.date().await;
        let mut proposals = RequestProposals::with_capacity(self.open.len());
        let limits = self.permit.origin.limits.as_deref();
        self.open.retain_mut(|submission| {
            let dated = submission.dated(read.as_ref(), date, &mut self.calendars, limits);
            let dated = dated.inspect_err(|status| fail(submission.outcome, status));
            dated.map(|proposal| proposals.push(proposal)).is_ok()
        });
        let responses = self
            .permit
            .submit::<v1::AppendRequest>(proposals, reservation)
            .await?;
        let responses = match responses.and_then(unless_all_rejected) {
            Ok(responses) => responses,
            Err(rejected) => return Ok(Err(rejected)),
        };
        for (submission, response) in std::mem::take(&mut self.open).into_iter().zip(responses) {
            match (response, &submission.repeats) {
                (Err(ProposalRejection::SeriesOutdated(index)), _) => {
                    self.through = self.through.max(index);
                    self.open.push(submission);
                }
                (Err(ProposalRejection::SeriesUnchanged), Some(pending)) => {
                    submission.outcome.unchanged = true;
                    submission.outcome.first_index = pending.index;
                    submission.outcome.time_micros = pending.time_micros;
                    submission.outcome.due_time_micros = pending.due_time_micros;
                }
                (response, _) => complete(submission.outcome, response, self.permit),
            }
        }
        Ok(Ok(()))
    }

    /// `None` if no series is open, or if the replicator does not respond in time.
    async fn read(&self) -> Option<PendingSeriesResponse> {
        let service = self.permit.service;
        let subjects: BTreeSet<&String> = self.open.iter().flat_map(|it| &it.subjects).collect();
        let subjects: Vec<String> = subjects.into_iter().cloned().collect();
        if subjects.is_empty() {
            return None;
        }
        let limit = Instant::now() + READ_WAIT_MAX;
        let deadline = self
            .permit
            .origin
            .response_deadline()
            .map_or(limit, |it| it.min(limit));
        // The replicator then learns of the commit without delay.
        service.core.input(NodeInput::ExecutionAwaited).await;
        let mut read = PendingSeriesResponse {
            through: OperationIndex::MAX,
            ..PendingSeriesResponse::default()
        };
        for chunk in subjects.chunks(PENDING_SERIES_MAX) {
            let request = PendingSeriesRequest {
                subjects: chunk.to_vec(),
                through: self.through,
            };
            let found = timeout_at(deadline, service.schedule_outcomes.read(request))
                .await
                .ok()?;
            read.through = read.through.min(found.through);
            read.pending.extend(found.pending);
        }
        Some(read)
    }
}

/// The due time of a series and the times that follow it, as `next_times` has them.
pub(super) fn next_times(
    series: &ScheduleSeries,
    due: UnixMicros,
    now: UnixMicros,
    calendars: &mut SeriesCalendarCache,
) -> Vec<String> {
    let Ok(calendar) = calendars.get(series) else {
        return Vec::new();
    };
    let times = std::iter::successors(Some(due), |time| calendar.next_after(now.max(*time)));
    times
        .take(NEXT_TIMES)
        .filter_map(|time| calendar.local_text(time))
        .collect()
}
