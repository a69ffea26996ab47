//! The values of `--http-url` and `--http-proxy`. Any part but scheme, host and port may be secret: the path of a Slack webhook is
//! its token.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use anyhow::{anyhow, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::percent_decode_str;
use raftlog_tls::secrets::{self, HIDDEN};
use reqwest::Url;

/// An `http://` or `https://` URL with a host. It is printed without its secrets.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretUrl(Url);

impl FromStr for SecretUrl {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        parse(text).map_err(|why| anyhow!("{why}; give a URL such as http://127.0.0.1:8080/operations"))
    }
}

/// Reads the value of `--http-proxy`.
pub(crate) fn proxy(text: &str) -> anyhow::Result<SecretUrl> {
    const EXAMPLE: &str = "give a URL such as http://proxy:3128";
    let url = parse(text).map_err(|why| anyhow!("{why}; {EXAMPLE}"))?;
    if url.0.path() != "/" || url.0.query().is_some() || url.0.fragment().is_some() {
        bail!("a proxy has no path or query; {EXAMPLE}, and percent-encode any / ? # in its password");
    }
    Ok(url)
}

fn parse(text: &str) -> anyhow::Result<SecretUrl> {
    let url = Url::parse(text)?;
    match url.scheme() {
        "http" | "https" if url.has_host() => Ok(SecretUrl(url)),
        _ => Err(anyhow!("not an http:// or https:// URL")),
    }
}

impl SecretUrl {
    /// Whether the host is `localhost` or a loopback address.
    pub fn is_loopback(&self) -> bool {
        let host = self.0.host_str().unwrap_or_default();
        let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
        host == "localhost" || address.is_ok_and(|address| address.to_canonical().is_loopback())
    }

    /// The whole URL, for requests.
    pub(super) fn expose(&self) -> &Url {
        &self.0
    }

    /// Removes the secrets of this URL from a response, such as "Cannot POST /hooks/TOKEN".
    pub(super) fn hide_in(&self, response: &str) -> String {
        let url = &self.0;
        let decoded = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let mut response = response.to_owned();
        // With its slashes, a path is recognized however short it is.
        for path in [url.path(), &decoded(url.path())] {
            if path != "/" {
                response = response.replace(path, &format!("/{HIDDEN}"));
            }
        }
        let user = url.username();
        let password = url.password().unwrap_or_default();
        let parts = [user, password]
            .into_iter()
            .chain(url.path().split('/'))
            .chain(url.query().unwrap_or_default().split(['&', '=']));
        let mut sent: Vec<String> = parts.flat_map(|part| [part.to_owned(), decoded(part)]).collect();
        // A response may escape punctuation in its own way, as HTML does.
        let words = sent
            .iter()
            .flat_map(|part| part.split(|letter: char| !letter.is_ascii_alphanumeric()));
        sent.extend(words.map(str::to_owned).collect::<Vec<_>>());
        sent.push(STANDARD.encode(format!("{}:{}", decoded(user), decoded(password))));
        secrets::hide(response.as_bytes(), sent.iter().map(String::as_str))
    }

    /// The user, the password and the values in the query, as they are sent and decoded.
    pub(super) fn credentials_and_query(&self) -> Vec<String> {
        let url = &self.0;
        let pairs = url.query().unwrap_or_default().split('&');
        let values = pairs.map(|pair| pair.split_once('=').map_or(pair, |(_, value)| value));
        let parts = values.chain([url.username()]).chain(url.password());
        let decoded = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        parts.flat_map(|part| [part.to_owned(), decoded(part)]).collect()
    }

    /// The target of a redirect from this URL, without credentials and query, and without the segments that it shares with this path.
    pub(super) fn shown_redirect(&self, location: &str) -> Option<String> {
        let target = self.0.join(location).ok()?;
        let is_own =
            |segment: &str| !segment.is_empty() && self.0.path().split('/').any(|own| own == segment);
        let segments = target.path().split('/');
        let path: Vec<_> = segments
            .map(|segment| if is_own(segment) { HIDDEN } else { segment })
            .collect();
        Some(self.hide_in(&(target.origin().ascii_serialization() + &path.join("/"))))
    }
}

impl fmt::Display for SecretUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = if self.0.path() == "/" { "" } else { HIDDEN };
        write!(f, "{}/{path}", self.0.origin().ascii_serialization())
    }
}

impl fmt::Debug for SecretUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(text: &str) -> SecretUrl {
        text.parse().unwrap()
    }

    #[test]
    fn only_http_urls_with_a_host_are_accepted() {
        for text in ["ftp://h", "h:80", "http://", "h", ""] {
            assert!(
                text.parse::<SecretUrl>().is_err() && proxy(text).is_err(),
                "{text}"
            );
        }
        assert!(proxy("http://user:pass%2Fword@h:3128/").is_ok());
        for text in [
            "http://h/p",
            "http://user:1/2@h",
            "http://user:1#2@h",
            "http://h?q",
        ] {
            assert!(proxy(text).is_err(), "{text}");
        }
    }

    #[test]
    fn only_scheme_host_and_port_are_printed() {
        for (text, shown) in [
            ("http://h", "http://h/"),
            ("https://u:p@[::1]:8443/?q#f", "https://[::1]:8443/"),
            ("https://h/hooks/token", "https://h/[hidden]"),
        ] {
            assert_eq!(format!("{0} {0:?}", url(text)), format!("{shown} {shown}"));
        }
    }

    #[test]
    fn an_answer_does_not_repeat_a_secret() {
        let url = url("http://user:pass%2Fword@h/a/long-token?key=long%2Bquery");
        for (response, shown) in [
            ("Cannot POST /a/long-token", "Cannot POST /[hidden]"),
            ("long-token is unknown", "[hidden] is unknown"),
            ("pass/word long+query long%2Bquery", "[hidden] [hidden] [hidden]"),
            ("Basic dXNlcjpwYXNzL3dvcmQ=", "Basic [hidden]"),
            ("a user has no key", "a user has no key"),
        ] {
            assert_eq!(url.hide_in(response), shown);
        }
        let escaped = self::url("http://h/bot1:SECRETSECRET==").hide_in("bot1%3ASECRETSECRET&#x3D;");
        assert_eq!(escaped, "bot1%3A[hidden]&#x3D;");
    }

    #[test]
    fn a_redirect_shows_only_what_is_new_in_its_path() {
        let url = url("http://h/a/token");
        for (location, shown) in [
            ("/a/token/", "http://h/[hidden]/[hidden]/"),
            ("https://u:p@other/v2/token?q#f", "https://other/v2/[hidden]"),
        ] {
            assert_eq!(url.shown_redirect(location).unwrap(), shown);
        }
    }
}
