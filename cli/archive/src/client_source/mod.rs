//! A real cluster as a [`ArchiveSource`], through the public API.

mod log_reader;
mod replicators;

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt as _, stream::FuturesUnordered};
use raftlog_client::{Client, Endpoint, Error as ClientError};
use raftlog_model::feature::FeatureLevel;
use raftlog_proto::{
    error::reason_of,
    reason,
    v1::{DownloadSnapshotRequest, DownloadSnapshotResponse, ExportConsumersRequest},
};
use tonic::{Status, Streaming};

use crate::{
    consumers::{self, ExportedConsumerTable},
    delivery::{DeliveryExecutorKind, ExecutorProgressRecord},
    error::ArchiveError,
    level::ReachedFeatureLevel,
    object::ArchivePosition,
    source::{
        ArchiveSource, ArchiveSourceClusterInfo, ArchiveSourceReadLimit, ArchiveSourceSnapshotInfo,
        CompactedLogPrefix, SnapshotDataStream,
    },
};
use log_reader::{ArchiverLogReadTask, ClusterLogReader};
pub use replicators::{ArchiveSourceReplicators, ReplicatorFinder};

/// Time limit for each pause of a download.
const DOWNLOAD_IDLE_TIMEOUT: Duration = Duration::from_mins(1);
/// Time limit for the status of a replicator or node.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for telling a node of the archive.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(1);
/// Delay before an interrupted download continues.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Number of consecutive interruptions without any data that end a download.
const INTERRUPTIONS_MAX: u32 = 20;

/// The nodes and replicators of a cluster.
#[derive(Debug)]
pub struct ClusterArchiveSource {
    client: Client,
    /// The [name](crate::ArchiveStore::name) of the archive.
    archive: String,
    finder: Arc<dyn ReplicatorFinder>,
    /// The replicators that were found last.
    replicators: Mutex<ArchiveSourceReplicators>,
}

impl ClusterArchiveSource {
    /// The source keeps these replicators until `finder` finds others. The nodes learn the name of the `archive`.
    pub fn new(
        client: Client,
        archive: String,
        replicators: ArchiveSourceReplicators,
        finder: Arc<dyn ReplicatorFinder>,
    ) -> Self {
        Self {
            client,
            archive,
            finder,
            replicators: Mutex::new(replicators),
        }
    }

    /// The last operation that a replicator knows to be committed.
    pub async fn committed(&self) -> Result<u64, ArchiveError> {
        Ok(self.replicators().any_status().await?.commit_index)
    }

    fn replicators(&self) -> ArchiveSourceReplicators {
        self.lock().clone()
    }

    fn lock(&self) -> MutexGuard<'_, ArchiveSourceReplicators> {
        self.replicators.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn export_request(&self, known_revision: u64) -> ExportConsumersRequest {
        ExportConsumersRequest {
            feature_level_max: FeatureLevel::LATEST.get().into(),
            known_revision: Some(known_revision),
            archive: self.archive.clone(),
            ..ExportConsumersRequest::default()
        }
    }

    /// Tells every node that responds of the archive, so that the cluster still knows it after the loss of a member.
    async fn announce_archive(&self) {
        let endpoints = self.client.endpoints();
        let calls = endpoints.iter().map(|node| {
            self.client
                .export_consumers_of(node, self.export_request(u64::MAX), ANNOUNCE_TIMEOUT)
        });
        futures::future::join_all(calls).await;
    }

    /// The first status from a member of this cluster that knows the operation `committed` to be committed.
    async fn first_status(
        &self,
        cluster: u64,
        committed: u64,
    ) -> Result<raftlog_proto::v1::NodeStatus, ArchiveError> {
        let endpoints = self.client.endpoints();
        let statuses = endpoints.iter().map(|node| {
            Box::pin(async move {
                let status = self.client.status_of(node, STATUS_TIMEOUT).await;
                let status = status.map_err(|error| ArchiveError::unavailable(error.to_string()))?;
                let other = || {
                    ArchiveError::unavailable(format!(
                        "{node} is no member of cluster {cluster:016x}: see 'raftctl status'"
                    ))
                };
                (status.cluster_id == cluster && status.commit_index >= committed)
                    .then_some(status)
                    .ok_or_else(other)
            })
        });
        let (status, _) = futures::future::select_ok(statuses).await?;
        Ok(status)
    }
}

