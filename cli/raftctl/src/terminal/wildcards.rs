//! A hint for users of NATS, whose wildcards are ordinary characters in a subject.

use raftlog_model::attributes::before_wildcard;

use crate::terminal::text;

/// Prints the hint for a command whose subjects and prefixes have matched nothing.
pub(crate) fn warn<'a>(filters: impl IntoIterator<Item = &'a String>) {
    if let Some(hint) = filters.into_iter().find_map(|filter| hint(filter)) {
        eprintln!("raftctl: nothing matches {hint}");
    }
}

/// Prints the hint for the filter of a consumer, which would otherwise wait for ever without a message.
pub(crate) fn warn_in_advance<'a>(filters: impl IntoIterator<Item = &'a String>) {
    if let Some(hint) = filters.into_iter().find_map(|filter| hint(filter)) {
        eprintln!("raftctl: probably nothing will match {hint}");
    }
}

/// `None` unless the filter looks like a wildcard.
fn hint(filter: &str) -> Option<String> {
    let is_wildcard = |token: &str| token.contains('*') || token == ">";
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/._-:".contains(&byte);
    let (before, _) = filter.split_once(['*', '>'])?;
    let prefix = before_wildcard(filter).unwrap_or(before);
    let advice = match prefix {
        "" => "leave it out to get everything".to_owned(),
        prefix if prefix.bytes().all(is_plain) => format!("use --prefix {prefix}"),
        prefix => format!(
            "use --prefix '{}'",
            text::printable(prefix.as_bytes()).replace('\'', r"'\''")
        ),
    };
    let shown = text::printable(filter.as_bytes());
    let hint = format!("{shown}, because * and > are not wildcards in subjects: {advice}");
    filter.split(['/', '.']).any(is_wildcard).then_some(hint)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hint_names_the_prefix_before_the_wildcard() {
        for (filter, advice) in [
            ("orders/*", "use --prefix orders/"),
            ("it's/>", r"use --prefix 'it'\''s/'"),
            ("a b.*.paid", "use --prefix 'a b.'"),
            ("orders/.*", "use --prefix orders/"),
            (">", "get everything"),
        ] {
            assert!(hint(filter).unwrap().ends_with(advice), "{filter}");
        }
        assert_eq!([hint("orders/1"), hint("a->b")], [None, None]);
    }
}
