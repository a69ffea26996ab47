//! Every page of the manual: its links, its generated tables, and the commands that people paste.

#![allow(clippy::unwrap_used)] // Also in the helpers of the tests.

mod api_references;
mod commands;
mod go_guide;
mod java_guide;
mod monitoring;
mod printed_addresses;
mod publishing;
mod python_guide;
mod rust_guide;
mod shell_blocks;
mod shop_guides;
mod wording;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use documentation::{pages, root, sources};
use regex::Regex;

#[test_support::test]
fn generated_tables_are_up_to_date() {
    for page in pages::all(&root()).unwrap() {
        let text = fs::read_to_string(root().join(&page)).unwrap();
        let generated = pages::generate(&text).unwrap_or_else(|why| panic!("{}: {why}", page.display()));
        assert!(
            generated == text,
            "{} differs from the code: run `cargo run --bin documentation` and commit it",
            page.display()
        );
    }
}

/// The generated tables contain only the variables of flags.
#[test_support::test]
fn every_environment_variable_is_documented() {
    /// `raftctl demo` sets this for the processes that it starts.
    const INTERNAL: &str = "RAFTCTL_DEMO_PARENT";
    let variable =
        Regex::new(r#""((?:AWS|KUBERNETES|OTEL|RAFT|RAFTCTL|RAFTLOG|REPLICATOR|XDG)_[A-Z_]+)""#).unwrap();
    let pages = pages::all(&root()).unwrap();
    let manual = pages.iter().filter(|page| page.starts_with("docs"));
    let manual: String = manual
        .map(|page| fs::read_to_string(root().join(page)).unwrap())
        .collect();
    let words: BTreeSet<&str> = manual
        .split(|letter: char| !letter.is_ascii_uppercase() && letter != '_')
        .collect();
    let code = sources::read(&root(), &["cli", "common", "node", "operator/src", "sdk"])
        .unwrap()
        .concat();
    let names: BTreeSet<&str> = variable
        .captures_iter(&code)
        .map(|found| found.get(1).unwrap().as_str())
        .collect();
    assert!(names.contains(INTERNAL), "the sources were not read: {names:?}");
    let missing: Vec<_> = names
        .difference(&words)
        .filter(|name| **name != INTERNAL)
        .collect();
    assert!(missing.is_empty(), "no page in docs/ mentions {missing:?}");
}

#[test_support::test]
fn every_link_leads_to_a_file_and_a_heading() {
    let link = Regex::new(r"\]\(([^)\s]+)\)").unwrap();
    let code = Regex::new(r"(?s)```.*?```|`[^`\n]*`").unwrap();
    let mut broken = Vec::new();
    for page in pages::all(&root()).unwrap() {
        let text = fs::read_to_string(root().join(&page)).unwrap();
        let prose = code.replace_all(&text, "");
        for target in link.captures_iter(&prose).map(|found| found[1].to_owned()) {
            if target.contains("://") || target.starts_with("mailto:") {
                continue;
            }
            let (file, heading) = target.split_once('#').unwrap_or((&target, ""));
            let path = match file {
                "" => root().join(&page),
                file => root().join(page.parent().unwrap_or(Path::new(""))).join(file),
            };
            let leads = path.exists() && (heading.is_empty() || headings(&path).contains(heading));
            if !leads {
                broken.push(format!("{}: {target}", page.display()));
            }
        }
    }
    assert!(
        broken.is_empty(),
        "these links lead nowhere:\n{}",
        broken.join("\n")
    );
}

fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// The first group of each match. There has to be one, so that an outdated pattern fails its test.
fn captures(pattern: &str, text: &str) -> Vec<String> {
    let regex = Regex::new(pattern).unwrap();
    let groups: Vec<_> = regex
        .captures_iter(text)
        .map(|found| found[1].to_owned())
        .collect();
    assert!(!groups.is_empty(), "nothing matches {pattern}");
    groups
}

/// The anchors of a page, as GitHub makes them from its headings.
fn headings(page: &Path) -> BTreeSet<String> {
    let text = fs::read_to_string(page).unwrap_or_default();
    let mut in_code = false;
    let mut anchors = BTreeSet::new();
    for line in text.lines() {
        if line.starts_with("```") {
            in_code = !in_code;
        }
        let title = line.trim_start_matches('#');
        if in_code || title.len() == line.len() || !title.starts_with(' ') {
            continue;
        }
        let kept = title.trim().to_lowercase();
        let kept = kept
            .chars()
            .filter(|letter| letter.is_alphanumeric() || matches!(letter, ' ' | '-' | '_'));
        anchors.insert(
            kept.map(|letter| if letter == ' ' { '-' } else { letter })
                .collect(),
        );
    }
    anchors
}

test_support::main!(mostly_waiting);
