//! The checked-in document is current, and keeps the names that generated clients have.

use std::path::Path;
use std::{env, fs};

use serde_json::{Value, json};

use super::generate;
use super::order::{member, members};
use crate::api::OPENAPI;

#[test]
fn document_is_up_to_date() {
    let generated = generate();
    if generated == OPENAPI {
        return;
    }
    assert!(
        env::var_os("RAFT_GENERATE").is_some(),
        "openapi.json is outdated: run RAFT_GENERATE=1 cargo test -p raftlog-http-api --lib openapi"
    );
    fs::write(
        Path::new(env!("CARGO_MANIFEST_DIR")).join("src/openapi.json"),
        generated,
    )
    .unwrap();
}

/// A line for each operation with its parameters, and for each component with its properties, of which the required end in `!`.
fn names(text: &str) -> Vec<Vec<String>> {
    let document: Value = serde_json::from_str(text).unwrap();
    let mut lines = Vec::new();
    for (path, methods) in document["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            let mut line = vec![method.clone(), path.clone()];
            line.extend(operation["operationId"].as_str().map(str::to_owned));
            for parameter in operation["parameters"].as_array().into_iter().flatten() {
                let shared = parameter["$ref"]
                    .as_str()
                    .and_then(|it| document.pointer(&it[1..]));
                line.extend(shared.unwrap_or(parameter)["name"].as_str().map(str::to_owned));
            }
            lines.push(line);
        }
    }
    for (kind, components) in members(member(text, "components")) {
        for (name, component) in members(components) {
            let required = document["components"][&kind][&name]["required"].as_array();
            let mut line = vec![kind.clone(), name];
            for (property, _) in members(member(component, "properties")) {
                let is_required = required.is_some_and(|all| all.contains(&json!(property)));
                line.push(if is_required { property + "!" } else { property });
            }
            lines.push(line);
        }
    }
    lines
}

#[test]
fn generated_clients_keep_their_names_and_the_order_of_arguments() {
    let current = names(&generate());
    // The one break, which the changelog has: a condition on a filter has no subject.
    let promised = include_str!("released_names.txt").replace("Condition subject!", "Condition subject");
    for line in promised.lines() {
        let released: Vec<_> = line.split(' ').map(str::to_owned).collect();
        let added = current.iter().find_map(|names| names.strip_prefix(&released[..]));
        let added = added.unwrap_or_else(|| panic!("these released names have changed: {line}"));
        assert!(
            !added.iter().any(|name| name.ends_with('!')),
            "released clients and servers lack {added:?}, so use an Option or schemas::added_later: {line}"
        );
    }
}
