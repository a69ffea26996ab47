//! `/livez`, `/readyz`, `/metrics` and `/status` over plain HTTP.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use hyper::server::conn::http1::Builder;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use prometheus_client::registry::Registry;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio_io_timeout::TimeoutWriter;

use crate::exposition::{self, Format};
use raftlog_net::address;
use raftlog_net::listener::BoundedListener;

/// A connection is closed if no complete request header arrives within this time, or if its client reads nothing for so long.
const PATIENCE: Duration = Duration::from_secs(10);

/// The answer to a health check, with the reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer {
    /// Whether the check succeeded: status 200 or 503.
    pub yes: bool,
    /// The reason, in one line: the body without its newline.
    pub why: String,
}

/// The state that a process reports over HTTP. The methods are called for each request and must not block.
pub trait Probe: Send + Sync + 'static {
    /// Whether the process works; if not, a restart may help (`/livez`).
    fn live(&self) -> Answer {
        Answer {
            yes: true,
            why: "ok".into(),
        }
    }

    /// Whether the process can serve requests (`/readyz`).
    fn ready(&self) -> Answer;

    /// The complete status (`/status`).
    fn status(&self) -> Value;

    /// The metrics (`/metrics`).
    fn registry(&self) -> &Registry;

    /// Updates gauges that are only computed when the metrics are read.
    fn refresh_metrics(&self) {}
}

/// Binds `address`; the error mentions the flag that gave the address, and says what to do.
pub async fn bind(flag: &str, address: SocketAddr) -> Result<TcpListener, String> {
    address::listen(address).await.map_err(|error| {
        let hint = match error.kind() {
            io::ErrorKind::AddrInUse => "stop the process that listens there, or give another address",
            io::ErrorKind::PermissionDenied => "give a port above 1023",
            _ => "give an address of this host",
        };
        format!("cannot listen on {address} ({flag}): {error}; {hint}")
    })
}

/// Serves until the future is dropped.
pub async fn serve(listener: BoundedListener, probe: Arc<dyn Probe>) {
    serve_router(listener, router(probe)).await;
}

/// Serves any routes until the future is dropped. It is boxed, so that a binary has the server's code once, and not for each crate that
/// awaits it.
pub fn serve_router(
    mut listener: BoundedListener,
    router: Router,
) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    Box::pin(async move {
        loop {
            // Errors concern only this connection.
            tokio::spawn(serve_connection(listener.accept().await, router.clone()));
        }
    })
}

async fn serve_connection(connection: impl AsyncRead + AsyncWrite, router: Router) -> hyper::Result<()> {
    let mut connection = TimeoutWriter::new(connection);
    connection.set_timeout(Some(PATIENCE));
    let mut server = Builder::new();
    server.timer(TokioTimer::new()).header_read_timeout(PATIENCE);
    server
        .serve_connection(
            TokioIo::new(Box::pin(connection)),
            TowerToHyperService::new(router),
        )
        .await
}

fn router(probe: Arc<dyn Probe>) -> Router {
    Router::new()
        .route(
            "/livez",
            get(|State(probe): Shared| async move { answer(&probe.live()) }),
        )
        .route(
            "/readyz",
            get(|State(probe): Shared| async move { answer(&probe.ready()) }),
        )
        .route(
            "/status",
            get(|State(probe): Shared| async move { Json(probe.status()) }),
        )
        .route(
            "/metrics",
            get(|State(probe): Shared, headers: HeaderMap| async move { metrics(&*probe, &headers) }),
        )
        .with_state(probe)
}

type Shared = State<Arc<dyn Probe>>;

fn answer(answer: &Answer) -> Response {
    let code = if answer.yes {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };
    (code, format!("{}\n", answer.why)).into_response()
}

