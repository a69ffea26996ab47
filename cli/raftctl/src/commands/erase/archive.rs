//! An archive in `--archive`.

use std::time::Duration;

use raftlog_archive::erasures::{
    ArchiveErasureProgress, progress, progress_of_predecessor, progress_of_rules,
};
use raftlog_archive::{ArchiveError, ArchiveLocation, ArchiveStore, CloudProvider, MissingDirectoryPolicy};
use raftlog_health::ClusterHealth;
use raftlog_proto::v1::ErasurePredecessor;
use tokio::sync::Mutex;

use super::poller::ErasurePoller;
use super::status::{ArchiveErasureView, DataCopyErasureState};
use super::{DeletedCopy, EraseArgs};
use crate::{
    cluster::{archives, cluster_status, status_collector::ClusterStatusCollector},
    settings::common::CommandContext,
    terminal::{failure::CliError, text},
};

/// Time limit for the status of each node.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// An archiver with the default flush interval needs a minute.
const CATCH_UP_MAX: Duration = Duration::from_mins(5);

pub(super) struct ArchiveErasureChecker {
    store: ArchiveStore,
    cluster: u64,
    /// The result of the last search.
    searched: Mutex<Option<ArchiveErasureProgress>>,
    /// The user has deleted the old versions of its objects.
    are_old_versions_gone: bool,
    /// Whether its provider keeps overwritten objects unless that is turned off.
    pub(super) soft_deletes_by_default: bool,
}

impl ArchiveErasureChecker {
    pub(super) async fn open_all(
        common: &CommandContext,
        arguments: &EraseArgs,
    ) -> Result<Vec<Self>, CliError> {
        let mut archives = Vec::new();
        for location in &arguments.archives {
            archives.push(Self::open(common, arguments, location).await?);
        }
        Ok(archives)
    }

    async fn open(
        common: &CommandContext,
        arguments: &EraseArgs,
        location: &ArchiveLocation,
    ) -> Result<Self, CliError> {
        let store = archives::open(
            location,
            MissingDirectoryPolicy::Fail,
            &arguments.bucket.clone().into(),
        )?;
        let nodes = ClusterStatusCollector::new(common, RESPONSE_TIMEOUT)?
            .nodes()
            .await;
        let cluster = ClusterHealth::new(&nodes)
            .members
            .first()
            .map(|member| member.cluster_id);
        let unknown = "no member tells the ID of the cluster: see 'raftctl status'";
        let cluster = cluster
            .ok_or_else(|| CliError::failed(cluster_status::refusal(&nodes).as_deref().unwrap_or(unknown)))?;
        let soft_deletes_by_default =
            matches!(location, ArchiveLocation::Bucket(bucket) if bucket.provider == CloudProvider::Google);
        Ok(Self {
            store,
            cluster,
            searched: Mutex::default(),
            are_old_versions_gone: arguments.gone.contains(&DeletedCopy::OldVersions),
            soft_deletes_by_default,
        })
    }

    /// The name by which the cluster knows the archive.
    pub(super) fn name(&self) -> String {
        self.store.name()
    }

    /// Waits until the operations up to `last` are archived.
    pub(super) async fn wait_for(&self, last: u64, limit: Option<Duration>) -> Result<(), CliError> {
        let mut waiting = ErasurePoller::up_to(limit.unwrap_or(CATCH_UP_MAX));
        let url = self.store.url();
        loop {
            let end = self
                .store
                .end(&self.store.contents(self.cluster).await?)
                .await?
                .index;
            if end >= last {
                return Ok(());
            }
            if !waiting
                .pause(format!("operation {last} in {url}, which ends with {end}"))
                .await
            {
                return Err(CliError::failed(format!(
                    "nothing was erased: {url} ends with operation {end}, before {last}; check the URL and the archiver"
                )));
            }
        }
    }

    /// A search lists the whole archive, and a wait may last a week. So it searches again only if the rules tell something else.
    async fn progress(
        &self,
        index: u64,
        predecessor: Option<ErasurePredecessor>,
    ) -> Result<ArchiveErasureProgress, ArchiveError> {
        let mut searched = self.searched.lock().await;
        if let Some(last) = &*searched
            && *last == progress_of_rules(&self.store, self.cluster, index).await?
        {
            return Ok(last.clone());
        }
        let mut found = match predecessor {
            Some(predecessor) => {
                progress_of_predecessor(&self.store, self.cluster, predecessor, index).await?
            }
            None => ArchiveErasureProgress::Applied,
        };
        if index > 0
            && matches!(
                found,
                ArchiveErasureProgress::Applied | ArchiveErasureProgress::InOldVersions
            )
        {
            found = progress(&self.store, self.cluster, index).await?;
        }
        *searched = Some(found.clone());
        Ok(found)
    }

    /// The state of the erasures up to this index. A store that fails is like a member that does not respond.
    pub(super) async fn status(
        &self,
        index: u64,
        predecessor: Option<ErasurePredecessor>,
    ) -> ArchiveErasureView {
        let (state, message) = match self.progress(index, predecessor).await {
            Ok(ArchiveErasureProgress::InOldVersions) if self.are_old_versions_gone => {
                describe(ArchiveErasureProgress::Applied)
            }
            Ok(progress) => describe(progress),
            Err(error) if error.is_temporary() => (DataCopyErasureState::Unknown, error.to_string()),
            Err(error) => (DataCopyErasureState::Blocked, error.to_string()),
        };
        ArchiveErasureView {
            url: self.store.url().to_owned(),
            state,
            message,
        }
    }
}

fn describe(progress: ArchiveErasureProgress) -> (DataCopyErasureState, String) {
    match progress {
        ArchiveErasureProgress::Applied => (DataCopyErasureState::Done, String::new()),
        ArchiveErasureProgress::NotStored => (
            DataCopyErasureState::Pending,
            "it lacks the erasure: check the URL, and that an archiver of this version runs".to_owned(),
        ),
        ArchiveErasureProgress::Stored(time) => (
            DataCopyErasureState::Pending,
            format!(
                "it has had the erasure since {}, and keeps the data for --erase-after; after that, see the archiver's output",
                archives::utc(time)
            ),
        ),
        ArchiveErasureProgress::Predecessor(cluster) => (
            DataCopyErasureState::Blocked,
            format!(
                "the predecessor of this cluster has the data: once you can do without it, delete the objects under {}/",
                text::id(cluster)
            ),
        ),
        ArchiveErasureProgress::Forgotten(index) => (
            DataCopyErasureState::Blocked,
            format!(
                "this cluster went back to before erasure {index} of its predecessor, and may have the data again: repeat that erasure and the later ones"
            ),
        ),
        ArchiveErasureProgress::InOldVersions => (
            DataCopyErasureState::Blocked,
            "the bucket keeps old versions of its objects, which have the data: delete the noncurrent versions, and then give --gone old-versions"
                .to_owned(),
        ),
        ArchiveErasureProgress::WithoutSubjects(name) => (
            DataCopyErasureState::Blocked,
            format!(
                "an earlier archiver wrote {name} without subjects: archive the cluster to a new URL, and delete this archive"
            ),
        ),
    }
}
