//! Opens an archive, for the commands `archive` and `erase`.

use std::time::{Duration, UNIX_EPOCH};

use clap::Args;
use raftlog_archive::{
    ArchiveError, ArchiveLocation, ArchiveStore, BucketOptions, MissingDirectoryPolicy, open_bucket,
    open_directory,
};
use raftlog_process::systemd::{JournalPriority, print_to_stderr};

use crate::terminal::failure::CliError;

// These flags and their variables are checked when the bucket is opened, so that a service reports a mistake in its status.
#[derive(Clone, Debug, Args)]
pub(crate) struct BucketFlags {
    /// URL of the store, if it is not that of AWS, Google or Azure. Credentials come from the variables AWS_*, GOOGLE_* or AZURE_*
    #[arg(long, global = true, value_name = "URL")]
    endpoint: Option<String>,
    /// Without other credentials, ask the metadata service of the host, as on EC2, GKE and Azure VMs; or set
    /// `RAFTCTL_METADATA_CREDENTIALS=true`
    #[arg(long, global = true)]
    metadata_credentials: bool,
    /// Put the S3 bucket into the host name instead of the path; or set `AWS_VIRTUAL_HOSTED_STYLE_REQUEST=true`
    #[arg(long, global = true)]
    virtual_hosted: bool,
    /// Server-side encryption to ask S3 for: `AES256`, `aws:kms` or `aws:kms:dsse` [default: `AWS_SERVER_SIDE_ENCRYPTION`, otherwise that of
    /// the bucket]
    #[arg(long, global = true, value_name = "KIND")]
    sse: Option<String>,
    /// KMS key for server-side encryption in S3 [default: `AWS_SSE_KMS_KEY_ID`]
    #[arg(long, global = true, value_name = "KEY")]
    sse_kms_key_id: Option<String>,
}

impl From<BucketFlags> for BucketOptions {
    fn from(flags: BucketFlags) -> Self {
        Self {
            endpoint: flags.endpoint,
            metadata_credentials: flags.metadata_credentials,
            virtual_hosted: flags.virtual_hosted,
            sse: flags.sse,
            sse_kms_key_id: flags.sse_kms_key_id,
        }
    }
}

pub(crate) fn open(
    location: &ArchiveLocation,
    if_missing: MissingDirectoryPolicy,
    options: &BucketOptions,
) -> Result<ArchiveStore, CliError> {
    match location {
        ArchiveLocation::Directory(path) => Ok(open_directory(path, if_missing)?),
        ArchiveLocation::Bucket(location) => Ok(open_bucket(
            location,
            options,
            |name| std::env::var_os(name),
            &mut print_warning,
        )?),
    }
}

pub(crate) fn print_warning(warning: &str) {
    print_to_stderr(JournalPriority::Warning, &format!("raftctl: warning: {warning}"));
}

impl From<ArchiveError> for CliError {
    fn from(error: ArchiveError) -> Self {
        Self::failed(error)
    }
}

/// A time in UTC, in the format that `--at` accepts.
pub(crate) fn utc(milliseconds: i64) -> String {
    let since = Duration::from_millis(u64::try_from(milliseconds).unwrap_or(0));
    // The year 9999 is the last that the format has.
    let last = Duration::from_secs(253_402_300_799);
    humantime::format_rfc3339_millis(UNIX_EPOCH + since.min(last)).to_string()
}
