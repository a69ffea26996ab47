//! Submits one plain operation, alone or in a batch with others.

use std::time::{Duration, Instant};

use bytes::Bytes;
use raftlog_proto::{CLIENT_ID_BYTES_MAX, OPERATION_BYTES_MAX, reason, v1::SubmitClientRequestRequest};
use tonic::Request;

use super::{
    Client, WaitFor,
    batches::{BatchedSubmissionOutcome, PriorAttemptsOutcome, SUBMISSION_BYTES_MAX},
    call_spec::{ClientCallSpec, FailedCallAttempt, RpcMutationTarget},
    wire_wait_for,
};
use crate::{connection::operations, error::Error, sequences::SessionDeduplicationFields, traced};

/// An operation to submit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Submission {
    /// The data of the operation: 1 to [`OPERATION_BYTES_MAX`] bytes.
    pub operation: Bytes,
    /// ID of the session; empty for none. Without a session, an attempt with an unknown outcome is not retried.
    pub client_id: String,
    /// Sequence in the session. The cluster appends each pair of `client_id` and sequence once.
    pub sequence: u64,
    /// The client no longer needs the responses to sequences up to this sequence.
    pub acknowledged_through: u64,
    /// The state to wait for.
    pub wait_for: WaitFor,
}

impl SessionDeduplicationFields {
    pub(crate) fn submission(self, operation: Bytes, wait_for: WaitFor) -> Submission {
        Submission {
            operation,
            client_id: self.client_id,
            sequence: self.sequence,
            acknowledged_through: self.acknowledged_through,
            wait_for,
        }
    }
}

impl Submission {
    /// Creates a submission without a session.
    pub fn new(operation: impl Into<Bytes>) -> Self {
        Self {
            operation: operation.into(),
            ..Self::default()
        }
    }

    /// Whether it can be sent in a shared message.
    fn can_share(&self) -> bool {
        self.client_id.is_empty()
            && self.wait_for == WaitFor::Committed
            && self.operation.len() <= SUBMISSION_BYTES_MAX
    }

    fn check(&self) -> Result<(), Error> {
        check_operation(&self.operation)?;
        check_client_id(&self.client_id)
    }
}

/// The position of a committed operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    /// Operation index: 1, 2, 3, ...
    pub index: u64,
    /// Term in which the operation was appended.
    pub term: u64,
    /// Node number of the leader that responded.
    pub leader_node: u32,
    /// Client address that this leader advertises, as `HOST:PORT`.
    pub leader_address: String,
    /// Result of the execution, if it was waited for and is available.
    pub result: Option<Bytes>,
}

/// A committed operation, with what else the cluster says about it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Receipt {
    /// Its position.
    pub committed: Committed,
    /// The session had used the sequence before, and the cluster could not compare the two operations. If they differ, the log has the
    /// earlier one.
    pub not_compared: bool,
    /// With [`WaitFor::Executed`]: whether the leader's replicator skipped the operation (`--on-failure skip`) instead of executing it.
    /// `None` if the leader does not know, as for a repeated submission after a failover.
    pub skipped: Option<bool>,
}

impl Client {
    /// Submits an operation and waits for the state in [`Submission::wait_for`].
    ///
    /// With a `client_id` it retries until a response or the timeout, and the operation is appended at most once.
    ///
    /// Concurrent submissions without a `client_id` share messages, which is several times faster. The client opens a session for them.
    pub async fn submit(&self, submission: Submission) -> Result<Committed, Error> {
        submission.check()?;
        let deadline = Instant::now() + self.options().timeout;
        if traced::has_context() {
            return Box::pin(traced::submit(self.submit_until(submission, deadline), |it| {
                (it.term, it.index)
            }))
            .await;
        }
        self.submit_until(submission, deadline).await
    }

    /// Submits an operation like [`Client::submit`], in a message of its own, and returns all that the cluster says about it.
    pub async fn submit_with_receipt(&self, submission: Submission) -> Result<Receipt, Error> {
        submission.check()?;
        let deadline = Instant::now() + self.options().timeout;
        traced::submit(
            self.receipt(submission, deadline, PriorAttemptsOutcome::NotAppended),
            |receipt| (receipt.committed.term, receipt.committed.index),
        )
        .await
    }

