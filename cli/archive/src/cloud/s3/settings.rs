//! How an S3 store is reached: from the flags, and from the environment variables and the profile that the AWS tools use.

use std::{cell::LazyCell, path::PathBuf};

use super::{CA_BUNDLE, credentials::AwsCredentialSource, profile::AwsProfile};
use crate::{
    ArchiveError,
    cloud::{
        BucketOptions, address, checked,
        options::{EnvVarLookup, first_set, is_true},
    },
};

/// The region of stores that have none, and the default of S3.
const DEFAULT_REGION: &str = "us-east-1";

pub(super) struct S3Config {
    /// URL of the server, with the bucket in it if that is virtual-hosted; `None` for the S3 service of AWS.
    pub(super) endpoint: Option<String>,
    pub(super) is_virtual_hosted: bool,
    pub(super) region: String,
    /// File with the CAs of the server, instead of those that the system trusts.
    pub(super) ca_file: Option<PathBuf>,
    /// The settings of `object_store` for server-side encryption.
    pub(super) encryption: Vec<(&'static str, String)>,
    pub(super) credentials: AwsCredentialSource,
}

impl S3Config {
    /// `warn` is told if the shared files are needed, and are ignored because they cannot be parsed.
    pub(super) fn new(
        bucket: &str,
        options: &BucketOptions,
        variable: EnvVarLookup<'_>,
        warn: &mut dyn FnMut(&str),
    ) -> Result<Self, ArchiveError> {
        let is_virtual_hosted =
            options.virtual_hosted || is_true(variable, "AWS_VIRTUAL_HOSTED_STYLE_REQUEST")?;
        let endpoint = match options.endpoint(variable, &["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"])? {
            Some(endpoint) if is_virtual_hosted => Some(address::virtual_hosted(&endpoint, bucket)?),
            endpoint => endpoint,
        };
        let profile = AwsProfile::find(variable);
        let summary = LazyCell::new(|| profile.summary());
        let region = match first_set(variable, &["AWS_REGION", "AWS_DEFAULT_REGION"]) {
            Some((origin, region)) => Some(address::region(origin, &region)?),
            // An error would quote the value, which has a secret in it if lines were joined.
            None => summary
                .as_ref()
                .ok()
                .and_then(|summary| address::region("the AWS profile", summary.region.as_ref()?).ok()),
        };
        let ca_file = variable(CA_BUNDLE).map(PathBuf::from);
        let credentials =
            AwsCredentialSource::find(options, variable, &profile, &|| &*summary, ca_file.as_deref())?;
        if let Some(Err(failure)) = LazyCell::get(&summary)
            && !matches!(credentials, AwsCredentialSource::Profile(..))
        {
            warn(&format!(
                "{failure}; until then, its settings are ignored, and the credentials come from {credentials}"
            ));
        }
        Ok(Self {
            endpoint,
            is_virtual_hosted,
            region: region.unwrap_or_else(|| DEFAULT_REGION.to_owned()),
            ca_file,
            encryption: encryption(options, variable)?,
            credentials,
        })
    }

    /// The server, for messages.
    pub(super) fn server(&self) -> &str {
        self.endpoint.as_deref().unwrap_or("the S3 service of AWS")
    }
}

fn encryption(
    options: &BucketOptions,
    variable: EnvVarLookup<'_>,
) -> Result<Vec<(&'static str, String)>, ArchiveError> {
    let setting = |flag, given: &Option<String>, name| {
        given
            .clone()
            .map(|value| (flag, value))
            .or_else(|| first_set(variable, &[name]))
    };
    let key = setting("--sse-kms-key-id", &options.sse_kms_key_id, "AWS_SSE_KMS_KEY_ID");
    let kind = setting("--sse", &options.sse, "AWS_SERVER_SIDE_ENCRYPTION");
    let kind = match (kind.as_ref().map(|(origin, kind)| (origin, kind.as_str())), &key) {
        (None, None) => return Ok(Vec::new()),
        (None, Some(_)) => "aws:kms",
        (Some((_, kind @ ("aws:kms" | "aws:kms:dsse"))), _) | (Some((_, kind @ "AES256")), None) => kind,
        (Some((origin, "AES256")), Some((other, _))) => {
            return Err(ArchiveError::permanent(format!(
                "{origin} is AES256, which has no KMS key: give aws:kms, or remove {other}"
            )));
        }
        (Some((origin, _)), _) => {
            return Err(ArchiveError::permanent(format!(
                "{origin} is not a kind of encryption: give AES256, aws:kms or aws:kms:dsse"
            )));
        }
    };
    let mut settings = vec![("aws_server_side_encryption", kind.to_owned())];
    if let Some((origin, key)) = key {
        settings.push(("aws_sse_kms_key_id", checked::header(origin, &key)?));
    }
    Ok(settings)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cloud::options::environment;

    fn settings(
        endpoint: Option<&str>,
        variables: &[(&str, &str)],
    ) -> Result<(Option<String>, String), ArchiveError> {
        let keys = [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "secret")];
        let options = BucketOptions {
            endpoint: endpoint.map(str::to_owned),
            ..BucketOptions::default()
        };
        let settings = S3Config::new(
            "backups",
            &options,
            &environment(&[variables, &keys].concat()),
            &mut |_| {},
        )?;
        Ok((settings.endpoint, settings.region))
    }

    #[test]
    fn values_are_trimmed_and_unusable_values_are_named() {
        for (name, value, wrong) in [
            ("AWS_ACCESS_KEY_ID", "key", "k\ney"),
            ("AWS_SESSION_TOKEN", "token", "to\u{7f}ken"),
            ("AWS_REGION", "eu-central-1", "eu central"),
            ("AWS_DEFAULT_REGION", "eu-central-1", "eu\ncentral"),
            ("AWS_ENDPOINT_URL", "http://127.0.0.1:9", "http://127.0.0.1:99999"),
            ("AWS_SERVER_SIDE_ENCRYPTION", "AES256", "kms"),
            ("AWS_SSE_KMS_KEY_ID", "alias/a", "alias\n/a"),
            ("AWS_VIRTUAL_HOSTED_STYLE_REQUEST", "True", "perhaps"),
        ] {
            let plain = settings(None, &[(name, value)]).unwrap();
            assert_eq!(settings(None, &[(name, &format!("{value}\r\n"))]), Ok(plain));
            let why = settings(None, &[(name, wrong)]).unwrap_err().to_string();
            assert!(why.starts_with(name) && !why.contains('\n'), "{why}");
        }
    }

    #[test]
    fn flag_and_specific_variables_take_precedence() {
        let all = [
            ("AWS_ENDPOINT_URL", "http://general"),
            ("AWS_ENDPOINT_URL_S3", "http://specific"),
            ("AWS_REGION", ""),
            ("AWS_DEFAULT_REGION", "eu-central-1"),
        ];
        for (endpoint, variables, expected) in [
            (
                Some("http://flag"),
                &all[..],
                (Some("http://flag"), "eu-central-1"),
            ),
            (None, &all[..], (Some("http://specific"), "eu-central-1")),
            (None, &all[..1], (Some("http://general"), "us-east-1")),
            (None, &[], (None, "us-east-1")),
        ] {
            let (endpoint, region) = settings(endpoint, variables).unwrap();
            assert_eq!((endpoint.as_deref(), &*region), expected);
        }
    }
}
