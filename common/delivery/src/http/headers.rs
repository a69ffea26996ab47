//! Headers that the user adds to each request. Errors do not repeat values, which may be secret.

use anyhow::{Context as _, anyhow, bail};
use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue};

/// The most headers that can be configured. Servers do not accept more.
const HEADERS_MAX: usize = 100;
/// Headers that the replicator sets itself. A prefix ends with `-`.
const RESERVED: [&str; 7] = [
    "ce-",
    "connection",
    "content-length",
    "content-type",
    "idempotency-key",
    "raftlog-",
    "transfer-encoding",
];

/// The headers in a file with a line `NAME: VALUE` for each.
pub(super) fn of_lines(contents: &[u8]) -> anyhow::Result<HeaderMap> {
    let text = std::str::from_utf8(contents).map_err(|_| anyhow!("it is not UTF-8"))?;
    let mut headers = HeaderMap::new();
    for (line, number) in raftlog_text::lines(text).map(str::trim).zip(1..) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let header = line.split_once(':').and_then(|(name, value)| {
            let name = HeaderName::from_bytes(name.trim_end().as_bytes()).ok()?;
            Some((name, secret(value.trim_start())?))
        });
        let (name, value) = header.ok_or_else(|| anyhow!("line {number} is not of the form NAME: VALUE"))?;
        if is_reserved(name.as_str()) {
            bail!("line {number} sets {name}, which each request has already");
        }
        if headers.len() == HEADERS_MAX {
            bail!("it has more than {HEADERS_MAX} headers");
        }
        headers.append(name, value);
    }
    if headers.is_empty() {
        bail!("it has no line of the form NAME: VALUE");
    }
    Ok(headers)
}

/// The header for a file that contains only a bearer token.
pub(super) fn of_token(contents: &[u8]) -> anyhow::Result<HeaderMap> {
    let token = std::str::from_utf8(contents).unwrap_or_default().trim();
    let is_token = !token.is_empty() && !token.contains(char::is_whitespace);
    let value = is_token.then(|| secret(&format!("Bearer {token}"))).flatten();
    let value = value.context("it has to contain a token, and nothing else")?;
    Ok(HeaderMap::from_iter([(AUTHORIZATION, value)]))
}

fn secret(value: &str) -> Option<HeaderValue> {
    let mut value = HeaderValue::from_bytes(value.as_bytes()).ok()?;
    value.set_sensitive(true);
    Some(value)
}

fn is_reserved(name: &str) -> bool {
    RESERVED
        .iter()
        .any(|own| name == *own || own.ends_with('-') && name.starts_with(own))
}

/// Returns the text if it is a valid value of `--http-content-type`.
pub(crate) fn content_type(text: &str) -> anyhow::Result<String> {
    let (kind, rest) = text.split_once('/').unwrap_or_default();
    if kind.is_empty() || rest.is_empty() || HeaderValue::from_bytes(text.as_bytes()).is_err() {
        bail!("give a media type such as application/json");
    }
    Ok(text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_is_a_header() {
        let text =
            "# for the gateway\nAuthorization: Bearer a:b==\r\n\nX-Tenant:shop\nx-tenant : b\nX-Empty:\n";
        let headers = of_lines(text.as_bytes()).unwrap();
        assert_eq!(headers["authorization"], "Bearer a:b==");
        assert!(headers["authorization"].is_sensitive());
        assert!(headers.get_all("x-tenant").iter().eq(["shop", "b"]));
        assert_eq!(
            (headers.len(), &headers["x-empty"]),
            (4, &HeaderValue::from_static(""))
        );
    }

    #[test]
    fn a_value_may_have_letters_beyond_ascii() {
        let headers = of_lines("X-Tenant: caf\u{e9}".as_bytes()).unwrap();
        assert_eq!(headers["x-tenant"].as_bytes(), "caf\u{e9}".as_bytes());
    }

    #[test]
    fn an_error_names_the_line_and_not_its_value() {
        let many = "a: secret\n".repeat(HEADERS_MAX + 1);
        for (text, part) in [
            ("", "no line"),
            ("# a: secret", "no line"),
            ("a: b\nsecret", "line 2 "),
            ("a b: secret", "line 1 "),
            (": secret", "line 1 "),
            ("a: secret\u{7}", "line 1 "),
            ("Content-Length: 1", "sets content-length"),
            ("CE-ID: secret", "sets ce-id"),
            ("Raftlog-Index: 1", "sets raftlog-index"),
            (&many, "more than"),
        ] {
            let error = of_lines(text.as_bytes()).unwrap_err().to_string();
            assert!(
                error.contains(part) && !error.contains("secret"),
                "{text}: {error}"
            );
        }
        assert!(of_lines(b"a: \xff").is_err());
        assert!(of_lines(b"Cell: 1").is_ok());
    }

    #[test]
    fn a_token_is_sent_as_bearer() {
        assert_eq!(of_token(b"a.b-c=\n").unwrap()[AUTHORIZATION], "Bearer a.b-c=");
        for text in [&b""[..], b"\n", b"Bearer a", b"a\nb", b"\xff", b"a\0"] {
            assert!(of_token(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn a_content_type_has_two_parts() {
        for text in ["application/json", "text/plain; charset=utf-8"] {
            assert_eq!(content_type(text).unwrap(), text);
        }
        for text in ["", "json", "/json", "text/", "text/\n"] {
            assert!(content_type(text).is_err(), "{text}");
        }
    }
}