    async fn submit_until(&self, submission: Submission, deadline: Instant) -> Result<Committed, Error> {
        if !submission.can_share() {
            return self
                .submit_unbatched(submission, deadline, PriorAttemptsOutcome::NotAppended)
                .await;
        }
        let (_in_progress, shared) = self.batches().begin(self, &submission.operation);
        let answer = match shared {
            Some(shared) => shared.wait(deadline).await,
            None => Ok(BatchedSubmissionOutcome::Unsent),
        };
        let (sequence, earlier) = match answer {
            Ok(BatchedSubmissionOutcome::Final(committed)) => return Ok(committed),
            Ok(BatchedSubmissionOutcome::Repeat { sequence, earlier }) => (Some(sequence), earlier),
            Ok(BatchedSubmissionOutcome::Unsent) => {
                (self.batches().sequence(), PriorAttemptsOutcome::NotAppended)
            }
            Err(verdict) => {
                let call = submit_call(self.options().timeout, &submission);
                return Err(call.error_for(verdict, &self.target(), FailedCallAttempt::timed_out()));
            }
        };
        let Some(sequence) = sequence else {
            return self.submit_unbatched(submission, deadline, earlier).await;
        };
        let in_session = sequence
            .stamp()
            .submission(submission.operation.clone(), WaitFor::Committed);
        match self.submit_unbatched(in_session, deadline, earlier).await {
            // The session has ended, or belongs to an identity that this client had before. Nothing was appended.
            Err(Error::Refused { reason, .. })
                if [reason::SESSION_EXPIRED, reason::FORBIDDEN].contains(&reason.as_str()) =>
            {
                self.batches().forget_session();
                self.submit_unbatched(submission, deadline, PriorAttemptsOutcome::NotAppended)
                    .await
            }
            submitted => submitted,
        }
    }

    /// Submits an operation by a message of its own. `earlier` says whether an earlier message may have appended it.
    async fn submit_unbatched(
        &self,
        submission: Submission,
        deadline: Instant,
        earlier: PriorAttemptsOutcome,
    ) -> Result<Committed, Error> {
        Ok(self.receipt(submission, deadline, earlier).await?.committed)
    }

    async fn receipt(
        &self,
        submission: Submission,
        deadline: Instant,
        earlier: PriorAttemptsOutcome,
    ) -> Result<Receipt, Error> {
        let call = submit_call(self.options().timeout, &submission);
        let message = SubmitClientRequestRequest {
            operation: submission.operation,
            client_id: submission.client_id,
            sequence: submission.sequence,
            wait_for: wire_wait_for(submission.wait_for).into(),
            acknowledged_through: submission.acknowledged_through,
        };
        // Boxed, because this future is many times larger than a submission in a shared message needs.
        let (response, target) = Box::pin(self.call_until(deadline, earlier, call, |channel, remaining| {
            let mut request = Request::new(message.clone());
            request.set_timeout(remaining);
            async move {
                let _upload = channel.upload(request.get_ref().operation.len());
                operations(channel).submit_client_request(request).await
            }
        }))
        .await?;
        self.consider_leader(&target, &response.leader_address);
        let committed = Committed {
            index: response.index,
            term: response.term,
            leader_node: response.leader_node,
            leader_address: response.leader_address,
            result: response.result_available.then_some(response.result),
        };
        Ok(Receipt {
            committed,
            not_compared: response.not_compared,
            skipped: response.skipped,
        })
    }
}

/// The call that sends this submission. It may be repeated only if the submission belongs to a session.
fn submit_call(timeout: Duration, submission: &Submission) -> ClientCallSpec {
    ClientCallSpec {
        action: "submit the operation",
        timeout,
        writes: RpcMutationTarget::Log,
        repeatable: !submission.client_id.is_empty(),
    }
}

pub(crate) fn check_operation(operation: &Bytes) -> Result<(), Error> {
    match operation.len() {
        0 => Err(Error::Invalid(format!(
            "the operation is empty: it must have 1 to {OPERATION_BYTES_MAX} bytes; nothing was appended"
        ))),
        1..=OPERATION_BYTES_MAX => Ok(()),
        bytes => Err(Error::Invalid(format!(
            "the operation has {bytes} bytes: at most {OPERATION_BYTES_MAX} are allowed; nothing was appended"
        ))),
    }
}

pub(crate) fn check_client_id(client_id: &str) -> Result<(), Error> {
    if client_id.len() <= CLIENT_ID_BYTES_MAX {
        return Ok(());
    }
    Err(Error::Invalid(format!(
        "the client_id has {} bytes: at most {CLIENT_ID_BYTES_MAX} are allowed; nothing was appended",
        client_id.len()
    )))
}
