//! Remembers that this member's state machine is in the minority. A state machine may outlive node and replicator, whose hashes of
//! results are only in memory.

use std::io;
use std::path::{Path, PathBuf};

use raftlog_model::ids::{ClusterId, OperationIndex};
use tokio::fs;
use tokio::io::AsyncWriteExt as _;

/// The name of the file. It contains the cluster's ID and the index of the operation whose result differs, both in decimal.
const NAME: &str = "minority-result";

pub(crate) struct DivergenceVerdictFile(PathBuf);

impl DivergenceVerdictFile {
    pub(crate) fn in_directory(data_dir: &Path) -> Self {
        Self(data_dir.join(NAME))
    }

    /// A verdict from before a recovery does not count, because the majority that gave it is gone.
    pub(super) async fn load(&self, cluster: Option<ClusterId>) -> Option<OperationIndex> {
        let text = fs::read_to_string(&self.0).await.ok()?;
        let (of_cluster, index) = text.strip_suffix('\n')?.split_once(' ')?;
        let index = OperationIndex(index.parse().ok()?);
        (of_cluster.parse() == Ok(cluster?.get())).then_some(index)
    }

    pub(super) async fn store(&self, cluster: Option<ClusterId>, minority_at: Option<OperationIndex>) {
        let stored = match cluster.zip(minority_at) {
            Some((cluster, index)) => self.write(&format!("{} {}\n", cluster.get(), index.0)).await,
            None => fs::remove_file(&self.0).await,
        };
        if let Err(error) = stored {
            tracing::warn!(
                "Cannot update {}: {error}; check the volume, or a restart may lose the outcome of the comparison",
                self.0.display()
            );
        }
    }

    async fn write(&self, text: &str) -> io::Result<()> {
        let mut file = fs::File::create(&self.0).await?;
        file.write_all(text.as_bytes()).await?;
        file.flush().await?;
        file.sync_all().await
    }
}
