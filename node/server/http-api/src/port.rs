//! Accepts the connections of the client port, and serves those of HTTP/1. The gRPC server has no limits for that protocol.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::body::Body;
use axum::http::{Request, Version};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use raftlog_net::listener::{BoundedListener, InboundConnection};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tonic::transport::server::Connected as _;

use crate::api::HttpApi;

/// Maximum size of a request line with its headers, and so of each of the two buffers of a connection.
const HEADER_BYTES_MAX: usize = 32 << 10;
/// Maximum time for which a closing connection discards what still arrives. Closing it with unread bytes would reset it, and a client that
/// is still sending would lose its rejection.
const LINGER_MAX: Duration = Duration::from_secs(2);
/// Maximum number of bytes that a closing connection discards.
const LINGER_BYTES_MAX: u64 = 64 << 20;

impl HttpApi {
    /// Serves the connections of HTTP/1 until `drain` is cancelled, and then until their requests have ended. It sends all other
    /// connections to `http2`, for a server with the [`HttpApiLayer`](crate::HttpApiLayer).
    pub async fn serve(
        self,
        listener: BoundedListener,
        http2: mpsc::Sender<InboundConnection>,
        drain: CancellationToken,
    ) {
        let mut listener = listener.with_http1();
        let (open, mut closed) = mpsc::channel::<Infallible>(1);
        while let Some(mut connection) = drain.run_until_cancelled(listener.accept()).await {
            // Each connection gets its own child of `drain`, so that connections share no lock.
            let api = self.clone();
            let http2 = http2.clone();
            let drain = drain.child_token();
            let open = open.clone();
            tokio::spawn(async move {
                match drain.run_until_cancelled(connection.is_http1()).await {
                    Some(Ok(true)) => Box::pin(api.serve_http1(connection, drain)).await,
                    // This fails if the server has stopped.
                    Some(Ok(false)) => drop(http2.send(connection).await),
                    Some(Err(_)) | None => {}
                }
                drop(open);
            });
        }
        drop((listener, open));
        closed.recv().await;
    }

    async fn serve_http1(self, mut connection: InboundConnection, drain: CancellationToken) {
        // A response that follows the log may write nothing for hours, so only probes notice a client that has vanished.
        connection.probe_when_idle();
        let caller = connection.connect_info();
        let lacks_chunks = Arc::new(AtomicBool::new(false));
        let service = service_fn({
            let caller = caller.clone();
            let lacks_chunks = Arc::clone(&lacks_chunks);
            move |mut request: Request<Incoming>| {
                lacks_chunks.store(request.version() == Version::HTTP_10, Ordering::Relaxed);
                request.extensions_mut().insert(caller.clone());
                let response = self.clone().handle(request.map(Body::new));
                async { Ok::<_, Infallible>(response.await) }
            }
        });
        let timer = connection.request_timer();
        let served = {
            let mut serving = pin!(
                http1::Builder::new()
                    .timer(timer.clone())
                    // In the client's pool, this connection would still fail after a renewal.
                    .keep_alive(!caller.channel().has_rejected_certificate())
                    .max_buf_size(HEADER_BYTES_MAX)
                    .max_header_size(HEADER_BYTES_MAX)
                    .serve_connection(TokioIo::new(&mut connection), timer.observe(service))
            );
            tokio::select! {
                biased;
                served = serving.as_mut() => served,
                () = caller.wait_for_drain(&drain) => {
                    serving.as_mut().graceful_shutdown();
                    serving.await
                }
            }
        };
        match served {
            // In HTTP/1.0, the end of the connection would complete the response that was aborted.
            Err(error) if error.is_user() && lacks_chunks.load(Ordering::Relaxed) => connection.reset(),
            Err(error) if !error.is_parse() => {}
            _ => {
                let lingering = tokio::time::timeout(LINGER_MAX, linger(connection));
                drain.run_until_cancelled(lingering).await;
            }
        }
    }
}

async fn linger(mut connection: InboundConnection) {
    // Either fails if the client has gone.
    let _ = connection.shutdown().await;
    let _ = tokio::io::copy(&mut connection.take(LINGER_BYTES_MAX), &mut tokio::io::sink()).await;
}
