//! Encoding of AppendEntries messages between members.

use std::hint::black_box;
use std::time::Duration;

use bytes::Bytes;
use raftlog_application::consensus::ReplicaAppendEntries;
use raftlog_model::ids::{ClusterId, LogIndex};
use raftlog_server::fuzzing::{self, PeerMessageKind};

use super::HotPathBench;
use super::entries::{EntryGenerator, LEADER, LEVEL, TERM, id};

const ENTRIES: usize = 16;
const FOLLOWER: u64 = 2;

fn request() -> ReplicaAppendEntries {
    let mut entries = EntryGenerator::submissions();
    ReplicaAppendEntries {
        previous: entries.last(),
        previous_hash: None,
        entries: entries.take(ENTRIES).into(),
        commit: LogIndex(0),
        round: 1,
        heartbeat: false,
        minimum_election_timeout: Duration::from_millis(1_500),
        read_responses: Vec::new(),
    }
}

fn encode(request: ReplicaAppendEntries) -> Vec<u8> {
    let cluster = ClusterId::new(1).expect("the ID is not 0");
    fuzzing::append_entries_bytes(cluster, (id(LEADER), id(FOLLOWER)), TERM, LEVEL, request)
}

/// Encodes a message of the core.
pub(super) struct MessageEncodeBench {
    request: ReplicaAppendEntries,
    prepared: Vec<ReplicaAppendEntries>,
}

impl MessageEncodeBench {
    pub(super) fn new() -> Self {
        Self {
            request: request(),
            prepared: Vec::new(),
        }
    }
}

impl HotPathBench for MessageEncodeBench {
    fn prepare(&mut self, times: usize) {
        self.prepared = vec![self.request.clone(); times];
    }

    fn run(&mut self) {
        for request in self.prepared.drain(..) {
            black_box(encode(request));
        }
    }
}

/// Decodes a message for the core.
pub(super) struct MessageDecodeBench {
    bytes: Bytes,
    prepared: usize,
}

impl MessageDecodeBench {
    pub(super) fn new() -> Self {
        Self {
            bytes: encode(request()).into(),
            prepared: 0,
        }
    }
}

impl HotPathBench for MessageDecodeBench {
    fn prepare(&mut self, times: usize) {
        self.prepared = times;
    }

    fn run(&mut self) {
        for _ in 0..self.prepared {
            let bytes = black_box(self.bytes.clone());
            let input =
                fuzzing::peer_message(PeerMessageKind::AppendEntries, id(LEADER), id(FOLLOWER), bytes);
            black_box(input).expect("an encoded message decodes");
        }
    }
}
