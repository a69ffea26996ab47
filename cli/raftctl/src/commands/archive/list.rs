//! `archive list`.

use raftlog_archive::{ArchiveStore, inventory};
use serde::Serialize;

use super::{utc, warn};
use crate::{
    settings::common::CommandContext,
    terminal::{
        failure::CliError,
        output::{BufferedStdout, OutputFormat, RecordPrinter, table},
    },
};

/// Archived operations without gaps.
#[derive(Serialize)]
struct ArchiveListRow {
    cluster: String,
    first: u64,
    last: u64,
    restorable_from: Option<u64>,
    restorable_to: Option<u64>,
    snapshots: Vec<u64>,
    received_from: String,
    received_to: String,
    /// Some operations up to this index had expired before they were archived.
    holes_through: Option<u64>,
    parent_cluster: Option<String>,
    /// The last operation that the cluster has in common with its parent.
    parent_index: Option<u64>,
}

pub(super) async fn run(common: &CommandContext, store: &ArchiveStore) -> Result<(), CliError> {
    let mut views = Vec::new();
    let mut has_problems = false;
    for cluster in store.clusters().await? {
        let found = inventory::view(store, cluster).await?;
        warn(&found.problems);
        has_problems |= !found.problems.is_empty();
        let parent = found.parent;
        views.extend(found.chains.into_iter().map(|chain| ArchiveListRow {
            cluster: found.cluster.clone(),
            first: chain.first,
            last: chain.last,
            restorable_from: chain.restorable_from,
            restorable_to: chain.restorable_from.map(|_| chain.last),
            snapshots: chain.snapshots,
            received_from: utc(chain.received_from),
            received_to: utc(chain.received_to),
            holes_through: chain.holes_through,
            parent_cluster: parent.as_ref().map(|parent| parent.cluster.clone()),
            parent_index: parent.as_ref().map(|parent| parent.index),
        }));
    }
    let mut output = BufferedStdout::stdout();
    if common.output == OutputFormat::Table {
        output.line(&rows(store, &views, has_problems))?;
    } else {
        let mut records = RecordPrinter::new(common.output);
        for view in &views {
            records.record(&mut output, view, &[], view.last.to_string().as_bytes())?;
        }
    }
    output.flush()
}

fn rows(store: &ArchiveStore, views: &[ArchiveListRow], has_problems: bool) -> String {
    if views.is_empty() && has_problems {
        return format!("{} contains no operations that can be read.", store.url());
    }
    if views.is_empty() {
        return format!("{} contains no archive.", store.url());
    }
    let rows = views.iter().map(|view| {
        let parent = view.parent_cluster.as_ref().zip(view.parent_index);
        vec![
            view.cluster.clone(),
            if let Some(end) = view.holes_through {
                format!("{} to {}, with holes up to {end}", view.first, view.last)
            } else if view.first <= view.last {
                format!("{} to {}", view.first, view.last)
            } else {
                "-".to_owned()
            },
            view.restorable_from
                .map_or_else(|| "-".to_owned(), |from| format!("{from} to {}", view.last)),
            view.snapshots.len().to_string(),
            view.received_from.clone(),
            view.received_to.clone(),
            parent.map_or_else(
                || "-".to_owned(),
                |(cluster, index)| format!("{cluster} after {index}"),
            ),
        ]
    });
    let titles = [
        "CLUSTER",
        "OPERATIONS",
        "RESTORABLE",
        "SNAPSHOTS",
        "RECEIVED FROM",
        "TO",
        "RECOVERED FROM",
    ];
    table(&titles, rows.collect())
}
