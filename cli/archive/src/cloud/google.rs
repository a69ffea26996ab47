//! Google Cloud Storage. It ignores `If-None-Match` in the writes of S3, so it needs its own protocol.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use async_trait::async_trait;
use futures::lock::Mutex;
use http::{Request, StatusCode};
use object_store::{
    client::{CredentialProvider, HttpRequestBody},
    gcp::{
        GcpCredential, GcpCredentialProvider, GoogleCloudStorage, GoogleCloudStorageBuilder, GoogleConfigKey,
    },
};
use raftlog_tls::secrets::redacted_path;
use serde::Deserialize;
use serde_json::Value;

use super::{
    BucketOptions, address,
    bucket::{BucketAction, CloudObjectStore, retries, unusable},
    checked::CheckedCredentialProvider,
    client::{CloudHttpClient, TrustedCas},
    failure::CloudRequestError,
    options::{self, EnvVarLookup, first_set},
    rejection::CloudErrorResponse,
};
use crate::{ArchiveError, BucketLocation};

const KEY: &str = "GOOGLE_SERVICE_ACCOUNT_KEY";
const KEY_FILES: [&str; 2] = ["GOOGLE_APPLICATION_CREDENTIALS", "GOOGLE_SERVICE_ACCOUNT"];
/// The file of `gcloud auth application-default login`, in the home directory.
const LOGIN_FILE: &str = ".config/gcloud/application_default_credentials.json";
const METADATA_HOST: &str = "GCE_METADATA_HOST";
/// A token of the metadata service is renewed after half of its time, and at the latest after this time.
const RENEW_AFTER_MAX: Duration = Duration::from_mins(5);

pub(super) fn open(
    location: &BucketLocation,
    options: &BucketOptions,
    variable: EnvVarLookup<'_>,
) -> Result<CloudObjectStore<GoogleCloudStorage>, ArchiveError> {
    let http = CloudHttpClient::new(TrustedCas::SYSTEM)?;
    // Objects are deleted one at a time, and batches need the JSON API, which not every endpoint has.
    let builder = GoogleCloudStorageBuilder::new()
        .with_disable_bulk_delete(true)
        .with_bucket_name(&location.bucket)
        .with_retry(retries());
    let mut endpoint = options.endpoint(variable, &["GOOGLE_BASE_URL"])?;
    let (provider, origin) = match GcpAccountKey::find(variable)? {
        Some(key) => {
            endpoint = endpoint.or(key.endpoint()?);
            (key.provider(builder.clone(), &http)?, key.origin)
        }
        None if options.allows_metadata(variable)? => {
            let provider: GcpCredentialProvider = Arc::new(GcpMetadataProvider::new(variable)?);
            (provider, "the metadata service".to_owned())
        }
        None => {
            return Err(ArchiveError::permanent(format!(
                "there are no credentials for Google Cloud Storage: set {} or {KEY}, or on GKE and Compute Engine give --metadata-credentials",
                KEY_FILES[0]
            )));
        }
    };
    let mut builder = builder
        .with_http_connector(http)
        .with_credentials(Arc::new(CheckedCredentialProvider { provider, origin }));
    if let Some(endpoint) = &endpoint {
        builder = builder.with_base_url(endpoint.trim_end_matches('/'));
    }
    let store = builder.build().map_err(|error| unusable(location, &error))?;
    CloudObjectStore::new(
        store,
        location,
        endpoint.as_deref().unwrap_or("Google Cloud Storage"),
        explain,
    )
}

/// The key of a service account, or the login of a user.
struct GcpAccountKey {
    json: Value,
    file: Option<PathBuf>,
    /// For messages.
    origin: String,
}

impl GcpAccountKey {
    fn find(variable: EnvVarLookup<'_>) -> Result<Option<Self>, ArchiveError> {
        let login = || Some(Path::new(&variable("HOME")?).join(LOGIN_FILE)).filter(|file| file.is_file());
        let (text, file, origin) = if let Some(text) = variable(KEY) {
            (text, None, KEY.to_owned())
        } else if let Some(file) = first_set(variable, &KEY_FILES)
            .map(|(_, file)| file.into())
            .or_else(login)
        {
            let origin = redacted_path(&file).into_owned();
            let text = options::read_secret_file(&file).map_err(|error| {
                ArchiveError::permanent(format!(
                    "cannot read the credentials in {origin}: {error}; check {}",
                    KEY_FILES[0]
                ))
            })?;
            (text, Some(file), origin)
        } else {
            return Ok(None);
        };
        // Invalid JSON is rejected later, like any other text that is not a key.
        let json = serde_json::from_str(&text).unwrap_or_default();
        Ok(Some(Self { json, file, origin }))
    }

    /// The keys for emulators have the URL of their store.
    fn endpoint(&self) -> Result<Option<String>, ArchiveError> {
        let url = self.json.get("gcs_base_url").and_then(Value::as_str);
        url.map(|url| address::endpoint("gcs_base_url", url)).transpose()
    }

    fn provider(
        &self,
        builder: GoogleCloudStorageBuilder,
        http: &CloudHttpClient,
    ) -> Result<GcpCredentialProvider, ArchiveError> {
        let (key, value) = match (self.json.get("type").and_then(Value::as_str), &self.file) {
            (Some("authorized_user"), Some(file)) => (
                GoogleConfigKey::ApplicationCredentials,
                file.display().to_string(),
            ),
            _ => (GoogleConfigKey::ServiceAccountKey, self.json.to_string()),
        };
        let http = http.for_credentials("run 'gcloud auth application-default login'");
        // Only a store that was built has a provider. The error could quote the key.
        let store = builder.with_config(key, value).with_http_connector(http).build().map_err(|_| {
            ArchiveError::permanent(format!(
                "{} has neither the JSON key of a service account nor the login of a user: create a key, or for Workload Identity \
                 remove it and give --metadata-credentials",
                self.origin
            ))
        })?;
        Ok(Arc::clone(store.credentials()))
    }
}

