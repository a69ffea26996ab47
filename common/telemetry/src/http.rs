//! `/livez`, `/readyz`, `/metrics` and `/status` over plain HTTP.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get};
use axum::{Json, Router};
use hyper::server::conn::http1::Builder;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use prometheus_client::registry::Registry;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio_io_timeout::TimeoutWriter;

use crate::exposition::{self, MetricsFormat};
use raftlog_net::address;
use raftlog_net::listener::{BoundedListener, Http1HeaderReadTimer};

/// A connection is closed if its client reads nothing of a response for this time.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// The response to a health check, with the reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProbeResult {
    /// Whether the check succeeded: status 200 or 503.
    pub is_ok: bool,
    /// The reason, in one line: the body without its newline.
    pub why: String,
}

/// The state that a process reports over HTTP. The methods are called for each request and must not block.
pub trait HealthProbe: Send + Sync + 'static {
    /// Whether the process works; if not, a restart may help (`/livez`).
    fn live(&self) -> ProbeResult {
        ProbeResult {
            is_ok: true,
            why: "ok".into(),
        }
    }

    /// Whether the process can serve requests (`/readyz`).
    fn ready(&self) -> ProbeResult;

    /// The complete status (`/status`).
    fn status(&self) -> Value;

    /// The metrics (`/metrics`).
    fn registry(&self) -> &Registry;

    /// Updates gauges that are only computed when the metrics are read.
    fn refresh_metrics(&self) {}

    /// Updates the gauges whose values have to be queried. It has to end within a few seconds, because the request waits for it.
    fn gather_metrics(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(async {})
    }
}

/// A port that cannot be bound. It mentions the flag that gave the address, and says what to do.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {address} ({flag}): {error}; {hint}", hint = remedy(.error))]
pub struct BindError {
    flag: String,
    address: SocketAddr,
    error: io::Error,
}

fn remedy(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::AddrInUse => "stop the process that listens there, or give another address",
        io::ErrorKind::PermissionDenied => "give a port above 1023",
        _ => "give an address of this host",
    }
}

/// Binds `address`, which is the value of `flag`.
pub fn bind(flag: &str, address: SocketAddr) -> Result<TcpListener, BindError> {
    let flag = flag.to_owned();
    address::listen(address).map_err(|error| BindError { flag, address, error })
}

/// Serves until the future is dropped.
pub async fn serve(listener: BoundedListener, probe: Arc<dyn HealthProbe>) {
    serve_router(listener, router(probe)).await;
}

/// Serves any routes until the future is dropped. It is boxed, so that a binary has the server's code once, and not for each crate that
/// awaits it.
pub fn serve_router(listener: BoundedListener, router: Router) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    Box::pin(async move {
        let mut listener = listener.with_http1();
        loop {
            let mut connection = listener.accept().await;
            let timer = connection.request_timer();
            // Errors concern only this connection.
            tokio::spawn(serve_connection(connection, timer, router.clone()));
        }
    })
}

async fn serve_connection(
    connection: impl AsyncRead + AsyncWrite,
    timer: Http1HeaderReadTimer,
    router: Router,
) -> hyper::Result<()> {
    let mut connection = TimeoutWriter::new(connection);
    connection.set_timeout(Some(WRITE_TIMEOUT));
    Builder::new()
        .timer(timer.clone())
        .serve_connection(
            TokioIo::new(Box::pin(connection)),
            timer.observe(TowerToHyperService::new(router)),
        )
        .await
}

fn routes() -> [(&'static str, MethodRouter<Arc<dyn HealthProbe>>); 4] {
    [
        (
            "/livez",
            get(|State(probe): HealthProbeState| async move { probe_response(&probe.live()) }),
        ),
        (
            "/readyz",
            get(|State(probe): HealthProbeState| async move { probe_response(&probe.ready()) }),
        ),
        (
            "/status",
            get(|State(probe): HealthProbeState| async move { Json(probe.status()) }),
        ),
        (
            "/metrics",
            get(|State(probe): HealthProbeState, headers: HeaderMap| async move {
                probe.gather_metrics().await;
                metrics(&*probe, &headers)
            }),
        ),
    ]
}

/// The paths of every status port. They need no permission, so no response may have a subject, or the error of an executor or handler.
pub fn paths() -> impl Iterator<Item = &'static str> {
    routes().into_iter().map(|(path, _)| path)
}

