//! Exactly-once submission: a session has a `client_id`, and each of its operations a sequence.

use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use raftlog_proto::v1::OpenSessionRequest;
use tokio::sync::Notify;
use tonic::Request;

use crate::{
    client::{Client, ClientCallSpec, Committed, Receipt, RpcMutationTarget, WaitFor, check_client_id},
    connection::operations,
    error::Error,
    sequences::{Sequences, SessionDeduplicationFields},
    stream::{self, OperationReceiver, OperationSender},
};

/// Submits operations exactly once: retries never append an operation a second time.
///
/// Submissions can run concurrently, and are then appended in any order. To keep the order, and for higher throughput, use
/// [`Session::into_stream`].
#[derive(Debug)]
pub struct Session {
    client: Client,
    client_id: String,
    sequences: Mutex<Sequences>,
    /// Notified when a sequence ends.
    ended: Notify,
}

impl Client {
    /// Opens a session. The cluster chooses its `client_id`.
    ///
    /// If the cluster evicts the session because there are too many, it rejects further operations, so an operation is never
    /// appended twice.
    pub async fn open_session(&self) -> Result<Session, Error> {
        let call = ClientCallSpec {
            action: "open a session",
            timeout: self.options().timeout,
            writes: RpcMutationTarget::Nothing,
            repeatable: true,
        };
        let response = self
            .call(call, |channel, remaining| async move {
                let mut request = Request::new(OpenSessionRequest {});
                request.set_timeout(remaining);
                operations(channel).open_session(request).await
            })
            .await?
            .0;
        Ok(Session::new(self.clone(), response.client_id, 1))
    }

    /// Opens or continues a session with a `client_id` of the caller's choice. The caller has to know the next sequence.
    pub fn session(&self, client_id: impl Into<String>, next_sequence: u64) -> Result<Session, Error> {
        let client_id = client_id.into();
        if client_id.is_empty() {
            return Err(Error::Invalid(
                "the client_id of a session must not be empty".to_owned(),
            ));
        }
        check_client_id(&client_id)?;
        Ok(Session::new(self.clone(), client_id, next_sequence))
    }
}

impl Session {
    fn new(client: Client, client_id: String, first_sequence: u64) -> Self {
        Self {
            client,
            client_id,
            sequences: Mutex::new(Sequences::new(first_sequence)),
            ended: Notify::new(),
        }
    }

    /// The `client_id` of all operations of this session.
    pub fn client_id(&self) -> &str {
        &self.client_id
    }

    /// The sequence of the next operation.
    pub fn next_sequence(&self) -> u64 {
        self.sequences().next_sequence()
    }

    /// Submits an operation and waits until it is committed. Waits first if [`SEQUENCES_MAX`](crate::SEQUENCES_MAX) operations are pending.
    ///
    /// After [`Error::Unknown`], pass the operation to [`Client::submit`] with the same `client_id` and sequence to resolve the
    /// outcome.
    pub async fn submit(&self, operation: impl Into<Bytes>) -> Result<Committed, Error> {
        self.submit_and_wait(operation, WaitFor::Committed).await
    }

    /// Submits an operation like [`Session::submit`], and waits for the given state.
    pub async fn submit_and_wait(
        &self,
        operation: impl Into<Bytes>,
        wait_for: WaitFor,
    ) -> Result<Committed, Error> {
        let pending = self.begin().await;
        self.client
            .submit(pending.stamp().submission(operation.into(), wait_for))
            .await
    }

    /// Submits an operation like [`Client::submit_with_receipt`], with the next sequence.
    pub async fn submit_with_receipt(
        &self,
        operation: impl Into<Bytes>,
        wait_for: WaitFor,
    ) -> Result<Receipt, Error> {
        let pending = self.begin().await;
        self.client
            .submit_with_receipt(pending.stamp().submission(operation.into(), wait_for))
            .await
    }

    /// Converts the session to a pipelined stream. Operations are appended, and acknowledged, in the order of sending.
    ///
    /// Use the sender and the receiver concurrently: the sender waits while too many responses have not been received.
    pub fn into_stream(self) -> (OperationSender, OperationReceiver) {
        let next = self.next_sequence();
        stream::open(self.client, self.client_id, next)
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    pub(crate) async fn begin(&self) -> SessionSequenceGuard<'_> {
        loop {
            let ended = self.ended.notified();
            tokio::pin!(ended);
            ended.as_mut().enable();
            let begun = self.sequences().begin();
            match begun {
                Some(sequence) => {
                    return SessionSequenceGuard {
                        session: self,
                        sequence,
                    };
                }
                None => ended.await,
            }
        }
    }

    fn sequences(&self) -> MutexGuard<'_, Sequences> {
        self.sequences.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A pending sequence. It ends when dropped, including when the caller cancels the submission.
pub(crate) struct SessionSequenceGuard<'a> {
    session: &'a Session,
    sequence: u64,
}

impl SessionSequenceGuard<'_> {
    pub(crate) fn stamp(&self) -> SessionDeduplicationFields {
        SessionDeduplicationFields {
            client_id: self.session.client_id.clone(),
            sequence: self.sequence,
            acknowledged_through: self.session.sequences().acknowledged_through(),
        }
    }
}

impl Drop for SessionSequenceGuard<'_> {
    fn drop(&mut self) {
        self.session.sequences().end(self.sequence);
        self.session.ended.notify_waiters();
    }
}
