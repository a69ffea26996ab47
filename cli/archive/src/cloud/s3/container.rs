//! Credentials from the service of a container platform, such as ECS or EKS Pod Identity.
//!
//! Neither library serves here. `aws-config` rejects a token that ends with a line break and a response without `Token`, takes empty
//! variables for set, and quotes the URL. `object_store` asks the instance metadata service for some combinations of the variables.

use std::{
    fmt,
    net::IpAddr,
    path::{Path, PathBuf},
};

use aws_credential_types::{
    Credentials,
    provider::{ProvideCredentials, error::CredentialsError, future},
};
use http::{Request, header::AUTHORIZATION};
use object_store::client::HttpRequestBody;
use raftlog_tls::secrets::redacted_path;
use reqwest::Url;
use serde::Deserialize;

use super::trusted_cas;
use crate::{
    ArchiveError,
    cloud::{
        client::CloudHttpClient,
        failure::CloudRequestError,
        options::{self, EnvVarLookup},
    },
};

const RELATIVE_URI: &str = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
const FULL_URI: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
/// The address of the service in ECS.
const ECS: &str = "169.254.170.2";
/// The hosts that may be asked without TLS, apart from loopback addresses: this host, ECS and EKS.
const LOCAL_HOSTS: [&str; 4] = ["localhost", ECS, "169.254.170.23", "fd00:ec2::23"];

#[derive(Clone)]
pub(super) struct ContainerCredentialService {
    url: Url,
    /// Takes precedence over `token`, and is read for each request.
    token_file: Option<PathBuf>,
    token: Option<String>,
    http: CloudHttpClient,
}

impl fmt::Debug for ContainerCredentialService {
    /// The path of the URL is a secret in ECS.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.url.origin().ascii_serialization())
    }
}

impl ContainerCredentialService {
    /// `None` if no variable has its URL.
    pub(super) fn find(
        variable: EnvVarLookup<'_>,
        ca_file: Option<&Path>,
    ) -> Result<Option<Self>, ArchiveError> {
        let (name, url) = match (variable(RELATIVE_URI), variable(FULL_URI)) {
            (Some(path), _) => (
                RELATIVE_URI,
                format!("http://{ECS}/{}", path.trim_start_matches('/')),
            ),
            (None, Some(url)) => (FULL_URI, url),
            (None, None) => return Ok(None),
        };
        let url = Url::parse(&url).ok().filter(is_private).ok_or_else(|| {
            ArchiveError::permanent(format!(
                "{name} must be an https:// URL, or an http:// URL of this host, ECS or EKS, so that credentials stay secret: correct it"
            ))
        })?;
        Ok(Some(Self {
            url,
            token_file: variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE").map(PathBuf::from),
            token: variable("AWS_CONTAINER_AUTHORIZATION_TOKEN"),
            http: CloudHttpClient::direct(trusted_cas(ca_file))?,
        }))
    }

    pub(super) async fn credentials(&self) -> Result<Credentials, CloudRequestError> {
        let issued = self.request_credentials().await.map_err(|why| {
            CloudRequestError::new(format!(
                "there are no credentials from {self:?}: {why}; check the role of the container and the variables AWS_CONTAINER_*"
            ))
        })?;
        let expiry = issued
            .expiration
            .and_then(|time| humantime::parse_rfc3339(&time).ok());
        Ok(Credentials::new(
            issued.access_key_id,
            issued.secret_access_key,
            issued.token,
            expiry,
            "container",
        ))
    }

    async fn request_credentials(&self) -> Result<ContainerCredentialResponse, CloudRequestError> {
        let token = match &self.token_file {
            Some(file) => Some(options::read_secret_file(file).map_err(|error| {
                CloudRequestError::new(format!("cannot read {}: {error}", redacted_path(file)))
            })?),
            None => self.token.clone(),
        };
        let mut request = Request::get(self.url.as_str());
        if let Some(token) = token {
            request = request.header(AUTHORIZATION, token.trim());
        }
        let request = request
            .body(HttpRequestBody::empty())
            .map_err(|error| CloudRequestError::new(error.to_string()))?;
        let (parts, body) = self
            .http
            .exchange(request)
            .await
            .map_err(|error| CloudRequestError::new(CloudRequestError::explanation(&error)))?;
        if !parts.status.is_success() {
            return Err(CloudRequestError::new(format!("it answers {}", parts.status)));
        }
        // The error of the parser could quote a secret.
        serde_json::from_slice(&body)
            .map_err(|_| CloudRequestError::new("its answer has no AccessKeyId and SecretAccessKey"))
    }
}

impl ProvideCredentials for ContainerCredentialService {
    fn provide_credentials<'a>(&'a self) -> future::ProvideCredentials<'a>
    where
        Self: 'a,
    {
        future::ProvideCredentials::new(async {
            self.credentials().await.map_err(CredentialsError::provider_error)
        })
    }
}

fn is_private(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    let is_local =
        LOCAL_HOSTS.contains(&host) || host.parse().is_ok_and(|address: IpAddr| address.is_loopback());
    url.scheme() == "https" || (url.scheme() == "http" && is_local)
}

/// The response of the service.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ContainerCredentialResponse {
    access_key_id: String,
    secret_access_key: String,
    token: Option<String>,
    expiration: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// This only parses text.
    #[test]
    fn credentials_do_not_cross_a_network_without_tls() {
        for (url, is_accepted) in [
            ("http://127.0.0.1:7/a", true),
            ("http://[::1]/a", true),
            ("https://credentials.invalid/a", true),
            ("http://credentials.invalid/a", false),
            ("ftp://localhost/a", false),
            ("/a", false),
        ] {
            let found =
                ContainerCredentialService::find(&|name| (name == FULL_URI).then(|| url.to_owned()), None);
            assert_eq!(found.is_ok(), is_accepted, "{url}");
        }
        assert!(matches!(
            ContainerCredentialService::find(&|_| None, None),
            Ok(None)
        ));
    }
}
