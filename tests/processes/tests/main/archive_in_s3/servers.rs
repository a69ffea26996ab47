//! Small servers on loopback, which end with the runtime of their test.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use processes::certificates::TestCertificates;
use rustls::ServerConfig;
use rustls::sign::SingleCertAndKey;
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader,
};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

/// Serves each connection, and returns the URL.
async fn listen<F>(serve: impl Fn(TcpStream) -> F + Send + 'static) -> String
where
    F: Future<Output = io::Result<()>> + Send + 'static,
{
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let url = format!("http://{}", listener.local_addr().expect("it is bound"));
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream));
        }
    });
    url
}

/// The value of a header in the head of a request.
pub(super) fn header<'a>(head: &'a str, name: &str) -> Option<&'a str> {
    let mut headers = head.lines().filter_map(|line| line.split_once(": "));
    headers
        .find(|(known, _)| known.eq_ignore_ascii_case(name))
        .map(|(_, value)| value)
}

/// Responds to the head of each request with a status and a body.
pub(super) async fn http(answer: impl Fn(&str) -> (u16, String) + Clone + Send + 'static) -> String {
    listen(move |stream| serve(stream, answer.clone())).await
}

/// Like [`http`], with the certificate of the members.
pub(super) async fn https(
    certificates: &TestCertificates,
    answer: impl Fn(&str) -> (u16, String) + Clone + Send + 'static,
) -> String {
    let identity = raftlog_tls::key_pair(&certificates.path("peer.crt"), &certificates.path("peer.key"));
    let config = ServerConfig::builder_with_provider(raftlog_tls::provider())
        .with_safe_default_protocol_versions()
        .expect("ring supports them")
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(identity.expect("a key pair"))));
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let url = listen(move |stream| {
        let accepting = acceptor.accept(stream);
        let answer = answer.clone();
        async move { serve(accepting.await?, answer).await }
    });
    url.await.replace("http:", "https:")
}

async fn serve(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    answer: impl Fn(&str) -> (u16, String),
) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if stream.read_line(&mut head).await? == 0 {
                return Ok(());
            }
        }
        let length = header(&head, "content-length").and_then(|length| length.parse().ok());
        stream.read_exact(&mut vec![0; length.unwrap_or(0)]).await?;
        let (status, body) = answer(&head);
        let response = format!(
            "HTTP/1.1 {status} -\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(response.as_bytes()).await?;
        stream.flush().await?;
    }
}

/// Forwards requests to a port. Responses are late, and every seventh is lost with its connection.
pub(super) async fn unreliable_proxy(port: u16) -> String {
    let responses = Arc::new(AtomicU64::new(1));
    listen(move |mut near| {
        let responses = Arc::clone(&responses);
        async move {
            let mut far = TcpStream::connect(("127.0.0.1", port)).await?;
            let (mut requests, mut to_client) = near.split();
            let (mut from_server, mut to_server) = far.split();
            let respond = async {
                loop {
                    let mut response = Vec::with_capacity(1 << 20);
                    let length = from_server.read_buf(&mut response).await?;
                    let turn = responses.fetch_add(1, Ordering::Relaxed) % 7;
                    if length == 0 || turn == 0 {
                        return Ok(());
                    }
                    tokio::time::sleep(Duration::from_millis(5 * turn)).await;
                    to_client.write_all(&response).await?;
                }
            };
            tokio::select! {
                ended = tokio::io::copy(&mut requests, &mut to_server) => ended.map(drop),
                ended = respond => ended,
            }
        }
    })
    .await
}
