//! Workloads that the operator runs next to a cluster, as its clients.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::duration::DurationText;

/// A web page that shows the cluster, on port 8080 of Service `NAME-console`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConsoleSpec {
    /// Whether the page is served. There is no login: all who can connect to the Service can read it. With access rules, it shows
    /// operations only if a rule grants `read` to `ServiceAccount` `NAME-console`.
    #[serde(default)]
    pub enabled: bool,
    /// Host names by which browsers open the page besides those of the Service, such as that of an Ingress.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 253)))]
    #[x_kube(validation = Rule::new("self.all(host, host.matches('^[A-Za-z0-9]([-A-Za-z0-9.]*[A-Za-z0-9])?$'))").message(
        "console.hosts must be host names without scheme and port, such as raft.example.org"
    ))]
    pub hosts: Vec<String>,
}

/// A URL of an archive in S3, Google Cloud Storage or Azure Blob Storage.
const BUCKET: &str = "self.matches('^(s3://[a-z0-9][-.a-z0-9]{2,62}|gs://[a-z0-9][-._a-z0-9]{2,221}|az://[a-z0-9][-a-z0-9]{2,62})(/[-A-Za-z0-9._=]+)*/?$')";
/// The same, or an empty text.
const BUCKET_OR_NONE: &str = "self.matches('^((s3://[a-z0-9][-.a-z0-9]{2,62}|gs://[a-z0-9][-._a-z0-9]{2,221}|az://[a-z0-9][-a-z0-9]{2,62})(/[-A-Za-z0-9._=]+)*/?)?$')";
/// No path segment of a URL is `.` or `..`.
const PLAIN_DIRECTORIES: &str = "!self.matches('/[.][.]?(/|$)')";
/// The longest interval that `raftctl archive` accepts: 366 days.
const INTERVAL: &str = "duration(self) <= duration('8784h')";
/// The URL of a store; empty for that of its provider.
const ENDPOINT: &str = "self.matches('^(https?://[^@?# ]+)?$')";

/// The continuous archive of operations in an object store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct ArchiveSpec {
    /// The bucket and a key prefix, such as `s3://backups/raftlog`, or with `gs://` or `az://`. Several clusters can share it.
    #[schemars(length(max = 512))]
    #[x_kube(validation = Rule::new(BUCKET).message(
        "archive.url must be s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX with letters, digits and - . _ ="
    ))]
    #[x_kube(validation = Rule::new(PLAIN_DIRECTORIES).message("archive.url must have no path segment . or ..: remove it"))]
    pub url: String,
    /// The URL of the store, if it is not that of AWS, Google or Azure, such as <https://s3.example.org>.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(length(max = 512))]
    #[x_kube(validation = Rule::new(ENDPOINT).message("archive.endpoint must begin with https:// or http://"))]
    pub endpoint: String,
    /// The Secret with the environment variables for the store, such as `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(length(max = 253))]
    pub secret_name: String,
    /// The longest time until a committed operation is in the archive.
    #[serde(default = "ArchiveSpec::flush_interval")]
    #[x_kube(validation = Rule::new(INTERVAL).message("archive.flushInterval must be at most 8784h, which are 366 days"))]
    pub flush_interval: DurationText,
    /// The interval between snapshots, which make restores of state machines faster.
    #[serde(default = "ArchiveSpec::snapshot_every")]
    #[x_kube(validation = Rule::new(INTERVAL).message("archive.snapshotEvery must be at most 8784h, which are 366 days"))]
    pub snapshot_every: DurationText,
    /// The cluster can be restored as it was at any time within this period, such as 30d. Older objects are deleted.
    #[serde(default = "ArchiveSpec::keep")]
    #[schemars(length(max = 6))]
    #[x_kube(validation = Rule::new("self.matches('^[1-9][0-9]{0,4}(m|h|d)$')").message(
        "archive.keep must be a whole number of m, h or d, such as 30d"
    ))]
    #[x_kube(validation = super::slips::age("archive.keep", "1h for an hour"))]
    pub keep: String,
    /// How long the archive keeps the data of erased operations, so that a restore can undo a mistaken erasure. The default is 7d.
    // The schema has no default, which would restart every archiver.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(length(max = 6))]
    #[x_kube(validation = Rule::new("self.matches('^(0|[1-9][0-9]{0,4})(s|m|h|d)$')").message(
        "archive.eraseAfter must be a whole number of s, m, h or d, such as 7d"
    ))]
    #[x_kube(validation = super::slips::age("archive.eraseAfter", "360s for six minutes"))]
    pub erase_after: String,
}

impl ArchiveSpec {
    fn flush_interval() -> DurationText {
        "60s".into()
    }

    fn snapshot_every() -> DurationText {
        "24h".into()
    }

