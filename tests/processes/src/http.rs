//! A minimal HTTP client for `/readyz` and similar paths.

use crate::address::ServiceAddress;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// An HTTP response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpProbeResponse {
    /// Status code.
    pub status: u16,
    /// Body.
    pub body: String,
}

/// GET of `path`.
///
/// # Errors
/// When there is no HTTP response within two seconds.
pub async fn get(at: impl Into<ServiceAddress>, path: &str) -> Result<HttpProbeResponse, String> {
    let at = at.into();
    let exchange = exchange(at, path);
    let response = timeout(Duration::from_secs(2), exchange)
        .await
        .map_err(|_| "no answer in 2 s".to_owned())?;
    let response = response.map_err(|error| format!("http://{at}{path}: {error}"))?;
    parse(&response).ok_or_else(|| format!("http://{at}{path} does not answer in HTTP: {response:?}"))
}

async fn exchange(at: ServiceAddress, path: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(SocketAddr::from(at)).await?;
    // Version 1.0: the response is not chunked and ends with the connection.
    let request = format!("GET {path} HTTP/1.0\r\nHost: {at}\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut response = Vec::new();
    stream.read_to_end(&mut response).await?;
    Ok(String::from_utf8_lossy(&response).into_owned())
}

fn parse(response: &str) -> Option<HttpProbeResponse> {
    let (head, body) = response.split_once("\r\n\r\n")?;
    let status = head.strip_prefix("HTTP/1.")?.split(' ').nth(1)?.parse().ok()?;
    Some(HttpProbeResponse {
        status,
        body: body.to_owned(),
    })
}
