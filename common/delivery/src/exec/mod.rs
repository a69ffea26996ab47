//! Delivers operations to commands on this host.

pub mod guard;
mod guarded;
mod lines;
mod long_response;
mod operation;
mod output;
mod response;

use std::ffi::OsString;
use std::fmt;
use std::str::FromStr;

use anyhow::anyhow;

use crate::endpoint::{DeliveryCall, DeliveryCaller};

pub use lines::StreamingSubprocessEndpoint;
pub use operation::PerOperationSubprocessEndpoint;

/// An executable and its arguments, run without a shell.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommandLine {
    program: OsString,
    arguments: Vec<OsString>,
}

impl CommandLine {
    /// `None` without an executable.
    pub fn new(words: impl IntoIterator<Item = OsString>) -> Option<Self> {
        let mut words = words.into_iter();
        let program = words.next().filter(|program| !program.is_empty())?;
        let arguments = words.collect();
        Some(Self { program, arguments })
    }

    fn words(&self) -> impl Iterator<Item = &OsString> {
        std::iter::once(&self.program).chain(&self.arguments)
    }
}

impl FromStr for CommandLine {
    type Err = anyhow::Error;

    /// A JSON array of strings.
    fn from_str(text: &str) -> anyhow::Result<Self> {
        const EXAMPLE: &str = r#"give a JSON array such as ["/bin/do-it", "--now"]"#;
        let words: Vec<String> = serde_json::from_str(text).map_err(|error| {
            // The parser's message can quote arguments, which may be secret.
            anyhow!(
                "unexpected text at line {}, column {}; {EXAMPLE}",
                error.line(),
                error.column()
            )
        })?;
        Self::new(words.into_iter().map(OsString::from))
            .ok_or_else(|| anyhow!("the command is empty; {EXAMPLE}"))
    }
}

/// Shows only the executable, because arguments may be secrets.
impl fmt::Display for CommandLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.program.display().fmt(f)
    }
}

/// The variables that all commands and processes get in addition to the caller's own environment.
fn environment(call: &DeliveryCall<'_>) -> Vec<(&'static str, String)> {
    match call.caller {
        DeliveryCaller::Executor { node, cluster } => vec![
            ("RAFTLOG_CLUSTER_ID", cluster.to_owned()),
            ("RAFTLOG_NODE", node.to_string()),
        ],
        DeliveryCaller::Consumer(name) => vec![("RAFTLOG_CONSUMER", name.to_owned())],
    }
}
