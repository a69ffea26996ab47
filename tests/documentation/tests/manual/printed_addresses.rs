//! Released binaries, charts and alerts send people to pages of the manual, and cannot be changed any more.

use documentation::{root, sources};

use crate::{captures, headings, read};

/// Each line has an address, and perhaps the title of a section that a message names. Never remove a line.
const PRINTED: &str = include_str!("printed_addresses.txt");

#[test_support::test]
fn every_printed_address_leads_to_its_section() {
    for line in PRINTED.lines() {
        let leads = if let Some((page, anchor)) = line.split_once('#') {
            headings(&root().join(page)).contains(anchor)
        } else if let Some((page, title)) = line.split_once(' ') {
            let text = read(page);
            text.contains(&format!("# {title}\n")) || text.contains(&format!("- [{title}]("))
        } else {
            root().join(line).is_file()
        };
        assert!(
            leads,
            "a release prints '{line}': keep it, at least as a link to its new place"
        );
    }
}

#[test_support::test]
fn every_address_in_the_code_and_the_alerts_is_listed() {
    let mut texts = sources::read(&root(), &["cli", "common", "node", "operator/src"]).unwrap();
    for alerts in ["cluster", "operator"] {
        texts.push(read(&format!("charts/raft-operator/files/alerts/{alerts}.yaml")));
    }
    let lines = texts.iter().flat_map(|text| text.lines());
    let code: Vec<_> = lines
        .filter(|line| !line.trim_start().starts_with("//"))
        .collect();
    for address in captures(r"(docs/[\w/-]+\.md(?:#[\w-]+)?)", &code.join("\n")) {
        assert!(
            PRINTED.contains(&address),
            "add {address} to printed_addresses.txt"
        );
    }
}
