//! How an S3 store is reached: from the environment variables and the profile that the AWS tools use.

use std::path::PathBuf;

use crate::Error;

use super::{address, credentials::Source, profile::Profile};

/// The region of stores that have none, and the default of S3.
const DEFAULT_REGION: &str = "us-east-1";

pub(crate) struct Settings {
    /// URL of the server; `None` for the S3 service of AWS.
    pub(crate) endpoint: Option<String>,
    pub(crate) region: String,
    /// File with the CAs of the server, instead of those that the system trusts.
    pub(crate) ca_file: Option<PathBuf>,
    pub(crate) credentials: Source,
}

impl Settings {
    /// Reads the variables through `variable`. `endpoint` takes precedence over them.
    pub(crate) fn new(
        endpoint: Option<&str>,
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Self, Error> {
        // A value from a file, as in a Secret, often ends with a line break.
        let variable = |name: &str| Some(variable(name)?.trim().to_owned()).filter(|value| !value.is_empty());
        let first =
            |names: [&'static str; 2]| names.into_iter().find_map(|name| Some((name, variable(name)?)));
        let endpoint = endpoint
            .map(|url| ("--endpoint", url.trim().to_owned()))
            .or_else(|| first(["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]));
        let profile = Profile::find(&variable);
        let region = first(["AWS_REGION", "AWS_DEFAULT_REGION"])
            .map(|(origin, region)| address::region(origin, &region))
            // An error would quote the value, which has a secret in it if lines were joined.
            .or_else(|| {
                address::region("the AWS profile", &profile.region()?)
                    .ok()
                    .map(Ok)
            });
        let ca_file = variable("AWS_CA_BUNDLE").map(PathBuf::from);
        Ok(Self {
            endpoint: endpoint
                .map(|(origin, url)| address::endpoint(origin, &url))
                .transpose()?,
            region: region.transpose()?.unwrap_or_else(|| DEFAULT_REGION.to_owned()),
            credentials: Source::find(&variable, profile, ca_file.as_deref())?,
            ca_file,
        })
    }

    /// The server, for messages.
    pub(crate) fn server(&self) -> &str {
        self.endpoint.as_deref().unwrap_or("the S3 service of AWS")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(
        endpoint: Option<&str>,
        variables: &[(&str, &str)],
    ) -> Result<(Option<String>, String), String> {
        let keys = [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "secret")];
        let variable = |name: &str| {
            let mut all = variables.iter().chain(&keys);
            all.find(|(known, _)| *known == name)
                .map(|(_, value)| (*value).to_owned())
        };
        let settings = Settings::new(endpoint, &variable).map_err(|error| error.to_string())?;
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
        ] {
            let plain = settings(None, &[(name, value)]).unwrap();
            assert_eq!(settings(None, &[(name, &format!("{value}\r\n"))]), Ok(plain));
            let why = settings(None, &[(name, wrong)]).unwrap_err();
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
