//! `archive`: copies committed operations to an object store, and restores clusters from it.

mod args;
mod delivery;
mod erasures;
mod expiry;
mod first_start;
mod keep;
mod list;
mod monitor;
mod read;
mod restore;
mod rewind;
mod run;
mod schedules;
mod service;
mod source;
mod verify;

use std::time::{SystemTime, UNIX_EPOCH};

use raftlog_archive::{ArchiveLocation, ArchiveStore, BucketOptions, MissingDirectoryPolicy};

pub(crate) use args::ArchiveArgs;
use args::ArchiveCommand;

use crate::{
    cluster::archives::{self, print_warning, utc},
    settings::common::CommandContext,
    terminal::{failure::CliError, text},
};

/// Maximum number of corrupt objects of a cluster that `list` and `restore` report.
const WARNINGS_MAX: usize = 10;

pub(crate) async fn run(common: &CommandContext, arguments: ArchiveArgs) -> Result<(), CliError> {
    let url = arguments.url.clone();
    let options = arguments.bucket.clone().into();
    let open = |location, if_missing| open(location, if_missing, &options);
    match arguments.command.clone() {
        None if arguments.http_listen.is_some() => {
            service::run(
                common,
                || open(url.clone(), MissingDirectoryPolicy::Create),
                &arguments,
            )
            .await
        }
        None => run::run(common, &open(url, MissingDirectoryPolicy::Create)?, &arguments).await,
        Some(ArchiveCommand::List { location }) => {
            list::run(common, &open(location.or(url), MissingDirectoryPolicy::Fail)?).await
        }
        Some(ArchiveCommand::Verify { location }) => {
            verify::run(common, &open(location.or(url), MissingDirectoryPolicy::Fail)?).await
        }
        Some(ArchiveCommand::Read(mut read)) => {
            read::check_range(&read)?;
            read::run(
                common,
                &open(read.location.take().or(url), MissingDirectoryPolicy::Fail)?,
                &read,
            )
            .await
        }
        Some(ArchiveCommand::Restore(restore)) if restore.first_start && !first_start::is_due(&restore)? => {
            Ok(())
        }
        Some(ArchiveCommand::Restore(mut restore)) => {
            let store = open(restore.location.take().or(url), MissingDirectoryPolicy::Fail)?;
            restore::run(common, &store, &restore).await
        }
    }
}

fn open(
    location: Option<ArchiveLocation>,
    if_missing: MissingDirectoryPolicy,
    options: &BucketOptions,
) -> Result<ArchiveStore, CliError> {
    let location = location.ok_or_else(|| {
        CliError::usage(
            "no archive is given: add its URL, for example --to file:///var/backups/raftlog or --to s3://BUCKET/PREFIX",
        )
    })?;
    archives::open(&location, if_missing, options)
}

/// The given cluster, or else the only cluster in the archive.
async fn cluster(store: &ArchiveStore, given: Option<u64>) -> Result<u64, CliError> {
    let clusters = store.clusters().await?;
    match (given, clusters.as_slice()) {
        (Some(given), clusters) if clusters.contains(&given) => Ok(given),
        (None, [only]) => Ok(*only),
        (_, []) => Err(CliError::failed(format!(
            "{} contains no archive: check the URL",
            store.url()
        ))),
        (_, clusters) => {
            let ids: Vec<_> = clusters.iter().map(|cluster| text::id(*cluster)).collect();
            Err(CliError::usage(format!(
                "{} contains the clusters {}: give --cluster ID",
                store.url(),
                ids.join(", ")
            )))
        }
    }
}

/// Lists missing, corrupt and unavailable objects on stderr.
fn warn(problems: &[String]) {
    for problem in problems.iter().take(WARNINGS_MAX) {
        eprintln!("raftctl: {problem}");
    }
    if problems.len() > WARNINGS_MAX {
        eprintln!(
            "raftctl: more objects are missing or corrupt, or in cold storage: run 'raftctl archive verify --from URL'"
        );
    }
}

/// Milliseconds since 1970.
fn milliseconds(time: SystemTime) -> i64 {
    match time.duration_since(UNIX_EPOCH) {
        Ok(since) => i64::try_from(since.as_millis()).unwrap_or(i64::MAX),
        Err(before) => i64::try_from(before.duration().as_millis()).map_or(i64::MIN, |before| -before),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn times_are_printed_as_they_are_read() {
        let time = UNIX_EPOCH + Duration::from_millis(1_700_000_000_123);
        assert_eq!(milliseconds(time), 1_700_000_000_123);
        assert_eq!(utc(milliseconds(time)), "2023-11-14T22:13:20.123Z");
        assert_eq!(milliseconds(UNIX_EPOCH - Duration::from_millis(5)), -5);
        assert_eq!(utc(i64::MAX), "9999-12-31T23:59:59.000Z");
    }
}
