//! Simulated clients. Each client submits operations, retries them at any node until they are acknowledged, and reads in
//! between. A read must reflect everything that any client knew to be committed before it.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use raftlog_application::entry::PlainOperation;
use raftlog_application::session::owner;
use raftlog_core::{Proposal, RequestId};
use raftlog_model::attributes::SubmitterIdentity;
use raftlog_model::ids::OperationIndex;
use raftlog_model::submission::ClientSessionSequence;
use raftlog_time::MonotonicTime;

use crate::secrets;
use crate::submissions::SubmissionNumber;

/// Number of a client: 0, 1, 2, ...
pub(crate) type ClientNumber = u32;

/// The identity of a client or a writer. Every second one is anonymous.
pub(crate) fn submitter(number: u32) -> SubmitterIdentity {
    let identity = if number.is_multiple_of(2) {
        format!("cn:client-{number}")
    } else {
        String::new()
    };
    SubmitterIdentity::new(identity.into()).expect("it is short")
}

/// A submission in a request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SimAppendAttempt {
    pub(crate) writer: u32,
    pub(crate) sequence: u64,
    pub(crate) number: SubmissionNumber,
    pub(crate) acknowledged_through: u64,
    /// The last committed operation when it was sent.
    pub(crate) committed: OperationIndex,
    /// Its submission was committed by then.
    pub(crate) is_repeat: bool,
}

/// The session of a client, which ensures that its operations are appended once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum SimClientSession {
    /// The client chose the ID.
    Named(Arc<str>),
    /// The cluster chooses the ID; `None` until the session is open.
    Opened(Option<Arc<str>>),
    /// No session. The client does not retry an operation that may have been appended.
    None,
}

#[derive(Debug)]
pub(crate) struct SimClient {
    pub(crate) session: SimClientSession,
    next_sequence: u64,
    /// Unacknowledged operations by their sequence.
    pub(crate) pending: BTreeMap<u64, SimUnackedOperation>,
    pub(crate) acknowledged: u64,
    /// Whether the client's requests say which responses it has. Otherwise its session grows.
    pub(crate) acknowledges: bool,
}

/// An unacknowledged operation, with its latest request.
#[derive(Debug, Clone)]
pub(crate) struct SimUnackedOperation {
    pub(crate) data: Bytes,
    pub(crate) latest: RequestId,
}

#[derive(Debug, Clone)]
pub(crate) enum SimClientRequest {
    /// Appends an operation.
    Operation {
        client: ClientNumber,
        sequence: u64,
        data: Bytes,
        acknowledged_through: u64,
        session: Option<Arc<str>>,
    },
    /// Appends an operation of a concurrent caller of the client library.
    Shared(PlainOperation),
    /// Appends a submission of a writer.
    Append(SimAppendAttempt),
    /// Opens a session.
    OpenSession { client: ClientNumber },
    /// Reads. `floor` is the highest index that any client knew to be committed before the request.
    Read { floor: OperationIndex },
    /// Appends an operation without a session, to measure the latency.
    Measured { data: Bytes, sent: MonotonicTime },
}

impl SimClient {
    pub(crate) fn new(session: SimClientSession, acknowledges: bool) -> Self {
        Self {
            session,
            next_sequence: 1,
            pending: BTreeMap::new(),
            acknowledged: 0,
            acknowledges,
        }
    }

    /// Whether the client has to open a session first.
    pub(crate) fn needs_session(&self) -> bool {
        self.session == SimClientSession::Opened(None)
    }

    /// Handles the expiry of the session. Pending operations may have been appended, so the client must not retry them in another
    /// session.
    pub(crate) fn session_expired(&mut self) {
        self.session = SimClientSession::Opened(None);
        self.pending.clear();
    }

    fn session_id(&self) -> Option<Arc<str>> {
        match &self.session {
            SimClientSession::Named(id) | SimClientSession::Opened(Some(id)) => Some(Arc::clone(id)),
            SimClientSession::Opened(None) | SimClientSession::None => None,
        }
    }

    /// Creates an operation and returns its sequence.
    pub(crate) fn begin(&mut self, number: ClientNumber, bytes: usize, has_secret: bool) -> u64 {
        let sequence = self.next_sequence;
        self.next_sequence += 1;
        let name = format!("c{number}-{sequence}");
        let text = if has_secret { secrets::named(&name) } else { name };
        let mut data = text.into_bytes();
        data.resize(data.len().max(bytes), b'.');
        let data = Bytes::from(data);
        self.pending
            .insert(sequence, SimUnackedOperation { data, latest: 0 });
        sequence
    }

    /// Creates a request for an operation if it is still pending.
    pub(crate) fn request(&self, number: ClientNumber, sequence: u64) -> Option<SimClientRequest> {
        let lowest = self.pending.keys().next().copied()?;
        let operation = self.pending.get(&sequence)?;
        Some(SimClientRequest::Operation {
            client: number,
            sequence,
            data: operation.data.clone(),
            acknowledged_through: if self.acknowledges { lowest - 1 } else { 0 },
            session: self.session_id(),
        })
    }
}

impl SimClientRequest {
    pub(crate) fn submitter(&self) -> SubmitterIdentity {
        match self {
            Self::Operation { client, .. } => submitter(*client),
            _ => SubmitterIdentity::default(),
        }
    }

    /// The proposal for a node; `None` for a read and for a writer's submission.
    pub(crate) fn proposal(&self, id: RequestId) -> Option<Proposal> {
        match self {
            Self::Operation {
                client,
                sequence,
                data,
                acknowledged_through,
                session,
            } => Some(Proposal::plain(
                id,
                PlainOperation {
                    data: data.clone(),
                    session: session.as_ref().map(|client_id| ClientSessionSequence {
                        // Every second client has an identity, as with TLS and access rules.
                        client_id: if client % 4 == 1 || client % 4 == 2 {
                            owner::claim(client_id, &client.to_string())
                        } else {
                            Arc::clone(client_id)
                        },
                        sequence: *sequence,
                        acknowledged_through: *acknowledged_through,
                    }),
                },
            )),
            Self::Measured { data, .. } => Some(Proposal::plain(
                id,
                PlainOperation {
                    data: data.clone(),
                    session: None,
                },
            )),
            Self::Shared(operation) => Some(Proposal::plain(id, operation.clone())),
            Self::OpenSession { .. } => Some(Proposal::open_session(id)),
            Self::Read { .. } | Self::Append(_) => None,
        }
    }
}
