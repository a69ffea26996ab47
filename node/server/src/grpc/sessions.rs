//! Binds sessions to the identities of their clients, while access rules are in force.

use std::sync::Arc;

use raftlog_raft::entry::Operation;
use raftlog_raft::session::owner;
use tonic::Status;

use crate::grpc::operations::OperationsService;
use crate::grpc::origin::Origin;
use crate::grpc::refusal;
use raftlog_core::Refusal;

/// A session with the client that uses it, unless that client may use every session.
pub(crate) struct Claim(Option<Arc<str>>);

impl Claim {
    /// Marks an operation of the session, so that the core compares the client with the session's owner.
    pub(crate) fn mark(&self, mut operation: Operation) -> Operation {
        if let (Some(claim), Some(stamp)) = (&self.0, &mut operation.session) {
            stamp.client_id = Arc::clone(claim);
        }
        operation
    }

    /// The ID with which the submissions of the session `client_id` reach the core.
    pub(crate) fn into_id(self, client_id: &str) -> Arc<str> {
        self.0.unwrap_or_else(|| client_id.into())
    }
}

impl OperationsService {
    fn owner(&self, origin: &Origin) -> Option<String> {
        origin
            .identity
            .as_ref()
            .filter(|_| self.guard.has_rules())?
            .as_owner()
    }

    /// The claim of a request to the session `client_id`.
    pub(crate) fn claim(&self, client_id: &str, origin: &Origin) -> Result<Claim, Status> {
        if client_id.is_empty() {
            return Ok(Claim(None));
        }
        match self.owner(origin) {
            Some(owner) if self.guard.session_owners().is_foreign(client_id, &owner) => {
                Err(self.refused(Refusal::ForeignSession, origin))
            }
            owner => Ok(Claim(owner.map(|owner| owner::claim(client_id, &owner)))),
        }
    }

    /// Reserves a new session for the client that has opened it.
    pub(crate) fn reserve_session(&self, client_id: &str, origin: &Origin) {
        if let Some(owner) = self.owner(origin).filter(|owner| !owner.is_empty()) {
            self.guard.session_owners().insert(client_id, &owner);
        }
    }

    /// The error for a refused operation. The use of another client's session gets an audit line.
    pub(crate) fn refused(&self, refused: Refusal, origin: &Origin) -> Status {
        if refused == Refusal::LogFull {
            let replicator = &self.core.published().replicator;
            let failure = refusal::execution_failure(&self.config.replicator_name, replicator);
            return refusal::log_full(failure.as_deref());
        }
        let intruder = origin
            .identity
            .as_ref()
            .filter(|_| refused == Refusal::ForeignSession);
        let status = refusal::proposal(refused);
        if let Some(identity) = intruder {
            self.guard.refused_session(identity, origin.from, &status);
        }
        status
    }
}
