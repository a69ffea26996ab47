//! Waits until a demo offers all features, and until its replicators have executed its operations.

use std::time::Duration;

use raftlog_client::Options;
use raftlog_health::member;

use super::{plan, web_ui};
use crate::{cluster::cluster_status, terminal::failure::CliError};

/// Scripts wait for this text, so it stays the same although the level is higher.
const READY_LINE: &str = "ready at feature level 3";
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// Time limit for the response of each node.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns a line when all state machines listen and all nodes are ready at their highest feature level.
pub(super) async fn wait(options: &plan::DemoConfig<'_>) -> String {
    let client = match web_ui::cluster(options).and_then(|common| common.client(Options::default())) {
        Ok(client) => client,
        Err(CliError::Exit { message, .. }) => {
            return format!("cannot tell when the cluster is up: {message}");
        }
        Err(CliError::OutputClosed) => return "cannot tell when the cluster is up".to_owned(),
    };
    for launch in (1..=options.nodes).filter_map(|number| plan::launch(options, number)) {
        while !launch.is_listening().await {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        if cluster_status::offer_all_features(&client, RESPONSE_TIMEOUT).await {
            return READY_LINE.to_owned();
        }
    }
}

/// Returns when all replicators have executed the operation at `index`, if they print no line that says so.
pub(super) async fn executed(options: &plan::DemoConfig<'_>, index: u64) {
    let client = web_ui::cluster(options).and_then(|common| common.client(Options::default()));
    let (false, Ok(client)) = (options.prints_operations(), client) else {
        return std::future::pending().await;
    };
    loop {
        let nodes = cluster_status::fetch_given(&client, RESPONSE_TIMEOUT).await;
        let mut executed = nodes
            .iter()
            .map(|node| member::executed_index(node.status.as_ref()?));
        if executed.all(|executed| executed >= Some(index)) {
            return;
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}
