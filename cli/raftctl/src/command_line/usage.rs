//! Reports invalid usage: one line with a suggestion, or the help where a command is missing.

use std::{io::Write as _, process::ExitCode};

use clap::{
    Args as _, CommandFactory as _,
    builder::StyledStr,
    error::{ContextKind, ContextValue, ErrorKind},
};
use raftlog_delivery::HttpDeliveryFlags;
use raftlog_process::exit;
use raftlog_tls::secrets::redacted_value;

use crate::{
    commands::RaftctlArgs,
    terminal::failure::{CliError, ErrorDestination, USAGE},
};

/// Words that users mistake for commands, and the command to suggest. Names of subcommands are found without being listed.
const SYNONYMS: [(&str, &[&str]); 12] = [
    (
        "submit",
        &["append", "propose", "publish", "put", "send", "set", "write"],
    ),
    ("watch", &["log", "logs", "read", "tail"]),
    ("status", &["info", "nodes", "ps"]),
    ("demo", &["run", "start", "up"]),
    ("member list", &["cluster", "list", "ls", "members", "show"]),
    ("member add", &["join"]),
    ("leader transfer", &["handover", "move", "step-down"]),
    ("archive", &["backup"]),
    ("snapshot save", &["create", "dump", "export", "take"]),
    (
        "consumer add",
        &["create", "declare", "edit", "subscribe", "update"],
    ),
    ("consumer list", &["consumers", "ls", "report"]),
    ("consumer show", &["describe", "get", "info", "status"]),
];

/// The commands and groups that may be suggested for a similar word, by their last word. The others remove or overwrite something, cannot
/// be undone, or fill the log with test data. People run what is suggested, so a new command is left out until it is listed.
const SAFE_SUGGESTIONS: [&str; 43] = [
    "add",
    "archive",
    "ca",
    "cert",
    "completions",
    "consumer",
    "context",
    "demo",
    "dev",
    "executor",
    "explain",
    "feature-level",
    "get",
    "groups",
    "health",
    "help",
    "inspect",
    "issue",
    "leader",
    "list",
    "member",
    "parked",
    "promote",
    "query",
    "queues",
    "read",
    "resume",
    "retry",
    "save",
    "schedule",
    "show",
    "snapshot",
    "state-machine",
    "status",
    "subjects",
    "submit",
    "test",
    "transfer",
    "ui",
    "use",
    "verify",
    "version",
    "watch",
];

/// Flags that are never suggested for a similar one: they turn a check off, widen a command, or delete.
const DANGEROUS_FLAGS: [&str; 9] = [
    "--all",
    "--all-subjects",
    "--force",
    "--force-expire",
    "--gone",
    "--keep",
    "--lost",
    "--update",
    "--yes",
];

/// Reports an error of clap. Prints the help if no command was given.
pub(crate) fn report(error: &clap::Error, destination: ErrorDestination) -> ExitCode {
    if let Some(help) = missing_help(error) {
        // A closed stdout is not an error.
        let _ = write!(anstream::stdout(), "{}", help.ansi());
        return ExitCode::from(USAGE);
    }
    CliError::usage(describe(error)).report(destination)
}

/// The help of `raftctl`, or of a group such as `raftctl member`, if the error is that no command follows.
fn missing_help(error: &clap::Error) -> Option<StyledStr> {
    match error.kind() {
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => Some(error.render()),
        // clap reports this kind instead if a flag or its environment variable is given.
        ErrorKind::MissingSubcommand => {
            let mut all = RaftctlArgs::command();
            all.build();
            let called = text(error, ContextKind::InvalidSubcommand).unwrap_or_default();
            let group = called.split(' ').nth(1);
            let group = group.and_then(|group| all.find_subcommand(group)).cloned();
            Some(group.unwrap_or(all).render_help())
        }
        _ => None,
    }
}

/// The error message of clap as one line, without usage.
fn describe(error: &clap::Error) -> String {
    let message = match text(error, ContextKind::InvalidSubcommand) {
        Some(word) => unknown_command(error, &redacted_value(&word)),
        None => message(error),
    };
    match group(error) {
        Some(group) if error.kind() == ErrorKind::InvalidSubcommand => {
            format!("{message}; see raftctl {group} --help")
        }
        _ => format!("{message}; see raftctl --help"),
    }
}

