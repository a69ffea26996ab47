//! `ExportConsumers`: the committed table of consumers in pages, for archives. It lacks leases, waits and updates, which no restore
//! continues.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use raftlog_core::{CommittedConsumerTable, TakeSnapshotError};
use raftlog_model::table::{KvTableCursor, ReplicatedKvTableDelta};
use raftlog_proto::v1;
use tokio::sync::oneshot;
use tokio::task::AbortHandle;
use tonic::Status;

use super::ClusterService;
use crate::grpc::rejection;
use crate::handle::NodeCoreCommand;

/// Maximum size of the consumers in a page. It keeps a response below the 4 MiB that gRPC clients accept by default.
const PAGE_BYTES_MAX: usize = 3 << 20;
/// The table of an export is kept for this long after each page.
const KEPT_FOR: Duration = Duration::from_mins(1);
/// Maximum number of tables that are kept. The oldest makes way for another.
const KEPT_MAX: usize = 4;

/// The tables of the exports that have further pages, by revision. A task owns each, and frees it when its time is up.
#[derive(Default)]
pub(crate) struct RunningConsumerExports(Mutex<BTreeMap<u64, (Weak<CommittedConsumerTable>, AbortHandle)>>);

impl RunningConsumerExports {
    fn get(&self, revision: u64) -> Option<Arc<CommittedConsumerTable>> {
        let tables = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        tables.get(&revision)?.0.upgrade()
    }

    fn keep(&self, table: Arc<CommittedConsumerTable>) {
        let revision = table.revision;
        let weak = Arc::downgrade(&table);
        let owner = tokio::spawn(async move {
            tokio::time::sleep(KEPT_FOR).await;
            drop(table);
        });
        let mut tables = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, earlier)) = tables.insert(revision, (weak, owner.abort_handle())) {
            earlier.abort();
        }
        if tables.len() > KEPT_MAX
            && let Some((_, (_, oldest))) = tables.pop_first()
        {
            oldest.abort();
        }
    }

    /// Returns a page of the revision that the request names, or else of the `current` table.
    fn next_page(
        &self,
        current: CommittedConsumerTable,
        request: &v1::ExportConsumersRequest,
    ) -> v1::ExportConsumersResponse {
        let kept = request.revision.and_then(|revision| self.get(revision));
        let table = kept.unwrap_or_else(|| Arc::new(current));
        let page = page(&table, request);
        if page.more {
            self.keep(table);
        }
        page
    }
}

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
        Ok(self.exports.next_page(table, request))
    }
}

fn page(
    committed: &CommittedConsumerTable,
    request: &v1::ExportConsumersRequest,
) -> v1::ExportConsumersResponse {
    let mut cursor = KvTableCursor::default();
    if request
        .revision
        .is_none_or(|revision| revision == committed.revision)
    {
        cursor.group = request.after.as_str().into();
        cursor.next_key = Some(request.next_key.clone()).filter(|key| !key.is_empty());
    }
    let is_known = request.known_revision >= Some(committed.revision);
    let ReplicatedKvTableDelta(consumers) = if is_known {
        ReplicatedKvTableDelta::default()
    } else {
        committed.table.next_part(&mut cursor, PAGE_BYTES_MAX)
    };
    let encoded = consumers.into_iter().map(|mut consumer| {
        consumer.forget_workers();
        let mut encoded = Vec::new();
        ReplicatedKvTableDelta(vec![consumer]).encode(&mut encoded);
        encoded.into()
    });
    v1::ExportConsumersResponse {
        cluster_id: committed.cluster.get(),
        revision: committed.revision,
        commit_index: committed.commit_index.0,
        consumers: encoded.collect(),
        more: !is_known && committed.table.continues_at(&cursor),
        next_key: cursor.next_key.unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use raftlog_model::ids::{ClusterId, OperationIndex};
    use raftlog_model::table::{KvTableGroupChange, ReplicatedKvTable, TableGroup};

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
                    ..Default::default()
                },
            );
            assert_eq!((page.consumers.len(), page.more), expected);
            for mut consumer in page.consumers {
                exported.apply(&ReplicatedKvTableDelta::decode(&mut consumer).unwrap());
            }
        }
        assert!(exported == committed.table);
    }

    #[tokio::test]
    async fn consumer_that_changes_between_its_pages_is_exported_at_one_revision() {
        let committed = |revision: u8| {
            let group: TableGroup = (0..60)
                .map(|key| (vec![key].into(), vec![revision; 60_000].into()))
                .collect();
            let mut table = ReplicatedKvTable::default();
            table.apply(&ReplicatedKvTableDelta(vec![KvTableGroupChange::replacing(
                &"a".into(),
                &group,
            )]));
            CommittedConsumerTable {
                cluster: ClusterId::new(1).unwrap(),
                table,
                revision: revision.into(),
                commit_index: OperationIndex(9),
            }
        };
        let exports = RunningConsumerExports::default();
        let first = exports.next_page(committed(1), &v1::ExportConsumersRequest::default());
        let request = v1::ExportConsumersRequest {
            after: "a".into(),
            next_key: first.next_key.clone(),
            revision: Some(first.revision),
            ..Default::default()
        };
        let second = exports.next_page(committed(2), &request);
        assert!(first.more && !second.more);
        let mut exported = ReplicatedKvTable::default();
        for mut change in first.consumers.into_iter().chain(second.consumers) {
            exported.apply(&ReplicatedKvTableDelta::decode(&mut change).unwrap());
        }
        assert!(exported == committed(1).table);

        let of_other_node = RunningConsumerExports::default().next_page(committed(2), &request);
        assert_eq!(
            (of_other_node.revision, of_other_node.next_key),
            (2, first.next_key)
        );
    }
}