fn metrics(probe: &dyn Probe, headers: &HeaderMap) -> Response {
    let accept = headers.get_all(header::ACCEPT).iter();
    let accept: Vec<&str> = accept.filter_map(|value| value.to_str().ok()).collect();
    let format = Format::accepted(&accept.join(","));
    probe.refresh_metrics();
    match exposition::encode(probe.registry(), format) {
        Ok(text) => {
            let headers = [
                (header::CONTENT_TYPE, format.content_type()),
                (header::VARY, "Accept"),
            ];
            (headers, text).into_response()
        }
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")).into_response(),
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::metrics::counter::Counter;
    use serde_json::json;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpStream;

    use super::*;
    use raftlog_net::listener::Connections;

    struct Fixed {
        registry: Registry,
    }

    impl Probe for Fixed {
        fn ready(&self) -> Answer {
            Answer {
                yes: false,
                why: "no leader".into(),
            }
        }

        fn status(&self) -> Value {
            json!({"term": 3})
        }

        fn registry(&self) -> &Registry {
            &self.registry
        }
    }

    async fn ask(address: SocketAddr, request: &str) -> String {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        stream.shutdown().await.unwrap();
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).await.unwrap();
        String::from_utf8(answer).unwrap()
    }

    #[tokio::test]
    async fn health_status_and_metrics_are_served() {
        let mut registry = Registry::default();
        registry.register("turns", "Turns", Counter::<u64>::default());
        let listener = bind("--http-listen", "127.0.0.1:0".parse().unwrap())
            .await
            .unwrap();
        let address = listener.local_addr().unwrap();
        let listener = Connections::new(8).bound("http", listener);
        tokio::spawn(serve(listener, Arc::new(Fixed { registry })));
        for (path, code, body) in [
            ("/livez", 200, "ok\n"),
            ("/readyz", 503, "no leader\n"),
            ("/status", 200, "{\"term\":3}"),
            (
                "/metrics",
                200,
                "\r\ncontent-type: text/plain; version=0.0.4; charset=utf-8\r\n",
            ),
            ("/metrics", 200, "\nraftlog_turns_total 0\n"),
            ("/nothing", 404, ""),
        ] {
            let answer = ask(
                address,
                &format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"),
            )
            .await;
            assert!(
                answer.starts_with(&format!("HTTP/1.1 {code} ")),
                "{path}: {answer}"
            );
            assert!(answer.contains(body), "{path}: {answer}");
        }
        let open_metrics = "GET /metrics HTTP/1.0\r\nAccept: application/openmetrics-text\r\n\r\n";
        let answer = ask(address, open_metrics).await;
        let content_type = "\r\ncontent-type: application/openmetrics-text; version=1.0.0; charset=utf-8\r\n";
        assert!(
            answer.contains(content_type) && answer.ends_with("\n# EOF\n"),
            "{answer}"
        );
        // After garbage on a connection, the next request is served.
        ask(address, "\0\x01garbage\r\n\r\n").await;
        assert!(ask(address, "GET /livez HTTP/1.0\r\n\r\n").await.contains("ok\n"));
    }

    #[tokio::test(start_paused = true)]
    async fn connection_with_an_incomplete_request_is_closed() {
        let listener = bind("--http-listen", "127.0.0.1:0".parse().unwrap())
            .await
            .unwrap();
        let address = listener.local_addr().unwrap();
        let registry = Registry::default();
        let listener = Connections::new(1).bound("http", listener);
        tokio::spawn(serve(listener, Arc::new(Fixed { registry })));
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(b"GET /livez HTTP/1.1\r\nHost:").await.unwrap();
        let mut answer = Vec::new();
        // Returns when the server closes the connection.
        stream.read_to_end(&mut answer).await.unwrap();
        assert!(ask(address, "GET /livez HTTP/1.0\r\n\r\n").await.contains("ok\n"));
    }

    #[tokio::test(start_paused = true)]
    async fn connection_that_reads_nothing_is_closed() {
        let (mut client, connection) = tokio::io::duplex(64);
        let router = Router::new().route("/", get(|| async { "x".repeat(1 << 20) }));
        client
            .write_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n")
            .await
            .unwrap();
        let served = tokio::time::timeout(PATIENCE * 2, serve_connection(connection, router)).await;
        assert!(served.expect("the connection is still open").is_err());
    }

    #[tokio::test]
    async fn error_names_the_port_in_use() {
        let listener = bind("--listen", "127.0.0.1:0".parse().unwrap()).await.unwrap();
        let address = listener.local_addr().unwrap();
        let error = bind("--listen", address).await.unwrap_err();
        assert!(
            error.contains(&address.to_string()) && error.contains("--listen"),
            "{error}"
        );
        assert!(!error.contains('\n'), "{error}");
    }
}
