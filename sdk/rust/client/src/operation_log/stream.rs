//! An open stream of responses, in the same form for watches, reads and loads.

use std::{collections::BTreeMap, time::Instant};

use raftlog_proto::v1::{ReadResponse, WatchResponse};
use tonic::{Status, Streaming};

use super::batch::Batch;
use crate::endpoint::Endpoint;

/// An open stream.
#[derive(Debug)]
pub(super) struct ActiveReadStream {
    pub(super) endpoint: Endpoint,
    pub(super) source: LogResponseStream,
    pub(super) since: Instant,
    /// The request has a limit, so there may be matches that the stream does not send.
    pub(super) has_limit: bool,
    /// These four are from the latest message. The first is the index that the replicator has found for a time, or 0.
    pub(super) since_index: u64,
    pub(super) expired_through: Option<u64>,
    pub(super) expiry_checksum: u64,
    pub(super) cutoffs: BTreeMap<String, u64>,
}

#[derive(Debug)]
pub(super) enum LogResponseStream {
    Watch(Streaming<WatchResponse>),
    Read(Streaming<ReadResponse>),
    /// The whole result of a load, until it is taken.
    Loaded(Option<ReadResponse>),
}

pub(super) type LogStreamMessage = (Batch, Option<u64>);

impl ActiveReadStream {
    /// The next message with its `searched_through`.
    pub(super) async fn message(&mut self) -> Result<Option<LogStreamMessage>, Status> {
        let message = match &mut self.source {
            LogResponseStream::Watch(stream) => stream.message().await?.map(|message| {
                self.since_index = message.since_index;
                self.expired_through = Some(message.expired_through);
                self.expiry_checksum = message.expiry_checksum;
                self.cutoffs = message.cutoffs.into_iter().collect();
                let batch = Batch {
                    operations: message.operations,
                    commit_index: message.commit_index,
                    resume_token: Some(message.resume_token).filter(|token| !token.is_empty()),
                };
                (batch, message.searched_through)
            }),
            LogResponseStream::Read(stream) => stream
                .message()
                .await?
                .map(|message| self.read_message_of(message)),
            LogResponseStream::Loaded(response) => {
                response.take().map(|message| self.read_message_of(message))
            }
        };
        Ok(message)
    }

    fn read_message_of(&mut self, response: ReadResponse) -> LogStreamMessage {
        self.since_index = response.since_index;
        self.expired_through = Some(response.expired_through);
        self.expiry_checksum = response.expiry_checksum;
        let batch = Batch {
            operations: response.operations,
            commit_index: response.commit_index,
            resume_token: None,
        };
        (batch, response.searched_through)
    }
}
