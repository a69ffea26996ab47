//! `version`: prints the version of raftctl.

use raftlog_version::{COMMIT, VERSION, WITH_COMMIT};
use serde::Serialize;

use crate::{
    failure::Failure,
    output::{Format, Output},
};

#[derive(Serialize)]
struct Version {
    version: &'static str,
    git_commit: &'static str,
}

pub(crate) fn print(format: Format) -> Result<(), Failure> {
    Output::stdout().result(
        format,
        &Version {
            version: VERSION,
            git_commit: COMMIT,
        },
        || format!("raftctl {WITH_COMMIT}"),
        || VERSION.to_owned(),
    )
}
