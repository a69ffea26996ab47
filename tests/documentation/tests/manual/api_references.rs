//! The API references are written by hand, so these tests look for each public name of the SDKs in them.

use std::collections::BTreeSet;

use crate::{captures, read};

fn expect_names(page: &str, names: &[String]) {
    let code = captures("`([^`]+)`", &read(page)).join(" ");
    let words = BTreeSet::from_iter(captures(r"(\w+)", &code));
    let missing: Vec<_> = names.iter().filter(|name| !words.contains(*name)).collect();
    assert!(missing.is_empty(), "describe {missing:?} in {page}");
}

#[test_support::test]
fn the_python_reference_has_every_export_and_method() {
    let source = |module: &str| read(&format!("sdk/python/src/raftlog/{module}.py"));
    let mut names = captures(r#"(?m)^    "(\w+)",$"#, &source("__init__"));
    for module in [
        "_async_client",
        "_blocking_client",
        "_machine",
        "_types",
        "testing",
    ] {
        names.extend(captures(
            r"(?m)^    (?:async )?def ([a-z]\w*)\(\s*self",
            &source(module),
        ));
    }
    expect_names("docs/reference/python.md", &names);
}

#[test_support::test]
fn the_typescript_reference_has_every_export_and_method() {
    let source = |module: &str| read(&format!("sdk/typescript/src/{module}.ts"));
    let exports = captures(r"\{([^}]+)\}", &source("index")).join(" ");
    let mut names = captures(r"(\w+)", &exports);
    names.extend(captures(r"(?m)^export (?:async )?\w+ (\w+)", &source("testing")));
    names.extend(captures(r"(?m)^  (?:async )?(\w+)\(", &source("client")));
    names.retain(|name| name != "constructor");
    expect_names("docs/reference/typescript.md", &names);
}