fn message(error: &clap::Error) -> String {
    let is_drastic =
        text(error, ContextKind::SuggestedArg).is_some_and(|flag| DANGEROUS_FLAGS.contains(&&*flag));
    // `without_secrets` looks for secret flags only among the top-level flags, so the HTTP flags are added there.
    let text = exit::without_secrets(&HttpDeliveryFlags::augment_args(RaftctlArgs::command()), error);
    let lines: Vec<String> = text
        .lines()
        .map(str::trim)
        .take_while(|line| !line.starts_with("Usage:") && !line.starts_with("For more information"))
        .filter(|line| !line.is_empty())
        .map(|line| match line.strip_prefix("tip: ") {
            Some(_) if is_drastic => String::new(),
            Some(tip) => format!("; {tip}"),
            None => format!(" {line}"),
        })
        .collect();
    let line = lines.concat();
    let line = line.trim_start();
    line.strip_prefix("error: ").unwrap_or(line).to_owned()
}

/// The group of commands in which the error is, if any.
fn group(error: &clap::Error) -> Option<String> {
    let usage = text(error, ContextKind::Usage)?;
    // `Usage: raftctl member [OPTIONS] <COMMAND>`
    let group = usage
        .split_whitespace()
        .skip_while(|part| *part != "raftctl")
        .nth(1);
    let group = group.filter(|part| part.starts_with(|first: char| first.is_ascii_lowercase()));
    group.map(str::to_owned)
}

fn unknown_command(error: &clap::Error, word: &str) -> String {
    let group = group(error);
    let group = group.as_deref();
    let similar = match error.get(ContextKind::SuggestedSubcommand) {
        // The most similar name is the last.
        Some(ContextValue::Strings(names)) => names.last().cloned(),
        Some(ContextValue::String(name)) => Some(name.clone()),
        _ => None,
    };
    let similar = similar.filter(|name| SAFE_SUGGESTIONS.contains(&name.as_str()));
    let similar = similar.map(|name| group.map_or(name.clone(), |group| format!("{group} {name}")));
    match synonym(group, word).or(similar) {
        Some(command) => format!("there is no command '{word}': try `raftctl {command}`"),
        None => format!("there is no command '{word}'"),
    }
}

/// The command that a word stands for. After the name of a group, only commands of that group are considered.
fn synonym(group: Option<&str>, word: &str) -> Option<String> {
    let is_in_group = |command: &str| group.is_none_or(|group| command.split(' ').next() == Some(group));
    let known = SYNONYMS
        .iter()
        .find(|(command, words)| is_in_group(command) && words.contains(&word));
    if let Some((command, _)) = known {
        return Some((*command).to_owned());
    }
    if group.is_some() {
        return None;
    }
    let all = RaftctlArgs::command();
    let mut groups = all.get_subcommands();
    // Users who type `delete` or `reset` are unlikely to mean a consumer.
    let is_meant = |group: &str| group != "consumer" || SAFE_SUGGESTIONS.contains(&word);
    let found = groups.find(|group| group.find_subcommand(word).is_some() && is_meant(group.get_name()))?;
    Some(format!("{} {word}", found.get_name()))
}

