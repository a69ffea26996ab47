//! Lists of flags and commands, from the definitions that the binaries parse their arguments with.

use clap::{Arg, Command};

use crate::line;

/// A single flag is easier to read again than to look up in another section.
const SHARED_FLAGS_MIN: usize = 2;

/// The flags of a binary, without those of its subcommands.
pub fn list(command: &Command) -> String {
    arguments(command).map(item).collect()
}

/// A section for each visible subcommand, at any depth. `path` is the full name of `command`.
///
/// Global flags are listed only for the command that defines them. A command that shares several flags with an
/// earlier command names them, and links to that command.
pub fn subcommands(path: &str, command: &Command) -> String {
    let mut sections = Vec::new();
    add_sections(path, command, &mut sections);
    let texts: Vec<String> = sections.into_iter().map(|section| section.text).collect();
    texts.join("\n")
}

struct CliCommandDocSection {
    path: String,
    text: String,
    /// The arguments that `text` describes in full.
    items: Vec<String>,
}

impl CliCommandDocSection {
    fn new(path: &str, command: &Command, earlier: &[CliCommandDocSection]) -> Self {
        let source = earlier
            .iter()
            .filter(|section| section.shared_flags(command) >= SHARED_FLAGS_MIN)
            .max_by_key(|section| section.shared_flags(command));
        let (shared, own): (Vec<&Arg>, Vec<&Arg>) = arguments(command)
            .partition(|argument| source.is_some_and(|section| section.describes_flag(argument)));
        let items: Vec<String> = own.into_iter().map(item).collect();

        let mut text = format!("### {path}\n");
        if let Some(about) = command.get_about() {
            text += &format!("\n{}.\n", line(&about.to_string()).trim_end_matches('.'));
        }
        if arguments(command).next().is_some() {
            text += &format!("\n{}", items.concat());
        }
        if let Some(source) = source {
            let longs = shared.into_iter().filter_map(Arg::get_long);
            let flags: Vec<String> = longs.map(|long| format!("`--{long}`")).collect();
            let anchor = source.path.replace(' ', "-");
            text += &format!("- {}: as for [`{}`](#{anchor})\n", flags.join(", "), source.path);
        }
        Self {
            path: path.to_owned(),
            text,
            items,
        }
    }

    fn describes_flag(&self, argument: &Arg) -> bool {
        argument.get_long().is_some() && self.items.contains(&item(argument))
    }

    fn shared_flags(&self, command: &Command) -> usize {
        arguments(command)
            .filter(|argument| self.describes_flag(argument))
            .count()
    }
}

fn add_sections(path: &str, command: &Command, sections: &mut Vec<CliCommandDocSection>) {
    for subcommand in command.get_subcommands().filter(|command| !command.is_hide_set()) {
        let path = format!("{path} {}", subcommand.get_name());
        let section = CliCommandDocSection::new(&path, subcommand, sections);
        sections.push(section);
        add_sections(&path, subcommand, sections);
    }
}

fn arguments(command: &Command) -> impl Iterator<Item = &Arg> {
    command.get_arguments().filter(|argument| is_documented(argument))
}

fn is_documented(argument: &Arg) -> bool {
    !argument.is_hide_set() && !matches!(argument.get_id().as_str(), "help" | "version")
}

/// The allowed values of an argument, or else the name of its value.
fn value(argument: &Arg) -> Option<String> {
    if !argument.get_action().takes_values() {
        return None;
    }
    let allowed: Vec<String> = argument
        .get_possible_values()
        .iter()
        .filter(|value| !value.is_hide_set())
        .map(|value| value.get_name().to_owned())
        .collect();
    if !allowed.is_empty() {
        return Some(allowed.join("|"));
    }
    let names = argument.get_value_names()?;
    let names: Vec<String> = names.iter().map(ToString::to_string).collect();
    Some(names.join(" "))
}

/// All spellings of an argument, the first with its value.
fn spellings(argument: &Arg) -> String {
    let Some(long) = argument.get_long() else {
        return match (argument.get_short(), value(argument)) {
            (Some(short), _) => format!("`-{short}`"),
            (None, Some(value)) => format!("`{value}`"),
            (None, None) => format!("`{}`", argument.get_id()),
        };
    };
    let first = match value(argument) {
        // Only optional values need an equals sign.
        Some(value) if argument.is_require_equals_set() => format!("`--{long}[={value}]`"),
        Some(value) => format!("`--{long} {value}`"),
        None => format!("`--{long}`"),
    };
    let aliases = argument.get_visible_aliases().unwrap_or_default();
    let aliases = aliases.iter().map(|alias| format!(", `--{alias}`"));
    let short = argument.get_short().map(|short| format!(", `-{short}`"));
    let others: String = aliases.chain(short).collect();
    format!("{first}{others}")
}

fn item(argument: &Arg) -> String {
    let mut text = format!("- {}", spellings(argument));
    if let Some(variable) = argument.get_env() {
        text += &format!(" (`{}`)", variable.to_string_lossy());
    }
    if let Some(help) = argument.get_help() {
        text += &format!(": {}", line(&help.to_string()));
    }
    let defaults: Vec<String> = argument
        .get_default_values()
        .iter()
        .map(|value| format!("`{}`", value.to_string_lossy()))
        .collect();
    if !defaults.is_empty() {
        text += &format!(" [default: {}]", defaults.join(", "));
    }
    text + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flag(name: &'static str, help: &'static str) -> Arg {
        Arg::new(name).long(name).help(help)
    }

    #[test]
    fn nested_subcommands_show_their_visible_flags_and_allowed_values() {
        let add = Command::new("add")
            .about("Add a node")
            .arg(flag("role", "Its role").value_parser(["voter", "learner"]))
            .arg(Arg::new("secret").long("secret").hide(true));
        let program = Command::new("program")
            .subcommand(Command::new("member").subcommand(add))
            .subcommand(Command::new("secret").hide(true).arg(Arg::new("file")));
        assert_eq!(
            subcommands("program", &program),
            "### program member\n\n### program member add\n\nAdd a node.\n\n- `--role voter|learner`: Its role\n"
        );
    }

    #[test]
    fn several_equal_flags_are_described_once() {
        let change = |name: &'static str, force: &'static str| {
            Command::new(name)
                .arg(flag("force", force))
                .arg(flag("yes", "Do not ask"))
        };
        let program = Command::new("program")
            .subcommand(change("add", "Skip checks"))
            .subcommand(change("remove", "Skip checks"))
            .subcommand(change("save", "Replace files"));
        let text = subcommands("program", &program);
        let link = "### program remove\n\n- `--force`, `--yes`: as for [`program add`](#program-add)\n";
        assert!(text.contains(link), "{text}");
        let repeated = "### program save\n\n- `--force`: Replace files\n- `--yes`: Do not ask\n";
        assert!(text.ends_with(repeated), "{text}");
    }

    #[test]
    fn an_item_shows_the_flag_its_variable_its_help_and_its_default() {
        let argument = flag("size", "How much")
            .visible_alias("length")
            .short('s')
            .value_name("BYTES")
            .env("SIZE")
            .default_value("1");
        assert_eq!(
            item(&argument),
            "- `--size BYTES`, `--length`, `-s` (`SIZE`): How much [default: `1`]\n"
        );
    }
}
