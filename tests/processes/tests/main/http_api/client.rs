//! A client of the HTTP API that sends requests exactly as a test gives them.

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper::{HeaderMap, Request};
use hyper_util::rt::{TokioExecutor, TokioIo};
use memchr::memmem;
use processes::address::ServiceAddress;
use processes::cluster::TestCluster;
use processes::http;
use processes::wait::{WAIT_TIMEOUT, eventually};
use raftlog_tls::{MaybeTlsStream, TlsClient};
use serde_json::Value;
use std::net::SocketAddr;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

pub(crate) type HeaderPairs<'a> = &'a [(&'a str, &'a str)];
pub(crate) const EVENTS: (&str, &str) = ("accept", "text/event-stream");

/// The event that has only a position, without the empty line that ends it.
pub(crate) fn position(id: &str) -> String {
    format!("id: {id}\nevent: position\ndata:")
}

/// With HTTP/1.1, each request has a connection of its own. With HTTP/2, clones share one.
#[derive(Clone)]
pub(crate) struct TestHttpClient {
    at: ServiceAddress,
    tls: Option<TlsClient>,
    http2: Option<http2::SendRequest<Full<Bytes>>>,
}

/// A response whose body is still arriving.
pub(crate) struct StreamingHttpResponse {
    pub(crate) status: u16,
    pub(crate) headers: HeaderMap,
    body: Incoming,
    unread: Vec<u8>,
}

#[derive(Debug)]
pub(crate) struct TestHttpResponse {
    pub(crate) status: u16,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl TestHttpClient {
    pub(crate) fn at(at: ServiceAddress) -> Self {
        let tls = None;
        let http2 = None;
        Self { at, tls, http2 }
    }

    pub(crate) fn with_tls(self, client: &TlsClient) -> Self {
        let tls = Some(client.clone());
        Self { tls, ..self }
    }

    pub(crate) async fn with_http2(self) -> Self {
        let mut builder = http2::Builder::new(TokioExecutor::new());
        builder
            .initial_stream_window_size(32 << 10)
            .initial_connection_window_size(1 << 30);
        let (sender, connection) = builder.handshake(self.connect().await).await.unwrap();
        tokio::spawn(connection);
        let http2 = Some(sender);
        Self { http2, ..self }
    }

    async fn connect(&self) -> TokioIo<MaybeTlsStream> {
        let stream = TcpStream::connect(SocketAddr::from(self.at)).await.unwrap();
        stream.set_nodelay(true).unwrap();
        TokioIo::new(match &self.tls {
            Some(client) => {
                MaybeTlsStream::Right(Box::new(client.connect("127.0.0.1", stream).await.unwrap()))
            }
            None => MaybeTlsStream::Left(stream),
        })
    }

    /// `line` is a method and a path.
    pub(crate) async fn open(
        &self,
        line: &str,
        headers: HeaderPairs<'_>,
        body: impl Into<Bytes>,
    ) -> StreamingHttpResponse {
        let (method, path) = line.split_once(' ').unwrap();
        let given = headers.iter().find(|(name, _)| *name == "host");
        let host = given.map_or_else(|| self.at.to_string(), |(_, host)| (*host).to_owned());
        let others = headers.iter().filter(|(name, _)| *name != "host");
        let request = others.fold(Request::builder(), |request, (name, value)| {
            request.header(*name, value.as_bytes())
        });
        let request = request.method(method);
        let body = Full::new(body.into());
        let sending = async {
            if let Some(mut sender) = self.http2.clone() {
                let request = request.uri(format!("http://{host}{path}"));
                return sender.send_request(request.body(body).unwrap()).await;
            }
            let (mut sender, connection) = http1::handshake(self.connect().await).await.unwrap();
            tokio::spawn(connection);
            sender
                .send_request(request.uri(path).header("host", host).body(body).unwrap())
                .await
        };
        let (head, body) = timeout(WAIT_TIMEOUT, sending)
            .await
            .expect(line)
            .expect(line)
            .into_parts();
        StreamingHttpResponse {
            status: head.status.as_u16(),
            headers: head.headers,
            body,
            unread: Vec::new(),
        }
    }

    pub(crate) async fn request(
        &self,
        line: &str,
        headers: HeaderPairs<'_>,
        body: impl Into<Bytes>,
    ) -> TestHttpResponse {
        let open = self.open(line, headers, body).await;
        timeout(WAIT_TIMEOUT, open.read_to_end())
            .await
            .expect(line)
            .expect(line)
    }

    pub(crate) async fn get(&self, path: &str) -> TestHttpResponse {
        self.request(&format!("GET {path}"), &[], "").await
    }

    /// Repeats a request to a node whose buffers are full, until its response is complete. Such a node cannot tell a pause of the host from
    /// a client that has stopped reading. `on_begin` is called whenever a successful response begins.
    pub(crate) async fn get_despite_full_buffers(&self, path: &str, on_begin: impl Fn()) -> TestHttpResponse {
        let line = format!("GET {path}");
        eventually(&line, async || {
            let open = self.open(&line, &[], "").await;
            if open.status == 200 {
                on_begin();
            }
            match timeout(WAIT_TIMEOUT, open.read_to_end()).await.expect(&line) {
                Ok(rejected) if [429, 503].contains(&rejected.status) => Err(format!("{rejected:?}")),
                other => other.map_err(|aborted| aborted.to_string()),
            }
        })
        .await
    }

    /// Appends an operation, and returns its index.
    pub(crate) async fn append(&self, subject: &str, data: impl Into<Bytes>) -> u64 {
        let response = self
            .request(&format!("POST /v1/operations?subject={subject}"), &[], data)
            .await;
        response.json(200)["index"].as_u64().unwrap()
    }

    pub(crate) async fn events(&self, parameters: &str, last_id: Option<&str>) -> StreamingHttpResponse {
        let headers: Vec<_> = last_id
            .map(|id| ("last-event-id", id))
            .into_iter()
            .chain([EVENTS])
            .collect();
        self.open(&format!("GET /v1/operations?{parameters}"), &headers, "")
            .await
    }
}

impl StreamingHttpResponse {
    /// Fails if the node aborts the response.
    async fn read_to_end(self) -> hyper::Result<TestHttpResponse> {
        let body = self.body.collect().await?;
        Ok(TestHttpResponse {
            status: self.status,
            headers: self.headers,
            body: body.to_bytes(),
        })
    }

