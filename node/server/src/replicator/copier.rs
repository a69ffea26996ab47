//! Carries out the core's requests for operations of other members. The core bounds their number, and chooses the member.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use raftlog_core::{CopyRequest, Input};
use raftlog_proto::MESSAGE_BYTES_MAX;
use raftlog_proto::v1::{self, history_answer, history_question, raft_client::RaftClient};
use replicate_log::{Operation, decode_operations};
use tokio::time::timeout;

use crate::handle::Handle;
use crate::peers::connect::Dialer;
use crate::peers::connections::Connections;

/// The time after which a member counts as dead if it answers neither a connection attempt nor a ping.
const CONNECT_MAX: Duration = Duration::from_secs(5);
/// The time for an answer, which may come from a cold disk and over a slow link.
pub(super) const COPY_ANSWER_MAX: Duration = Duration::from_secs(30);

#[derive(Clone)]
pub(crate) struct Copier {
    core: Handle,
    /// These are not the connections of consensus, whose heartbeats would wait behind the answers.
    connections: Arc<Connections>,
}

impl Copier {
    pub(crate) fn new(core: Handle, dialer: Dialer) -> Self {
        Self {
            core,
            connections: Arc::new(Connections::new(dialer, CONNECT_MAX)),
        }
    }

    /// Starts a task that passes the answer to the core.
    pub(crate) fn ask(&self, request: CopyRequest) {
        let copier = self.clone();
        tokio::spawn(async move {
            let operations = copier.fetch(&request).await.unwrap_or_else(|error| {
tracing::debug!(%error, "Node {} does not send operation {}", request.source.node, request.first);
// Another node may answer at its old address, and only a new connection resolves the name again.
copier.connections.forget(request.source.id);
Vec::new()
});
            copier
                .core
                .input(Input::HistoryCopied {
                    id: request.id,
                    operations,
                })
                .await;
        });
    }

    async fn fetch(&self, request: &CopyRequest) -> anyhow::Result<Vec<Operation>> {
        let call = self.connections.for_call(&self.core.published(), &request.source);
        let (channel, header) = call.context("its address is invalid")?;
        let question = v1::HistoryQuestion {
            from_index: request.first.0,
            to_index: request.last.0,
            selection: None,
            wanted: Some(history_question::Wanted::Copy(true)),
        };
        let mut client = RaftClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
        let asking = client.read_history(v1::ReadHistoryRequest {
            header: Some(header),
            question: Some(question),
        });
        match timeout(COPY_ANSWER_MAX, asking).await??.into_inner().outcome {
            Some(history_answer::Outcome::Part(part)) => Ok(decode_operations(part.copied)?),
            _ => bail!("its answer has no operations"),
        }
    }
}
