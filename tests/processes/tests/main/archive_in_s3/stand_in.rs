//! A bucket in memory with the XML protocol that S3 and Google Cloud Storage share. It rejects what a test tells it to.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use axum::body::Bytes;
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse as _, Response};
use tokio::net::TcpListener;

/// The status, the code and the message of a rejection.
pub(super) type MockBucketRejection = (u16, &'static str, &'static str);

/// The header, and its value, with which a write asks S3 not to overwrite.
pub(super) const S3: (&str, &str) = ("if-none-match", "*");
/// The same for Google Cloud Storage.
pub(super) const GOOGLE: (&str, &str) = ("x-goog-if-generation-match", "0");

pub(super) fn header<'a>(request: &'a Parts, name: &str) -> Option<&'a str> {
    request.headers.get(name)?.to_str().ok()
}

/// Serves the bucket `backups`, also as a proxy, and returns its URL.
pub(super) async fn start(
    create_only: (&'static str, &'static str),
    reject: impl Fn(&Parts) -> Option<MockBucketRejection> + Clone + Send + Sync + 'static,
) -> String {
    let objects = Arc::<Mutex<BTreeMap<String, Bytes>>>::default();
    let router =
        axum::Router::new().fallback(async move |request: Parts, body: Bytes| match reject(&request) {
            Some(rejection) => rejected(rejection),
            None => respond(
                &mut objects.lock().expect("no panic"),
                create_only,
                &request,
                body,
            ),
        });
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let url = format!("http://{}", listener.local_addr().expect("it is bound"));
    tokio::spawn(async { axum::serve(listener, router).await });
    url
}

fn rejected((status, code, message): MockBucketRejection) -> Response {
    let body = format!("<Error><Code>{code}</Code><Message>{message}</Message></Error>");
    (StatusCode::from_u16(status).expect("a status"), body).into_response()
}

/// Decodes only the escapes that occur in the names of an archive.
fn decoded(text: &str) -> String {
    text.replace("%2F", "/").replace("%2D", "-")
}

fn respond(
    objects: &mut BTreeMap<String, Bytes>,
    (condition, value): (&str, &str),
    request: &Parts,
    body: Bytes,
) -> Response {
    let path = decoded(request.uri.path());
    let name = path.trim_start_matches("/backups").trim_start_matches('/');
    let metadata = [
        ("etag", "\"1\""),
        ("last-modified", "Thu, 01 Jan 2026 00:00:00 GMT"),
    ];
    match (&request.method, objects.get(name)) {
        (&Method::GET, _) if name.is_empty() => {
            list(objects, request.uri.query().unwrap_or_default()).into_response()
        }
        (&Method::PUT, Some(_)) if header(request, condition) == Some(value) => {
            rejected((412, "PreconditionFailed", ""))
        }
        (&Method::PUT, _) => {
            objects.insert(name.to_owned(), body);
            metadata.into_response()
        }
        (_, None) => rejected((404, "NoSuchKey", "")),
        (&Method::DELETE, _) => {
            objects.remove(name);
            StatusCode::NO_CONTENT.into_response()
        }
        (_, Some(object)) if header(request, "range").is_none() => (metadata, object.clone()).into_response(),
        (_, Some(object)) => {
            let range =
                header(request, "range").and_then(|range| range.strip_prefix("bytes=0-")?.parse().ok());
            let last = (object.len() - 1).min(range.expect("a range from the start"));
            let range = [("content-range", format!("bytes 0-{last}/{}", object.len()))];
            (
                StatusCode::PARTIAL_CONTENT,
                metadata,
                range,
                object.slice(..=last),
            )
                .into_response()
        }
    }
}

fn list(objects: &BTreeMap<String, Bytes>, query: &str) -> String {
    let parameter = |name| {
        query
            .split('&')
            .find_map(|pair| Some(decoded(pair.strip_prefix(name)?)))
    };
    let [prefix, after, delimiter] = ["prefix=", "start-after=", "delimiter="].map(parameter);
    let prefix = prefix.unwrap_or_default();
    let entries = objects.iter().filter(|(name, _)| Some(*name) > after.as_ref());
    let entries = entries.filter_map(|(name, object)| {
        Some(match name.strip_prefix(&prefix)?.split_once('/').filter(|_| delimiter.is_some()) {
            Some((directory, _)) => format!("<CommonPrefixes><Prefix>{prefix}{directory}/</Prefix></CommonPrefixes>"),
            None => format!(
                "<Contents><Key>{name}</Key><Size>{}</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>",
                object.len()
            ),
        })
    });
    let entries: String = entries.collect::<BTreeSet<_>>().into_iter().collect();
    format!("<ListBucketResult>{entries}</ListBucketResult>")
}
