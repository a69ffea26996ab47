//! A client's permit to append. The guard of the port has checked that the client may submit at all, and [`AppendRpcRequest::restrict`] its subjects.
//! All proposals pass [`AppendPermit::stamp`] on their way to the core.
//!
//! While access rules are in force, a session belongs to the identity of its client.

use std::sync::Arc;

use raftlog_application::session::owner;
use raftlog_core::{Proposal, ProposalBatch, ProposalRejection, ProposalStreamId};
use raftlog_trace::TraceContext;
use smallvec::SmallVec;
use tokio::sync::oneshot;
use tonic::Status;

use super::AppendRpcRequest;
use crate::grpc::deadline::until;
use crate::grpc::limits::MemoryReservation;
use crate::grpc::operations::OperationsService;
use crate::grpc::origin::RequestCallerInfo;
use crate::grpc::rejection;
use crate::handle::{NodeCoreAppendCommand, NodeCoreCommand, ProposalResultSender, ProposalResults};

/// The proposals of a request.
pub(super) type RequestProposals = SmallVec<Proposal, 1>;

/// Lets a client append at this node, in one session or in none.
pub(crate) struct AppendPermit<'a> {
    pub(super) service: &'a OperationsService,
    pub(super) origin: &'a RequestCallerInfo,
    /// The session's ID joined with the client that uses it, which the core compares with the session's owner. It is `None` without a
    /// session, and for a client that may use every session.
    claim: Option<Arc<str>>,
}

impl<'a> AppendPermit<'a> {
    /// `client_id` is the ID of the session, or empty for none. Fails if this node already knows that the session is another client's.
    pub(super) fn new(
        service: &'a OperationsService,
        origin: &'a RequestCallerInfo,
        client_id: &str,
    ) -> Result<Self, Status> {
        let mut permit = Self {
            service,
            origin,
            claim: None,
        };
        if !client_id.is_empty()
            && let Some(owner) = permit.owner()
        {
            if service.guard.session_owners().is_foreign(client_id, &owner) {
                return Err(permit.rejected(ProposalRejection::ForeignSession));
            }
            permit.claim = Some(owner::claim(client_id, &owner));
        }
        Ok(permit)
    }

    /// Passes proposals to the core, and waits for the responses. The outer error means that the deadline of the call has passed. The inner
    /// error is a rejection that applies to all proposals.
    pub(super) async fn submit<C: AppendRpcRequest>(
        &self,
        proposals: RequestProposals,
        reservation: MemoryReservation,
    ) -> Result<Result<ProposalResults, ProposalRejection>, Status> {
        if proposals.is_empty() {
            return Ok(Ok(ProposalResults::new()));
        }
        let (sender, responses) = oneshot::channel();
        let request = ProposalBatch {
            proposals,
            stream: None,
        };
        let core = &self.service.core;
        let deadline = self.origin.response_deadline();
        let submit = self.stamp(request, reservation, ProposalResultSender::Call(sender));
        if C::WAITS_FOR_QUEUE {
            // Boxed, so that the futures of the other calls stay small.
            let queued = Box::pin(until(deadline, core.command(NodeCoreCommand::Submit(submit)))).await;
            queued.ok_or_else(C::timed_out)?;
        } else if let Err(rejection) = core.try_submit(submit) {
            return Ok(Err(rejection));
        }
        let responses = until(deadline, responses).await.ok_or_else(C::timed_out)?;
        // The outcome of a proposal in progress is unknown once the core has ended.
        Ok(responses.map_err(|_| ProposalRejection::LeadershipLost))
    }

    /// Passes the next proposals of a stream, with that many bytes, to the core, as soon as the limit for all streams allows.
    pub(super) async fn submit_in_stream(
        &self,
        stream: ProposalStreamId,
        proposals: RequestProposals,
        bytes: usize,
        recipient: ProposalResultSender,
    ) {
        let reservation = self
            .service
            .limits
            .reserve_for_stream(proposals.len(), bytes)
            .await;
        let request = ProposalBatch {
            proposals,
            stream: Some(stream),
        };
        let submit = self.stamp(request, reservation, recipient);
        self.service.core.command(NodeCoreCommand::Submit(submit)).await;
    }

    /// Marks the proposals with their client. The core compares it with the owner of the session.
    fn stamp(
        &self,
        mut request: ProposalBatch,
        reservation: MemoryReservation,
        recipient: ProposalResultSender,
    ) -> NodeCoreAppendCommand {
        for proposal in &mut request.proposals {
            proposal.submitter = self.origin.submitter.clone();
            if let (Some(claim), Some(stamp)) = (&self.claim, &mut proposal.session) {
                stamp.client_id = Arc::clone(claim);
            }
        }
        let trace = raftlog_trace::is_on().then(TraceContext::current).flatten();
        NodeCoreAppendCommand {
            request,
            reservation,
            recipient,
            trace: trace.filter(TraceContext::is_observed).map(Box::new),
        }
    }

    /// Reserves a new session for the client that has opened it.
    pub(super) fn reserve_session(&self, client_id: &str) {
        if let Some(owner) = self.owner().filter(|owner| !owner.is_empty()) {
            self.service.guard.session_owners().insert(client_id, &owner);
        }
    }

    fn owner(&self) -> Option<String> {
        let identity = self.origin.identity.as_ref();
        identity.filter(|_| self.service.guard.has_rules())?.as_owner()
    }

    /// The error for a rejected operation. The use of another client's session gets an audit line.
    pub(super) fn rejected(&self, rejected: ProposalRejection) -> Status {
        let Self { service, origin, .. } = self;
        if rejected == ProposalRejection::LogFull {
            let replicator = &service.core.published().replicator;
            let name = &service.config.replicator_name;
            let failure = rejection::execution_failure(name, replicator, service.redaction_for(origin));
            return rejection::log_full(failure.as_deref());
        }
        let intruder = origin
            .identity
            .as_ref()
            .filter(|_| rejected == ProposalRejection::ForeignSession);
        let status = rejection::proposal(rejected);
        if let Some(identity) = intruder {
            service
                .guard
                .rejected("an operation", identity, origin.from, &status);
        }
        status
    }
}
