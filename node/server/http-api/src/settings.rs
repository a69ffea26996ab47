//! The web pages and host names that a node accepts.

use std::fmt;
use std::net::Ipv6Addr;
use std::str::FromStr;

/// The web pages and host names that a node accepts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HttpApiConfig {
    /// Pages of these origins may use the API.
    pub cors_origins: Vec<WebOrigin>,
    /// Names of the node, in addition to those that no public DNS server controls.
    pub hosts: Vec<HostName>,
}

/// The origin of a web page, as browsers send it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WebOrigin(pub(crate) String);

/// A DNS name in lower case, without a final dot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostName(pub(crate) String);

/// The error completes a sentence about the text.
impl FromStr for WebOrigin {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, &'static str> {
        const EXPECTED: &str = "is not an origin: give SCHEME://HOST or SCHEME://HOST:PORT without a path or wildcard, such as https://app.example.com";
        let text = text.to_ascii_lowercase();
        let (scheme, authority) = text.split_once("://").ok_or(EXPECTED)?;
        let (host, port) = split_port(authority);
        let is_port = |port: &str| port.parse::<u16>().is_ok_and(|number| number.to_string() == port);
        if !is_name(scheme) || !(is_name(host) || is_ipv6(host)) || !port.is_none_or(is_port) {
            return Err(EXPECTED);
        }
        if matches!((scheme, port), ("http", Some("80")) | ("https", Some("443"))) {
            return Err("has the default port, which browsers do not send: leave it out");
        }
        Ok(Self(text))
    }
}

impl fmt::Display for WebOrigin {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

/// The error completes a sentence about the text.
impl FromStr for HostName {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, &'static str> {
        let name = text.strip_suffix('.').unwrap_or(text);
        if !is_name(name) {
            return Err(
                "is not a host name: give it without a scheme, port or wildcard, such as log.example.com",
            );
        }
        Ok(Self(name.to_ascii_lowercase()))
    }
}

/// The host of `HOST` or `HOST:PORT`, and the port.
pub(crate) fn split_port(authority: &str) -> (&str, Option<&str>) {
    match authority.rsplit_once(':') {
        Some((host, port)) if !authority.ends_with(']') => (host, Some(port)),
        _ => (authority, None),
    }
}

pub(crate) fn is_name(text: &str) -> bool {
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    !text.is_empty() && text.bytes().all(is_valid)
}

pub(crate) fn is_ipv6(host: &str) -> bool {
    let address = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    address.is_some_and(|address| address.parse::<Ipv6Addr>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_that_no_browser_would_match_are_refused() {
        for text in [
            "https://App.example.com",
            "http://[::1]:3000",
            "capacitor://localhost",
        ] {
            assert_eq!(text.parse(), Ok(WebOrigin(text.to_lowercase())));
        }
        for text in
            "* null a.example https://a/ https://*.a https://a:443 http://a: http://u@a http://".split(' ')
        {
            assert!(text.parse::<WebOrigin>().is_err(), "{text}");
        }
        assert_eq!("Log.example.".parse(), Ok(HostName("log.example".into())));
        for text in ["", "*.example", "a.example:80", "http://a.example"] {
            assert!(text.parse::<HostName>().is_err(), "{text}");
        }
    }
}
