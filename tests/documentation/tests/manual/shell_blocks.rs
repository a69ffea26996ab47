//! Shell blocks can be pasted into an interactive zsh. It takes `#` for an ordinary word, so a comment becomes arguments or a command. It
//! takes `!` for a reference to its history, unless a space or `=` follows: `"$!"` loses its closing quote.

use std::fs;

use documentation::{pages, root};
use regex::Regex;

#[test_support::test]
fn shell_blocks_can_be_pasted_into_zsh() {
    let mut found = Vec::new();
    for page in pages::all(&root()).unwrap() {
        let text = fs::read_to_string(root().join(&page)).unwrap();
        for line in lines_that_break(&text) {
            found.push(format!("{}: {line}", page.display()));
        }
    }
    assert!(
        found.is_empty(),
        "these lines break in zsh, so move comments into the text, and put a space after `!` or single quotes around it:\n{}",
        found.join("\n")
    );
}

#[test_support::test]
fn only_comments_of_the_shell_are_found() {
    let page = r#"# A heading
```yaml
size: 1 # YAML
```
```sh
cat > main.py <<'END'
print() # Python
END
echo 'a # b' "c # d" url#anchor $#
cat <<< WORD
ls # the node's and the leader's
```
1. A step:
   ```shell
   # alone
   ```
# Another heading
"#;
    assert_eq!(
        lines_that_break(page),
        ["ls # the node's and the leader's", "# alone"]
    );
}

#[test_support::test]
fn only_references_to_the_history_are_found() {
    let page = r#"```sh
worker=$!
kill $! && ! test a != b
echo 'done!now'
workers+=("$!")
echo "it's!done'"
```
"#;
    assert_eq!(
        lines_that_break(page),
        [r#"workers+=("$!")"#, r#"echo "it's!done'""#]
    );
}

fn lines_that_break(page: &str) -> Vec<&str> {
    let history = Regex::new(r"![^\s=]").unwrap();
    let quoted = Regex::new(r#"'[^']*'|"[^"]*""#).unwrap();
    let here_document = Regex::new(r#"[^<]<<-? *['"]?([A-Za-z_]+)"#).unwrap();
    let mut is_shell = false;
    let mut delimiter: Option<&str> = None;
    let mut found = Vec::new();
    for line in page.lines().map(str::trim) {
        if let Some(language) = line.strip_prefix("```") {
            is_shell = ["sh", "shell", "bash", "zsh", "console"].contains(&language);
            delimiter = None;
        } else if delimiter == Some(line) {
            delimiter = None;
        } else if is_shell && delimiter.is_none() {
            let unquoted = quoted.replace_all(line, "_");
            let has_comment = unquoted.split_whitespace().any(|word| word.starts_with('#'));
            let has_reference_in_quotes = quoted
                .find_iter(line)
                .any(|text| text.as_str().starts_with('"') && history.is_match(text.as_str()));
            if has_comment || has_reference_in_quotes || history.is_match(&unquoted) {
                found.push(line);
            }
            delimiter = here_document
                .captures(line)
                .map(|start| start.get(1).unwrap().as_str());
        }
    }
    found
}
