//! `ExportConsumers`: the committed table of consumers in pages, for archives. It lacks leases, waits and updates, which no restore
//! continues, and which an archiver of version 0.3.0 would reject.

use raftlog_application::table::ReplicatedKvTableDelta;
use raftlog_core::{CommittedConsumerTable, TakeSnapshotError};
use raftlog_proto::v1;
use tokio::sync::oneshot;
use tonic::Status;

use super::ClusterService;
use crate::grpc::rejection;
use crate::handle::NodeCoreCommand;

/// Maximum size of the consumers in a page. It keeps a response below the 4 MiB that gRPC clients accept by default.
const PAGE_BYTES_MAX: usize = 3 << 20;

impl ClusterService {
    pub(super) async fn export(
        &self,
        request: &v1::ExportConsumersRequest,
    ) -> Result<v1::ExportConsumersResponse, Status> {
        let (response, table) = oneshot::channel();
        self.core.command(NodeCoreCommand::ConsumerTable(response)).await;
        let table = table.await.map_err(|_| super::stopping())?;
        let table = table.ok_or_else(|| rejection::snapshot(TakeSnapshotError::Unformed))?;
        // A node that is cut off would report an old table as the current one.
        if !self.core.published().leader_is_live {
            return Err(rejection::no_leader(None));
        }
        Ok(page(&table, request))
    }
}

fn page(
    committed: &CommittedConsumerTable,
    request: &v1::ExportConsumersRequest,
) -> v1::ExportConsumersResponse {
    let (ReplicatedKvTableDelta(consumers), more) = if request.known_revision >= Some(committed.revision) {
        Default::default()
    } else {
        let mut table = committed.table.clone();
        table.apply(&committed.table.changes_to_forget_workers().unwrap_or_default());
        table.part_after(&request.after, PAGE_BYTES_MAX)
    };
    let encoded = consumers.into_iter().map(|consumer| {
        let mut encoded = Vec::new();
        ReplicatedKvTableDelta(vec![consumer]).encode(&mut encoded);
        encoded.into()
    });
    v1::ExportConsumersResponse {
        cluster_id: committed.cluster.get(),
        revision: committed.revision,
        commit_index: committed.commit_index.0,
        consumers: encoded.collect(),
        more,
    }
}

#[cfg(test)]
mod tests {
    use raftlog_application::table::{KvTableGroupChange, ReplicatedKvTable, TableGroup};
    use raftlog_raft::ids::{ClusterId, OperationIndex};

    use super::*;

    #[test]
    fn pages_have_the_whole_table_unless_its_revision_is_known() {
        let group: TableGroup = (0..15)
            .map(|key| (vec![key].into(), vec![key; 60_000].into()))
            .collect();
        let groups = ["a", "b", "c", "d"].map(|name| KvTableGroupChange::replacing(&name.into(), &group));
        let mut committed = CommittedConsumerTable {
            cluster: ClusterId::new(1).unwrap(),
            table: ReplicatedKvTable::default(),
            revision: 4,
            commit_index: OperationIndex(9),
        };
        committed.table.apply(&ReplicatedKvTableDelta(groups.into()));
        let mut exported = ReplicatedKvTable::default();
        for (known_revision, after, expected) in [
            (None, "", (3, true)),
            (Some(3), "c", (1, false)),
            (Some(4), "", (0, false)),
        ] {
            let after = after.to_owned();
            let page = page(
                &committed,
                &v1::ExportConsumersRequest {
                    known_revision,
                    after,
                },
            );
            assert_eq!((page.consumers.len(), page.more), expected);
            for mut consumer in page.consumers {
                exported.apply(&ReplicatedKvTableDelta::decode(&mut consumer).unwrap());
            }
        }
        assert!(exported == committed.table);
    }
}
