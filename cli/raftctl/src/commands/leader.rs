//! `leader transfer`.

use std::time::Duration;

use clap::Subcommand;
use serde::Serialize;

use crate::{
    settings::{common::CommandContext, flags::duration},
    terminal::{failure::CliError, output::BufferedStdout, text},
};

#[derive(Clone, Debug, Subcommand)]
pub(crate) enum LeaderCommand {
    /// Transfer leadership to another node
    Transfer {
        /// Number of the new leader [default: the most up-to-date voter]
        #[arg(value_name = "NODE", value_parser = clap::value_parser!(u32).range(1..))]
        node: Option<u32>,
        /// Time limit
        #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = duration)]
        timeout: Duration,
    },
}

#[derive(Serialize)]
struct LeaderTransferView {
    node: u32,
    member_id: String,
    client_address: String,
    term: u64,
}

/// Transfers leadership to `node`, or to a voter that the leader selects, and prints the new leader.
pub(crate) async fn transfer(
    common: &CommandContext,
    node: Option<u32>,
    timeout: Duration,
) -> Result<(), CliError> {
    let client = common.client_with_timeout(timeout)?;
    let (leader, term) = client.transfer_leadership(node).await?;
    let transferred = LeaderTransferView {
        node: leader.node,
        member_id: text::id(leader.member_id),
        client_address: leader.client_address,
        term,
    };
    BufferedStdout::stdout().result(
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
