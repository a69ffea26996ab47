//! Clusters that are saved under names, and the cluster of a command.

use std::{
    collections::BTreeMap,
    env, fs,
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use raftlog_client::Endpoint;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::{
    settings::{
        common::{CommandContext, EndpointList, EndpointOrigin},
        credentials::CredentialFlags,
        flags::CommonFlags,
    },
    terminal::failure::CliError,
};

/// The variable with the path of the file with the saved clusters.
pub(crate) const FILE_VARIABLE: &str = "RAFTCTL_CONFIG";

/// The content of the file. Fields of later versions are kept.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct SavedClusters {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) current: Option<String>,
    #[serde(default)]
    pub(crate) contexts: BTreeMap<String, SavedClusterContext>,
    #[serde(flatten)]
    other: Map<String, Value>,
}

impl SavedClusters {
    /// Saves a cluster, which is in use if no other is. Returns a line that says so.
    pub(crate) fn save(
        &mut self,
        name: &str,
        endpoints: Vec<String>,
        replicators: Vec<String>,
        tls: CredentialFlags,
    ) -> String {
        let context = self.contexts.entry(name.to_owned()).or_default();
        context.endpoints = endpoints;
        context.replicators = replicators;
        context.tls = tls;
        let current = self.current.get_or_insert_with(|| name.to_owned());
        if current == name {
            format!("saved {name}, which is in use")
        } else {
            format!("saved {name}; {current} stays in use, see `raftctl context use {name}`")
        }
    }
}

/// The addresses of a cluster, and how to connect to it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct SavedClusterContext {
    pub(crate) endpoints: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) replicators: Vec<String>,
    #[serde(default, skip_serializing_if = "CredentialFlags::is_empty")]
    pub(crate) tls: CredentialFlags,
    #[serde(flatten)]
    other: Map<String, Value>,
}

/// The flags that the command line itself contains. The others may have their values from variables.
#[derive(Clone, Debug)]
pub(crate) struct ExplicitFlags {
    pub(crate) context: bool,
    pub(crate) endpoints: bool,
    pub(crate) replicators: bool,
    pub(crate) credentials: CredentialFlags,
}

/// Finds the cluster of a command: the addresses in its flags or variables, a saved cluster, or this host. `--context` replaces
/// variables, and contradicts `--endpoints`.
pub(crate) fn resolve(flags: CommonFlags, chosen: ExplicitFlags) -> Result<CommandContext, CliError> {
    if chosen.context && chosen.endpoints {
        return Err(CliError::usage(
            "--context and --endpoints may refer to different clusters: give only one of them",
        ));
    }
    let CommonFlags {
        endpoints,
        replicators,
        context,
        output,
        credentials,
    } = flags;
    let context = context.filter(|name| !name.is_empty());
    if let Some(endpoints) = &endpoints
        && !chosen.context
    {
        return Ok(CommandContext {
            endpoints: endpoints.clone(),
            origin: EndpointOrigin::Chosen,
            replicators,
            credentials: credentials.credentials()?,
            lacks_read: false,
            output,
            name: None,
        });
    }
    let file = ClusterContextsFile::find();
    let saved = match &file {
        Some(file) => file.read()?,
        None => SavedClusters::default(),
    };
    let Some(name) = context.or(saved.current) else {
        let mut credentials = credentials.credentials()?;
        if replicators.is_none() {
            // The default addresses are those of a demo, and the volume of a pod is for another cluster.
            credentials = credentials.without_volume();
        }
        return Ok(CommandContext {
            replicators,
            credentials,
            ..CommandContext::on_localhost(output)?
        });
    };
    let Some(context) = saved.contexts.get(&name) else {
        return Err(unknown(&name, &saved.contexts));
    };
    let invalid = |error: String| {
        CliError::usage(format!(
            "the saved cluster {name} is invalid: {error}; save it again"
        ))
    };
    let given = if chosen.context {
        chosen.credentials
    } else {
        credentials
    };
    let parse = |list: &[String]| {
        Endpoint::parse_list(&list.join(","))
            .map(EndpointList)
            .map_err(invalid)
    };
    Ok(CommandContext {
        endpoints: parse(&context.endpoints)?,
        origin: EndpointOrigin::Chosen,
        replicators: match replicators {
            Some(replicators) if !chosen.context || chosen.replicators => Some(replicators),
            _ if context.replicators.is_empty() => None,
            _ => Some(parse(&context.replicators)?),
        },
        credentials: given.or(context.tls.clone()).credentials()?,
        lacks_read: false,
        output,
        name: Some(name.clone()),
    })
}

pub(crate) fn unknown(name: &str, contexts: &BTreeMap<String, SavedClusterContext>) -> CliError {
    let names: Vec<&str> = contexts.keys().map(String::as_str).collect();
    let names = if names.is_empty() {
        "none is saved".to_owned()
    } else {
        format!("there are {}", names.join(", "))
    };
    CliError::usage(format!(
        "no cluster is saved as {name:?}: {names}; save it with `raftctl context save NAME --endpoints HOST:PORT,...`"
    ))
}

/// The file with the saved clusters.
pub(crate) struct ClusterContextsFile(PathBuf);

impl ClusterContextsFile {
    /// `None` for users without a home.
    pub(crate) fn find() -> Option<Self> {
        let variable = |name| {
            env::var_os(name)
                .filter(|value| !value.is_empty())
                .map(PathBuf::from)
        };
        let file = variable(FILE_VARIABLE).or_else(|| {
            let directory =
                variable("XDG_CONFIG_HOME").or_else(|| variable("HOME").map(|home| home.join(".config")));
            directory.map(|directory| directory.join("raftctl/config.json"))
        });
        file.map(Self)
    }

    /// Fails for users without a home.
    pub(crate) fn find_for_writing() -> Result<Self, CliError> {
        Self::find().ok_or_else(|| {
            CliError::failed(format!(
                "there is no home directory to save clusters in: set {FILE_VARIABLE} to a file"
            ))
        })
    }

    pub(crate) fn read(&self) -> Result<SavedClusters, CliError> {
        let file = self.0.display();
        let text = match fs::read(&self.0) {
            Ok(text) => text,
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
                ) =>
            {
                return Ok(SavedClusters::default());
            }
            Err(error) => {
                return Err(CliError::usage(format!(
                    "cannot read the saved clusters in {file}: {error}; check its permissions, or give --endpoints"
                )));
            }
        };
        serde_json::from_slice(&text).map_err(|error| {
            CliError::usage(format!(
                "the saved clusters in {file} are invalid at line {}, column {}; correct the file, or give --endpoints; if you can lose \
                 all saved clusters, delete the file",
                error.line(),
                error.column()
            ))
        })
    }

    /// Replaces the file at once, so that no reader sees a part of it.
    pub(crate) fn write(&self, saved: &SavedClusters) -> Result<(), CliError> {
        let directory = self.0.parent().unwrap_or(Path::new("."));
        let written = (|| {
            fs::create_dir_all(directory)?;
            let mut file = tempfile::NamedTempFile::new_in(directory)?;
            serde_json::to_writer_pretty(&mut file, saved)?;
            file.write_all(b"\n")?;
            file.persist(&self.0)?;
            io::Result::Ok(())
        })();
        written.map_err(|error| {
            CliError::failed(format!(
                "cannot write {}: {error}; see {FILE_VARIABLE} for another place",
                self.0.display()
            ))
        })
    }
}
