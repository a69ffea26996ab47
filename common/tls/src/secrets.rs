//! Keeps keys, tokens and passwords out of messages.
//!
//! Errors go to logs and to `/status`, which needs no permission. So they quote neither a parser's message about a key, nor a secret that
//! was given by mistake in place of a file name or as a part of a URL.

use std::borrow::Cow;
use std::path::Path;

use rustls::pki_types::pem;

/// Replaces text that may be secret in a message.
pub const HIDDEN: &str = "[hidden]";
/// Parts of a private key as PEM, and of any PEM file in Base64, as `kubectl get secret` prints it.
const KEY_MARKERS: [&str; 2] = ["PRIVATE KEY-----", "LS0tLS1CRUdJT"];

/// Whether a text contains a private key or a JSON Web Token. Other tokens cannot be told from file names.
pub fn contains_secret(text: &str) -> bool {
    let is_token = |word: &str| word.starts_with("eyJ") && word.matches('.').count() == 2;
    let is_separator = |letter: char| !letter.is_ascii_alphanumeric() && !"-_.".contains(letter);
    // A key without its markers: DER in Base64 begins with M, and the shortest key fills a line.
    let is_base64 = |byte: u8| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte);
    let is_bare_key = |word: &str| word.starts_with('M') && word.len() >= 64 && word.bytes().all(is_base64);
    text.split_whitespace().any(is_bare_key)
        || KEY_MARKERS.iter().any(|marker| text.contains(marker))
        || text.split(is_separator).any(is_token)
}

/// A path that could not be read, for a message. In `--tls-key "$KEY"`, the path is the key itself.
pub fn redacted_path(path: &Path) -> Cow<'_, str> {
    let text = path.to_string_lossy();
    if contains_secret(&text) {
        return format!("{HIDDEN} (a key or token was given instead of the name of its file)").into();
    }
    text
}

/// The value of a flag, for a message: no key or token, and a URL without user, password and query.
pub fn redacted_value(value: &str) -> Cow<'_, str> {
    if contains_secret(value) {
        return HIDDEN.into();
    }
    if !value.contains(['@', '?']) || !value.contains(':') {
        return value.into();
    }
    let (scheme, rest) = match value.split_once("://") {
        Some((scheme, rest)) if scheme.bytes().all(|byte| byte.is_ascii_alphanumeric()) => {
            (format!("{scheme}://"), rest)
        }
        _ => (String::new(), value),
    };
    // The URL may be invalid, with any character in its password. So a query with `@` may also be the end of a password.
    let (address, query) = rest
        .split_once('?')
        .map_or((rest, None), |(address, query)| (address, Some(query)));
    if query.is_some_and(|query| query.contains('@')) {
        return format!("{scheme}{HIDDEN}").into();
    }
    let address = match address.rsplit_once('@') {
        Some((_, host)) => format!("{HIDDEN}@{host}"),
        None => address.to_owned(),
    };
    let query = query.map_or_default(|_| format!("?{HIDDEN}"));
    format!("{scheme}{address}{query}").into()
}

/// Removes secrets that were sent to a server from its response. Short words, such as `Bearer`, are not taken for secrets.
pub fn hide<'a>(response: &[u8], sent: impl IntoIterator<Item = &'a str>) -> String {
    const SECRET_BYTES_MIN: usize = 8;
    let secrets = sent
        .into_iter()
        .flat_map(str::split_whitespace)
        .filter(|word| word.len() >= SECRET_BYTES_MIN);
    secrets.fold(String::from_utf8_lossy(response).into_owned(), |text, secret| {
        text.replace(secret, HIDDEN)
    })
}

/// Explains why a text is not PEM, and what to do. The parser's own message quotes the line at fault, which can be a whole key.
pub fn pem_problem(error: &pem::Error) -> &'static str {
    match error {
        pem::Error::IllegalSectionStart { .. } | pem::Error::MissingSectionEnd { .. } => {
            "its BEGIN and END markers are missing or not on lines of their own; save it whole and with its line breaks"
        }
        pem::Error::NoItemsFound => "it has no BEGIN line of the expected kind; give a PEM file",
        _ => {
            "the text between its BEGIN and END lines is not Base64; save it again, unchanged and unencrypted"
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_shown_without_secrets() {
        for (value, shown) in [
            ("127.0.0.1:5001", "127.0.0.1:5001"),
            ("ops@example", "ops@example"),
            ("why?", "why?"),
            ("keys/eyJ.pem", "keys/eyJ.pem"),
            ("https://user:secret@host:x/path", "https://[hidden]@host:x/path"),
            ("s3://ID:se/c@ret@bucket", "s3://[hidden]@bucket"),
            ("user:secret@host:1", "[hidden]@host:1"),
            ("https://host/path?token=secret", "https://host/path?[hidden]"),
            ("https://user:sec?ret@host", "https://[hidden]"),
            ("user:secret@host/?next=https://host", "[hidden]@host/?[hidden]"),
            ("-----BEGIN EC PRIVATE KEY----- secret", "[hidden]"),
            ("LS0tLS1CRUdJTiBQUklWQVRFIEtFWS0tLS0t", "[hidden]"),
            (&format!("MC4CAQAw{}", "A/".repeat(28)), "[hidden]"),
            ("Bearer eyJhbGc.eyJzdWI.c2ln-_", "[hidden]"),
        ] {
            assert_eq!(redacted_value(value), shown);
        }
    }
}
