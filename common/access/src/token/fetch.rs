//! Reads the issuer's keys from the API server of Kubernetes.

use std::path::PathBuf;
use std::time::Duration;
use std::{env, fs};

use anyhow::{anyhow, bail};
use bytes::Bytes;
use http::{Request, header};
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use raftlog_tls::{MaybeTlsStream, TlsClient, ca_certificates, text_encoding};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::net::TcpStream;

use super::issuer::PublishedIssuerKeys;

/// The directory in which a pod finds its `token` and `ca.crt` for the API server.
const CREDENTIALS: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// A name in the certificate of most API servers. Kubernetes only guarantees the host in `KUBERNETES_SERVICE_HOST`.
const USUAL_NAME: &str = "kubernetes.default.svc";
/// Limit on a response, in bytes.
const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// Time limit for both requests.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Deserialize)]
#[serde(expecting = "struct Discovery")]
struct OidcDiscovery {
    issuer: String,
}

/// The API server, as Kubernetes describes it to a pod.
#[derive(Debug, Clone)]
pub(super) struct InClusterApiServer {
    /// A name or an address, without brackets.
    pub(super) host: String,
    pub(super) port: u16,
    /// The directory with the files `token` and `ca.crt`.
    pub(super) credentials: PathBuf,
}

impl InClusterApiServer {
    /// Fails outside a pod.
    pub(super) fn of_pod() -> anyhow::Result<Self> {
        let variable = |name: &str| {
            env::var(name).map_err(|_| anyhow!("{name} is not set: tokens are only accepted in a pod"))
        };
        let host = variable("KUBERNETES_SERVICE_HOST")?;
        let port = variable("KUBERNETES_SERVICE_PORT")?;
        let number = port.parse();
        Ok(Self {
            host: host.trim_matches(['[', ']']).to_owned(),
            port: number.map_err(|_| anyhow!("KUBERNETES_SERVICE_PORT {port:?} is not a port"))?,
            credentials: CREDENTIALS.into(),
        })
    }

    /// Fetches the issuer and its keys.
    pub(super) async fn fetch(&self) -> anyhow::Result<PublishedIssuerKeys> {
        let fetched = tokio::time::timeout(TIMEOUT, self.request_keys()).await;
        fetched.unwrap_or_else(|_| Err(anyhow!("the API server does not answer")))
    }

    async fn request_keys(&self) -> anyhow::Result<PublishedIssuerKeys> {
        let file = self.credentials.join("token");
        let token = fs::read(&file).map_err(|error| anyhow!("cannot read {}: {error}", file.display()))?;
        let token = String::from_utf8_lossy(&text_encoding::decode(&token))
            .trim()
            .to_owned();
        let origin = if self.host.contains(':') {
            format!("https://[{}]:{}", self.host, self.port)
        } else {
            format!("https://{}:{}", self.host, self.port)
        };
        let failed =
            |error: &dyn std::fmt::Display| anyhow!("cannot connect to the API server at {origin}: {error}");
        let client = TlsClient::new(&ca_certificates(&self.credentials.join("ca.crt"))?, None)?;
        let stream = match self.connect(&client, &self.host).await {
            Ok(stream) => stream,
            Err(first) => self
                .connect(&client, USUAL_NAME)
                .await
                .map_err(|_| failed(&first))?,
        };
        let handshake = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await;
        let (mut requests, connection) = handshake.map_err(|error| failed(&error))?;
        let responses = async {
            let OidcDiscovery { issuer } = get(
                &mut requests,
                &origin,
                "/.well-known/openid-configuration",
                &token,
            )
            .await?;
            let keys = get(&mut requests, &origin, "/openid/v1/jwks", &token).await?;
            Ok(PublishedIssuerKeys { issuer, keys })
        };
        // The connection ends with `requests`, also if this is cancelled.
        tokio::spawn(connection);
        responses.await
    }

    /// Connects to a server whose certificate has this name.
    async fn connect(&self, client: &TlsClient, name: &str) -> std::io::Result<MaybeTlsStream> {
        let stream = TcpStream::connect((self.host.as_str(), self.port)).await?;
        Ok(MaybeTlsStream::Right(Box::new(
            client.connect(name, stream).await?,
        )))
    }
}

async fn get<T: DeserializeOwned>(
    requests: &mut http2::SendRequest<Empty<Bytes>>,
    origin: &str,
    path: &str,
    token: &str,
) -> anyhow::Result<T> {
    let request = Request::get(format!("{origin}{path}"))
        .header(header::AUTHORIZATION, format!("Bearer {token}"))
        .header(header::ACCEPT, "application/json, application/jwk-set+json")
        .body(Empty::new())?;
    let failed = |error: &dyn std::fmt::Display| anyhow!("the API server did not answer {path}: {error}");
    let response = requests
        .send_request(request)
        .await
        .map_err(|error| failed(&error))?;
    if !response.status().is_success() {
        bail!("the API server refuses {path}: {}", response.status());
    }
    let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX)
        .collect()
        .await;
    let body = body.map_err(|error| failed(&error))?.to_bytes();
    serde_json::from_slice(&body)
        .map_err(|error| anyhow!("the answer of the API server to {path} is invalid: {error}"))
}
