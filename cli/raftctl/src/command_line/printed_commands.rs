//! A test that gives every command that a message, a help text, an alert or the web UI prints to the parser of its binary.
//!
//! It reads the source code, so it finds new messages too. A command begins with the name of a binary, and ends with its closing quote.
//! Without quotes, it ends at punctuation or at one of [`ENDS`].

use std::{
    ffi::OsString,
    fs,
    path::{Path, PathBuf},
};

use anyhow::bail;
use clap::{Command, error::ErrorKind};

use crate::command_line::kubectl;

/// The directories with messages.
const DIRECTORIES: [&str; 5] = [
    "cli",
    "common",
    "node",
    "sdk/rust",
    "charts/raft-operator/files/alerts",
];
/// The words with which a command begins.
const BINARIES: [&str; 4] = ["raftctl ", "kubectl raft ", "raft-node ", "raft-replicator "];
/// After the name of a binary or a command without quotes, a sentence continues with these words.
const ENDS: [&str; 10] = [
    "and", "connects", "for", "lists", "of", "or", "shows", "to", "where", "with",
];
/// Values for `{name}` and `NAME`. A command has to be valid with some of them.
const VALUES: [&str; 3] = ["1", "host:1", "file:///archive"];
/// Placeholders that stand for something else than a single value.
const FIXED: [(&str, &str); 7] = [
    ("{raw}", " --raw"),
    ("--http-url URL", "--http-url http://host"),
    ("{credentials}", "--cacert ca.crt"),
    // The tests of `usage` check its suggestions.
    ("{command}", "status"),
    ("{group}", "member"),
    ("raftctl {WITH_COMMIT}", ""),
    ("raftctl client: ", ""),
];

#[test]
fn every_printed_command_is_valid() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut texts = Vec::new();
    for file in DIRECTORIES
        .iter()
        .flat_map(|directory| files(&root.join(directory)))
    {
        let origin = file.strip_prefix(&root).unwrap().display().to_string();
        texts.extend(texts_of(&file).into_iter().map(|text| (origin.clone(), text)));
    }
    for binary in [
        crate::command(),
        raftlog_server::command(),
        raftlog_replicator::command(),
    ] {
        let origin = format!("the help of {}", binary.get_name());
        texts.extend(help(&binary).into_iter().map(|text| (origin.clone(), text)));
    }
    let mut count = 0;
    let mut invalid = Vec::new();
    for (origin, text) in texts {
        for command in commands(&text) {
            count += 1;
            if let Err(error) = check(&command) {
                invalid.push(format!("{origin}: `{command}`: {error}"));
            }
        }
    }
    assert!(count > 100, "only {count} commands were found");
    assert!(invalid.is_empty(), "\n{}", invalid.join("\n"));
}

#[test]
fn commands_are_found_and_wrong_ones_are_refused() {
    let source = r#"
        // `raftctl in a "comment`
        let quote = '"';
        fail("see raftctl status for more, or `echo | raftctl member \
              remove {id:x}`, or 'raftctl archive list --from URL'; the raftctl of old");
    "#;
    let found: Vec<String> = literals(source).iter().flat_map(|text| commands(text)).collect();
    let expected = [
        "raftctl status",
        "raftctl member remove {id:x}",
        "raftctl archive list --from URL",
    ];
    assert_eq!(found, expected);
    assert!(found.iter().all(|command| check(command).is_ok()));
    for wrong in [
        "raftctl member remove",
        "raftctl status --everything",
        "raftctl archive list",
        "raft-node recover --yes-please",
        "kubectl raft {name} parked list",
        "kubectl raft parked {name} show",
    ] {
        assert!(check(wrong).is_err(), "{wrong}");
    }
}

/// The files below a directory, without tests, examples and links.
fn files(directory: &Path) -> Vec<PathBuf> {
    let left_out = ["tests", "benches", "examples", "printed_commands"];
    let paths = fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    paths
        .filter(|path| !path.is_symlink() && !left_out.iter().any(|name| path.file_stem().unwrap() == *name))
        .flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] })
        .collect()
}

/// The texts in a file that users may see.
fn texts_of(file: &Path) -> Vec<String> {
    let read = || fs::read_to_string(file).unwrap();
    match file.extension().and_then(|extension| extension.to_str()) {
        Some("rs") => {
            let source = read();
            let tests = [
                "#[cfg(test)]\nmod tests {",
                "#[cfg(test)]\npub(crate) mod tests {",
            ];
            let end = tests.iter().find_map(|start| source.find(start));
            // The name of a span is no message.
            literals(&source[..end.unwrap_or(source.len())].replace("traced::command(\"raftctl", "(\""))
        }
        Some("yaml" | "json" | "js" | "html") => vec![read().replace("<code>", "`").replace("</code>", "`")],
        _ => Vec::new(),
    }
}

