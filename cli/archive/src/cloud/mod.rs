//! Archives in the object stores of clouds, and in stores with the same protocols.
//!
//! Each provider's module chooses its credentials explicitly: left alone, `object_store` would ask a metadata service.

mod address;
mod azure;
mod bucket;
mod checked;
mod client;
mod failure;
mod google;
mod options;
mod rejection;
mod s3;

use std::{ffi::OsString, sync::Arc};

use crate::{ArchiveError, ArchiveStore, BucketLocation, CloudProvider};
pub use options::BucketOptions;

/// Opens the archive in a bucket, with the flags in `options` and the variables of `environment`. Nothing is sent yet. `warn` gets a line for
/// each setting that is ignored.
pub fn open_bucket(
    location: &BucketLocation,
    options: &BucketOptions,
    environment: fn(&str) -> Option<OsString>,
    warn: &mut dyn FnMut(&str),
) -> Result<ArchiveStore, ArchiveError> {
    let variable = |name: &str| options::trimmed(&environment(name)?.to_string_lossy());
    Ok(ArchiveStore::new(match (location.provider, options.s3_flag()) {
        (CloudProvider::S3, _) => Arc::new(s3::open(location, options, &variable, warn)?),
        (_, Some(flag)) => {
            return Err(ArchiveError::permanent(format!(
                "{flag} applies only to s3:// URLs, and not to {location}: remove it"
            )));
        }
        (CloudProvider::Google, None) => Arc::new(google::open(location, options, &variable)?),
        (CloudProvider::Azure, None) => Arc::new(azure::open(location, options, &variable)?),
    }))
}
