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
mod refusal;
mod s3;

use std::{ffi::OsString, sync::Arc};

use crate::{BucketLocation, Error, Provider, Store};
pub use options::BucketOptions;

/// Opens the archive in a bucket, with the flags in `options` and the variables of `environment`. Nothing is sent yet. `warn` gets a line for
/// each setting that is ignored.
pub fn open_bucket(
    location: &BucketLocation,
    options: &BucketOptions,
    environment: fn(&str) -> Option<OsString>,
    warn: &mut dyn FnMut(&str),
) -> Result<Store, Error> {
    let variable = |name: &str| options::trimmed(&environment(name)?.to_string_lossy());
    Ok(Store::new(match (location.provider, options.s3_flag()) {
        (Provider::S3, _) => Arc::new(s3::open(location, options, &variable, warn)?),
        (_, Some(flag)) => {
            return Err(Error::lasting(format!(
                "{flag} applies only to s3:// URLs, and not to {location}: remove it"
            )));
        }
        (Provider::Google, None) => Arc::new(google::open(location, options, &variable)?),
        (Provider::Azure, None) => Arc::new(azure::open(location, options, &variable)?),
    }))
}
