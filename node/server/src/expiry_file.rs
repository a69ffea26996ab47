//! Follows the rules in `--expire-file`, so that a rule can be withdrawn without a restart.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use raftlog_core::{ExpiryPolicy, NodeInput};
use raftlog_replicate_log::expiry::ExpiryRules;
use raftlog_replicate_log::expiry::slips::SlipPolicy;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::config::{NodeServerConfig, parse_expiry_rules};
use crate::handle::NodeCoreHandle;

/// The pause between two reads.
const PAUSE: Duration = Duration::from_millis(500);
/// The longest rules take a third of this.
const FILE_BYTES_MAX: u64 = 64 << 10;

/// The policy at the start. A leader that began without the rules of the file would retire them, and then announce them again.
pub(crate) fn initial_policy(config: &NodeServerConfig) -> ExpiryPolicy {
    let mut policy = config.expiry.clone();
    if let Some(path) = &config.expire_file {
        policy.rules = read(path, config.expiry_slips).unwrap_or_default();
    }
    policy
}

/// Runs until it is aborted. The core also gets unchanged rules, because it ignores them until it belongs to a cluster.
pub(crate) async fn run(config: Arc<NodeServerConfig>, core: NodeCoreHandle) {
    let Some(path) = &config.expire_file else {
        return;
    };
    let node = config.node;
    let slips = config.expiry_slips;
    let mut logged = Ok(ExpiryRules::default());
    loop {
        let path = path.clone();
        let Ok(rules) = spawn_blocking(move || read(&path, slips)).await else {
            return;
        };
        if rules != logged {
            match &rules {
                Ok(rules) => tracing::info!("Node {node} has the rules of expiry {:?}", rules.texts()),
                Err(why) => tracing::warn!("Node {node} lets nothing expire: {why}"),
            }
            logged.clone_from(&rules);
        }
        core.input(NodeInput::ExpiryRules(rules)).await;
        sleep(PAUSE).await;
    }
}

fn read(path: &Path, slips: SlipPolicy) -> Result<ExpiryRules, String> {
    parse_file(path, slips)
        .map_err(|why| format!("correct the file {} of --expire-file: {why}", path.display()))
}

fn parse_file(path: &Path, slips: SlipPolicy) -> anyhow::Result<ExpiryRules> {
    let mut file = File::open(path)?.take(FILE_BYTES_MAX);
    let text = io::read_to_string(&mut file)?;
    ensure!(file.limit() > 0, "it is too long for a list of rules");
    parse_expiry_rules(&text.lines().map(str::to_owned).collect::<Vec<_>>(), slips)
}