fn text(error: &clap::Error, kind: ContextKind) -> Option<String> {
    match error.get(kind)? {
        ContextValue::String(text) => Some(text.clone()),
        ContextValue::StyledStr(text) => Some(text.to_string()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[test]
    fn help_is_printed_where_a_command_is_missing() {
        for (arguments, usage, command) in [
            (&["raftctl"][..], "Usage: raftctl ", "submit"),
            (&["raftctl", "-o", "json"], "Usage: raftctl ", "submit"),
            (&["raftctl", "member"], "Usage: raftctl member ", "promote"),
            (
                &["raftctl", "-o", "json", "member"],
                "Usage: raftctl member ",
                "promote",
            ),
        ] {
            let help = missing_help(&RaftctlArgs::try_parse_from(arguments).unwrap_err());
            let help = help.unwrap().to_string();
            assert!(
                help.contains(usage) && help.contains(command),
                "{arguments:?}: {help}"
            );
        }
    }

    #[test]
    fn mistyped_commands_get_a_suggestion() {
        for (line, suggestion) in [
            ("stauts", "`raftctl status`"),
            ("heatlh", "`raftctl health`"),
            ("wathc --follow", "`raftctl watch`"),
            ("append x", "`raftctl submit`"),
            ("members", "`raftctl member list`"),
            ("promote 3", "`raftctl member promote`"),
            ("transfer", "`raftctl leader transfer`"),
            ("restore file", "`raftctl snapshot restore`"),
            ("member lst", "`raftctl member list`"),
            (
                "member delete 3",
                "no command 'delete'; see raftctl member --help",
            ),
            ("snapshot create", "`raftctl snapshot save`"),
            ("consumers", "`raftctl consumer list`"),
            ("consumer info mailer", "`raftctl consumer show`"),
            ("consumer create mailer", "`raftctl consumer add`"),
            ("consumer rest mailer", "no command 'rest'; see"),
            ("status --endpoint a", "'--endpoints'"),
            ("reset 3", "no command 'reset'; see"),
            ("xyzzy", "no command 'xyzzy'; see"),
            ("snapshot xyzzy", "no command 'xyzzy'; see"),
        ] {
            let arguments = std::iter::once("raftctl").chain(line.split(' '));
            let message = describe(&RaftctlArgs::try_parse_from(arguments).unwrap_err());
            assert!(message.contains(suggestion), "{line}: {message}");
        }
    }

    #[test]
    fn nothing_destructive_is_suggested_for_another_word() {
        let destructive = [
            "remove", "replace", "drop", "skip", "restore", "raise", "bench", "client",
        ];
        let typos = destructive.map(|word| [format!("{word}s"), word[..word.len() - 1].to_owned()]);
        let others = [
            "delete", "del", "rm", "leave", "import", "load", "recover", "reset", "purge",
        ];
        let all = RaftctlArgs::command();
        let groups = all.get_subcommands().filter(|group| group.has_subcommands());
        for group in groups.map(|group| Some(group.get_name())).chain([None]) {
            for word in typos.iter().flatten().map(String::as_str).chain(others) {
                let line = ["raftctl"].into_iter().chain(group).chain([word, "3"]);
                // `consumer delete` and `import` are commands.
                let Err(error) = RaftctlArgs::try_parse_from(line) else {
                    let commands = [(Some("consumer"), "delete"), (None, "import")];
                    assert!(commands.contains(&(group, word)), "{group:?} {word}");
                    continue;
                };
                let message = describe(&error);
                let suggested = message.split('`').nth(1).unwrap_or_default();
                assert!(
                    !destructive.iter().any(|word| suggested.ends_with(word)),
                    "{message}"
                );
            }
        }
        let forced = RaftctlArgs::try_parse_from(["raftctl", "member", "remove", "3", "--for"]);
        assert!(!describe(&forced.unwrap_err()).contains("--force"));
    }

    #[test]
    fn synonyms_stand_for_harmless_commands() {
        for (command, _) in SYNONYMS {
            let help = RaftctlArgs::try_parse_from(format!("raftctl {command} --help").split(' '));
            assert_eq!(help.unwrap_err().kind(), ErrorKind::DisplayHelp, "{command}");
            assert!(
                command.split(' ').all(|word| SAFE_SUGGESTIONS.contains(&word)),
                "{command}"
            );
        }
    }

    #[test]
    fn an_invalid_url_is_not_repeated() {
        for flag in ["--http-url", "--http-proxy"] {
            let arguments = ["raftctl", "deliver", "a", flag, "hooks.example/token"];
            let message = describe(&RaftctlArgs::try_parse_from(arguments).unwrap_err());
            assert!(message.contains(flag) && !message.contains("token"), "{message}");
        }
    }

    #[test]
    fn invalid_usage_is_reported_in_one_line() {
        for (arguments, part) in [
            (&["--unknown"][..], "--unknown"),
            (&["submit"], "<OPERATION>"),
            (&["submit", "--stdin", "x"], "cannot be used with"),
            (&["submit", "--file", "f", "x"], "cannot be used with"),
            (&["watch", "--last", "2", "--from", "1"], "cannot be used with"),
            (&["get", "0"], "0"),
            (&["status", "--endpoints", "no port:"], "no port"),
            (&["demo", "--nodes", "10"], "10"),
            (&["demo", "--operations", "0"], "0"),
            (&["demo", "--interval", "fast"], "fast"),
            (&["demo", "--base-port", "62000"], "62000"),
            (&["bench", "--size", "1048577"], "1048576"),
            (&["bench", "--duration", "2h"], "at most 1h"),
            (&["client", "--client-id", "~1"], "~"),
            (&["client", "--interval", "0s"], "more than 0"),
            (&["completions", "tcsh"], "tcsh"),
            (&["member", "remove", "x"], "16 hex digits"),
            (&["member", "add", "6"], "6"),
            (&["member", "promote"], "<MEMBER>"),
            (&["context", "save", "a b"], "letters"),
            (&["no-such-command"], "no-such-command"),
        ] {
            let all = std::iter::once(&"raftctl").chain(arguments);
            let message = describe(&RaftctlArgs::try_parse_from(all).unwrap_err());
            assert!(
                message.contains(part) && !message.contains('\n') && message.ends_with("--help"),
                "{arguments:?}: {message}"
            );
        }
    }
}
