//! `context`: saves clusters under names, and chooses the one in use.

use clap::Subcommand;
use raftlog_client::Endpoint;
use serde::Serialize;

use crate::{
    settings::{
        common::EndpointList,
        flags::{CommonFlags, file_name},
        saved_clusters::{ClusterContextsFile, SavedClusters, unknown},
    },
    terminal::{
        failure::CliError,
        output::{BufferedStdout, table},
    },
};

#[derive(Clone, Debug, Subcommand)]
pub(crate) enum ContextCommand {
    /// Save --endpoints, --replicators and the flags for TLS under a name; the first cluster to be saved is in use
    Save {
        /// Name of letters, digits, dots, hyphens and underscores
        #[arg(value_name = "NAME", value_parser = file_name)]
        name: String,
    },
    /// Use a saved cluster by default
    Use {
        /// Name of the cluster; `-` stands for none
        #[arg(value_name = "NAME")]
        name: String,
    },
    /// List the saved clusters
    List,
    /// Remove a saved cluster
    Remove {
        /// Name of the cluster
        #[arg(value_name = "NAME")]
        name: String,
    },
}

/// A saved cluster in the output.
#[derive(Serialize)]
struct SavedClusterView<'a> {
    name: &'a str,
    in_use: bool,
    endpoints: &'a [String],
    replicators: &'a [String],
}

pub(crate) fn run(flags: &CommonFlags, command: ContextCommand) -> Result<(), CliError> {
    let context_file = ClusterContextsFile::find_for_writing()?;
    let mut saved = context_file.read()?;
    let message = match command {
        ContextCommand::List => return list(flags, &saved),
        ContextCommand::Save { name } => {
            let Some(endpoints) = &flags.endpoints else {
                return Err(CliError::usage(
                    "give the addresses of the cluster: raftctl context save NAME --endpoints HOST:PORT,...",
                ));
            };
            let texts = |list: &EndpointList| list.iter().map(Endpoint::with_scheme).collect();
            flags.credentials.clone().credentials()?;
            let tls = flags.credentials.clone().absolute()?;
            let replicators = flags.replicators.as_ref().map_or_default(texts);
            saved.save(&name, texts(endpoints), replicators, tls)
        }
        ContextCommand::Use { name } if name == "-" => {
            saved.current = None;
            "no saved cluster is in use".to_owned()
        }
        ContextCommand::Use { name } => {
            if !saved.contexts.contains_key(&name) {
                return Err(unknown(&name, &saved.contexts));
            }
            saved.current = Some(name.clone());
            format!("{name} is in use")
        }
        ContextCommand::Remove { name } => {
            if saved.contexts.remove(&name).is_none() {
                return Err(unknown(&name, &saved.contexts));
            }
            saved.current = saved.current.filter(|current| *current != name);
            format!("removed {name}")
        }
    };
    context_file.write(&saved)?;
    BufferedStdout::stdout().result(flags.output, &message, || message.clone(), || message.clone())
}

fn list(flags: &CommonFlags, saved: &SavedClusters) -> Result<(), CliError> {
    let views: Vec<SavedClusterView> = saved
        .contexts
        .iter()
        .map(|(name, context)| SavedClusterView {
            name,
            in_use: saved.current.as_ref() == Some(name),
            endpoints: &context.endpoints,
            replicators: &context.replicators,
        })
        .collect();
    let render = || {
        let rows = views.iter().map(|view| {
            let mark = if view.in_use { "*" } else { "" };
            vec![mark.to_owned(), view.name.to_owned(), view.endpoints.join(",")]
        });
        table(&["", "NAME", "ENDPOINTS"], rows.collect())
    };
    let names = || views.iter().map(|view| view.name).collect::<Vec<_>>().join("\n");
    BufferedStdout::stdout().result(flags.output, &views, render, names)
}
