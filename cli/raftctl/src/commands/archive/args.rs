//! The flags of `archive`.

use std::{net::SocketAddr, path::PathBuf, time::Duration};

use anyhow::{anyhow, bail};
use clap::{Args, Subcommand};
use raftlog_archive::{ArchiveLocation, restore::RestoreTarget};
use raftlog_client::Endpoint;
use raftlog_model::attributes::TagSet;
use raftlog_replicate_log::expiry::slips;

use super::keep::ArchiveRetentionPeriod;
use crate::{cluster::archives::BucketFlags, settings::tags::TagFilterFlags};

/// The longest interval that a flag accepts.
const INTERVAL_MAX: Duration = Duration::from_hours(366 * 24);

#[derive(Clone, Debug, Args)]
pub(crate) struct ArchiveArgs {
    /// URL of the archive: `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX`, `az://CONTAINER/PREFIX`, or `file:///DIRECTORY` on this host
    #[arg(long = "to", visible_alias = "from", global = true, value_name = "URL", value_parser = ArchiveLocation::parse)]
    pub(super) url: Option<ArchiveLocation>,
    #[command(flatten)]
    pub(super) bucket: BucketFlags,
    /// Longest time until a committed operation is in the archive
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = interval)]
    pub(super) flush_interval: Duration,
    /// Interval between snapshots. A restored state machine starts from one, so one also follows operations that expired unarchived
    #[arg(long, value_name = "DURATION", default_value = "24h", value_parser = interval)]
    pub(super) snapshot_every: Duration,
    /// Time limit for a node to take a snapshot
    #[arg(long, value_name = "DURATION", default_value = "30m", value_parser = interval)]
    pub(super) snapshot_timeout: Duration,
    /// Delete what is not needed to restore the cluster as it was within this period, such as 30d.
    /// Operations are deleted only if the cluster has a cap; otherwise only snapshots are [default: keep everything]
    #[arg(long, value_name = "DURATION", value_parser = keep)]
    pub(super) keep: Option<ArchiveRetentionPeriod>,
    /// Time for which the archive keeps data that 'raftctl erase' has erased, so that 'restore --ignore-erasure' can undo a mistake
    #[arg(long, env = "RAFTCTL_ARCHIVE_ERASE_AFTER", value_name = "DURATION", default_value = "7d", value_parser = slips::parse_age)]
    pub(super) erase_after: Duration,
    /// Address for health, status and metrics, such as [::]:8080. The archiver then tries again after every failure
    #[arg(long, value_name = "ADDRESS", conflicts_with = "once")]
    pub(super) http_listen: Option<SocketAddr>,
    /// Exit once all operations are archived that are committed now
    #[arg(long)]
    pub(super) once: bool,
    #[command(subcommand)]
    pub(super) command: Option<ArchiveCommand>,
}

#[derive(Clone, Debug, Subcommand)]
pub(super) enum ArchiveCommand {
    /// List the operations that are archived, and those that a cluster can be restored to
    List {
        /// URL of the archive, instead of --from
        #[arg(value_name = "URL", value_parser = ArchiveLocation::parse)]
        location: Option<ArchiveLocation>,
    },
    /// Read the whole archive and check it; exits with 1 if an object is corrupt or missing, or a cluster cannot be restored
    Verify {
        /// URL of the archive, instead of --from
        #[arg(value_name = "URL", value_parser = ArchiveLocation::parse)]
        location: Option<ArchiveLocation>,
    },
    /// Print archived operations, as 'raftctl watch' prints those of a cluster
    Read(ArchiveReadArgs),
    /// Create the data directory of a new cluster from the archive
    ///
    /// The directory belongs to the only voter of a new cluster, with the operations up to --at. The command describes the result and
    /// asks for confirmation.
    Restore(ArchiveRestoreArgs),
}

#[derive(Clone, Debug, Args)]
pub(super) struct ArchiveReadArgs {
    /// URL of the archive, instead of --from
    #[arg(value_name = "URL", value_parser = ArchiveLocation::parse)]
    pub(super) location: Option<ArchiveLocation>,
    /// ID of the archived cluster, if there are several
    #[arg(long, value_name = "ID", value_parser = cluster)]
    pub(super) cluster: Option<u64>,
    /// Print only operations with this subject; can be repeated, and combined with --prefix
    #[arg(long = "subject", value_name = "SUBJECT", value_parser = crate::settings::flags::subject)]
    pub(super) subjects: Vec<String>,
    /// Print only operations whose subject begins with PREFIX; can be repeated
    #[arg(long = "prefix", value_name = "PREFIX", value_parser = crate::settings::flags::subject)]
    pub(super) prefixes: Vec<String>,
    #[command(flatten)]
    pub(super) tags: TagFilterFlags,
    /// Index of the first operation to print [default: the first in the archive]
    #[arg(long, value_name = "INDEX", value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) first: Option<u64>,
    /// Index of the last operation to print. It is not a count as in 'raftctl watch': for that, use --tail [default: the last in the archive]
    #[arg(long, value_name = "INDEX", value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) last: Option<u64>,
    /// Print only the last N matching operations, as 'raftctl watch --last N' does; with --last, those that end at that index
    #[arg(long, value_name = "N", conflicts_with = "first", value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) tail: Option<u64>,
}

