//! `Append`: independent submissions, each with an outcome of its own. The call itself only fails for a reason that concerns all of them.
//!
//! `checks` validates them, with `key` for idempotency keys. `execution` waits for results.

pub(crate) mod checks;
mod execution;
mod key;

use raftlog_access::PrefixAccessLimits;
use raftlog_application::attributes::{FEW_HEADERS_MAX, HEADERS_MAX};
use raftlog_core::Refusal;
use raftlog_proto::v1::{self, operations_client::OperationsClient};
use raftlog_proto::{error, reason};
use raftlog_raft::feature::FeatureLevel;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};
use tonic_types::StatusExt as _;

use super::permit::Proposals;
use super::{Call, Permit, Refused};
use crate::grpc::forward::Needed;
use crate::grpc::limits::Reservation;
use crate::handle::Answers;
use checks::Sender;

impl Call for v1::AppendRequest {
    type Response = v1::AppendResponse;
    const METHOD: &'static str = "Append";
    const NEEDS_ATTRIBUTES: bool = true;

    fn check(&mut self) -> Result<(usize, usize), Status> {
        Ok((self.submissions.len(), checks::request(self)?))
    }

    fn restrict(&mut self, limits: &PrefixAccessLimits) -> Result<Refused, Status> {
        let refused = limits.check_append(self)?;
        for (at, _) in refused.iter().rev() {
            self.submissions.remove(*at);
        }
        Ok(refused)
    }

    fn add_refused(response: &mut Self::Response, refused: Refused) {
        for (at, status) in refused {
            let mut outcome = v1::SubmissionOutcome::default();
            fail(&mut outcome, &status);
            // The response may come from another node, so its number of outcomes is not trusted.
            response.outcomes.insert(at.min(response.outcomes.len()), outcome);
        }
    }

    fn level(&self) -> Option<FeatureLevel> {
        let has_many_headers = |submission: &v1::AppendSubmission| {
            let mut counts = submission.operations.iter().map(|it| it.headers.len());
            counts.any(|count| count > FEW_HEADERS_MAX && count <= HEADERS_MAX)
        };
        if self.submissions.iter().all(has_many_headers) {
            Some(FeatureLevel::MORE_HEADERS)
        } else {
            Some(FeatureLevel::ATTRIBUTES)
        }
    }

    fn client_id(&self) -> &str {
        &self.client_id
    }

    fn needed(&self) -> Needed {
        Needed::Submitter
    }

    fn timed_out() -> Status {
        let message = "no answer within the deadline: the outcomes are unknown; retry with the same idempotency keys, or the same session \
                       and sequences";
        error::status(Code::DeadlineExceeded, reason::TIMED_OUT, message)
    }

    async fn propose(self, permit: Permit<'_>, reservation: Reservation) -> Result<Self::Response, Status> {
        let service = permit.service;
        let origin = permit.origin;
        let counts: Option<Vec<usize>> = (self.wait_for() == v1::WaitFor::Executed)
            .then(|| self.submissions.iter().map(|it| it.operations.len()).collect());
        let mut sender = Sender::new(&self, origin.identity.as_ref());
        let mut outcomes = vec![v1::SubmissionOutcome::default(); self.submissions.len()];
        let mut proposals = Proposals::with_capacity(outcomes.len());
        for (submission, outcome) in self.submissions.into_iter().zip(&mut outcomes) {
            match sender.checked(submission) {
                Ok(proposal) => {
                    service.prefix_warnings.check(&proposal.conditions);
                    proposals.push(proposal);
                }
                Err(status) => fail(outcome, &status),
            }
        }
        // The sender refers to the buffer of the message, which should not stay in memory while the request waits.
        drop(sender);
        let answers = permit.submit::<Self>(proposals, reservation).await?;
        let answers = answers
            .and_then(unless_all_refused)
            .map_err(|refused| permit.refused(refused))?;
        let open = outcomes
            .iter_mut()
            .filter(|outcome| outcome.error_reason.is_empty());
        for (outcome, answer) in open.zip(answers) {
            match answer {
                Ok(committed) => {
                    outcome.first_index = committed.operation_index.0;
                    outcome.time_micros = committed.time.0;
                    outcome.term = committed.term.0;
                    outcome.not_compared = committed.not_compared;
                }
                Err(refused) => fail(outcome, &permit.refused(refused)),
            }
        }
        if let Some(counts) = counts {
            Box::pin(service.add_results(&mut outcomes, &counts, origin.execute_until())).await;
        }
        service.metrics.observe_outcomes(&outcomes);
        Ok(v1::AppendResponse {
            outcomes,
            leader_node: service.config.node,
            leader_address: service.config.client_address.clone(),
        })
    }

    async fn forward(
        request: Request<Self>,
        mut leader: OperationsClient<Channel>,
    ) -> Result<Response<Self::Response>, Status> {
        leader.append(request).await
    }
}

/// Fails if the core has refused the request as a whole.
fn unless_all_refused(results: Answers) -> Result<Answers, Refusal> {
    match results.first() {
        Some(
            first @ Err(
                refused @ (Refusal::NotLeader { .. }
                | Refusal::FeatureUnavailable(..)
                | Refusal::ForeignSession),
            ),
        ) if results.iter().all(|result| result == first) => Err(refused.clone()),
        _ => Ok(results),
    }
}

/// Puts an error into an outcome.
pub(crate) fn fail(outcome: &mut v1::SubmissionOutcome, status: &Status) {
    let info = status
        .get_details_error_info()
        .expect("every refusal has a reason");
    outcome.error_reason = info.reason;
    outcome.error_metadata = info.metadata.into_iter().collect();
    status.message().clone_into(&mut outcome.error_message);
}
