//! Tables of metrics, from the code that registers them. A registry only shows metrics that have a value, so the source is read.

use std::collections::BTreeMap;
use std::path::Path;

use raftlog_telemetry::exposition;
use regex::Regex;

use crate::{cell, sources};

/// The metrics that the sources below `directories` register.
///
/// # Errors
/// When a file cannot be read, or no file registers a metric.
pub fn table(root: &Path, directories: &[&str]) -> Result<String, String> {
    let patterns = Patterns::new().map_err(|error| error.to_string())?;
    let found = patterns.registered(&sources::read(root, directories)?);
    if found.is_empty() {
        return Err(format!("no source below {directories:?} registers a metric"));
    }
    let mut text = "| metric | meaning |\n| --- | --- |\n".to_owned();
    for (name, help) in found {
        text += &format!("| `{name}` | {} |\n", cell(&help));
    }
    Ok(text)
}

struct Patterns {
    prefix: Regex,
    /// The prefix of the metrics that are registered in a loop over a list.
    list_prefix: Regex,
    /// `("name", "help", self.field` in a call or in a row of a list.
    inline: Regex,
    /// `let help = "help"; ... register("name", help, field`.
    apart: Regex,
    /// The fields of a struct, or the type of a tuple struct.
    structure: Regex,
    field: Regex,
    implementation: Regex,
    counter: Regex,
    alias: Regex,
    /// `let variable = self.field`.
    variable: Regex,
    line_break: Regex,
}

/// The type of each field of each struct.
type Fields = BTreeMap<String, BTreeMap<String, String>>;