/// The string literals in Rust code.
fn literals(source: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut rest = source;
    while let Some(letter) = rest.chars().next() {
        let skipped = ["'\"'", "'\\\"'"]
            .into_iter()
            .find_map(|quote| rest.strip_prefix(quote));
        rest = if let Some(after) = skipped {
            after
        } else if rest.starts_with("//") {
            rest.split_once('\n').unwrap_or_default().1
        } else if let Some(raw) = rest.strip_prefix("r#\"") {
            let (text, after) = raw.split_once("\"#").unwrap();
            found.push(text.to_owned());
            after
        } else if let Some(quoted) = rest.strip_prefix('"') {
            let mut is_escaped = false;
            let end = quoted.find(|letter| {
                let ends = letter == '"' && !is_escaped;
                is_escaped = letter == '\\' && !is_escaped;
                ends
            });
            let (text, after) = quoted.split_at(end.unwrap());
            found.push(text.replace("\\\n", "").replace("\\n", "; "));
            &after[1..]
        } else {
            &rest[letter.len_utf8()..]
        };
    }
    found
}

/// All help texts of a command and its subcommands.
fn help(command: &Command) -> Vec<String> {
    let mut texts = vec![
        command.get_long_about().or(command.get_about()),
        command.get_after_help(),
    ];
    for argument in command.get_arguments() {
        texts.push(argument.get_long_help().or(argument.get_help()));
    }
    let values = command.get_arguments().flat_map(clap::Arg::get_possible_values);
    let values = values.filter_map(|value| value.get_help().map(ToString::to_string));
    let own = texts.into_iter().flatten().map(ToString::to_string);
    own.chain(values)
        .chain(command.get_subcommands().flat_map(help))
        .collect()
}

/// The commands in a text.
fn commands(text: &str) -> Vec<String> {
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let text = FIXED
        .iter()
        .fold(text, |text, (name, value)| text.replace(name, value));
    let starts = BINARIES.iter().flat_map(|binary| text.match_indices(binary));
    let command = |(at, binary): (usize, &str)| {
        let before = &text[..at];
        let rest = &text[at + binary.len()..];
        // `ps -C raft-node` names a process, and the usage of `kubectl raft` is a pattern.
        if before.ends_with("-C ") || before.ends_with("Usage: ") {
            return None;
        }
        let is_quoted = before.ends_with('\'') || before.matches('`').count() % 2 == 1;
        let ends: &[&str] = if is_quoted {
            &["`", "'"]
        } else {
            &[", ", "; ", ". ", ": ", ")"]
        };
        let end = ends.iter().filter_map(|end| rest.find(end)).min();
        let words = rest[..end.unwrap_or(rest.len())].trim_end_matches('.').split(' ');
        let is_argument = |word: &&str| ![">", "|"].contains(word) && (is_quoted || !ENDS.contains(word));
        let words: Vec<&str> = words.take_while(is_argument).collect();
        (!words.is_empty()).then(|| format!("{binary}{}", words.join(" ")))
    };
    starts.filter_map(command).collect()
}

/// Parses a command with each choice of values, and returns an error if none is valid.
fn check(command: &str) -> anyhow::Result<()> {
    let mut choices = vec![Vec::new()];
    for word in command.split(' ') {
        let is_placeholder = word.starts_with(|first: char| first == '{' || first.is_ascii_uppercase());
        let values = if is_placeholder {
            VALUES.to_vec()
        } else {
            vec![word]
        };
        let extended = |words: &Vec<_>| -> Vec<_> {
            values
                .iter()
                .map(|value| [&words[..], &[*value]].concat())
                .collect()
        };
        choices = choices.iter().flat_map(extended).collect();
    }
    let mut results = choices.iter().map(|words| parse(words));
    let first = results.next().unwrap();
    results.find(Result::is_ok).unwrap_or(first)
}

fn parse(words: &[&str]) -> anyhow::Result<()> {
    let command = match words {
        ["kubectl", "raft", rest @ ..] => {
            let Some(passed) = kubectl::raftctl_arguments(rest.iter().map(OsString::from))? else {
                return Ok(());
            };
            let passed: Vec<&str> = passed.iter().map(|word| word.to_str().unwrap()).collect();
            return parse(&[&["raftctl"], &passed[..]].concat());
        }
        ["raft-node", ..] => raftlog_server::command(),
        ["raft-replicator", ..] => raftlog_replicator::command(),
        _ => crate::command(),
    };
    match command.try_get_matches_from(words) {
        // The parser cannot require a flag that may also follow a subcommand.
        Ok(matches) => match matches.subcommand() {
            Some(("archive", archive)) if !archive.contains_id("url") => bail!("it lacks the URL"),
            _ => Ok(()),
        },
        Err(error) if error.kind() == ErrorKind::DisplayHelp => Ok(()),
        Err(error) => bail!("{}", error.to_string().lines().next().unwrap()),
    }
}
