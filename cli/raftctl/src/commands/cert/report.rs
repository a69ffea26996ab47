//! What `cert init`, `add` and `renew` have done, and the commands that come next.

use std::path::PathBuf;

use serde::Serialize;

use crate::terminal::{
    failure::CliError,
    output::{BufferedStdout, OutputFormat},
};

#[derive(Default, Serialize)]
pub(super) struct CertReport {
    /// The files and directories that were written.
    pub(super) written: Vec<String>,
    /// The value of `--peer` for a new cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) peers: Option<String>,
    /// The name under which a new cluster is saved.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) context: Option<String>,
    pub(super) notes: Vec<String>,
    pub(super) next: Vec<NextStep>,
}

#[derive(Serialize)]
pub(super) struct NextStep {
    what: String,
    commands: Vec<String>,
}

impl CertReport {
    pub(super) fn wrote(&mut self, paths: impl IntoIterator<Item = PathBuf>) {
        let paths = paths.into_iter().map(|path| path.display().to_string());
        self.written.extend(paths);
    }

    pub(super) fn step(&mut self, what: impl Into<String>, commands: impl IntoIterator<Item = String>) {
        self.next.push(NextStep {
            what: what.into(),
            commands: commands.into_iter().collect(),
        });
    }

    pub(super) fn print(&self, format: OutputFormat) -> Result<(), CliError> {
        let table = || {
            let mut lines = vec![format!("wrote {}", self.written.join(", "))];
            lines.extend(self.notes.iter().cloned());
            for NextStep { what, commands } in &self.next {
                let end = if commands.is_empty() { '.' } else { ':' };
                lines.push(format!("\n{what}{end}"));
                lines.extend(commands.iter().map(|command| format!("  {command}")));
            }
            lines.join("\n")
        };
        BufferedStdout::stdout().result(format, self, table, || self.written.join("\n"))
    }
}
