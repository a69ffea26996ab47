//! Finds the commands that the operator's messages, the chart and the samples print.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use walkdir::WalkDir;

use crate::command::root;

/// The files and directories with messages and samples.
const PLACES: [&str; 3] = [
    "operator/src",
    "deploy/samples",
    "charts/raft-operator/templates/NOTES.txt",
];
/// A command in a sentence ends at one of these characters, or before one of these words.
const ENDS: [&str; 10] = [",", "\",", ";", "`", "' ", ": ", ". ", "\")", "\" ", "\"\n"];
const NEXT_WORDS: [&str; 6] = ["and", "ends", "for", "in", "or", "to"];

/// All calls of `kubectl` and `raftctl`, as words. Each placeholder has become the name of an object of the `RaftCluster` `demo`.
///
/// # Panics
/// When a file cannot be read.
pub fn commands() -> BTreeSet<Vec<String>> {
    let is_test = |path: &Path| path.ends_with("tests") || path.ends_with("tests.rs");
    let mut commands = BTreeSet::new();
    for place in PLACES {
        let entries = WalkDir::new(root().join(place)).into_iter();
        for entry in entries.filter_entry(|entry| !is_test(entry.path())) {
            let entry = entry.expect("the directory can be read");
            if entry.file_type().is_file() {
                commands.extend(find(&printed_text(entry.path())));
            }
        }
    }
    commands
}

fn printed_text(file: &Path) -> String {
    let text = fs::read_to_string(file).expect("the file can be read");
    if file.extension().is_some_and(|extension| extension == "rs") {
        messages(&text)
    } else {
        text.replace("{{ $namespace }}", "default")
    }
}

/// Source code without comments and tests, in which each string has one line.
fn messages(source: &str) -> String {
    let code = source
        .split("#[cfg(test)]\nmod tests {")
        .next()
        .unwrap_or_default();
    let lines = code
        .lines()
        .map(str::trim_start)
        .filter(|line| !line.starts_with("//"));
    let lines = lines.map(|line| {
        line.strip_suffix('\\')
            .map_or_else(|| format!("{line}\n"), str::to_owned)
    });
    lines.collect()
}

fn find(text: &str) -> Vec<Vec<String>> {
    let starts = ["kubectl ", "raftctl "]
        .into_iter()
        .flat_map(|binary| text.match_indices(binary));
    let commands = starts.filter_map(|(start, _)| {
        let line = text.get(start..)?.split_inclusive('\n').next()?;
        let end = ENDS.iter().filter_map(|end| line.find(end)).min();
        let words = line.get(..end.unwrap_or(line.len()))?.split_whitespace();
        let words: Vec<&str> = words.take_while(|word| !NEXT_WORDS.contains(word)).collect();
        let kinds = [""].into_iter().chain(words.iter().copied());
        Some(
            words
                .iter()
                .zip(kinds)
                .map(|(word, kind)| fill(word, kind))
                .collect::<Vec<_>>(),
        )
    });
    // A single word names the binary.
    commands.filter(|words| words.len() > 1).collect()
}

/// The word with examples in place of its placeholders. `kind` is the word before it.
fn fill(word: &str, kind: &str) -> String {
    let word = word
        .replace("{object}", "Service/demo")
        .replace("{force}", "")
        // With a destination, `raftctl deliver` would never end. It still rejects unknown flags before this one.
        .replace("{destination}", "--help")
        .replace("{CONFIRM_REWIND}", "raftlog.io/confirm-rewind")
        .replace("{labels}", "team=blue")
        .replace("{CONFIRM_LOST_FIELDS}", "raftlog.io/confirm-lost-fields");
    let Some((before, _)) = word.split_once('{') else {
        return word;
    };
    let example = match kind {
        "pvc" => "data-demo-0",
        "pod" | "exec" | "logs" if before.is_empty() => "demo-0",
        _ => "demo",
    };
    format!("{before}{example}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_end_where_their_sentence_goes_on() {
        let source = "// kubectl a\nformat!(\"run kubectl logs {pod} \\\n    --previous for details, or raftctl verify\")\n";
        let found: Vec<String> = find(&messages(source))
            .iter()
            .map(|words| words.join(" "))
            .collect();
        assert_eq!(found, ["kubectl logs demo-0 --previous", "raftctl verify"]);
    }
}
