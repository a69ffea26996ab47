//! `version`: prints the version of raftctl.

use raftlog_version::{COMMIT, VERSION, WITH_COMMIT};
use serde::Serialize;

use crate::terminal::{
    failure::CliError,
    output::{BufferedStdout, OutputFormat},
};

#[derive(Serialize)]
struct VersionView {
    version: &'static str,
    git_commit: &'static str,
}

pub(crate) fn print(format: OutputFormat) -> Result<(), CliError> {
    BufferedStdout::stdout().result(
        format,
        &VersionView {
            version: VERSION,
            git_commit: COMMIT,
        },
        || format!("raftctl {WITH_COMMIT}"),
        || VERSION.to_owned(),
    )
}
