//! S3, and stores with the same protocol.

mod advice;
mod container;
mod credentials;
mod profile;
mod settings;

use std::{path::Path, sync::Arc};

use object_store::{
    aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, AwsCredential, Checksum},
    client::StaticCredentialProvider,
};

use super::{
    BucketOptions,
    bucket::{CloudObjectStore, retries, unusable},
    checked::CheckedCredentialProvider,
    client::{CloudHttpClient, TrustedCas},
    options::EnvVarLookup,
};
use crate::{ArchiveError, BucketLocation};
use credentials::{AwsCredentialIssuer, AwsCredentialSource, RenewingCredentialProvider};
use settings::S3Config;

const CA_BUNDLE: &str = "AWS_CA_BUNDLE";

/// `warn` is told about settings that are ignored.
pub(super) fn open(
    location: &BucketLocation,
    options: &BucketOptions,
    variable: EnvVarLookup<'_>,
    warn: &mut dyn FnMut(&str),
) -> Result<CloudObjectStore<AmazonS3>, ArchiveError> {
    let settings = S3Config::new(&location.bucket, options, variable, warn)?;
    let failed = |error: object_store::Error| unusable(location, &error);
    let http = CloudHttpClient::new(trusted_cas(settings.ca_file.as_deref()))?;
    let mut builder = AmazonS3Builder::new()
        .with_bucket_name(&location.bucket)
        .with_region(&settings.region)
        .with_virtual_hosted_style_request(settings.is_virtual_hosted)
        .with_http_connector(http.clone())
        .with_retry(retries())
        // Not all stores can delete several objects at once.
        .with_config(AmazonS3ConfigKey::DisableBulkDelete, "true");
    if let Some(endpoint) = &settings.endpoint {
        builder = builder.with_endpoint(endpoint);
    }
    for (key, value) in &settings.encryption {
        builder = builder.with_config(key.parse().map_err(failed)?, value);
    }
    // Only a store that was built has the provider for a role.
    let issuing = with_credentials(builder.clone(), &settings, &http)?
        .build()
        .map_err(failed)?;
    let builder = builder.with_credentials(Arc::new(CheckedCredentialProvider {
        provider: Arc::clone(issuing.credentials()),
        origin: settings.credentials.to_string(),
    }));
    let checksummed = builder.clone().with_checksum_algorithm(Checksum::SHA256).build();
    let bucket = CloudObjectStore::new(
        builder.build().map_err(failed)?,
        location,
        settings.server(),
        advice::explain,
    )?;
    Ok(bucket.or_with_checksums(checksummed.map_err(failed)?))
}

fn with_credentials(
    builder: AmazonS3Builder,
    settings: &S3Config,
    http: &CloudHttpClient,
) -> Result<AmazonS3Builder, ArchiveError> {
    let renewing = |issuer| Arc::new(RenewingCredentialProvider::new(issuer));
    Ok(match settings.credentials.clone() {
        AwsCredentialSource::Keys {
            key_id,
            secret_key,
            token,
        } => builder.with_credentials(Arc::new(StaticCredentialProvider::new(AwsCredential {
            key_id,
            secret_key,
            token,
        }))),
        AwsCredentialSource::Container(service) => {
            builder.with_credentials(renewing(AwsCredentialIssuer::Container(service)))
        }
        AwsCredentialSource::Profile(profile, container) => {
            builder.with_credentials(renewing(AwsCredentialIssuer::Profile {
                profile,
                region: settings.region.clone(),
                http: http.for_credentials("check the role and its trust policy, or run 'aws sso login'"),
                container,
            }))
        }
        AwsCredentialSource::Role {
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
        .fold(builder, |builder, (key, value)| builder.with_config(key, value))
        .with_http_connector(
            http.for_credentials("check AWS_ROLE_ARN, and that its trust policy accepts the token"),
        ),
        // A builder without credentials asks the instance metadata service.
        AwsCredentialSource::Metadata(endpoint) => {
            let http = CloudHttpClient::direct(trusted_cas(settings.ca_file.as_deref()))?;
            let builder =
                builder.with_http_connector(http.for_credentials("check the instance profile of the host"));
            match endpoint {
                Some(endpoint) => builder.with_metadata_endpoint(endpoint.trim_end_matches('/')),
                None => builder,
            }
        }
    })
}

/// The CAs in the file of [`S3Config::ca_file`].
fn trusted_cas(file: Option<&Path>) -> TrustedCas<'_> {
    TrustedCas {
        variable: CA_BUNDLE,
        file,
    }
}