    fn keep() -> String {
        "30d".into()
    }
}

/// The origin of the first data.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BootstrapSpec {
    /// An archive that is restored into the new cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "BootstrapArchiveSpec")]
    pub archive: Option<BootstrapArchiveSpec>,
}

impl BootstrapSpec {
    /// The archive, if its URL is given.
    pub fn origin(&self) -> Option<&BootstrapArchiveSpec> {
        self.archive.as_ref().filter(|archive| !archive.url.is_empty())
    }
}

/// An archive that is restored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[x_kube(validation = Rule::new("!has(self.targetIndex) || self.targetIndex == 0 || !has(self.targetTime) || self.targetTime == ''").message(
    "bootstrap.archive may have either targetIndex or targetTime: remove the other"
))]
#[x_kube(validation = Rule::new("!has(self.erase) || (has(self.url) && self.url != '')").message(
    "bootstrap.archive.erase needs the url of the archive that is restored: add it"
))]
#[x_kube(validation = Rule::new("!has(self.ignoreErasures) || self.ignoreErasures.size() == 0 || (has(self.url) && self.url != '')").message(
    "bootstrap.archive.ignoreErasures needs the url of the archive that is restored: add it"
))]
#[x_kube(validation = Rule::new("!has(self.ignoreExpiry) || !self.ignoreExpiry || (has(self.url) && self.url != '')").message(
    "bootstrap.archive.ignoreExpiry needs the url of the archive that is restored: add it"
))]
#[serde(rename_all = "camelCase")]
pub struct BootstrapArchiveSpec {
    /// The bucket and the key prefix of the archive, such as `s3://backups/raftlog`; empty for no archive.
    #[serde(default)]
    #[schemars(length(max = 512))]
    #[x_kube(validation = Rule::new(BUCKET_OR_NONE).message(
        "bootstrap.archive.url must be s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX with letters, digits and - . _ ="
    ))]
    #[x_kube(validation = Rule::new(PLAIN_DIRECTORIES).message("bootstrap.archive.url must have no path segment . or ..: remove it"))]
    pub url: String,
    /// The URL of the store, if it is not that of AWS, Google or Azure.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(length(max = 512))]
    #[x_kube(validation = Rule::new(ENDPOINT).message("bootstrap.archive.endpoint must begin with https:// or http://"))]
    pub endpoint: String,
    /// The Secret with the environment variables for the store.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(length(max = 253))]
    pub secret_name: String,
    /// The ID of the archived cluster, if the archive has several: 16 hex digits.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(length(max = 16))]
    #[x_kube(validation = Rule::new("self.matches('^([0-9a-f]{16})?$')").message(
        "bootstrap.archive.clusterId must have 16 hex digits, as status.clusterId of the archived cluster"
    ))]
    pub cluster_id: String,
    /// The last operation to restore; 0 for the last in the archive.
    #[serde(default, skip_serializing_if = "is_zero")]
    #[schemars(range(min = 0))]
    pub target_index: i64,
    /// The time up to which operations are restored, such as 2026-01-31T12:00:00Z or 2026-01-31T13:00:00+01:00.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(length(max = 35))]
    #[x_kube(validation = Rule::new("self.matches('^([0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2}([.][0-9]{1,9})?(Z|[-+]([01][0-9]|2[0-3]):[0-5][0-9]))?$')").message(
        "bootstrap.archive.targetTime must be a time such as 2026-01-31T12:00:00Z or 2026-01-31T13:00:00+01:00"
    ))]
    pub target_time: String,
    /// Operations that are restored without their data and headers. Condition Restored confirms the erasure. The archive itself keeps them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "EraseSpec")]
    pub erase: Option<EraseSpec>,
    /// The indexes of `$erase` operations that the restore undoes. This works until archive.eraseAfter of the archived cluster has passed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 1000), inner(range(min = 1)))]
    pub ignore_erasures: Vec<i64>,
    /// The restore brings back expired operations, so the volumes need room for them. Correct `expire` too, or they expire again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "bool")]
    pub ignore_expiry: Option<bool>,
}

/// The operations to erase.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[x_kube(validation = Rule::new("(has(self.subjects) && self.subjects.size() > 0) || (has(self.indexes) && self.indexes.size() > 0)").message(
    "bootstrap.archive.erase would erase nothing: give subjects or indexes, or remove it"
))]
pub struct EraseSpec {
    /// All operations with one of these subjects. The subjects themselves stay.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 1000), inner(length(min = 1, max = 256)))]
    pub subjects: Vec<String>,
    /// The operations with these indexes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 1000), inner(range(min = 1)))]
    pub indexes: Vec<i64>,
}

// Serde passes a reference.
#[allow(clippy::trivially_copy_pass_by_ref)]
fn is_zero(index: &i64) -> bool {
    *index == 0
}
