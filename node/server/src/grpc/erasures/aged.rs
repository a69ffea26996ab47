//! The range of an erasure by time leaves out imports, which have the time of their import, and settings that are not due, even if they
//! were cancelled or replaced. So the leader searches for both, and erases them by index. If it fails meanwhile, a repeat finds the rest.

use raftlog_model::ids::OperationIndex;
use raftlog_proto::v1;
use raftlog_replicate_log::erasure::{ErasureSelection, time_limit};
use raftlog_replicate_log::history_requests::{AgedOperationKind, AgedOperationsRequest};
use tonic::Status;

use super::{ErasureService, incomplete, preconditions};
use crate::grpc::origin::RequestCallerInfo;

impl ErasureService {
    /// Completes the erasure or the dry run that has this response so far.
    pub(super) async fn include_aged(
        &self,
        erasure: &v1::EraseRequest,
        response: &mut v1::EraseResponse,
        origin: &RequestCallerInfo,
    ) -> Result<(), Status> {
        if time_limit(erasure).is_none() {
            return Ok(());
        }
        let search = |kind, from, to| AgedOperationsRequest {
            erasure: erasure.clone(),
            kind,
            from: OperationIndex(from),
            to: OperationIndex(to),
        };
        let settings = (response.has_schedules && response.through > 0)
            .then(|| search(AgedOperationKind::WithdrawnSetting, 1, response.through));
        let imports = (!erasure.ignore_original_time).then(|| {
            search(
                AgedOperationKind::OldImport,
                response.through + 1,
                erasure.through,
            )
        });
        if erasure.dry_run {
            if let Some(settings) = settings {
                self.preview_settings(&settings, response).await?;
            }
            if let Some(imports) = imports {
                self.preview_imports(imports, response).await?;
            }
            return Ok(());
        }
        let committed = OperationIndex(response.index);
        for search in settings.into_iter().chain(imports) {
            let erased = self.erase_found(search, response, origin).await;
            erased.map_err(|cause| {
                incomplete(committed, "imports, or cancelled or replaced schedules", &cause)
            })?;
        }
        Ok(())
    }

    /// Searches only the beginning, so that a dry run stays quick. The range then covers the rest, which may have a match.
    async fn preview_settings(
        &self,
        search: &AgedOperationsRequest,
        response: &mut v1::EraseResponse,
    ) -> Result<(), Status> {
        let found = self.history.call_own_replicator(search).await?;
        let unsearched = (found.through < search.to).then_some(found.through.0 + 1);
        if let Some(first) = found.indexes.first().copied().or(unsearched) {
            include(response, first);
        }
        response.withdrawn_settings = found.indexes;
        Ok(())
    }

    /// Extends the range to the last import, so that a call which takes its `through` from the dry run erases them all.
    async fn preview_imports(
        &self,
        mut search: AgedOperationsRequest,
        response: &mut v1::EraseResponse,
    ) -> Result<(), Status> {
        while search.from <= search.to {
            let found = self.history.call_own_replicator(&search).await?;
            search.from = found.through + 1;
            for index in found.indexes {
                include(response, index);
                response.through = response.through.max(index);
            }
        }
        Ok(())
    }

    async fn erase_found(
        &self,
        mut search: AgedOperationsRequest,
        response: &mut v1::EraseResponse,
        origin: &RequestCallerInfo,
    ) -> Result<(), Status> {
        while search.from <= search.to {
            let found = self.history.call_own_replicator(&search).await?;
            search.from = found.through + 1;
            if let Some(erasure) = ErasureSelection::of_indexes(found.indexes) {
                preconditions::check_cluster(&self.operations.core).await?;
                response.index = self.append(&erasure, origin).await?.0;
                include(response, erasure.from);
            }
        }
        Ok(())
    }
}

fn include(response: &mut v1::EraseResponse, index: u64) {
    if response.first_index == 0 || index < response.first_index {
        response.first_index = index;
    }
}
