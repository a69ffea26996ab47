//! The flags and the environment variables that say how a bucket is reached. A flag takes precedence over its variables.

use std::{
    fs::File,
    io::{self, Read as _},
    path::Path,
};

use super::address;
use crate::ArchiveError;

/// Maximum size of a file with credentials.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Reads an environment variable, as [`trimmed`] returns it.
pub(super) type EnvVarLookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The flags for a bucket. They are checked when it is opened.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BucketOptions {
    /// `--endpoint`: URL of the store, if it is not that of the provider.
    pub endpoint: Option<String>,
    /// `--metadata-credentials`: without other credentials, the metadata service of the host may be asked.
    pub metadata_credentials: bool,
    /// `--virtual-hosted`: the name of the S3 bucket is in the host name, and not in the path.
    pub virtual_hosted: bool,
    /// `--sse`: the server-side encryption that S3 is asked for.
    pub sse: Option<String>,
    /// `--sse-kms-key-id`: the KMS key for it.
    pub sse_kms_key_id: Option<String>,
}

impl BucketOptions {
    /// A given flag that only S3 has.
    pub(super) fn s3_flag(&self) -> Option<&'static str> {
        [
            (self.virtual_hosted, "--virtual-hosted"),
            (self.sse.is_some(), "--sse"),
            (self.sse_kms_key_id.is_some(), "--sse-kms-key-id"),
        ]
        .into_iter()
        .find_map(|(is_given, flag)| is_given.then_some(flag))
    }

    /// The checked URL of the store, from the flag or else from the first of these variables.
    pub(super) fn endpoint(
        &self,
        variable: EnvVarLookup<'_>,
        names: &[&'static str],
    ) -> Result<Option<String>, ArchiveError> {
        let given = self
            .endpoint
            .as_ref()
            .map(|url| ("--endpoint", url.trim().to_owned()));
        let found = given.or_else(|| first_set(variable, names));
        found
            .map(|(origin, url)| address::endpoint(origin, &url))
            .transpose()
    }

    /// Whether the user has allowed requests to a metadata service.
    pub(super) fn allows_metadata(&self, variable: EnvVarLookup<'_>) -> Result<bool, ArchiveError> {
        Ok(self.metadata_credentials || is_true(variable, "RAFTCTL_METADATA_CREDENTIALS")?)
    }
}

/// `None` for an empty value. A value from a file, as in a Secret, often ends with a line break, or begins with a byte-order mark.
pub(super) fn trimmed(value: &str) -> Option<String> {
    Some(raftlog_text::text_without_mark(value).trim().to_owned()).filter(|value| !value.is_empty())
}

/// The first of these variables that is set, with its name.
pub(super) fn first_set(
    variable: EnvVarLookup<'_>,
    names: &[&'static str],
) -> Option<(&'static str, String)> {
    names.iter().find_map(|name| Some((*name, variable(name)?)))
}

/// Reads a variable that is a switch.
pub(super) fn is_true(variable: EnvVarLookup<'_>, name: &str) -> Result<bool, ArchiveError> {
    match variable(name).map(|value| value.to_ascii_lowercase()).as_deref() {
        Some("true" | "1") => Ok(true),
        None | Some("false" | "0") => Ok(false),
        Some(_) => Err(ArchiveError::permanent(format!(
            "{name} is neither true nor false: correct it"
        ))),
    }
}

/// Reads a file with a secret, without its byte-order mark.
pub(super) fn read_secret_file(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    // A comment in another encoding does no harm.
    Ok(String::from_utf8_lossy(&raftlog_tls::text_encoding::decode(&bytes)).into_owned())
}

/// Stands for an environment with these variables.
#[cfg(test)]
pub(super) fn environment<'a>(variables: &'a [(&str, &str)]) -> impl Fn(&str) -> Option<String> + 'a {
    |name| trimmed(variables.iter().find(|(known, _)| *known == name)?.1)
}
