//! `leader transfer`.

use std::time::Duration;

use raftlog_client::Options;
use serde::Serialize;

use crate::{args::Common, failure::Failure, output::Output, text};

#[derive(Serialize)]
struct Transferred {
    node: u32,
    member_id: String,
    client_address: String,
    term: u64,
}

/// Transfers leadership to `node`, or to a voter that the leader selects, and prints the new leader.
pub(crate) async fn transfer(common: &Common, node: Option<u32>, timeout: Duration) -> Result<(), Failure> {
    let options = Options {
        timeout,
        ..Options::default()
    };
    let client = common.client(options)?;
    let (leader, term) = client.transfer_leadership(node).await?;
    let transferred = Transferred {
        node: leader.node,
        member_id: text::id(leader.member_id),
        client_address: leader.client_address,
        term,
    };
    Output::stdout().result(
        common.output,
        &transferred,
        || {
            format!(
                "Node {} at {} leads term {term}",
                transferred.node, transferred.client_address
            )
        },
        || transferred.node.to_string(),
    )
}
