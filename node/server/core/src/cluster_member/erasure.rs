//! Removes erased data from the files of a node, after its replicator has done so. The node need not know what was erased:
//!
//! 1. It waits until the erasures are applied to the committed consumer table, because the error of a worker may quote the data.
//! 2. The log continues in a fresh segment.
//! 3. The node takes a snapshot that covers the old segments, and compacts the log, even if snapshots are off.
//! 4. It removes the old segments and all older snapshots, and records that.
//!
//! After a crash, it begins again.

use raftlog_model::ids::{LogIndex, OperationIndex};
use raftlog_planted::plant;

use super::{JoinedNodeCore, feed_view};
use crate::api::NodeOutput;
use crate::history_file::ErasureWatermark;
use crate::store::NodeStorage;

impl JoinedNodeCore {
    /// The entry that a snapshot has to cover for an erasure, and up to which the log has to be compacted.
    pub(super) fn entry_to_erase(&self, store: &NodeStorage) -> Option<LogIndex> {
        self.erasing.and(store.wal.retired_through())
    }

    pub(super) fn erase_when_due(&mut self, store: &mut NodeStorage, outputs: &mut Vec<NodeOutput>) {
        if store.erased.is_changing() {
            return;
        }
        match self.erasing {
            Some(through) => self.finish_erasure(through, store, outputs),
            None => self.begin_erasure(store),
        }
    }

    fn begin_erasure(&mut self, store: &mut NodeStorage) {
        let Some(kept) = self.replicator.feed.reported_progress().history else {
            return;
        };
        let through = kept.erasure.erased_through;
        if store.erased_through() < through
            && through <= feed_view(&self.raft).committed()
            && self
                .raft
                .log()
                .state()
                .committed_table()
                .has_applied_erasures(through)
        {
            self.erasing = Some(through);
            store.wal.retire_segments();
        }
    }

    fn finish_erasure(
        &mut self,
        through: OperationIndex,
        store: &mut NodeStorage,
        outputs: &mut Vec<NodeOutput>,
    ) {
        let Some(entry) = store.wal.retired_through() else {
            return;
        };
        let is_removed = store.wal.has_removed_retired() && store.snapshots.remove_before(entry);
        plant!(NodeKeepsSegments, let is_removed = true);
        if is_removed {
            self.erasing = None;
            store.erased.set(Some(ErasureWatermark(through)));
            outputs.push(self.notice(format!("has carried out the erasures up to index {through}")));
        }
    }
}
