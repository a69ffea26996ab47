//! The proposals on their way to the node. A later proposal replaces an earlier one of its proposer, so this holds one of each at most.

use std::collections::BTreeMap;

use raftlog_replicate_log::proposal::{Proposer, ReplicatorProposal};
use tokio::sync::watch;
use tokio_stream::wrappers::WatchStream;
use tokio_stream::{Stream, StreamExt as _, StreamMap};

#[derive(Debug, Clone)]
pub(super) struct ProposalOutbox(BTreeMap<Proposer, watch::Sender<Option<ReplicatorProposal>>>);

impl ProposalOutbox {
    /// Also returns the proposals to send, which end once all clones of the outbox are dropped.
    pub(super) fn new() -> (Self, impl Stream<Item = ReplicatorProposal>) {
        let mut senders = BTreeMap::new();
        let mut streams = StreamMap::new();
        for proposer in Proposer::ALL {
            let (sender, receiver) = watch::channel(None);
            senders.insert(proposer, sender);
            streams.insert(proposer, WatchStream::from_changes(receiver));
        }
        (Self(senders), streams.filter_map(|(_, proposal)| proposal))
    }

    pub(super) fn send(&self, proposal: ReplicatorProposal) {
        self.0[&proposal.id().proposer].send_replace(Some(proposal));
    }
}
