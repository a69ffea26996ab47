//! Decides whether a request comes from a page of this server.
//!
//! The server has no login, and every web page that the user visits could send requests to it. A page of another site is recognized by
//! its origin, and a name of another site that leads to this server (DNS rebinding) by the host.

use std::net::IpAddr;

use axum::http::{HeaderMap, header};

/// Returns why a request is rejected. `names`: host names of this server besides those of loopback.
pub(crate) fn rejection(headers: &HeaderMap, names: &[String]) -> Option<&'static str> {
    let text = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or("invalid"));
    let hosts = headers.get_all(header::HOST).iter().count();
    let host = text("host").unwrap_or_default();
    if hosts != 1 || !is_known(host, names) {
        return Some(
            "this server is not known by that host name: open the address that the process printed, or add the name with --host",
        );
    }
    // A proxy in front of this server may add TLS.
    let is_own = |origin: &str| {
        let rest = origin.strip_prefix("http://");
        rest.or_else(|| origin.strip_prefix("https://")) == Some(host)
    };
    if text("origin").is_some_and(|origin| !is_own(origin)) {
        return Some("only pages of this server may read it");
    }
    // A link on another site may open the page, but only the page itself may load the rest.
    let opens_page = text("sec-fetch-mode") == Some("navigate") && text("sec-fetch-dest") == Some("document");
    let site = text("sec-fetch-site").unwrap_or("none");
    (!opens_page && !["none", "same-origin"].contains(&site))
        .then_some("only pages of this server may read it")
}

/// Any port is accepted, because a tunnel may change it.
fn is_known(host: &str, names: &[String]) -> bool {
    let name = match host.rsplit_once(':') {
        Some((name, port)) if !port.ends_with(']') => {
            if port.parse::<u16>().is_err() {
                return false;
            }
            name
        }
        _ => host,
    };
    let address = name.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    name == "localhost"
        || names.iter().any(|known| known.eq_ignore_ascii_case(name))
        || address
            .unwrap_or(name)
            .parse::<IpAddr>()
            .is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use axum::http::{HeaderName, HeaderValue};

    use super::*;

    #[test]
    fn only_pages_of_this_server_are_answered() {
        let navigation = [
            ("sec-fetch-mode", "navigate"),
            ("sec-fetch-dest", "document"),
            ("sec-fetch-site", "cross-site"),
        ];
        let frame = [
            ("sec-fetch-mode", "navigate"),
            ("sec-fetch-dest", "iframe"),
            ("sec-fetch-site", "cross-site"),
        ];
        let names = ["demo-console.shop".to_owned()];
        for (host, more, is_accepted) in [
            ("127.0.0.1:8080", &[][..], true),
            ("localhost:9000", &[], true),
            ("localhost", &[], true),
            ("[::1]:8080", &[], true),
            ("[::1]", &[], true),
            (
                "127.0.0.1:8080",
                &[
                    ("origin", "http://127.0.0.1:8080"),
                    ("sec-fetch-site", "same-origin"),
                ],
                true,
            ),
            ("127.0.0.1:8080", &navigation, true),
            ("127.0.0.1:8080", &frame, false),
            ("127.0.0.1:8080", &[("origin", "http://127.0.0.1:3000")], false),
            ("127.0.0.1:8080", &[("origin", "https://example.org")], false),
            ("127.0.0.1:8080", &[("origin", "null")], false),
            ("127.0.0.1:8080", &[("sec-fetch-site", "same-site")], false),
            (
                "127.0.0.1:8080",
                &[("sec-fetch-site", "cross-site"), ("sec-fetch-mode", "no-cors")],
                false,
            ),
            ("127.0.0.1:8080", &[("host", "127.0.0.1:8080")], false),
            ("example.org", &[], false),
            ("example.org:8080", &[], false),
            ("localhost.example.org", &[], false),
            ("127.0.0.1.example.org:8080", &[], false),
            ("127.0.0.1:port", &[], false),
            ("192.168.1.7:8080", &[], false),
            ("Demo-Console.shop:8080", &[], true),
            (
                "demo-console.shop",
                &[("origin", "https://demo-console.shop")],
                true,
            ),
            ("demo-console.shop", &[("origin", "https://example.org")], false),
            ("demo-console.shop.example.org", &[], false),
            ("", &[], false),
        ] {
            let mut headers = HeaderMap::new();
            for (name, value) in [("host", host)].iter().chain(more) {
                headers.append(HeaderName::from_static(name), HeaderValue::from_static(value));
            }
            assert_eq!(rejection(&headers, &names).is_none(), is_accepted, "{headers:?}");
        }
        assert!(rejection(&HeaderMap::new(), &names).is_some(), "no host");
    }
}
