//! Errors of commands: an exit code for scripts, and a message of one line.

use std::{ffi::OsString, fmt::Display, io, process::ExitCode};

use raftlog_client::Error;
use raftlog_process::systemd::{JournalPriority, print_to_stderr};
use raftlog_process::termination;
use raftlog_proto::reason;

/// Failed, unhealthy, or replicas differ.
pub(crate) const FAILED: u8 = 1;
pub(crate) const USAGE: u8 = 2;
/// Rejected with nothing appended, or no leader within the timeout.
pub(crate) const REJECTED: u8 = 3;
pub(crate) const UNKNOWN: u8 = 4;
/// The subject has changed, and nothing was appended.
pub(crate) const CONDITION_FAILED: u8 = 5;

/// The reason why a command ends early.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CliError {
    Exit {
        code: u8,
        /// One line: what failed, where, and what to do next.
        message: String,
    },
    /// The reader of stdout closed it: the command exits silently with 0.
    OutputClosed,
}

impl CliError {
    pub(crate) fn failed(message: impl Display) -> Self {
        Self::Exit {
            code: FAILED,
            message: format!("{message:#}"),
        }
    }

    pub(crate) fn usage(message: impl Display) -> Self {
        Self::Exit {
            code: USAGE,
            message: format!("{message:#}"),
        }
    }

    pub(crate) fn rejected(message: String) -> Self {
        Self::Exit {
            code: REJECTED,
            message,
        }
    }

    /// The end after a signal, with the exit code that a shell reports for a process without a handler.
    pub(crate) fn stopped(signal: &str) -> Self {
        Self::Exit {
            code: if signal == "SIGINT" { 130 } else { 143 },
            message: format!("stopped by {signal}"),
        }
    }

    /// A failed write to stdout.
    pub(crate) fn output(error: &io::Error) -> Self {
        if error.kind() == io::ErrorKind::BrokenPipe {
            Self::OutputClosed
        } else {
            Self::failed(format!("cannot write to stdout: {error}; check its target"))
        }
    }

    /// Appends to the message.
    #[must_use]
    pub(crate) fn with_note(self, note: &str) -> Self {
        match self {
            Self::OutputClosed => Self::OutputClosed,
            Self::Exit { code, message } => Self::Exit {
                code,
                message: format!("{message}; {note}"),
            },
        }
    }

    /// Prints the message and returns the exit code.
    pub(crate) fn report(&self, destination: ErrorDestination) -> ExitCode {
        match self {
            Self::OutputClosed => ExitCode::SUCCESS,
            Self::Exit { code, message } => {
                let line = message.replace(['\n', '\r'], " ");
                let line = format!("raftctl: {}", raftlog_text::escape_unicode_controls(&line));
                print_to_stderr(JournalPriority::Error, &line);
                if destination == ErrorDestination::StderrAndTerminationLog {
                    termination::report(&line);
                }
                ExitCode::from(*code)
            }
        }
    }
}

/// Where the error goes with which a command ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ErrorDestination {
    Stderr,
    StderrAndTerminationLog,
}

impl ErrorDestination {
    /// The operator reports why `deliver` has ended. The errors of other commands may quote operations, and `kubectl exec` runs them in
    /// the container of a server.
    pub(crate) fn of(first_argument: Option<&OsString>) -> Self {
        if first_argument.is_some_and(|word| word == "deliver") {
            Self::StderrAndTerminationLog
        } else {
            Self::Stderr
        }
    }
}

impl From<Error> for CliError {
    fn from(error: Error) -> Self {
        let code = match &error {
            Error::Refused { reason, .. } if reason == reason::CONDITION_FAILED => CONDITION_FAILED,
            Error::Invalid(_) | Error::Refused { .. } | Error::NoLeader(_) => REJECTED,
            Error::Unknown { .. } => UNKNOWN,
            Error::NoLongerHeld { .. } | Error::OtherPast(_) | Error::Failed(_) => FAILED,
        };
        Self::Exit {
            code,
            message: error.to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_code_depends_on_the_outcome_of_the_operation() {
        let rejected = Error::Refused {
            reason: "DISK_FULL".to_owned(),
            message: "m".to_owned(),
        };
        let unknown = Error::Unknown {
            reason: String::new(),
            message: "m".to_owned(),
        };
        let no_longer_held = Error::NoLongerHeld {
            first_index: 7,
            message: "m".to_owned(),
        };
        for (error, expected) in [
            (Error::Invalid("m".to_owned()), REJECTED),
            (rejected, REJECTED),
            (Error::NoLeader("m".to_owned()), REJECTED),
            (unknown, UNKNOWN),
            (Error::Failed("m".to_owned()), FAILED),
            (no_longer_held, FAILED),
            (Error::OtherPast("m".to_owned()), FAILED),
        ] {
            assert_eq!(
                CliError::from(error),
                CliError::Exit {
                    code: expected,
                    message: "m".to_owned()
                }
            );
        }
    }

    #[test]
    fn closed_output_is_not_an_error() {
        assert_eq!(
            CliError::output(&io::ErrorKind::BrokenPipe.into()),
            CliError::OutputClosed
        );
        assert!(matches!(
            CliError::output(&io::ErrorKind::StorageFull.into()),
            CliError::Exit { code: FAILED, .. }
        ));
    }
}
