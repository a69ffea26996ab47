//! `archive verify`.

use raftlog_archive::{ArchiveStore, names, verify};

use crate::{
    settings::common::CommandContext,
    terminal::{
        failure::CliError,
        output::{BufferedStdout, OutputFormat, RecordPrinter, transfer_bar},
        text::count,
    },
};

pub(super) async fn run(common: &CommandContext, store: &ArchiveStore) -> Result<(), CliError> {
    let mut output = BufferedStdout::stdout();
    let mut records = RecordPrinter::new(common.output);
    let mut problems = Vec::new();
    let mut unavailable = 0;
    let mut unrestorable = None;
    let clusters = store.clusters().await?;
    if clusters.is_empty() && store.read(names::CREATE_ONLY_CHECK).await?.is_none() {
        return Err(CliError::failed(format!(
            "{} contains no archive: check the URL",
            store.url()
        )));
    }
    if clusters.is_empty() && common.output == OutputFormat::Table {
        output.line(&format!("{} contains no operations yet", store.url()))?;
    }
    for cluster in clusters {
        let bytes = store.contents(cluster).await?.bytes;
        let exclusion = transfer_bar("checking", bytes);
        let verified = verify::verify(store, cluster, &mut |bytes| exclusion.inc(bytes)).await;
        exclusion.finish_and_clear();
        let verified = verified?;
        if common.output == OutputFormat::Table {
            let operations = verified.operations;
            let snapshots = verified.snapshots;
            output.line(&format!(
                "cluster {}: {} and {} are intact",
                verified.cluster,
                count(operations, "operation"),
                count(snapshots, "snapshot")
            ))?;
            if verified.without_attributes > 0 {
                output.line(&format!(
                    "warning: an archiver of an earlier version wrote {} without subject, headers, time and submitter: if the cluster \
                     still has them, 'raftctl archive --to URL --once' archives them again",
                    count(verified.without_attributes, "operation")
                ))?;
            }
            if verified.expired_operations > 0 {
                output.line(&format!(
                    "warning: the archive has only holes for {}, which had expired before they were archived",
                    count(verified.expired_operations, "operation")
                ))?;
            }
            for problem in &verified.problems {
                output.line(problem)?;
            }
        } else {
            let raw = verified.operations.to_string();
            records.record(&mut output, &verified, &[], raw.as_bytes())?;
        }
        if !verified.restorable {
            unrestorable.get_or_insert(verified.cluster);
        }
        unavailable += verified.unavailable;
        problems.extend(verified.problems);
    }
    output.flush()?;
    match (problems.first(), unrestorable) {
        (None, None) => Ok(()),
        (None, Some(cluster)) => Err(CliError::failed(format!(
            "cluster {cluster} in {} cannot be restored: no object is corrupt, but there is no snapshot; if the archive is new, wait for \
             its first snapshot, and otherwise run 'raftctl archive --to URL --once'",
            store.url()
        ))),
        (Some(first), _) if unavailable == problems.len() as u64 => Err(CliError::failed(format!(
            "{} of {} cannot be checked, and all others are intact: {first}",
            count(unavailable, "object"),
            store.url()
        ))),
        (Some(first), _) => Err(CliError::failed(format!(
            "{} has {}: {first}; restore the object from a copy of the archive",
            store.url(),
            count(problems.len() as u64, "problem")
        ))),
    }
}
