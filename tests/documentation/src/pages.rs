//! The pages of the manual, and the tables that are generated into them.

use std::fs;
use std::path::{Path, PathBuf};

use raft_operator::crd::{RaftCluster, RaftConsumer, manifest};
use walkdir::{DirEntry, WalkDir};

use crate::{fields, flags, metrics, reasons};

const BEGIN: &str = "<!-- generated: ";
const BEGIN_END: &str = " -->\n";
const END: &str = "<!-- end -->";
/// Tools put the pages of other projects, and copies of ours, into directories with these names.
const BUILD_DIRECTORIES: [&str; 4] = ["build", "dist", "node_modules", "target"];

/// Every Markdown page of the project, relative to `root`. It needs neither git nor `.git`.
///
/// # Errors
/// When a directory cannot be read, or there is no page.
pub fn all(root: &Path) -> Result<Vec<PathBuf>, String> {
    let is_ours = |entry: &DirEntry| {
        let name = entry.file_name().to_string_lossy();
        entry.depth() == 0 || !(name.starts_with('.') || BUILD_DIRECTORIES.contains(&&*name))
    };
    let files = WalkDir::new(root)
        .sort_by_file_name()
        .into_iter()
        .filter_entry(is_ours);
    let mut pages = Vec::new();
    for file in files {
        let file = file.map_err(|error| format!("cannot list the pages: {error}"))?;
        if file.path().extension().is_some_and(|extension| extension == "md") {
            let page = file.path().strip_prefix(root).expect("the walk began there");
            pages.push(page.to_owned());
        }
    }
    if pages.is_empty() {
        return Err(format!("{} has no pages", root.display()));
    }
    Ok(pages)
}

/// Writes the generated tables of all pages.
///
/// # Errors
/// When a page cannot be read or written, or refers to an unknown table.
pub fn write_all(root: &Path) -> Result<(), String> {
    for page in all(root)? {
        let path = root.join(&page);
        let text =
            fs::read_to_string(&path).map_err(|error| format!("cannot read {}: {error}", page.display()))?;
        let generated = generate(&text).map_err(|why| format!("{}: {why}", page.display()))?;
        if generated != text {
            fs::write(&path, generated)
                .map_err(|error| format!("cannot write {}: {error}", page.display()))?;
        }
    }
    Ok(())
}

/// A page with up-to-date tables.
///
/// # Errors
/// When it refers to an unknown table, or does not end a table.
pub fn generate(page: &str) -> Result<String, String> {
    let mut parts = page.split(BEGIN);
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (name, rest) = part
            .split_once(BEGIN_END)
            .ok_or("a generated table has no name")?;
        let (_, rest) = rest
            .split_once(END)
            .ok_or_else(|| format!("table {name} does not end with {END}"))?;
        text += &format!("{BEGIN}{name}{BEGIN_END}\n{}\n{END}{rest}", table(name)?);
    }
    Ok(text)
}

fn table(name: &str) -> Result<String, String> {
    Ok(match name {
        "flags-raft-node" => flags::list(&raftlog_server::command()),
        "flags-raft-replicator" => flags::list(&raftlog_replicator::command()),
        "flags-raftctl" => flags::list(&raftctl::command()),
        "flags-raft-operator" => flags::list(&raft_operator::command()),
        "commands-raftctl" => flags::subcommands("raftctl", &raftctl::command()),
        "commands-servers" => [
            flags::subcommands("raft-node", &raftlog_server::command()),
            flags::subcommands("raft-replicator", &raftlog_replicator::command()),
            flags::subcommands("raft-operator", &raft_operator::command()),
        ]
        .into_iter()
        .filter(|sections| !sections.is_empty())
        .collect::<Vec<_>>()
        .join("\n"),
        "metrics-servers" => metrics::table(&["raftlog-net", "raftlog-telemetry"])?,
        "metrics-security" => metrics::table(&["raftlog-access", "raftlog-tls"])?,
        "metrics-raft-node" => metrics::table(&["raft-node", "raftlog-http-api"])?,
        "metrics-raft-replicator" => {
            metrics::table(&["raft-replicator", "raftlog-executors", "raftlog-reads"])?
        }
        "metrics-raft-operator" => metrics::table(&["raft-operator"])?,
        "metrics-archiver" => metrics::table(&["raftctl"])?,
        "metrics-deliver" => metrics::table(&["raftlog-push"])?,
        "metrics-tracing" => metrics::table(&["raftlog-trace"])?,
        "fields-raftcluster" => fields::tables("RaftCluster", &manifest::fields::<RaftCluster>())?,
        "fields-raftconsumer" => fields::tables("RaftConsumer", &manifest::fields::<RaftConsumer>())?,
        "error-reasons" => reasons::table()?,
        other => return Err(format!("there is no table {other}")),
    })
}
