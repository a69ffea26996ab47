//! The HTTP headers that belong to a submission.

use std::collections::BTreeMap;

use axum::http::HeaderMap;
use axum::http::header::CONTENT_TYPE;

use crate::model::parameters::IDEMPOTENCY_KEY;
use crate::parameters::percent_decoded;
use crate::problem::{HttpProblem, quoted};

/// The key; empty without the header.
pub(super) fn idempotency_key(headers: &HeaderMap) -> Result<String, HttpProblem> {
    let mut values = headers.get_all(IDEMPOTENCY_KEY.name).iter();
    let Some(value) = values.next() else {
        return Ok(String::new());
    };
    let key = str::from_utf8(value.as_bytes()).ok().and_then(unquoted);
    key.filter(|key| !key.is_empty() && values.next().is_none()).ok_or_else(|| {
        HttpProblem::invalid("Idempotency-Key has to be given once, as 1 to 256 bytes of UTF-8 with or without double quotes")
    })
}

/// The content of a string of RFC 8941, or text without quotes as it is.
fn unquoted(text: &str) -> Option<String> {
    let Some(rest) = text.strip_prefix('"') else {
        return Some(text.to_owned());
    };
    let mut rest = rest.chars();
    let mut content = String::new();
    loop {
        content.push(match rest.next()? {
            '"' => return rest.next().is_none().then_some(content),
            '\\' => rest.next().filter(|escaped| ['"', '\\'].contains(escaped))?,
            other => other,
        });
    }
}

/// The `Content-Type` of the request; empty without the header.
pub(super) fn content_type(headers: &HeaderMap) -> Result<&str, HttpProblem> {
    let mut values = headers.get_all(CONTENT_TYPE).iter();
    let text = values
        .next()
        .map_or(Ok(""), |value| str::from_utf8(value.as_bytes()));
    let text = text.ok().filter(|_| values.next().is_none());
    text.ok_or_else(|| HttpProblem::invalid("Content-Type has to be given once, as UTF-8"))
}

/// Gives the operation the `Content-Type` of the request, unless `Raftlog-Header-Content-Type` has given it another.
pub(super) fn keep_content_type(
    headers: &HeaderMap,
    of_operation: &mut BTreeMap<String, String>,
) -> Result<(), HttpProblem> {
    let content_type = content_type(headers)?;
    if !content_type.is_empty() {
        of_operation
            .entry(CONTENT_TYPE.to_string())
            .or_insert_with(|| content_type.to_owned());
    }
    Ok(())
}

/// The headers of the operation, from `Raftlog-Header-NAME`.
pub(super) fn of_operation(headers: &HeaderMap) -> Result<BTreeMap<String, String>, HttpProblem> {
    let mut found = BTreeMap::new();
    for (name, value) in headers {
        let Some(name) = name.as_str().strip_prefix("raftlog-header-") else {
            continue;
        };
        let value = percent_decoded(value.as_bytes());
        if value.is_none_or(|value| found.insert(name.to_owned(), value.into_owned()).is_some()) {
            return Err(HttpProblem::invalid(format!(
                "Raftlog-Header-{} has to be given once, as UTF-8 in percent-encoding",
                quoted(name)
            )));
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_the_same_with_and_without_quotes() {
        for text in [r#"a"b\c"#, r#""a\"b\\c""#] {
            assert_eq!(unquoted(text).as_deref(), Some(r#"a"b\c"#), "{text}");
        }
        for text in [r#"""#, r#""a"#, r#""a"b"#, r#""a\n""#, r#""a\""#] {
            assert_eq!(unquoted(text), None, "{text}");
        }
    }
}
