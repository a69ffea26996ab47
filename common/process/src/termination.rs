//! The termination log of a container. Kubernetes puts the content of this file into the status of the pod, where the operator reads it.
//!
//! More people may read that status than the container's output, so a message must quote no operation.

use std::io::Write as _;
use std::{env, fs};

/// Names another file than [`DEFAULT_PATH`], for a container with a `terminationMessagePath`.
const PATH_VARIABLE: &str = "RAFTLOG_TERMINATION_LOG";
const DEFAULT_PATH: &str = "/dev/termination-log";

/// Writes the message, unless the file has one: a report for the operator precedes the error with which the process ends.
pub fn report(message: &str) {
    let path = env::var_os(PATH_VARIABLE).unwrap_or_else(|| DEFAULT_PATH.into());
    // The file exists only in a pod, and is empty at each start of a container.
    if let Ok(mut file) = fs::OpenOptions::new().write(true).open(path)
        && file.metadata().is_ok_and(|metadata| metadata.len() == 0)
    {
        let _ = file.write_all(message.as_bytes());
    }
}
