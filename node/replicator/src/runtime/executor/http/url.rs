//! The value of `--http-url`: `http://...` or `https://...`.

use reqwest::Url;

/// Returns the text if it is a valid value.
pub(in crate::runtime) fn checked(text: &str) -> Result<String, String> {
    parse(text).map(|_| text.to_owned())
}

/// The error is a phrase.
pub(super) fn parse(text: &str) -> Result<Url, String> {
    const EXAMPLE: &str = "give a URL such as http://127.0.0.1:8080/operations";
    let url = Url::parse(text).map_err(|error| format!("{error}; {EXAMPLE}"))?;
    match url.scheme() {
        "http" | "https" if url.has_host() => Ok(url),
        _ => Err(format!("not an http:// or https:// URL; {EXAMPLE}")),
    }
}

/// The URL for log lines and statuses: without credentials, query and fragment, which may be secret.
pub(super) fn shown(url: &Url) -> String {
    let mut shown = url.clone();
    // Setting them fails only for a URL that cannot have any.
    let _ = (shown.set_username(""), shown.set_password(None));
    shown.set_query(None);
    shown.set_fragment(None);
    shown.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_http_urls_with_a_host_are_accepted() {
        for text in ["http://h", "https://h/p"] {
            assert_eq!(checked(text).as_deref(), Ok(text));
        }
        for text in ["ftp://h", "h:80", "http://", "h", ""] {
            assert!(checked(text).is_err(), "{text}");
        }
    }
}
