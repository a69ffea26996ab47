//! The URL of an archive.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use crate::{directory::Directory, error::Error, s3::Bucket, store::Store};

/// The location of an archive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Location {
    /// A local directory.
    Directory(PathBuf),
    /// A bucket of an S3 store, or a prefix in it.
    Bucket(BucketLocation),
}

/// The location of an archive in an S3 store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BucketLocation {
    /// Name of the bucket.
    pub bucket: String,
    /// Without slashes at its ends; empty for the whole bucket.
    pub prefix: String,
}

impl Location {
    /// Parses a URL.
    pub fn parse(url: &str) -> Result<Self, String> {
        if let Some(path) = url.strip_prefix("file://")
            && path.starts_with('/')
        {
            return Ok(Self::Directory(path.into()));
        }
        if let Some(rest) = url.strip_prefix("s3://") {
            return parse_bucket(rest);
        }
        Err(
            "must be s3://BUCKET/PREFIX, or file:/// and the absolute path of a directory, such as file:///var/backups/raftlog"
                .to_owned(),
        )
    }
}

/// Opens the archive in a local directory. With `create`, a missing directory is created.
pub fn open_directory(path: &Path, create: bool) -> Result<Store, Error> {
    Ok(Store::new(Arc::new(Directory::open(path, create)?)))
}

/// Opens the archive in a bucket. `endpoint` is the URL of the S3 store, if it is neither that of AWS nor set by environment variables.
pub fn open_bucket(location: &BucketLocation, endpoint: Option<&str>) -> Result<Store, Error> {
    Ok(Store::new(Arc::new(Bucket::open(location, endpoint)?)))
}

/// Accepts what S3 accepts as the name of a bucket, and prefixes that need no encoding.
fn parse_bucket(rest: &str) -> Result<Location, String> {
    if rest.contains('@') {
        return Err(
            "the URL must not contain credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
                .to_owned(),
        );
    }
    let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
    let in_bucket = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-.".contains(&byte);
    if !(3..=63).contains(&bucket.len()) || !bucket.bytes().all(in_bucket) {
        return Err(format!(
            "{bucket:?} is not the name of a bucket: it has 3 to 63 lowercase letters, digits, hyphens and dots"
        ));
    }
    let prefix = prefix.trim_end_matches('/');
    let in_prefix = |byte: u8| byte.is_ascii_alphanumeric() || b"-._=/".contains(&byte);
    let is_part = |part: &str| !part.is_empty() && part != "." && part != "..";
    if !prefix.bytes().all(in_prefix) || !(prefix.is_empty() || prefix.split('/').all(is_part)) {
        return Err(format!(
            "the prefix {prefix:?} may only have letters, digits and - . _ = between single slashes"
        ));
    }
    Ok(Location::Bucket(BucketLocation {
        bucket: bucket.to_owned(),
        prefix: prefix.to_owned(),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_is_a_bucket_or_a_directory() {
        for (url, expected) in [
            ("file:///a/b", Some(("", "/a/b"))),
            ("file://a/b", None),
            ("/a/b", None),
            ("s3://backups", Some(("backups", ""))),
            ("s3://backups/", Some(("backups", ""))),
            ("s3://my.backups-2/a/b/", Some(("my.backups-2", "a/b"))),
            ("s3://", None),
            ("s3://Backups", None),
            ("s3://backups//a", None),
            ("s3://backups/a/../b", None),
            ("s3://backups/a b", None),
        ] {
            let found = Location::parse(url).ok();
            let found = found.as_ref().map(|found| match found {
                Location::Directory(path) => ("", path.to_str().unwrap()),
                Location::Bucket(found) => (&found.bucket[..], &found.prefix[..]),
            });
            assert_eq!(found, expected, "{url}");
        }
    }
}
