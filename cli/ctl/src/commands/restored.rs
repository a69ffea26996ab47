//! The result of `archive restore` and `snapshot restore`.

use serde::Serialize;

use crate::{
    advice,
    failure::Failure,
    output::{Format, Output},
};

/// A data directory that was created.
#[derive(Serialize)]
pub(super) struct RestoredView {
    pub(super) data_dir: String,
    pub(super) node: u32,
    pub(super) member_id: String,
    pub(super) cluster_id: String,
    /// The last restored operation.
    pub(super) index: u64,
    pub(super) running_hash: String,
}

impl RestoredView {
    /// Prints the next steps for the node at `address`, or the view itself. `more` follows the steps by hand.
    pub(super) fn print(&self, format: Format, address: &str, more: &str) -> Result<(), Failure> {
        let Self {
            data_dir,
            node,
            member_id,
            cluster_id,
            ..
        } = self;
        let table = || {
            let by_hand = format!(
                "Start it with --id {node} --data-dir {data_dir}. Start the other nodes with empty data directories, and add them with \
                 'raftctl member add HOST:PORT' and 'raftctl member promote NODE'.{more}"
            );
            let steps = advice::after_restore(address, by_hand);
            format!(
                "Done. Node {node} is the only voter of cluster {cluster_id}, as member {member_id}. {steps}"
            )
        };
        Output::stdout().result(format, self, table, || cluster_id.clone())
    }
}
