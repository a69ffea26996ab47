//! Keeps web pages from reaching the node through the browsers of their visitors, except for the listed origins (CORS).

use std::net::Ipv4Addr;

use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use raftlog_proto::reason;

use crate::problem::{HttpProblem, quoted};
use crate::settings::{HttpApiConfig, is_ipv6, is_name, split_port};

static SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");
/// No public DNS server resolves names with these suffixes.
const PRIVATE_SUFFIXES: [&str; 3] = [".svc", ".local", ".localhost"];

impl HttpApiConfig {
    /// The origin of the page that sends a request, if any. Rejects pages that are not listed.
    pub(crate) fn check_origin(&self, headers: &HeaderMap) -> Result<Option<HeaderValue>, HttpProblem> {
        let Some(first) = headers.get(header::ORIGIN) else {
            // Browsers send no origin for images, scripts and links.
            return match headers.get(&SEC_FETCH_SITE) {
                Some(site) if site == "cross-site" => Err(forbidden(
                    "another web site has made this request: use fetch or EventSource from an origin that --cors-origin lists".into(),
                )),
                _ => Ok(None),
            };
        };
        let is_listed = |origin: &HeaderValue| self.cors_origins.iter().any(|listed| *origin == listed.0);
        match headers
            .get_all(header::ORIGIN)
            .iter()
            .find(|origin| !is_listed(origin))
        {
            Some(origin) => Err(forbidden(format!(
                "pages of the origin '{}' may not use this node: list it with --cors-origin (RaftCluster: spec.httpApi.corsOrigins)",
                quoted(&String::from_utf8_lossy(origin.as_bytes()))
            ))),
            None => Ok(Some(first.clone())),
        }
    }

    /// Rejects a request without TLS for a name that the owner of a web page could point at this node (DNS rebinding).
    pub(crate) fn check_host<B>(&self, request: &Request<B>) -> Result<(), HttpProblem> {
        let in_uri = request.uri().authority().map(Authority::as_str);
        let in_headers = request.headers().get_all(header::HOST).iter();
        let in_headers = in_headers.map(|value| value.to_str().unwrap_or_default());
        let mut hosts = in_uri.into_iter().chain(in_headers).map(|it| split_port(it).0);
        hosts.find(|host| !self.accepts(host)).map_or(Ok(()), |host| {
            Err(forbidden(format!(
                "without TLS, the host name '{0}' could belong to another web site: start the node with --http-api-host {0} \
                 (RaftCluster: spec.httpApi.hosts), or use TLS",
                quoted(host)
            )))
        })
    }

    fn accepts(&self, host: &str) -> bool {
        let name = host.strip_suffix('.').unwrap_or(host);
        let has_ending = |ending: &&str| {
            let end = name.len().checked_sub(ending.len()).and_then(|at| name.get(at..));
            end.is_some_and(|end| end.eq_ignore_ascii_case(ending))
        };
        if !is_name(name) {
            return is_ipv6(host);
        }
        !name.contains('.')
            || name.parse::<Ipv4Addr>().is_ok()
            || PRIVATE_SUFFIXES.iter().any(has_ending)
            || self.hosts.iter().any(|own| own.0.eq_ignore_ascii_case(name))
    }
}

fn forbidden(detail: String) -> HttpProblem {
    HttpProblem::new(StatusCode::FORBIDDEN, reason::FORBIDDEN, detail)
}

/// The response to a preflight request, by which a listed page asks whether it may send a request. Every header is allowed, because the names
/// of `Raftlog-Header-NAME` cannot be listed.
pub(crate) fn preflight<B>(request: &Request<B>) -> Option<Response> {
    let asked = request.headers();
    if request.method() != Method::OPTIONS || !asked.contains_key(header::ACCESS_CONTROL_REQUEST_METHOD) {
        return None;
    }
    let allowed = [
        (
            header::ACCESS_CONTROL_ALLOW_METHODS,
            "GET, HEAD, POST, PUT, DELETE",
        ),
        (header::ACCESS_CONTROL_MAX_AGE, "600"),
    ];
    let mut response = (StatusCode::NO_CONTENT, allowed).into_response();
    for names in asked.get_all(header::ACCESS_CONTROL_REQUEST_HEADERS) {
        let headers = response.headers_mut();
        headers.append(header::ACCESS_CONTROL_ALLOW_HEADERS, names.clone());
    }
    Some(response)
}

/// Lets a listed page read a response.
pub(crate) fn add_cors_headers(origin: HeaderValue, headers: &mut HeaderMap) {
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    for (name, value) in [
        // For client certificates, and the cookies of a proxy.
        (header::ACCESS_CONTROL_ALLOW_CREDENTIALS, "true"),
        (
            header::ACCESS_CONTROL_EXPOSE_HEADERS,
            "Raftlog-Index, Raftlog-Searched-Through, Raftlog-Submission-Continues, Retry-After, Raftlog-Erased, Raftlog-Expired-Through, \
             Raftlog-Expiry-Checksum, Raftlog-Tags",
        ),
        (header::VARY, "Origin"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_hosts_that_no_web_site_controls_are_accepted() {
        let settings = HttpApiConfig {
            hosts: vec!["log.example".parse().unwrap()],
            ..HttpApiConfig::default()
        };
        let accepted = "localhost:1 node1 10.0.0.1:80 [::1] [::1]:1 a.b.svc:1 a.svc.cluster.LOCAL. a.localhost Log.Example.:1";
        let rejected = "a.example a.example.:1 log.example.com xlog.example 10.0.0.1.example a.svc.example a.nonlocal a.example:1@b [a.b] :1";
        for (hosts, expected) in [(accepted, true), (rejected, false)] {
            for host in hosts.split(' ') {
                let request = Request::get("/").header("host", host).body(()).unwrap();
                assert_eq!(settings.check_host(&request).is_ok(), expected, "{host}");
            }
        }
        let absolute = Request::get("http://a.example/").header("host", "localhost");
        assert!(settings.check_host(&absolute.body(()).unwrap()).is_err());
    }
}