    /// The text before the next `end`; `Ok(None)` at the end of a complete response.
    pub(crate) async fn until(&mut self, end: &str) -> hyper::Result<Option<String>> {
        let mut searched = 0;
        loop {
            if let Some(at) = memmem::find(&self.unread[searched..], end.as_bytes()) {
                let mut text: Vec<u8> = self.unread.drain(..searched + at + end.len()).collect();
                text.truncate(searched + at);
                return Ok(Some(String::from_utf8(text).unwrap()));
            }
            searched = self.unread.len().saturating_sub(end.len());
            let Some(frame) = timeout(WAIT_TIMEOUT, self.body.frame())
                .await
                .expect("the response goes on")
            else {
                return Ok(None);
            };
            self.unread.extend_from_slice(&frame?.into_data().unwrap());
        }
    }

    /// The next message of an event stream.
    pub(crate) async fn message(&mut self) -> String {
        self.until("\n\n").await.unwrap().expect("another message")
    }

    /// The ID and the index of the next operation of an event stream.
    pub(crate) async fn operation(&mut self) -> (String, u64) {
        loop {
            let message = self.message().await;
            let fields = message
                .strip_prefix("id: ")
                .unwrap_or_else(|| panic!("{message}"));
            if let Some((id, data)) = fields.split_once("\ndata: ") {
                let operation: Value = serde_json::from_str(data).unwrap();
                return (id.to_owned(), operation["index"].as_u64().unwrap());
            }
        }
    }

    /// The next message of an event stream that is not an idle message or an operation. The response has to be complete after it.
    pub(crate) async fn last_message(&mut self) -> String {
        loop {
            let message = self.message().await;
            if !message.starts_with("id: ") {
                assert_eq!(self.until("\n").await.unwrap(), None, "after {message}");
                return message;
            }
        }
    }
}

impl TestHttpResponse {
    #[track_caller]
    pub(crate) fn json(&self, status: u16) -> Value {
        assert_eq!(self.status, status, "{self:?}");
        serde_json::from_slice(&self.body).unwrap()
    }

    #[track_caller]
    pub(crate) fn lines(&self) -> Vec<Value> {
        assert_eq!(self.status, 200, "{self:?}");
        let lines = str::from_utf8(&self.body).unwrap().lines();
        lines.map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    #[track_caller]
    pub(crate) fn problem(&self, status: u16, reason: &str) -> Value {
        let problem = self.json(status);
        assert_eq!(self.headers["content-type"], "application/problem+json");
        assert!(
            problem["reason"] == reason && problem["status"] == status,
            "{problem}"
        );
        assert_eq!(
            self.headers.contains_key("retry-after"),
            [429, 503].contains(&status)
        );
        problem
    }
}

/// Opens a connection, and sends these bytes.
pub(crate) async fn raw(at: ServiceAddress, bytes: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(SocketAddr::from(at)).await.unwrap();
    // The node may reject them before their end.
    let _ = stream.write_all(bytes).await;
    stream
}

/// Everything until the node closes the connection.
pub(crate) async fn read_until_closed(mut stream: TcpStream) -> std::io::Result<String> {
    let mut text = String::new();
    let read = timeout(WAIT_TIMEOUT, stream.read_to_string(&mut text)).await;
    read.expect("the connection is closed").map(|_| text)
}

pub(crate) async fn metric(cluster: &TestCluster, node: u32, name: &str) -> u64 {
    let metrics = http::get(cluster.http_port(node), "/metrics").await.unwrap();
    let mut lines = metrics.body.lines();
    let value = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok());
    value.unwrap_or_else(|| panic!("no metric {name}"))
}