fn router(probe: Arc<dyn HealthProbe>) -> Router {
    let routes = routes().into_iter();
    routes
        .fold(Router::new(), |router, (path, handler)| {
            router.route(path, handler)
        })
        .with_state(probe)
}

type HealthProbeState = State<Arc<dyn HealthProbe>>;

fn probe_response(response: &ProbeResult) -> Response {
    let code = if response.is_ok {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };
    (code, format!("{}\n", response.why)).into_response()
}

fn metrics(probe: &dyn HealthProbe, headers: &HeaderMap) -> Response {
    let accept = headers.get_all(header::ACCEPT).iter();
    let accept: Vec<&str> = accept.filter_map(|value| value.to_str().ok()).collect();
    let format = MetricsFormat::accepted(&accept.join(","));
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
    use raftlog_net::listener::ConnectionLimiter;

    struct MockHealthProbe {
        registry: Registry,
    }

    impl HealthProbe for MockHealthProbe {
        fn ready(&self) -> ProbeResult {
            ProbeResult {
                is_ok: false,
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

    async fn send_request(address: SocketAddr, request: &str) -> String {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        stream.shutdown().await.unwrap();
        let mut response = Vec::new();
        stream.read_to_end(&mut response).await.unwrap();
        String::from_utf8(response).unwrap()
    }

    #[tokio::test]
    async fn health_status_and_metrics_are_served() {
        let mut registry = Registry::default();
        registry.register("turns", "Turns", Counter::<u64>::default());
        let listener = bind("--http-listen", "127.0.0.1:0".parse().unwrap()).unwrap();
        let address = listener.local_addr().unwrap();
        let listener = ConnectionLimiter::new(8).bound("http", listener);
        tokio::spawn(serve(listener, Arc::new(MockHealthProbe { registry })));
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
            let response = send_request(
                address,
                &format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"),
            )
            .await;
            assert!(
                response.starts_with(&format!("HTTP/1.1 {code} ")),
                "{path}: {response}"
            );
            assert!(response.contains(body), "{path}: {response}");
        }
        let open_metrics = "GET /metrics HTTP/1.0\r\nAccept: application/openmetrics-text\r\n\r\n";
        let response = send_request(address, open_metrics).await;
        let content_type = "\r\ncontent-type: application/openmetrics-text; version=1.0.0; charset=utf-8\r\n";
        assert!(
            response.contains(content_type) && response.ends_with("\n# EOF\n"),
            "{response}"
        );
        // After garbage on a connection, the next request is served.
        send_request(address, "\0\x01garbage\r\n\r\n").await;
        assert!(
            send_request(address, "GET /livez HTTP/1.0\r\n\r\n")
                .await
                .contains("ok\n")
        );
    }

    const REQUEST: &str = "GET / HTTP/1.1\r\nHost: x\r\n\r\n";
    /// Far more than the buffers of a socket hold.
    const LONG: usize = 32 << 20;

    /// Serves a port with this many slots. Until the sender is dropped, the paused clock moves only by [`advance_clock`].
    async fn port(slots: usize) -> (SocketAddr, std::sync::mpsc::Sender<()>) {
        let (sender, receiver) = std::sync::mpsc::channel();
        tokio::task::spawn_blocking(move || receiver.recv());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let slow = async || {
            tokio::time::sleep(Duration::from_secs(200)).await;
            "!"
        };
        let router = Router::new()
            .route("/", get(async || "!"))
            .route("/slow", get(slow))
            .route("/long", get(async || ".".repeat(LONG)));
        tokio::spawn(serve_router(
            ConnectionLimiter::new(slots).bound("http", listener),
            router,
        ));
        (address, sender)
    }

    /// Lets seconds pass on the paused clock. Before and after each, the server handles what has arrived.
    async fn advance_clock(seconds: u32) {
        for second in 0..=seconds {
            tokio::time::advance(Duration::from_secs(second.min(1).into())).await;
            for _ in 0..10 {
                tokio::task::yield_now().await;
            }
        }
    }

    async fn connect(address: SocketAddr, text: &str) -> TcpStream {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.set_nodelay(true).unwrap();
        stream.write_all(text.as_bytes()).await.unwrap();
        stream
    }

    /// Sends the rest of a request. Returns whether a response arrives, and not the end of the connection.
    async fn gets_response(stream: &mut TcpStream, rest: &str) -> bool {
        // This fails if the server has closed the connection.
        let _ = stream.write_all(rest.as_bytes()).await;
        while let Ok(byte) = stream.read_u8().await {
            if byte == b'!' {
                return true;
            }
        }
        false
    }

    #[tokio::test(start_paused = true)]
    async fn idle_time_is_long_and_the_time_for_headers_begins_with_their_first_byte() {
        let (address, _clock) = port(8).await;
        for is_first_request in [true, false] {
            for (idle, sent, unfinished, expected) in [
                (118, 0, 0, true),
                (122, 0, 0, false),
                (115, 1, 8, true),
                (0, 1, 12, false),
                (50, REQUEST.len() - 1, 8, true),
                (50, REQUEST.len() - 1, 12, false),
            ] {
                let mut stream = connect(address, "").await;
                assert!(is_first_request || gets_response(&mut stream, REQUEST).await);
                advance_clock(idle).await;
                stream.write_all(&REQUEST.as_bytes()[..sent]).await.unwrap();
                advance_clock(unfinished).await;
                let case = (is_first_request, idle, sent, unfinished);
                assert_eq!(
                    gets_response(&mut stream, &REQUEST[sent..]).await,
                    expected,
                    "{case:?}"
                );
            }
        }
        let mut dripping = connect(address, "G").await;
        advance_clock(6).await;
        dripping.write_all(b"E").await.unwrap();
        advance_clock(6).await;
        assert!(!gets_response(&mut dripping, &REQUEST[2..]).await);
        let mut slow = connect(address, "GET /slow HTTP/1.1\r\n\r\n").await;
        advance_clock(210).await;
        assert!(gets_response(&mut slow, "").await, "a response has no limit");
    }

    #[tokio::test(start_paused = true)]
    async fn full_port_closes_only_idle_connections_for_new_connections() {
        let (address, _clock) = port(4).await;
        let mut silent = connect(address, "").await;
        let mut slow = connect(address, "GET /slow HTTP/1.1\r\n\r\n").await;
        advance_clock(20).await;
        let mut unread = connect(address, "GET /long HTTP/1.1\r\nHost: x\r\n\r\n").await;
        let mut idle = connect(address, "").await;
        assert!(gets_response(&mut idle, REQUEST).await);
        advance_clock(3).await;
        let mut new = Vec::new();
        for expected in [true, true, false] {
            let mut stream = connect(address, "").await;
            assert_eq!(gets_response(&mut stream, REQUEST).await, expected);
            new.push(stream);
        }
        for displaced in [&mut silent, &mut idle] {
            assert_eq!(displaced.read(&mut [0]).await.unwrap(), 0);
        }
        unread.read_exact(&mut vec![0; LONG]).await.unwrap();
        advance_clock(200).await;
        assert!(gets_response(&mut slow, "").await);
    }

    #[tokio::test(start_paused = true)]
    async fn connection_that_reads_nothing_is_closed() {
        let (mut client, connection) = tokio::io::duplex(64);
        let router = Router::new().route("/", get(|| async { "x".repeat(1 << 20) }));
        client
            .write_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n")
            .await
            .unwrap();
        let served = tokio::time::timeout(
            WRITE_TIMEOUT * 2,
            serve_connection(connection, Http1HeaderReadTimer::default(), router),
        )
        .await;
        assert!(served.expect("the connection is still open").is_err());
    }

    #[tokio::test]
    async fn error_names_the_port_in_use() {
        let listener = bind("--listen", "127.0.0.1:0".parse().unwrap()).unwrap();
        let address = listener.local_addr().unwrap();
        let error = bind("--listen", address).unwrap_err().to_string();
        assert!(
            error.contains(&address.to_string()) && error.contains("--listen"),
            "{error}"
        );
        assert!(!error.contains('\n'), "{error}");
    }
}