/// Gets tokens from the metadata service. The provider of `object_store` is not used, because it falls back to a fixed address if the given
/// address fails.
#[derive(Debug)]
struct GcpMetadataProvider {
    url: String,
    http: CloudHttpClient,
    latest: Mutex<Option<(Arc<GcpCredential>, Instant)>>,
}

#[derive(Deserialize)]
struct GcpTokenResponse {
    access_token: String,
    expires_in: u64,
}

impl GcpMetadataProvider {
    fn new(variable: EnvVarLookup<'_>) -> Result<Self, ArchiveError> {
        let host = variable(METADATA_HOST).unwrap_or_else(|| "metadata.google.internal".to_owned());
        let url = format!("http://{host}/computeMetadata/v1/instance/service-accounts/default/token");
        let url = address::endpoint(METADATA_HOST, &url)
            .ok()
            .filter(|_| !host.contains('/'));
        Ok(Self {
            url: url.ok_or_else(|| {
                ArchiveError::permanent(format!("{METADATA_HOST} is not HOST or HOST:PORT: correct it"))
            })?,
            http: CloudHttpClient::direct(TrustedCas::SYSTEM)?
                .for_credentials("check the service account of the pod or the host"),
            latest: Mutex::default(),
        })
    }

    async fn request_token(&self) -> Result<GcpTokenResponse, CloudRequestError> {
        let request = Request::get(&self.url)
            .header("metadata-flavor", "Google")
            .body(HttpRequestBody::empty());
        let request = request.map_err(|error| CloudRequestError::new(error.to_string()))?;
        let response = self.http.send(request).await;
        let (_, body) =
            response.map_err(|error| CloudRequestError::new(CloudRequestError::explanation(&error)))?;
        // The error of the parser could quote a secret.
        serde_json::from_slice(&body).map_err(|_| {
            CloudRequestError::new(format!(
                "the metadata service answers without an access token: check {METADATA_HOST}"
            ))
        })
    }
}

#[async_trait]
impl CredentialProvider for GcpMetadataProvider {
    type Credential = GcpCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<GcpCredential>> {
        let mut latest = self.latest.lock().await;
        if let Some((credential, due)) = &*latest
            && Instant::now() < *due
        {
            return Ok(Arc::clone(credential));
        }
        let token = self.request_token().await?;
        let due = Instant::now() + RENEW_AFTER_MAX.min(Duration::from_secs(token.expires_in / 2));
        let credential = Arc::new(GcpCredential {
            bearer: token.access_token,
        });
        *latest = Some((Arc::clone(&credential), due));
        Ok(credential)
    }
}

fn explain(rejection: &CloudErrorResponse, action: BucketAction) -> Option<String> {
    let advice = match (rejection.status, rejection.code.as_str(), action) {
        (_, "NoSuchBucket", _) => "create the bucket, or check the URL",
        (StatusCode::UNAUTHORIZED, ..) => "check the credentials, and the clock of this host",
        (StatusCode::FORBIDDEN, _, BucketAction::List) => "this needs storage.objects.list",
        (StatusCode::FORBIDDEN, _, BucketAction::Read) => "this needs storage.objects.get",
        (StatusCode::FORBIDDEN, _, BucketAction::Write) => "this needs storage.objects.create",
        (StatusCode::FORBIDDEN, _, BucketAction::Delete) => {
            "--keep needs storage.objects.delete, and a shorter retention policy"
        }
        _ => return None,
    };
    Some(format!("it answers {rejection}; {advice}"))
}

/// None of these tests makes a request.
#[cfg(test)]
mod tests {
    use super::*;
    use crate::{CloudProvider, cloud::options::environment};

    #[test]
    fn unusable_credentials_are_named_and_not_quoted() {
        let location = BucketLocation {
            provider: CloudProvider::Google,
            bucket: "backups".to_owned(),
            prefix: String::new(),
        };
        let allowed = ("RAFTCTL_METADATA_CREDENTIALS", "true");
        for (variables, expected) in [
            (&[(METADATA_HOST, "127.0.0.1:9")][..], "--metadata-credentials"),
            (&[allowed, (METADATA_HOST, "http://127.0.0.1:9")], METADATA_HOST),
            (&[(KEY, "hush")], "GOOGLE_SERVICE_ACCOUNT_KEY has neither"),
            (
                &[(
                    KEY,
                    r#"{"private_key": "hush", "private_key_id": "", "client_email": ""}"#,
                )],
                "has neither",
            ),
            (
                &[(KEY, r#"{"type": "external_account", "disable_oauth": "hush"}"#)],
                "has neither",
            ),
            (&[(KEY_FILES[0], "/no/such/file")], "/no/such/file"),
            (
                &[(
                    KEY_FILES[0],
                    r#"{"private_key": "-----BEGIN PRIVATE KEY-----hush"}"#,
                )],
                "[hidden]",
            ),
        ] {
            let opened = open(&location, &BucketOptions::default(), &environment(variables));
            let why = opened.unwrap_err().to_string();
            assert!(why.contains(expected) && !why.contains("hush"), "{why}");
        }
    }
}
