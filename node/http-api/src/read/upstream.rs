//! The messages of a watch or read at the replicator. A message is only taken when the budget allows it and its encoding; until then,
//! flow control holds it back.

use std::sync::Arc;

use bytes::Bytes;
use http_body_util::BodyExt as _;
use prost::Message as _;
use raftlog_access::{Reader, Sight};
use raftlog_net::budget::{Budget, Client, Share};
use raftlog_net::streams::Slot;
use raftlog_net::streams::grpc::PREFIX_BYTES;
use raftlog_proto::{MESSAGE_BYTES_MAX, SHORT_SUBJECTS_PAGE_BYTES_MAX, error, reason, v1};
use tonic::body::Body;
use tonic::{Code, Status};

use super::batch::{Batch, Format};
use crate::backend::Replicator;
use crate::shared::Budgets;

/// Messages up to this length are in the budget [`Budgets::short`].
const SHORT_BYTES_MAX: usize = 8 << 10;
/// Until it is encoded, a message counts this many times its length: in JSON, a byte takes up to six.
pub(super) const GROWTH: usize = 8;

/// Makes the calls of one response.
pub(super) struct Calls {
    pub(super) replicator: Arc<dyn Replicator>,
    pub(super) slot: Arc<Slot>,
    pub(super) budgets: Budgets,
    pub(super) reader: Reader,
    /// The outcome of the reader's check.
    pub(super) sight: Sight,
}

pub(super) struct Upstream {
    body: Body,
    /// Bytes of the body that are not taken yet.
    rest: Bytes,
    /// The call has ended successfully.
    has_ended: bool,
    /// `None` for a watch. The messages of a read have no resume token, and get this instead.
    token: Option<String>,
    format: Format,
    budgets: Budgets,
    client: Client,
}

impl Calls {
    pub(super) async fn read(&self, request: &v1::ReadRequest, format: Format) -> Result<Upstream, Status> {
        let body = self.replicator.read(&self.slot, self.sight, request).await;
        let body = body.map_err(|failure| self.reader.explain(self.sight, failure))?;
        Ok(self.upstream(body, format).with_token(String::new()))
    }

    pub(super) async fn watch(&self, request: &v1::WatchRequest, format: Format) -> Result<Upstream, Status> {
        Ok(self.upstream(
            self.replicator.watch(&self.slot, self.sight, request).await?,
            format,
        ))
    }

    /// A page of subjects, and a share that also allows its encoding.
    pub(super) async fn list_subjects(
        &self,
        request: &v1::ListSubjectsRequest,
    ) -> Result<(v1::ListSubjectsResponse, Share), Status> {
        let body = self
            .replicator
            .list_subjects(&self.slot, self.sight, request)
            .await?;
        let mut upstream = self.upstream(body, Format::Page);
        let (bytes, share) = upstream.message(budget_of_page).await?.ok_or_else(broken)?;
        // A call that is left before its end would be reset.
        if !upstream.is_at_end().await? {
            return Err(broken());
        }
        Ok((
            v1::ListSubjectsResponse::decode(bytes).map_err(|_| broken())?,
            share,
        ))
    }

    fn upstream(&self, body: Body, format: Format) -> Upstream {
        Upstream {
            body,
            rest: Bytes::new(),
            has_ended: false,
            token: None,
            format,
            budgets: self.budgets.clone(),
            client: self.slot.client(),
        }
    }
}

impl Upstream {
    /// Gives the messages of a read the token of a watch, from which the IDs of their events take the cluster.
    pub(super) fn with_token(mut self, token: String) -> Self {
        self.token = Some(token);
        self
    }

    /// Waits until it is known whether another message follows.
    pub(super) async fn is_at_end(&mut self) -> Result<bool, Status> {
        while self.rest.is_empty() && !self.has_ended {
            let frame = self.body.frame().await.ok_or_else(broken)??;
            match frame.into_data() {
                Ok(data) => self.rest = data,
                Err(frame) => match frame.trailers_ref().and_then(Status::from_header_map) {
                    Some(status) if status.code() == Code::Ok => self.has_ended = true,
                    status => return Err(status.unwrap_or_else(broken)),
                },
            }
        }
        Ok(self.rest.is_empty())
    }

    /// The bytes of the next message with their share, or `None` after the last.
    async fn message(
        &mut self,
        budget_of: fn(&Budgets, usize) -> &Arc<Budget>,
    ) -> Result<Option<(Bytes, Share)>, Status> {
        if self.is_at_end().await? {
            return Ok(None);
        }
        let prefix = self.take(PREFIX_BYTES).await?;
        let length = match prefix[..] {
            [0, a, b, c, d] => u32::from_be_bytes([a, b, c, d]) as usize,
            _ => return Err(broken()),
        };
        if length > MESSAGE_BYTES_MAX {
            return Err(broken());
        }
        let mut share = budget_of(&self.budgets, length).share_for(self.client);
        share.grow(size_of::<Batch>() + GROWTH * length).await;
        Ok(Some((self.take(length).await?.into(), share)))
    }

    /// The next message, or `None` after the last. The call cannot go on if this is cancelled.
    pub(super) async fn next(&mut self) -> Result<Option<Batch>, Status> {
        let Some((bytes, share)) = self.message(budget_of_operations).await? else {
            return Ok(None);
        };
        let message = match &self.token {
            None => v1::WatchResponse::decode(bytes),
            Some(token) => v1::ReadResponse::decode(bytes).map(|read| v1::WatchResponse {
                operations: read.operations,
                commit_index: read.commit_index,
                resume_token: token.clone(),
                searched_through: read.searched_through,
                since_index: read.since_index,
            }),
        };
        // A replicator that does not say how far it has searched ignores filters.
        let message = message.ok().filter(|message| message.searched_through.is_some());
        Ok(Some(Batch::encode(
            message.ok_or_else(broken)?,
            self.format,
            share,
        )))
    }

    /// The next message of a call that has to have one, as a watch does.
    pub(super) async fn expect_next(&mut self) -> Result<Batch, Status> {
        self.next().await?.ok_or_else(broken)
    }

    /// A copy: the body yields more bytes only when the previous are dropped.
    async fn take(&mut self, length: usize) -> Result<Vec<u8>, Status> {
        let mut bytes = Vec::with_capacity(length);
        while bytes.len() < length {
            if self.is_at_end().await? {
                return Err(broken());
            }
            let count = self.rest.len().min(length - bytes.len());
            bytes.extend_from_slice(&self.rest[..count]);
            self.rest = self.rest.slice(count..);
        }
        Ok(bytes)
    }
}

fn budget_of_operations(budgets: &Budgets, length: usize) -> &Arc<Budget> {
    if length <= SHORT_BYTES_MAX {
        &budgets.short
    } else {
        &budgets.long
    }
}

fn budget_of_page(budgets: &Budgets, length: usize) -> &Arc<Budget> {
    if length > SHORT_BYTES_MAX && length <= SHORT_SUBJECTS_PAGE_BYTES_MAX {
        &budgets.short_pages
    } else {
        budget_of_operations(budgets, length)
    }
}

pub(super) fn broken() -> Status {
    let message =
        "this node's replicator has sent an incomplete or invalid response: continue at another node";
    error::status(Code::Unavailable, reason::NO_REPLICATOR, message)
}
