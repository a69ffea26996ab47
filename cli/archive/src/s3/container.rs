//! Credentials from the service of a container platform, such as ECS or EKS Pod Identity.
//!
//! `object_store` supports only some combinations of these variables, and asks the metadata service of the machine for the others.

use std::{
    fmt,
    net::IpAddr,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use crate::Error;
use async_trait::async_trait;
use futures::lock::Mutex;
use http::{Request, header::AUTHORIZATION};
use object_store::{
    aws::AwsCredential,
    client::{CredentialProvider, HttpRequestBody},
};
use raftlog_tls::secrets::shown_path;
use reqwest::Url;
use serde::Deserialize;

use super::{
    client::Http,
    credentials::{self, Variable},
    failure::Failure,
};

const RELATIVE_URI: &str = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
const FULL_URI: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
/// The address of the service in ECS.
const ECS: &str = "169.254.170.2";
/// The hosts that may be asked without TLS, besides loopback addresses: this machine, ECS and EKS.
const LOCAL_HOSTS: [&str; 4] = ["localhost", ECS, "169.254.170.23", "fd00:ec2::23"];
/// Credentials are renewed after half of their remaining time, and at the latest after this time.
const RENEW_AFTER_MAX: Duration = Duration::from_mins(5);

/// The service that the environment variables name.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Service {
    url: Url,
    /// Takes precedence over `token`, and is read for each request.
    token_file: Option<PathBuf>,
    token: Option<String>,
}

impl fmt::Debug for Service {
    /// The path of the URL is a secret in ECS.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.url.origin().ascii_serialization())
    }
}

impl Service {
    /// `None` if no variable names a service.
    pub(crate) fn find(variable: Variable<'_>) -> Result<Option<Self>, Error> {
        let (name, url) = match (variable(RELATIVE_URI), variable(FULL_URI)) {
            (Some(path), _) => (
                RELATIVE_URI,
                format!("http://{ECS}/{}", path.trim_start_matches('/')),
            ),
            (None, Some(url)) => (FULL_URI, url),
            (None, None) => return Ok(None),
        };
        let url = Url::parse(&url).ok().filter(is_private).ok_or_else(|| {
            Error::lasting(format!(
                "{name} must name an https:// URL, or an http:// URL of this machine, ECS or EKS, so that credentials stay secret: correct it"
            ))
        })?;
        Ok(Some(Self {
            url,
            token_file: variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE").map(PathBuf::from),
            token: variable("AWS_CONTAINER_AUTHORIZATION_TOKEN"),
        }))
    }

    async fn ask(&self, http: &Http) -> Result<Issued, String> {
        let token = match &self.token_file {
            Some(file) => Some(
                credentials::read(file)
                    .map_err(|error| format!("cannot read {}: {error}", shown_path(file)))?,
            ),
            None => self.token.clone(),
        };
        let mut request = Request::get(self.url.as_str());
        if let Some(token) = token {
            request = request.header(AUTHORIZATION, token.trim());
        }
        let request = request
            .body(HttpRequestBody::empty())
            .map_err(|error| error.to_string())?;
        let (parts, body) = http
            .exchange(request)
            .await
            .map_err(|error| Failure::explanation(&error))?;
        if !parts.status.is_success() {
            return Err(format!("it answers {}", parts.status));
        }
        // The error of the parser could quote a secret.
        serde_json::from_slice(&body)
            .map_err(|_| "its answer has no AccessKeyId and SecretAccessKey".to_owned())
    }
}

fn is_private(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    let is_local =
        LOCAL_HOSTS.contains(&host) || host.parse().is_ok_and(|address: IpAddr| address.is_loopback());
    url.scheme() == "https" || (url.scheme() == "http" && is_local)
}

/// The answer of the service.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Issued {
    access_key_id: String,
    secret_access_key: String,
    token: Option<String>,
    expiration: Option<String>,
}

impl Issued {
    fn renew_after(&self, now: SystemTime) -> Duration {
        let end = self
            .expiration
            .as_deref()
            .and_then(|time| humantime::parse_rfc3339(time).ok());
        end.map_or(RENEW_AFTER_MAX, |end| {
            RENEW_AFTER_MAX.min(end.duration_since(now).unwrap_or_default() / 2)
        })
    }
}

/// Gets credentials from a service, and renews them.
#[derive(Debug)]
pub(crate) struct Provider {
    service: Service,
    http: Http,
    /// With the time of their renewal.
    latest: Mutex<Option<(Arc<AwsCredential>, Instant)>>,
}

impl Provider {
    pub(crate) fn new(service: Service, http: Http) -> Self {
        Self {
            service,
            http,
            latest: Mutex::default(),
        }
    }
}

#[async_trait]
impl CredentialProvider for Provider {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let mut latest = self.latest.lock().await;
        if let Some((credential, _)) = latest.as_ref().filter(|(_, renewal)| Instant::now() < *renewal) {
            return Ok(Arc::clone(credential));
        }
        let issued = self.service.ask(&self.http).await.map_err(|why| {
            Failure::new(format!(
                "there are no credentials from {:?}: {why}; check the role of the container and the variables AWS_CONTAINER_*",
                self.service
            ))
        })?;
        let renewal = Instant::now() + issued.renew_after(SystemTime::now());
        let credential = Arc::new(AwsCredential {
            key_id: issued.access_key_id,
            secret_key: issued.secret_access_key,
            token: issued.token.filter(|token| !token.is_empty()),
        });
        *latest = Some((Arc::clone(&credential), renewal));
        Ok(credential)
    }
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
            let found = Service::find(&|name| (name == FULL_URI).then(|| url.to_owned()));
            assert_eq!(found.is_ok(), is_accepted, "{url}");
        }
        assert_eq!(Service::find(&|_| None), Ok(None));
    }

    #[test]
    fn credentials_are_renewed_before_they_expire() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_mins(1);
        for (expiration, seconds) in [
            ("1970-01-01T00:00:00Z", 0),
            ("1970-01-01T00:02:00Z", 30),
            ("1970-01-02T00:00:00Z", 300),
            ("soon", 300),
        ] {
            let answer =
                serde_json::json!({"AccessKeyId": "a", "SecretAccessKey": "b", "Expiration": expiration});
            let issued: Issued = serde_json::from_value(answer).unwrap();
            assert_eq!(issued.renew_after(now).as_secs(), seconds, "{expiration}");
        }
    }
}
