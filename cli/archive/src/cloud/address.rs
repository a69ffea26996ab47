//! Checks the endpoint and the region of a store. `object_store` panics if it cannot make a request of them.

use http::Uri;
use reqwest::Url;

use crate::ArchiveError;

/// Checks the URL of a server. `origin` is the flag or the variable that it comes from.
pub(super) fn endpoint(origin: &str, url: &str) -> Result<String, ArchiveError> {
    let rest = url
        .strip_prefix("https://")
        .or_else(|| url.strip_prefix("http://"));
    let is_allowed = |byte: u8| byte.is_ascii_graphic() && !b"@?#\\\"<>".contains(&byte);
    if rest.is_some_and(|rest| rest.bytes().all(is_allowed)) && is_url(url) {
        return Ok(url.to_owned());
    }
    // The URL is not quoted, because it may contain a password.
    Err(ArchiveError::permanent(format!(
        "{origin} is not the URL of a server: give http:// or https://, a host, and if needed a port up to 65535, such as \
         https://s3.example.com:9000"
    )))
}

/// Checks the URL of a service that gets secrets and returns credentials.
pub(super) fn issuer(origin: &str, url: &str) -> Result<String, ArchiveError> {
    if !url.starts_with("https://") {
        return Err(ArchiveError::permanent(format!(
            "{origin} does not begin with https://, and the token of a role must not be sent without TLS: correct it"
        )));
    }
    endpoint(origin, url)
}

/// Puts the bucket before the host of a checked endpoint, unless it is there already.
pub(super) fn virtual_hosted(endpoint: &str, bucket: &str) -> Result<String, ArchiveError> {
    let (scheme, rest) = endpoint.split_once("://").unwrap_or_default();
    let rest = rest.strip_prefix(&format!("{bucket}.")).unwrap_or(rest);
    let url = format!("{scheme}://{bucket}.{}", rest.trim_end_matches('/'));
    if is_url(&url) {
        return Ok(url);
    }
    Err(ArchiveError::permanent(format!(
        "{endpoint} has no host name to put the bucket before: give the endpoint by its name, or remove --virtual-hosted"
    )))
}

/// Checks a region, which becomes a part of headers and host names. `origin` is the setting that it comes from.
pub(super) fn region(origin: &str, region: &str) -> Result<String, ArchiveError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if region.bytes().all(is_allowed) && is_url(&format!("https://s3.{region}.amazonaws.com")) {
        return Ok(region.to_owned());
    }
    Err(ArchiveError::permanent(format!(
        "{origin} is {region:?}, which is not a region: give a name such as eu-central-1"
    )))
}

/// A request passes through both parsers.
fn is_url(text: &str) -> bool {
    Url::parse(text).is_ok() && text.parse::<Uri>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn virtual_hosted_bucket_is_in_the_host_name_once() {
        for (endpoint, expected) in [
            (
                "https://s3.example.com:9000/",
                Some("https://backups.s3.example.com:9000"),
            ),
            (
                "https://backups.s3.example.com",
                Some("https://backups.s3.example.com"),
            ),
            ("http://127.0.0.1:7070", None),
            ("http://[::1]:7070", None),
        ] {
            assert_eq!(virtual_hosted(endpoint, "backups").ok().as_deref(), expected);
        }
    }

    #[test]
    fn endpoint_is_a_url_without_credentials() {
        for (url, is_accepted) in [
            ("http://127.0.0.1:7070", true),
            ("http://[::1]:7070", true),
            ("https://s3.example.com/", true),
            ("s3.example.com", false),
            ("https://", false),
            ("https:///a", false),
            ("https://user:secret@s3.example.com", false),
            ("https://s3.example.com/a b", false),
            ("http://127.0.0.1:99999", false),
            ("http://127.0.0.1:abc", false),
            ("http://[::1", false),
        ] {
            assert_eq!(endpoint("--endpoint", url).is_ok(), is_accepted, "{url}");
        }
    }
}