impl Patterns {
    fn new() -> Result<Self, regex::Error> {
        Ok(Self {
            prefix: Regex::new(r#"with_prefix\("(\w+)"\)"#)?,
            list_prefix: Regex::new(r#"register\(format!\("(\w+)\{name\}"\)"#)?,
            inline: Regex::new(
                r#"(?<call>register)?\(\s*"(?<name>[a-z0-9_]+)",\s*"(?<help>(?:[^"\\]|\\[\s\S])*)",\s*&?(?<path>[\w.]+)"#,
            )?,
            apart: Regex::new(
                r#"let help =\s*"(?<help>(?:[^"\\]|\\[\s\S])*)";(?:\s*let \w+ = [^;]*;)*\s*registry\.(?<call>register)\(\s*"(?<name>\w+)",\s*help,\s*(?<path>[\w.]+)"#,
            )?,
            structure: Regex::new(r"struct (\w+)(?: \{([^}]*)\}|\(([^;]*)\);)")?,
            field: Regex::new(r"(\w+): (.+),\n")?,
            implementation: Regex::new(r"\nimpl (\w+) \{")?,
            counter: Regex::new(r"\bCounter\b")?,
            alias: Regex::new(r"type (\w+) = .*\bCounter\b")?,
            variable: Regex::new(r"let (\w+) = (self\.[\w.]+?)(?:\.clone\(\))?;")?,
            line_break: Regex::new(r"\\\s*\n\s*")?,
        })
    }

    /// Names as the text format shows them, and their help.
    fn registered(&self, sources: &[String]) -> BTreeMap<String, String> {
        let mut fields = Fields::new();
        for found in sources.iter().flat_map(|code| self.structure.captures_iter(code)) {
            let of_struct = fields.entry(found[1].to_owned()).or_default();
            if let Some(tuple) = found.get(3) {
                of_struct.insert("0".to_owned(), tuple.as_str().to_owned());
            }
            let body = found.get(2).map_or("", |body| body.as_str());
            of_struct.extend(
                self.field
                    .captures_iter(body)
                    .map(|field| (field[1].to_owned(), field[2].to_owned())),
            );
        }
        let aliases = sources.iter().flat_map(|code| self.alias.captures_iter(code));
        let aliases: Vec<String> = aliases.map(|found| found[1].to_owned()).collect();
        let mut metrics = BTreeMap::new();
        for code in sources {
            let prefix = self.prefix.captures(code).map(|found| format!("{}_", &found[1]));
            let list_prefix = self.list_prefix.captures(code).map(|found| found[1].to_owned());
            for found in self
                .inline
                .captures_iter(code)
                .chain(self.apart.captures_iter(code))
            {
                let before = found.get(0).map_or("", |all| &code[..all.start()]);
                let of = self
                    .implementation
                    .captures_iter(before)
                    .last()
                    .map(|found| found[1].to_owned());
                let until = found.get(0).map_or("", |all| &code[..all.end()]);
                let variables = self.variable.captures_iter(until);
                let variable = variables.filter(|variable| variable[1] == found["path"]).last();
                let path =
                    variable.map_or_else(|| found["path"].to_owned(), |variable| variable[2].to_owned());
                let kind = type_of(&path, &of.unwrap_or_default(), &fields);
                let counts = self.counter.is_match(&kind) || aliases.contains(&kind);
                let prefix = match found.name("call") {
                    Some(_) => prefix.as_deref(),
                    None => list_prefix.as_deref().or(prefix.as_deref()),
                };
                let suffix = if counts { "_total" } else { "" };
                let registered = format!("{}{}{suffix}", prefix.unwrap_or_default(), &found["name"]);
                let name = exposition::name(&registered).into_owned();
                metrics.insert(name, self.line_break.replace_all(&found["help"], "").into_owned());
            }
        }
        metrics
    }
}

/// The type of `self.a.b` inside the implementation of a struct, or of `name.b` where `name` is a variable of a struct of that name.
fn type_of(path: &str, implementation: &str, fields: &Fields) -> String {
    let mut kind = implementation.to_owned();
    for part in path
        .trim_end_matches(".clone")
        .split('.')
        .filter(|part| *part != "self")
    {
        let named = fields.keys().find(|name| contains_word(&kind, name));
        let field = named.and_then(|name| fields[name].get(part));
        let variable = fields.keys().find(|name| name.eq_ignore_ascii_case(part));
        kind = field.or(variable).cloned().unwrap_or_default();
    }
    kind
}

fn contains_word(text: &str, word: &str) -> bool {
    text.split(|letter: char| !letter.is_alphanumeric())
        .any(|found| found == word)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn registered(sources: &[&str]) -> Vec<(String, String)> {
        let sources: Vec<String> = sources.iter().map(|&source| source.to_owned()).collect();
        Patterns::new()
            .unwrap()
            .registered(&sources)
            .into_iter()
            .collect()
    }

    fn pairs(expected: &[(&str, &str)]) -> Vec<(String, String)> {
        expected
            .iter()
            .map(|(name, help)| ((*name).to_owned(), (*help).to_owned()))
            .collect()
    }

    #[test]
    fn metrics_of_a_registry_with_a_prefix_are_found() {
        let code = r#"struct M {
    a: Counter,
    b: Family<Peer, Counter>,
    c: Level,
    calls: Calls,
    other: Other,
}
impl M {
            let registry = registry.sub_registry_with_prefix("x");
            registry.register("a", "An A", self.a.clone()); registry.register(
                "b", "A \
                 B", self.b.clone());
            [("c", "C", &self.c)]
            let help = "D";
            let d = self.a.clone();
            registry.register("d", help, d);
            registry.register("e", "E", self.calls.clone());
            registry.register("f", "F", self.other.failures.clone());"#;
        let other = "struct Other {\n    failures: Counter,\n}\npub type Calls = Family<Verb, Counter>;";
        let expected = [
            ("raftlog_x_a_total", "An A"),
            ("raftlog_x_b_total", "A B"),
            ("raftlog_x_c", "C"),
            ("raftlog_x_d_total", "D"),
        ];
        let expected = [
            &expected[..],
            &[("raftlog_x_e_total", "E"), ("raftlog_x_f_total", "F")],
        ]
        .concat();
        assert_eq!(registered(&[code, other]), pairs(&expected));
    }

    #[test]
    fn metrics_of_a_list_get_the_prefix_of_its_loop() {
        let code = r#"struct Metrics {
    executed: Counter,
}
struct Gauges {
    executed: Gauge,
}
impl Metrics {
    for (name, help, gauge) in [("executed_index", "Index", &gauges.executed)] {
        registry.register(format!("p_{name}"), help, gauge.clone());
    }
    let help = "Executed";
    registry.register("p_operations", help, self.executed.clone());"#;
        assert_eq!(
            registered(&[code]),
            pairs(&[
                ("raftlog_p_executed_index", "Index"),
                ("raftlog_p_operations_total", "Executed")
            ])
        );
    }
}
