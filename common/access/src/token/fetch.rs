//! Reads the issuer's keys from the API server of Kubernetes.

use std::path::Path;
use std::time::Duration;
use std::{env, fs};

use bytes::Bytes;
use http::{Request, header};
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use raftlog_tls::{Client, authorities};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::net::TcpStream;

use super::issuer::Published;

/// The name in the certificate of every API server.
const SERVER_NAME: &str = "kubernetes.default.svc";
/// Limit on an answer, in bytes.
const ANSWER_BYTES_MAX: usize = 1 << 20;
/// Time limit for both requests.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Deserialize)]
struct Discovery {
    issuer: String,
}

/// Fetches the issuer and its keys, with the token and the CA in `directory`, which Kubernetes provides to a pod.
pub(super) async fn fetch(directory: &Path) -> Result<Published, String> {
    let variable = |name: &str| {
        env::var(name).map_err(|_| format!("{name} is not set: tokens are only accepted in a pod"))
    };
    let server = (
        variable("KUBERNETES_SERVICE_HOST")?,
        variable("KUBERNETES_SERVICE_PORT")?,
    );
    let port = server
        .1
        .parse()
        .map_err(|_| format!("KUBERNETES_SERVICE_PORT {:?} is not a port", server.1))?;
    let fetching = fetch_from(&server.0, port, directory);
    let fetched = tokio::time::timeout(TIMEOUT, fetching).await;
    fetched.unwrap_or_else(|_| Err("the API server does not answer".to_owned()))
}

async fn fetch_from(host: &str, port: u16, directory: &Path) -> Result<Published, String> {
    let token = directory.join("token");
    let token =
        fs::read_to_string(&token).map_err(|error| format!("cannot read {}: {error}", token.display()))?;
    let client =
        Client::new(&authorities(&directory.join("ca.crt"))?, None)?.with_server_name(SERVER_NAME)?;
    let failed = |error: &dyn std::fmt::Display| format!("cannot connect to the API server: {error}");
    let bare = host.trim_start_matches('[').trim_end_matches(']');
    let stream = TcpStream::connect((bare, port))
        .await
        .map_err(|error| failed(&error))?;
    let stream = client
        .connect(host, stream)
        .await
        .map_err(|error| failed(&error))?;
    let handshake = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await;
    let (mut requests, connection) = handshake.map_err(|error| failed(&error))?;
    let connection = tokio::spawn(connection);
    let result = async {
        let Discovery { issuer } =
            get(&mut requests, "/.well-known/openid-configuration", token.trim()).await?;
        let keys = get(&mut requests, "/openid/v1/jwks", token.trim()).await?;
        Ok(Published { issuer, keys })
    };
    let result = result.await;
    connection.abort();
    result
}

async fn get<T: DeserializeOwned>(
    requests: &mut http2::SendRequest<Empty<Bytes>>,
    path: &str,
    token: &str,
) -> Result<T, String> {
    let request = Request::get(format!("https://{SERVER_NAME}{path}"))
        .header(header::AUTHORIZATION, format!("Bearer {token}"))
        .header(header::ACCEPT, "application/json, application/jwk-set+json")
        .body(Empty::new())
        .map_err(|error| error.to_string())?;
    let failed = |error: &dyn std::fmt::Display| format!("the API server did not answer {path}: {error}");
    let response = requests
        .send_request(request)
        .await
        .map_err(|error| failed(&error))?;
    if !response.status().is_success() {
        return Err(format!("the API server refuses {path}: {}", response.status()));
    }
    let body = Limited::new(response.into_body(), ANSWER_BYTES_MAX)
        .collect()
        .await;
    let body = body.map_err(|error| failed(&error))?.to_bytes();
    serde_json::from_slice(&body)
        .map_err(|error| format!("the answer of the API server to {path} is invalid: {error}"))
}