fn temporary(error: &ClientError) -> ArchiveError {
    ArchiveError::temporary(error.to_string())
}

impl ArchiveSource for ClusterArchiveSource {
    type Operations = ClusterLogReader;
    type Data = ArchiverSnapshotDownload;

    async fn cluster(&self) -> Result<ArchiveSourceClusterInfo, ArchiveError> {
        // Without any node, the known replicators may still serve the log.
        if let Ok(found) = self.finder.find().await {
            *self.lock() = found;
        }
        let status = self.replicators().any_status().await?;
        self.announce_archive().await;
        let committed = ArchivePosition {
            index: status.commit_index,
            running_hash: status.commit_hash,
            attributes_hash: status.commit_attributes_hash,
        };
        Ok(ArchiveSourceClusterInfo {
            cluster: status.cluster_id,
            committed,
            attributes_from: status.attributes_from,
        })
    }

    async fn keeps_history(&self, cluster: u64) -> Option<bool> {
        self.replicators().any_keeps_history(cluster).await
    }

    async fn dropped(&self, cluster: u64, next: u64) -> CompactedLogPrefix {
        self.replicators().dropped(cluster, next).await
    }

    fn operations(&self, cluster: u64, from: u64, until: ArchiveSourceReadLimit) -> ClusterLogReader {
        let reading = ArchiverLogReadTask {
            replicators: self.replicators(),
            finder: Arc::clone(&self.finder),
            cluster,
        };
        ClusterLogReader::start(reading, from, until)
    }

    async fn consumers(
        &self,
        cluster: u64,
        known: u64,
    ) -> Result<Option<ExportedConsumerTable>, ArchiveError> {
        // A cluster of version 0.5.0 is archived at any level, as before its upgrade.
        let status = self.first_status(cluster, 0).await?;
        if status.feature_level < FeatureLevel::CONSUMERS.get().into() {
            return Ok(None);
        }
        let mut pages = consumers::ConsumerTablePages::default();
        for _ in 0..consumers::PAGES_MAX {
            let request = ExportConsumersRequest {
                after: pages.last_name(),
                next_key: pages.next_key.clone(),
                revision: pages.revision,
                ..self.export_request(known)
            };
            let page = self
                .client
                .export_consumers(request)
                .await
                .map_err(|error| temporary(&error))?;
            if page.cluster_id != cluster {
                self.client.advance();
                return Err(ArchiveError::temporary(
                    "a node of another cluster has answered: check the endpoints",
                ));
            }
            if page.revision <= known {
                return Ok(Some(ExportedConsumerTable {
                    index: page.commit_index,
                    revision: page.revision,
                    consumers: consumers::StoredConsumers::new(),
                }));
            }
            let invalid = |why| {
                ArchiveError::temporary(format!(
                    "a node has sent an invalid table of consumers ({why}): check its version"
                ))
            };
            pages.add(&page).map_err(invalid)?;
            if !page.more {
                return Ok(Some(ExportedConsumerTable {
                    index: page.commit_index,
                    revision: page.revision,
                    consumers: pages.decode().map_err(invalid)?,
                }));
            }
        }
        Err(ArchiveError::temporary(
            "the table of consumers does not end: check the version of the nodes",
        ))
    }

    async fn level(&self, cluster: u64, committed: u64) -> Option<ReachedFeatureLevel> {
        let status = self.first_status(cluster, committed).await.ok()?;
        Some(ReachedFeatureLevel {
            index: status.feature_level_after.unwrap_or(status.commit_index),
            level: FeatureLevel::new(status.feature_level.try_into().ok()?)?,
        })
    }

