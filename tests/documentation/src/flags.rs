//! Tables of flags and commands, from the definitions that the binaries parse their arguments with.

use clap::{Arg, Command};

use crate::cell;

/// The flags of a binary, and its subcommands where it has any.
pub fn table(command: &Command) -> String {
    let mut text = String::new();
    if command.get_arguments().any(is_documented) {
        text += "| flag | variable | default | meaning |\n| --- | --- | --- | --- |\n";
    }
    for argument in command.get_arguments().filter(|argument| is_documented(argument)) {
        text += &row(argument);
    }
    let mut commands = command
        .get_subcommands()
        .filter(|command| !command.is_hide_set())
        .peekable();
    if commands.peek().is_some() {
        text += "\n| command | what it does |\n| --- | --- |\n";
    }
    for command in commands {
        let about = command.get_about().map(ToString::to_string).unwrap_or_default();
        text += &format!("| `{}` | {} |\n", command.get_name(), cell(&about));
    }
    text
}

/// A section for each visible subcommand with arguments or subcommands, at any depth. `path` is the full name of `command`.
///
/// Global flags are listed only for the command that defines them.
pub fn subcommands(path: &str, command: &Command) -> String {
    let mut sections = Vec::new();
    for subcommand in command.get_subcommands().filter(|command| !command.is_hide_set()) {
        let path = format!("{path} {}", subcommand.get_name());
        if subcommand.get_arguments().any(is_documented) || subcommand.has_subcommands() {
            sections.push(format!("### {path}\n\n{}", table(subcommand).trim_start()));
        }
        sections.push(subcommands(&path, subcommand));
    }
    sections.retain(|section| !section.is_empty());
    sections.join("\n")
}

fn is_documented(argument: &Arg) -> bool {
    !argument.is_hide_set() && !matches!(argument.get_id().as_str(), "help" | "version")
}

/// A value as it follows its flag. Only optional values need an equals sign.
fn value_of(argument: &Arg, name: &str) -> String {
    if argument.is_require_equals_set() {
        format!("[={name}]")
    } else {
        format!(" {name}")
    }
}

fn row(argument: &Arg) -> String {
    let flag = argument.get_long().map_or_else(
        || match (argument.get_short(), argument.get_value_names()) {
            (Some(short), _) => format!("`-{short}`"),
            (None, Some([name, ..])) => format!("`{name}`"),
            (None, _) => format!("`{}`", argument.get_id()),
        },
        |long| {
            let value = argument
                .get_value_names()
                .filter(|_| argument.get_action().takes_values())
                .map(|names| {
                    names
                        .iter()
                        .map(|name| value_of(argument, name))
                        .collect::<String>()
                });
            let aliases = argument.get_visible_aliases().unwrap_or_default();
            let aliases = aliases.iter().map(|alias| format!(", `--{alias}`"));
            let short = argument.get_short().map(|short| format!(", `-{short}`"));
            let others: String = aliases.chain(short).collect();
            format!("`--{long}{}`{others}", value.unwrap_or_default())
        },
    );
    let variable = argument
        .get_env()
        .map(|name| format!("`{}`", name.to_string_lossy()));
    let defaults = argument.get_default_values().iter();
    let default = defaults
        .map(|value| format!("`{}`", value.to_string_lossy()))
        .collect::<Vec<_>>()
        .join(", ");
    let mut help = argument.get_help().map(ToString::to_string).unwrap_or_default();
    let values: Vec<String> = argument
        .get_possible_values()
        .iter()
        .filter(|value| !value.is_hide_set())
        .map(|value| format!("`{}`", value.get_name()))
        .collect();
    if argument.get_action().takes_values() && !values.is_empty() {
        help += &format!(" [possible values: {}]", values.join(", "));
    }
    format!(
        "| {} | {} | {} | {} |\n",
        cell(&flag),
        variable.unwrap_or_default(),
        cell(&default),
        cell(&help)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_subcommands_show_their_visible_flags_and_allowed_values() {
        let add = Command::new("add")
            .arg(Arg::new("role").long("role").value_parser(["voter", "learner"]))
            .arg(Arg::new("secret").long("secret").hide(true));
        let program = Command::new("program")
            .subcommand(Command::new("member").subcommand(add))
            .subcommand(Command::new("secret").hide(true).arg(Arg::new("file")));
        let text = subcommands("program", &program);
        assert!(text.contains("### program member add\n"), "{text}");
        assert!(
            text.contains("| `--role` |  |  | [possible values: `voter`, `learner`] |"),
            "{text}"
        );
        assert!(!text.contains("secret"), "{text}");
    }

    #[test]
    fn a_row_shows_the_flag_its_variable_its_default_and_its_help() {
        let argument = Arg::new("size")
            .long("size")
            .visible_alias("length")
            .short('s')
            .value_name("BYTES")
            .env("SIZE")
            .default_value("1|2")
            .help("How much");
        assert_eq!(
            row(&argument),
            "| `--size BYTES`, `--length`, `-s` | `SIZE` | `1\\|2` | How much |\n"
        );
    }
}
