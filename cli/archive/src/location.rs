//! The URL of an archive.

use std::{fmt, path::PathBuf};

use crate::error::ArchiveError;

/// Separates the URL from the host in the [name](crate::ArchiveStore::name) of an archive.
pub(crate) const BEFORE_HOST: &str = " at ";

/// The location of an archive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ArchiveLocation {
    /// A local directory.
    Directory(PathBuf),
    /// A bucket of an object store, or a prefix in it.
    Bucket(BucketLocation),
}

/// The protocol of an object store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CloudProvider {
    /// S3, of AWS or of others.
    S3,
    /// Google Cloud Storage.
    Google,
    /// Azure Blob Storage, whose buckets are called containers.
    Azure,
}

impl CloudProvider {
    fn scheme(self) -> &'static str {
        match self {
            Self::S3 => "s3://",
            Self::Google => "gs://",
            Self::Azure => "az://",
        }
    }
}

/// The location of an archive in an object store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BucketLocation {
    /// The protocol of the store.
    pub provider: CloudProvider,
    /// Name of the bucket.
    pub bucket: String,
    /// Without slashes at its ends; empty for the whole bucket.
    pub prefix: String,
}

impl fmt::Display for BucketLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let slash = if self.prefix.is_empty() { "" } else { "/" };
        write!(
            f,
            "{}{}{slash}{}",
            self.provider.scheme(),
            self.bucket,
            self.prefix
        )
    }
}

impl ArchiveLocation {
    /// Whether the archive with this [name](crate::ArchiveStore::name) is here, on whichever server.
    pub fn has_name(&self, name: &str) -> bool {
        let url = match self {
            Self::Directory(_) => name,
            Self::Bucket(_) => name.split_once(BEFORE_HOST).map_or(name, |(url, _)| url),
        };
        Self::parse(url).is_ok_and(|named| named == *self)
    }

    /// Parses a URL.
    pub fn parse(url: &str) -> Result<Self, ArchiveError> {
        if let Some(path) = url.strip_prefix("file://")
            && path.starts_with('/')
        {
            return Ok(Self::Directory(path.into()));
        }
        for provider in [CloudProvider::S3, CloudProvider::Google, CloudProvider::Azure] {
            if let Some(rest) = url.strip_prefix(provider.scheme()) {
                return parse_bucket(provider, rest);
            }
        }
        Err(ArchiveError::permanent(
            "must be s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX, or file:/// and the absolute path of a directory, such \
             as file:///var/backups/raftlog",
        ))
    }
}

/// Accepts what the provider accepts as the name of a bucket, and prefixes that need no encoding.
fn parse_bucket(provider: CloudProvider, rest: &str) -> Result<ArchiveLocation, ArchiveError> {
    let (variables, noun, length_max, signs, their_names) = match provider {
        CloudProvider::S3 => (
            "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
            "bucket",
            63,
            "-.",
            ", digits, hyphens and dots",
        ),
        CloudProvider::Google => (
            "GOOGLE_APPLICATION_CREDENTIALS",
            "bucket",
            222,
            "-._",
            ", digits, hyphens, underscores and dots",
        ),
        CloudProvider::Azure => (
            "AZURE_STORAGE_ACCOUNT_NAME and AZURE_STORAGE_ACCOUNT_KEY",
            "container",
            63,
            "-",
            ", digits and hyphens",
        ),
    };
    if rest.contains(['@', '?']) {
        return Err(ArchiveError::permanent(format!(
            "the URL must not contain credentials or a query: set {variables}"
        )));
    }
    let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
    let in_bucket =
        |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit() || signs.contains(letter);
    if !(3..=length_max).contains(&bucket.len()) || !bucket.chars().all(in_bucket) {
        return Err(ArchiveError::permanent(format!(
            "{bucket:?} is not the name of a {noun}: it has 3 to {length_max} lowercase letters{their_names}"
        )));
    }
    let prefix = prefix.trim_end_matches('/');
    let in_prefix = |byte: u8| byte.is_ascii_alphanumeric() || b"-._=/".contains(&byte);
    let is_part = |part: &str| !part.is_empty() && part != "." && part != "..";
    if !prefix.bytes().all(in_prefix) || !(prefix.is_empty() || prefix.split('/').all(is_part)) {
        return Err(ArchiveError::permanent(format!(
            "the prefix {prefix:?} may only have letters, digits and - . _ = between single slashes"
        )));
    }
    Ok(ArchiveLocation::Bucket(BucketLocation {
        provider,
        bucket: bucket.to_owned(),
        prefix: prefix.to_owned(),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn location_has_the_names_with_its_url() {
        for (url, name, expected) in [
            ("file:///a/b/", "file:///a/b", true),
            ("file:///a/b", "file:///a/b at c", false),
            ("s3://backups/a/", "s3://backups/a at minio:9000", true),
            ("s3://backups", "s3://backups/a", false),
            ("s3://backups", "", false),
        ] {
            let location = ArchiveLocation::parse(url).unwrap();
            assert_eq!(location.has_name(name), expected, "{url} {name}");
        }
    }

    #[test]
    fn url_is_a_bucket_or_a_directory() {
        for (url, expected) in [
            ("file:///a/b", Some(("", "/a/b"))),
            ("file://a/b", None),
            ("/a/b", None),
            ("s3://backups", Some(("backups", ""))),
            ("s3://backups/", Some(("backups", ""))),
            ("s3://my.backups-2/a/b/", Some(("my.backups-2", "a/b"))),
            ("gs://my_backups/a", Some(("my_backups", "a"))),
            ("az://backups/a", Some(("backups", "a"))),
            ("az://my.backups", None),
            ("az://backups?sig=secret", None),
            ("s3://", None),
            ("s3://Backups", None),
            ("s3://backups//a", None),
            ("s3://backups/a/../b", None),
            ("s3://backups/a b", None),
        ] {
            let found = ArchiveLocation::parse(url).ok();
            let found = found.as_ref().map(|found| match found {
                ArchiveLocation::Directory(path) => ("", path.to_str().unwrap()),
                ArchiveLocation::Bucket(found) => (&found.bucket[..], &found.prefix[..]),
            });
            assert_eq!(found, expected, "{url}");
        }
    }
}