    async fn progress(&self, cluster: u64) -> Option<ExecutorProgressRecord> {
        let endpoints = self.client.endpoints();
        let requests = endpoints
            .iter()
            .map(|node| self.client.status_of(node, STATUS_TIMEOUT));
        let mut responses = requests.collect::<FuturesUnordered<_>>();
        let mut statuses = Vec::new();
        while let Some(answer) = responses.next().await {
            let Some(status) = answer.ok().filter(|status| status.cluster_id == cluster) else {
                continue;
            };
            // Other executors have no progress to archive, so there is no need to wait for the remaining nodes.
            let executor = status.replicator.as_ref().and_then(|it| it.executor.as_ref());
            if executor.is_some_and(|executor| DeliveryExecutorKind::of(&executor.kind).is_none()) {
                return None;
            }
            statuses.push(status);
        }
        ExecutorProgressRecord::of(&statuses)
    }

    async fn snapshot(&self) -> Result<(ArchiveSourceSnapshotInfo, ArchiverSnapshotDownload), ArchiveError> {
        let taken = self.client.take_snapshot().await;
        let (response, node) = taken.map_err(|error| temporary(&error))?;
        let manifest = response.snapshot.ok_or_else(|| {
            ArchiveError::permanent(format!(
                "{node} answered without a snapshot: check that it is a node of this version"
            ))
        })?;
        let status = self.client.status_of(&node, STATUS_TIMEOUT).await;
        let replicator = status.map_err(|error| temporary(&error))?.replicator;
        let executor = replicator
            .and_then(|replicator| replicator.executor)
            .ok_or_else(|| {
                ArchiveError::temporary(format!(
                    "{node} does not say which executor it has: start its replicator"
                ))
            })?;
        let download = ArchiverSnapshotDownload {
            client: self.client.clone(),
            node,
            request: DownloadSnapshotRequest {
                last_log_index: manifest.last_log_index,
                crc: manifest.crc,
                offset: 0,
            },
            bytes: manifest.bytes,
            stream: None,
        };
        let taken = ArchiveSourceSnapshotInfo {
            position: ArchivePosition {
                index: response.index,
                running_hash: response.running_hash,
                attributes_hash: response.attributes_hash,
            },
            manifest,
            executor: executor.kind,
        };
        Ok((taken, download))
    }
}

/// A snapshot that is being downloaded. An interrupted download continues with a new stream.
#[derive(Debug)]
pub struct ArchiverSnapshotDownload {
    client: Client,
    node: Endpoint,
    /// Its offset is that of the next data.
    request: DownloadSnapshotRequest,
    bytes: u64,
    stream: Option<Streaming<DownloadSnapshotResponse>>,
}

impl SnapshotDataStream for ArchiverSnapshotDownload {
    async fn next(&mut self) -> Result<Option<Bytes>, ArchiveError> {
        let mut interruptions = 0;
        while self.request.offset < self.bytes {
            match self.receive().await {
                Ok(Some(chunk)) if chunk.offset == self.request.offset && !chunk.data.is_empty() => {
                    self.request.offset += chunk.data.len() as u64;
                    return Ok(Some(chunk.data));
                }
                Err(status) if reason_of(&status).as_deref() == Some(reason::SNAPSHOT_GONE) => {
                    return Err(ArchiveError::temporary(format!(
                        "{} replaced the snapshot during its download: {}",
                        self.node,
                        status.message()
                    )));
                }
                failed if interruptions == INTERRUPTIONS_MAX => {
                    let why = failed
                        .as_ref()
                        .err()
                        .map_or("it does not send the next data", Status::message);
                    return Err(ArchiveError::temporary(format!(
                        "cannot download a snapshot from {}: {why}",
                        self.node
                    )));
                }
                _ => {
                    interruptions += 1;
                    self.stream = None;
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
        Ok(None)
    }
}

impl ArchiverSnapshotDownload {
    async fn receive(&mut self) -> Result<Option<DownloadSnapshotResponse>, Status> {
        let received = tokio::time::timeout(DOWNLOAD_IDLE_TIMEOUT, async {
            let stream = match &mut self.stream {
                Some(stream) => stream,
                none => none.insert(self.client.download_snapshot(&self.node, self.request).await?),
            };
            stream.message().await
        });
        let timed_out = |_| Status::deadline_exceeded("no data in time");
        received.await.map_err(timed_out)?
    }
}
