//! A client's permit to append. The guard of the port has checked that the client may submit at all, and [`Call::restrict`] its subjects.
//! All proposals pass [`Permit::stamp`] on their way to the core.
//!
//! While access rules are in force, a session belongs to the identity of its client.

use std::sync::Arc;

use raftlog_application::session::owner;
use raftlog_core::{Proposal, Refusal, Request, StreamId};
use raftlog_trace::TraceContext;
use smallvec::SmallVec;
use tokio::sync::oneshot;
use tonic::Status;

use super::Call;
use crate::grpc::deadline::until;
use crate::grpc::limits::Reservation;
use crate::grpc::operations::OperationsService;
use crate::grpc::origin::Origin;
use crate::grpc::refusal;
use crate::handle::{Answers, Command, Recipient, Submit};

/// The proposals of a request.
pub(super) type Proposals = SmallVec<[Proposal; 1]>;

/// Lets a client append at this node, in one session or in none.
pub(crate) struct Permit<'a> {
    pub(super) service: &'a OperationsService,
    pub(super) origin: &'a Origin,
    /// The session's ID joined with the client that uses it, which the core compares with the session's owner. It is `None` without a
    /// session, and for a client that may use every session.
    claim: Option<Arc<str>>,
}

impl<'a> Permit<'a> {
    /// `client_id` is the ID of the session, or empty for none. Fails if this node already knows that the session is another client's.
    pub(super) fn new(
        service: &'a OperationsService,
        origin: &'a Origin,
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
                return Err(permit.refused(Refusal::ForeignSession));
            }
            permit.claim = Some(owner::claim(client_id, &owner));
        }
        Ok(permit)
    }

    /// Passes proposals to the core, and waits for the answers. The outer error means that the deadline of the call has passed. The inner
    /// error is a refusal that applies to all proposals.
    pub(super) async fn submit<C: Call>(
        &self,
        proposals: Proposals,
        reservation: Reservation,
    ) -> Result<Result<Answers, Refusal>, Status> {
        if proposals.is_empty() {
            return Ok(Ok(Answers::new()));
        }
        let (sender, answers) = oneshot::channel();
        let request = Request {
            proposals,
            stream: None,
            needs_attributes: C::NEEDS_ATTRIBUTES,
        };
        let core = &self.service.core;
        let deadline = self.origin.answer_until();
        let submit = self.stamp(request, reservation, Recipient::Call(sender));
        if C::WAITS_FOR_QUEUE {
            // Boxed, so that the futures of the other calls stay small.
            let queued = Box::pin(until(deadline, core.command(Command::Submit(submit)))).await;
            queued.ok_or_else(C::timed_out)?;
        } else if let Err(refusal) = core.try_submit(submit) {
            return Ok(Err(refusal));
        }
        let answers = until(deadline, answers).await.ok_or_else(C::timed_out)?;
        // The outcome of a proposal in progress is unknown once the core has ended.
        Ok(answers.map_err(|_| Refusal::LeadershipLost))
    }

    /// Passes the next proposals of a stream, with that many bytes, to the core, as soon as the limit for all streams allows.
    pub(super) async fn submit_in_stream(
        &self,
        stream: StreamId,
        proposals: Proposals,
        bytes: usize,
        recipient: Recipient,
    ) {
        let reservation = self
            .service
            .limits
            .reserve_for_stream(proposals.len(), bytes)
            .await;
        let request = Request {
            proposals,
            stream: Some(stream),
            needs_attributes: false,
        };
        let submit = self.stamp(request, reservation, recipient);
        self.service.core.command(Command::Submit(submit)).await;
    }

    /// Marks the proposals with their client. The core compares it with the owner of the session.
    fn stamp(&self, mut request: Request, reservation: Reservation, recipient: Recipient) -> Submit {
        for proposal in &mut request.proposals {
            proposal.submitter = self.origin.submitter.clone();
            if let (Some(claim), Some(stamp)) = (&self.claim, &mut proposal.session) {
                stamp.client_id = Arc::clone(claim);
            }
        }
        let trace = raftlog_trace::is_on().then(TraceContext::current).flatten();
        Submit {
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

    /// The error for a refused operation. The use of another client's session gets an audit line.
    pub(super) fn refused(&self, refused: Refusal) -> Status {
        let Self { service, origin, .. } = self;
        if refused == Refusal::LogFull {
            let replicator = &service.core.published().replicator;
            let failure = refusal::execution_failure(&service.config.replicator_name, replicator);
            // The error of an executor may quote the operation of another client.
            let is_hidden = service.guard.hides_operations_from(origin.identity.as_ref());
            return refusal::log_full(failure.as_deref().filter(|_| !is_hidden));
        }
        let intruder = origin
            .identity
            .as_ref()
            .filter(|_| refused == Refusal::ForeignSession);
        let status = refusal::proposal(refused);
        if let Some(identity) = intruder {
            service
                .guard
                .rejected("an operation", identity, origin.from, &status);
        }
        status
    }
}