#[derive(Clone, Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
pub(super) struct ArchiveRestoreArgs {
    /// URL of the archive, instead of --from
    #[arg(value_name = "URL", value_parser = ArchiveLocation::parse)]
    pub(super) location: Option<ArchiveLocation>,
    /// Last operation to restore: its index, or a time such as 2026-01-31T12:00:00Z. A restore ends at the end of a
    /// submission, before this operation if necessary [default: the last operation in the archive]
    #[arg(long, value_name = "INDEX|TIME", value_parser = target)]
    pub(super) at: Option<RestoreTarget>,
    /// ID of the archived cluster, if there are several
    #[arg(long, value_name = "ID", value_parser = cluster)]
    pub(super) cluster: Option<u64>,
    /// Data directory to create; an existing directory must be empty
    #[arg(long, value_name = "DIRECTORY")]
    pub(super) data_dir: PathBuf,
    /// Data directory to create for the node's replicator, which then gets the history compressed. It is used only for a cluster
    /// without a cap whose history was compressed, and must then be empty
    #[arg(long, env = "RAFTCTL_REPLICATOR_DATA_DIR", value_name = "DIRECTORY")]
    pub(super) replicator_data_dir: Option<PathBuf>,
    /// Number of the node that will start with this directory
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(super) id: u32,
    /// Address of the node for its peers [default: as in the archived cluster]
    #[arg(long, value_name = "HOST:PORT", value_parser = Endpoint::parse)]
    pub(super) peer_address: Option<Endpoint>,
    /// Address of the node for clients [default: as in the archived cluster]
    #[arg(long, value_name = "HOST:PORT", value_parser = Endpoint::parse)]
    pub(super) client_address: Option<Endpoint>,
    /// Restore no operations for clients to read: objects before the newest snapshot may then be corrupt or in cold storage
    #[arg(long)]
    pub(super) without_history: bool,
    /// Replace the data and headers of all operations with this subject; may be repeated. The subject itself stays
    #[arg(long, value_name = "SUBJECT", value_parser = crate::settings::flags::subject)]
    pub(super) erase_subject: Vec<String>,
    /// Replace the data and headers of the operations that have all of these tags; repeat it for alternatives. With --erase-subject, both
    /// have to match. The tags themselves stay
    #[arg(long, value_name = "TAG,...", value_parser = TagSet::parse, conflicts_with = "erase_index")]
    pub(super) erase_tags: Vec<TagSet>,
    /// Replace the data and headers of the operation with this index; may be repeated
    #[arg(long, value_name = "INDEX", value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) erase_index: Vec<u64>,
    /// Bring back the data that the erasure with this index has erased, until --erase-after has passed; may be repeated
    #[arg(long, value_name = "INDEX", value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) ignore_erasure: Vec<u64>,
    /// Bring back the operations that --expire has removed, as far as the archive has them
    #[arg(long)]
    pub(super) ignore_expiry: bool,
    /// Change nothing, and only describe the result
    #[arg(long, conflicts_with = "yes")]
    pub(super) dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    pub(super) yes: bool,
    /// For the pods of a `StatefulSet`: restore only in the first pod, unless its directory has a node, or `RAFTCTL_FORMED` is set
    #[arg(long, hide = true)]
    pub(super) first_start: bool,
}

fn interval(text: &str) -> anyhow::Result<Duration> {
    match period(text)? {
        interval if interval > INTERVAL_MAX => bail!("must be at most 366 days"),
        interval => Ok(interval),
    }
}

fn keep(text: &str) -> anyhow::Result<ArchiveRetentionPeriod> {
    let period = period(text)?;
    slips::check_age(text)?;
    Ok(ArchiveRetentionPeriod {
        period,
        text: text.split_whitespace().collect(),
    })
}

fn period(text: &str) -> anyhow::Result<Duration> {
    crate::settings::flags::positive_duration(text, "60s or 24h")
}

fn cluster(text: &str) -> anyhow::Result<u64> {
    let id = u64::from_str_radix(text, 16).ok().filter(|_| text.len() == 16);
    id.ok_or_else(|| anyhow!("must be 16 hex digits, as 'raftctl archive list --from URL' shows them"))
}

fn target(text: &str) -> anyhow::Result<RestoreTarget> {
    if text.bytes().all(|byte| byte.is_ascii_digit()) {
        let index = text.parse().ok().filter(|index| *index > 0);
        return index
            .map(RestoreTarget::Index)
            .ok_or_else(|| anyhow!("must be 1 or more"));
    }
    let target = crate::settings::flags::time(text).map(|time| RestoreTarget::Time(time.end_micros()));
    target.ok_or_else(|| {
        anyhow!("must be an index, or a time such as 2026-01-31T12:00:00Z or 2026-01-31T13:00:00+01:00")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn target_is_an_index_or_a_time() {
        for (text, expected) in [
            ("7", Some(RestoreTarget::Index(7))),
            ("1970-01-01T00:00:01.5Z", Some(RestoreTarget::Time(1_500_000))),
            ("1970-01-01 00:00:01", Some(RestoreTarget::Time(1_000_000))),
            ("1970-01-01T02:00:01+02:00", Some(RestoreTarget::Time(1_000_000))),
            (
                "1970-01-01T02:00:01.5+02:00",
                Some(RestoreTarget::Time(1_500_000)),
            ),
            (
                "1970-01-01T00:00:01.5-00:30",
                Some(RestoreTarget::Time(1_801_500_000)),
            ),
            ("1970-01-01T00:00:00.000007Z", Some(RestoreTarget::Time(7))),
            ("1970-01-01T00:00:00.0000079Z", Some(RestoreTarget::Time(7))),
            (
                "9999-12-31T00:00:00Z",
                Some(RestoreTarget::Time(253_402_214_400_000_000)),
            ),
            ("1970-01-01T00:00:01.5+99:00", None),
            ("1970-01-01T00:00:01.5 CET", None),
            ("1970-02-30T00:00:00Z", None),
            ("1970-01-01", None),
            ("0", None),
            ("", None),
            ("yesterday", None),
            ("99999999999999999999", None),
        ] {
            assert_eq!(target(text).ok(), expected, "{text}");
        }
    }
}
