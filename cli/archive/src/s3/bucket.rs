//! A bucket of an S3 store, or a prefix in it.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::TryStreamExt as _;
use http::StatusCode;
use object_store::{
    Error as StoreError, GetOptions, GetRange, ObjectStore, ObjectStoreExt as _, PutMode, PutPayload,
    RetryConfig,
    aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, AwsCredential},
    client::StaticCredentialProvider,
    path::Path,
};

use crate::{
    BucketLocation, Error,
    objects::{Answer, Created, Objects},
};

use super::{
    checked::Checked,
    client::Http,
    credentials::{Issuer, Renewing, Source},
    failure::Failure,
    settings::Settings,
};

/// How often, and how long, a failed request is sent again.
const RETRIES: (usize, Duration) = (5, Duration::from_mins(1));

#[derive(Debug)]
pub(crate) struct Bucket {
    store: AmazonS3,
    prefix: Path,
    url: String,
    server: String,
}

impl Bucket {
    /// Opens a bucket with the settings in the environment variables. Nothing is sent yet.
    pub(crate) fn open(location: &BucketLocation, endpoint: Option<&str>) -> Result<Self, Error> {
        let BucketLocation { bucket, prefix } = location;
        let variable = |name: &str| Some(std::env::var_os(name)?.to_string_lossy().into_owned());
        let settings = Settings::new(endpoint, &variable)?;
        let failed = |why: &dyn std::fmt::Display| Error::lasting(format!("cannot use s3://{bucket}: {why}"));
        let prefix = Path::parse(prefix).map_err(|error| failed(&error))?;
        let (max_retries, retry_timeout) = RETRIES;
        let http = Http::new(settings.ca_file.as_deref())?;
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(bucket)
            .with_region(&settings.region)
            .with_http_connector(http.clone())
            .with_retry(RetryConfig {
                max_retries,
                retry_timeout,
                ..RetryConfig::default()
            })
            // Not all stores can delete several objects at once.
            .with_config(AmazonS3ConfigKey::DisableBulkDelete, "true");
        if let Some(endpoint) = &settings.endpoint {
            builder = builder.with_endpoint(endpoint);
        }
        let builder = with_credentials(builder, &settings, http);
        // Only a store that was built has the provider for a role.
        let unchecked = builder.clone().build().map_err(|error| failed(&error))?;
        let checked = Checked {
            provider: Arc::clone(unchecked.credentials()),
            origin: settings.credentials.to_string(),
        };
        let store = builder.with_credentials(Arc::new(checked)).build();
        Ok(Self {
            store: store.map_err(|error| failed(&error))?,
            url: format!("s3://{bucket}/{prefix}").trim_end_matches('/').to_owned(),
            prefix,
            server: settings.server().to_owned(),
        })
    }

    fn path(&self, name: &str) -> Path {
        self.prefix.parts().chain(Path::from(name).parts()).collect()
    }

    /// The name of an object below the prefix.
    fn name(&self, path: &Path) -> Option<String> {
        let parts: Vec<_> = path
            .prefix_match(&self.prefix)?
            .map(|part| part.as_ref().to_owned())
            .collect();
        Some(parts.join("/"))
    }

    fn failed(&self, action: &str, error: &StoreError) -> Error {
        let why = Failure::explanation(error);
        Error::temporary(format!("cannot {action} {} at {}: {why}", self.url, self.server))
    }
}

/// Always chooses credentials: without them, the builder would ask the instance metadata service.
fn with_credentials(builder: AmazonS3Builder, settings: &Settings, http: Http) -> AmazonS3Builder {
    let renewing = |issuer| Arc::new(Renewing::new(issuer));
    match settings.credentials.clone() {
        Source::Keys {
            key_id,
            secret_key,
            token,
        } => builder.with_credentials(Arc::new(StaticCredentialProvider::new(AwsCredential {
            key_id,
            secret_key,
            token,
        }))),
        Source::Container(service) => builder.with_credentials(renewing(Issuer::Container(service))),
        Source::Profile(profile, container) => builder.with_credentials(renewing(Issuer::Profile {
            profile,
            region: settings.region.clone(),
            http,
            container,
        })),
        Source::Role {
            token_file,
            role,
            session_name,
            endpoint,
        } => [
            (AmazonS3ConfigKey::WebIdentityTokenFile, Some(token_file)),
            (AmazonS3ConfigKey::RoleArn, Some(role)),
            (AmazonS3ConfigKey::RoleSessionName, session_name),
            (AmazonS3ConfigKey::StsEndpoint, endpoint),
        ]
        .into_iter()
        .filter_map(|(key, value)| Some((key, value?)))
        .fold(builder, |builder, (key, value)| builder.with_config(key, value)),
    }
}

impl Objects for Bucket {
    fn url(&self) -> &str {
        &self.url
    }

    fn create<'a>(&'a self, name: &'a str, object: Bytes) -> Answer<'a, Created> {
        Box::pin(async move {
            let payload = PutPayload::from_bytes(object);
            let path = self.path(name);
            match self.store.put_opts(&path, payload, PutMode::Create.into()).await {
                Ok(_) => Ok(Created::Now),
                Err(StoreError::AlreadyExists { .. }) => Ok(Created::Before),
                Err(error) => Err(self.failed("write to", &error)),
            }
        })
    }

    fn read<'a>(&'a self, name: &'a str, bytes_max: u64) -> Answer<'a, Option<Bytes>> {
        Box::pin(async move {
            let options = GetOptions {
                range: Some(GetRange::Bounded(0..bytes_max)),
                ..GetOptions::default()
            };
            let read = async {
                let found = self.store.get_opts(&self.path(name), options).await?;
                found.bytes().await
            };
            match read.await {
                Ok(object) => Ok(Some(object)),
                Err(StoreError::NotFound { .. }) => Ok(None),
                // An empty object has no range.
                Err(error) if Failure::is_answer(&error, StatusCode::RANGE_NOT_SATISFIABLE) => {
                    Ok(Some(Bytes::new()))
                }
                Err(error) => Err(self.failed("read from", &error)),
            }
        })
    }

    fn list<'a>(&'a self, directory: &'a str) -> Answer<'a, Vec<(String, u64)>> {
        Box::pin(async move {
            let found = self.store.list(Some(&self.path(directory)));
            let found = found.try_filter_map(async |object| {
                Ok(self.name(&object.location).map(|name| (name, object.size)))
            });
            let found: Result<Vec<_>, _> = found.try_collect().await;
            found.map_err(|error| self.failed("list", &error))
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> Answer<'a, ()> {
        Box::pin(async move {
            match self.store.delete(&self.path(name)).await {
                Ok(()) | Err(StoreError::NotFound { .. }) => Ok(()),
                Err(error) => Err(self.failed("delete from", &error)),
            }
        })
    }

    fn directories(&self) -> Answer<'_, Vec<String>> {
        Box::pin(async {
            let prefix = Some(&self.prefix).filter(|prefix| !prefix.as_ref().is_empty());
            let found = self.store.list_with_delimiter(prefix).await;
            let found = found.map_err(|error| self.failed("list", &error))?;
            Ok(found
                .common_prefixes
                .iter()
                .filter_map(|directory| self.name(directory))
                .collect())
        })
    }
}
