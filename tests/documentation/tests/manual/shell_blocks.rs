//! Shell blocks have no comments. An interactive zsh takes `#` for an ordinary word, so a pasted comment becomes arguments or a command.

use std::fs;

use documentation::{pages, root};
use regex::Regex;

#[test_support::test]
fn no_shell_block_has_a_comment() {
    let mut found = Vec::new();
    for page in pages::all(&root()).unwrap() {
        let text = fs::read_to_string(root().join(&page)).unwrap();
        for line in lines_with_comments(&text) {
            found.push(format!("{}: {line}", page.display()));
        }
    }
    assert!(
        found.is_empty(),
        "these lines break in zsh, so move their comments into the text:\n{}",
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
        lines_with_comments(page),
        ["ls # the node's and the leader's", "# alone"]
    );
}

fn lines_with_comments(page: &str) -> Vec<&str> {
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
            if unquoted.split_whitespace().any(|word| word.starts_with('#')) {
                found.push(line);
            }
            delimiter = here_document
                .captures(line)
                .map(|start| start.get(1).unwrap().as_str());
        }
    }
    found
}
