//! The end of a process: one line on stderr, and an exit code that scripts can rely on. In a pod, that line also goes to the
//! [termination log](termination), so it must quote no operation.

use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use raftlog_tls::secrets::{HIDDEN, redacted_value};

use crate::systemd::{JournalPriority, print_to_stderr};
use crate::termination;

/// The process failed.
pub const FAILED: u8 = 1;
/// The command line is invalid.
pub const USAGE: u8 = 2;

/// `BINARY: MESSAGE` as one line on stderr, then [`FAILED`].
pub fn failed(binary: &str, message: &str) -> ExitCode {
    print_error(binary, message);
    ExitCode::from(FAILED)
}

/// `BINARY: MESSAGE` as one line on stderr, then [`USAGE`].
pub fn usage(binary: &str, message: &str) -> ExitCode {
    print_error(binary, message);
    ExitCode::from(USAGE)
}

fn print_error(binary: &str, message: &str) {
    let line = raftlog_text::escape_unicode_controls(message).replace('\n', " ");
    let line = format!("{binary}: {line}");
    print_to_stderr(JournalPriority::Error, &line);
    termination::report(&line);
}

/// Ends a process whose command line clap did not accept: help and version go to stdout with success, errors to stderr as one line with
/// [`USAGE`].
pub fn rejected_flags(command: &clap::Command, error: &clap::Error) -> ExitCode {
    if matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion) {
        // A closed stdout does not change the exit code.
        let _ = error.print();
        return ExitCode::SUCCESS;
    }
    usage(
        command.get_name(),
        &first_paragraph(&without_secrets(command, error)),
    )
}

/// The message of clap, without the secrets in the argument that it quotes. The value of a flag with `hide_env_values` is secret as a
/// whole.
pub fn without_secrets(command: &clap::Command, error: &clap::Error) -> String {
    let quoted = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) if !text.is_empty() => Some(text.as_str()),
        _ => None,
    };
    let flag = quoted(ContextKind::InvalidArg).and_then(|usage| usage.strip_prefix("--")?.split(' ').next());
    let mut secret_flags = command
        .get_arguments()
        .filter(|flag| flag.is_hide_env_values_set());
    let mut message = error.to_string();
    if let Some(value) = quoted(ContextKind::InvalidValue)
        && secret_flags.any(|secret| secret.get_long() == flag)
    {
        message = message.replace(&format!("'{value}'"), &format!("'{HIDDEN}'"));
    }
    let kinds = [
        ContextKind::InvalidValue,
        ContextKind::InvalidArg,
        ContextKind::InvalidSubcommand,
    ];
    for (kind, text) in kinds.into_iter().filter_map(|kind| Some((kind, quoted(kind)?))) {
        let shown = match text.split_once("://") {
            // A URL without its flag may be that of a webhook, with a token in its path.
            Some((scheme @ ("http" | "https"), _)) if kind == ContextKind::InvalidArg => {
                format!("{scheme}://{HIDDEN}").into()
            }
            _ => redacted_value(text),
        };
        message = message.replace(text, &shown).replace(
            &text.escape_debug().to_string(),
            &shown.escape_debug().to_string(),
        );
    }
    message
}

/// The first paragraph of clap's message, without the usage, as one line.
fn first_paragraph(text: &str) -> String {
    let lines = text.lines().map(str::trim).take_while(|line| !line.is_empty());
    let joined = lines.collect::<Vec<_>>().join(" ");
    format!(
        "{}; see --help",
        joined.strip_prefix("error: ").unwrap_or(&joined)
    )
}

#[cfg(test)]
mod tests {
    use clap::Command;

    use super::*;

    #[test]
    fn unknown_flag_is_reported_in_one_line() {
        let error = Command::new("x")
            .try_get_matches_from(["x", "--nonsense"])
            .unwrap_err();
        let line = first_paragraph(&error.render().to_string());
        assert_eq!(line, "unexpected argument '--nonsense' found; see --help");
    }
}
