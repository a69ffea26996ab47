//! Client sessions.

use std::time::Duration;

use raftlog_application::entry::PlainOperation;
use raftlog_model::ids::OperationIndex;
use raftlog_model::submission::ClientSessionSequence;

use super::node::{TestNode, empty_disk};
use crate::{NodeInput, Proposal, ProposalBatch};

/// The session ID depends on the entry, which may have left memory before the response is made.
#[test]
fn session_id_does_not_depend_on_entries_in_memory() {
    let mut node = TestNode::single_voter(empty_disk());
    node.node.config.limits.recent_bytes_max = 0;
    node.run(Duration::from_secs(10));
    let mut submit = |id, proposed: Proposal| {
        let proposal = Proposal { id, ..proposed };
        node.handle(NodeInput::Submit(ProposalBatch::of([proposal])));
        node.run(Duration::from_secs(1));
        node.responses[&id].clone().unwrap()
    };
    let opened = submit(1, Proposal::open_session(0));
    let session = ClientSessionSequence {
        client_id: opened.session_id().into(),
        sequence: 1,
        acknowledged_through: 0,
    };
    let operation = PlainOperation {
        data: "op".into(),
        session: Some(session),
    };
    assert_eq!(
        submit(2, Proposal::plain(0, operation)).operation_index,
        OperationIndex(1)
    );
}
