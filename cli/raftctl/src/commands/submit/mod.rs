//! `submit`: submits operations from the command line, from a file, or from standard input.

mod each;
mod lines;
mod options;
mod piped;
mod plain_text;
mod whole_file;

use std::{ffi::OsString, os::unix::ffi::OsStrExt as _, path::PathBuf, time::Duration};

use bytes::Bytes;
use clap::{Args, ValueEnum};
use raftlog_client::{Client, Error, Session};
use raftlog_trace::OtlpEndpoint;

use crate::{
    settings::{common::CommandContext, flags::duration, traced},
    terminal::{
        failure::{CliError, FAILED},
        text,
    },
};
use options::AppendFlags;

#[derive(Clone, Debug, Args)]
pub(crate) struct SubmitArgs {
    /// Operations to submit, in this order; a single `-` stands for --stdin
    #[arg(
        value_name = "OPERATION",
        required_unless_present_any = ["stdin", "file"],
        conflicts_with_all = ["stdin", "file"]
    )]
    operations: Vec<OsString>,
    /// Read operations from standard input, one per line; empty lines are skipped
    #[arg(long)]
    stdin: bool,
    /// Submit the whole content of FILE as one operation, with its line ends; `-` is standard input
    #[arg(long, value_name = "FILE", conflicts_with = "stdin")]
    file: Option<PathBuf>,
    /// Accept all bytes in --stdin and --file, also those that are not text. Otherwise a byte-order mark is removed, CRLF or CR ends a
    /// line if it ends every line, and UTF-16 and NUL bytes are rejected
    #[arg(long)]
    raw: bool,
    #[command(flatten)]
    append: AppendFlags,
    /// State to wait for; `executed` also prints the result of the operation
    #[arg(
        long,
        value_name = "STATE",
        default_value = "committed",
        conflicts_with = "stdin"
    )]
    wait_for: SubmitWaitFor,
    /// Time limit for each operation, including retries; with --stdin, for the time without progress while lines are unanswered
    #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = duration)]
    pub(crate) timeout: Duration,
    /// Export traces to this OpenTelemetry collector [default: `OTEL_EXPORTER_OTLP_ENDPOINT`, otherwise no tracing]
    #[arg(long, value_name = "URL")]
    otlp_endpoint: Option<OtlpEndpoint>,
}

/// The state of an operation that `submit` waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum SubmitWaitFor {
    /// A majority of the voters holds the operation on disk
    Committed,
    /// The leader's replicator has executed the operation, or has skipped it
    Executed,
}

/// Submits each operation exactly once.
pub(crate) async fn run(common: &CommandContext, arguments: &SubmitArgs) -> Result<(), CliError> {
    let _tracing = traced::start(arguments.otlp_endpoint.as_ref());
    traced::command("raftctl submit", Box::pin(submit(common, arguments))).await
}

async fn submit(common: &CommandContext, arguments: &SubmitArgs) -> Result<(), CliError> {
    let has_lines = arguments.stdin || reads_stdin(&arguments.operations)?;
    if has_lines && arguments.wait_for == SubmitWaitFor::Executed {
        return Err(CliError::usage(
            "--wait-for executed cannot be used with standard input; see raftctl submit --help",
        ));
    }
    let operations = match &arguments.file {
        Some(file) => {
            let read = tokio::task::block_in_place(|| whole_file::read(file, arguments.raw));
            vec![read.map_err(|error| Error::Invalid(format!("{error:#}")))?]
        }
        None => arguments
            .operations
            .iter()
            .map(|operation| Bytes::copy_from_slice(operation.as_bytes()))
            .collect(),
    };
    arguments.append.check(operations.len())?;
    arguments.append.warn_of_prefix();
    let client = common.client_with_timeout(arguments.timeout)?;
    if has_lines {
        piped::run(&client, common.output, arguments.raw, &arguments.append).await
    } else {
        each::run(
            &client,
            common.output,
            operations,
            arguments.wait_for,
            &arguments.append,
            arguments.timeout,
        )
        .await
    }
}

/// A random ID is sufficient for a short session, and saves the request that would open a session.
fn short_session(client: &Client) -> Result<Session, Error> {
    client.session(format!("raftctl-{:032x}", rand::random::<u128>()), 1)
}

/// Whether the only operation is `-`. Among others it is rejected, as it could mean either.
fn reads_stdin(operations: &[OsString]) -> Result<bool, CliError> {
    match operations {
        [only] => Ok(only == "-"),
        several if several.iter().any(|operation| operation == "-") => Err(CliError::usage(
            "`-` stands for standard input, and cannot be used with other operations; to submit a hyphen, run `echo - | raftctl submit -`",
        )),
        _ => Ok(false),
    }
}

/// The failure of an operation after `appended` others, the last of them at `last`. Its exit code must not mean that nothing was
/// appended, even if this operation was not.
fn failed_after(error: &Error, appended: u64, last: &str) -> CliError {
    let failure = CliError::from(error.clone());
    if appended == 0 {
        return failure;
    }
    let CliError::Exit { code, message } = failure else {
        return failure;
    };
    let code = if matches!(error, Error::Unknown { .. }) {
        code
    } else {
        FAILED
    };
    let before = text::count(appended, "operation");
    CliError::Exit {
        code,
        message: format!("{message}; {before} up to {last} are committed"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::terminal::failure::{REJECTED, UNKNOWN};

    #[test]
    fn hyphen_stands_for_standard_input() {
        let reads = |operations: &[&str]| {
            let operations: Vec<OsString> = operations.iter().map(OsString::from).collect();
            reads_stdin(&operations)
        };
        assert_eq!(reads(&["-"]), Ok(true));
        for operations in [&["a"][..], &["--"], &["a", "b"], &[]] {
            assert_eq!(reads(operations), Ok(false), "{operations:?}");
        }
        assert!(matches!(reads(&["a", "-"]), Err(CliError::Exit { code: 2, .. })));
    }

    #[test]
    fn exit_code_3_means_that_no_operation_was_appended() {
        let no_leader = Error::NoLeader("no leader".to_owned());
        let unknown = Error::Unknown {
            reason: String::new(),
            message: "unknown".to_owned(),
        };
        for (error, appended, code) in [
            (&no_leader, 0, REJECTED),
            (&no_leader, 2, FAILED),
            (&unknown, 0, UNKNOWN),
            (&unknown, 2, UNKNOWN),
        ] {
            let CliError::Exit { code: got, message } = failed_after(error, appended, "line 3") else {
                unreachable!()
            };
            assert_eq!(got, code, "{error:?} {appended}");
            assert_eq!(
                message.contains("2 operations up to line 3"),
                appended > 0,
                "{message}"
            );
        }
    }
}
