//! The guides to the recipes show the code of `sdk/examples/shop`, which a test in `tests/processes` runs.

use std::fs;

use documentation::root;
use processes::manual;

/// A recipe that needs more lines shows that the SDK lacks something.
const LINES_MAX: usize = 25;

#[test_support::test]
fn recipes_are_short_excerpts_of_the_shop() {
    let files = fs::read_dir(root().join("sdk/examples/shop")).unwrap();
    let sources: Vec<String> = files
        .filter_map(|file| fs::read_to_string(file.unwrap().path()).ok())
        .collect();
    for guide in ["outbox", "projection", "recurring", "saga", "timeouts"] {
        let page = format!("docs/guides/{guide}.md");
        let mut blocks = manual::blocks(&page, "python");
        assert!(!blocks.is_empty(), "{page} has no code");
        blocks.extend(manual::blocks(&page, "sql"));
        for block in blocks {
            let is_excerpt = sources.iter().any(|source| source.contains(&block));
            assert!(
                is_excerpt,
                "{page} differs from sdk/examples/shop: copy this again:\n{block}"
            );
            assert!(
                block.lines().count() <= LINES_MAX,
                "{page} has too long a recipe:\n{block}"
            );
        }
    }
}
