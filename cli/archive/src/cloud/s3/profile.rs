//! A profile in the shared files of the AWS tools. `aws-config` turns it into credentials: keys, assumed roles, SSO or `credential_process`.
//!
//! It gets the contents of the files from here, because it reads files only once, and takes an unreadable file for an empty one.

use std::{
    io,
    path::{Path, PathBuf},
};

use aws_config::{
    Region,
    profile::{ProfileFileCredentialsProvider, ProfileFileLoadError, ProfileSet},
    provider_config::ProviderConfig,
};
use aws_credential_types::{
    Credentials,
    credential_fn::provide_credentials_fn,
    provider::{ProvideCredentials as _, error::CredentialsError},
};
use aws_runtime::env_config::file::{EnvConfigFileKind as Kind, EnvConfigFiles};
use aws_types::os_shim_internal::{Env, Fs};
use futures::FutureExt as _;
use raftlog_text::{causes, one_line, root_cause};
use raftlog_tls::secrets::redacted_path;
use tracing::{Dispatch, instrument::WithSubscriber as _};

use super::container::ContainerCredentialService;
use crate::cloud::{
    client::CloudHttpClient,
    failure::CloudRequestError,
    options::{EnvVarLookup, read_secret_file},
    rejection::TEXT_LENGTH_MAX,
};

/// A profile with any of these settings is meant to give credentials.
const CREDENTIAL_SETTINGS: [&str; 8] = [
    "aws_access_key_id",
    "credential_process",
    "credential_source",
    "login_session",
    "role_arn",
    "sso_session",
    "sso_start_url",
    "web_identity_token_file",
];

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct AwsProfile {
    name: String,
    config: Option<PathBuf>,
    credentials: Option<PathBuf>,
    /// Whether a variable or a credentials file shows that the user expects this profile to be used.
    pub(super) is_expected: bool,
}

/// The settings of a profile that are read at startup.
#[derive(Debug)]
pub(super) struct AwsProfileSummary {
    pub(super) region: Option<String>,
    /// It has settings that are meant to give credentials.
    pub(super) has_credentials: bool,
}

/// The contents of both files at one moment.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct AwsProfileFiles {
    config: String,
    credentials: String,
}

impl AwsProfileFiles {
    fn files(&self) -> EnvConfigFiles {
        EnvConfigFiles::builder()
            .with_contents(Kind::Config, &self.config)
            .with_contents(Kind::Credentials, &self.credentials)
            .build()
    }
}

impl AwsProfile {
    pub(super) fn find(variable: EnvVarLookup<'_>) -> Self {
        let in_home = |file| Some(Path::new(&variable("HOME")?).join(file)).filter(|path| path.is_file());
        let path = |name, default| variable(name).map(PathBuf::from).or_else(|| in_home(default));
        let name = variable("AWS_PROFILE");
        let credentials = path("AWS_SHARED_CREDENTIALS_FILE", ".aws/credentials");
        Self {
            is_expected: name.is_some() || credentials.is_some(),
            name: name.unwrap_or_else(|| "default".to_owned()),
            config: path("AWS_CONFIG_FILE", ".aws/config"),
            credentials,
        }
    }

    /// Reads and parses both files.
    pub(super) fn summary(&self) -> Result<AwsProfileSummary, CloudRequestError> {
        let profiles = self.parse(&self.read()?)?;
        Ok(AwsProfileSummary {
            // An indented line continues the value before it, and may be a secret.
            region: profiles
                .get("region")
                .and_then(|region| region.lines().next())
                .map(str::to_owned),
            has_credentials: CREDENTIAL_SETTINGS
                .iter()
                .any(|name| profiles.get(name).is_some()),
        })
    }

    /// The profile, for messages.
    pub(super) fn origin(&self) -> String {
        let files = [&self.credentials, &self.config].into_iter().flatten();
        let files: Vec<_> = files.map(|file| redacted_path(file)).collect();
        let files = if files.is_empty() {
            "~/.aws".to_owned()
        } else {
            files.join(" or ")
        };
        format!("profile {:?} in {files}", self.name)
    }

    pub(super) fn read(&self) -> Result<AwsProfileFiles, CloudRequestError> {
        let credentials = self.credentials.as_ref().map(|path| {
            read_secret_file(path).map_err(|error| {
                CloudRequestError::new(format!(
                    "cannot read the credentials in {}: {error}",
                    redacted_path(path)
                ))
            })
        });
        let credentials = credentials.transpose()?.unwrap_or_default();
        // The AWS tools work without this file.
        let config = self.config.as_ref().and_then(|path| read_secret_file(path).ok());
        Ok(AwsProfileFiles {
            config: raftlog_text::lines(&config.unwrap_or_default())
                .flat_map(|line| [line, "\n"])
                .collect(),
            // The AWS CLI accepts indented keys, and the SDK does not.
            credentials: raftlog_text::lines(&credentials)
                .flat_map(|line| [line.trim(), "\n"])
                .collect(),
        })
    }

    /// The keys of the profile in the credentials file, unless it assumes a role with them. As in the AWS CLI, they
    /// come before other settings, whereas the SDK prefers those, and rejects both files for a mistake in any profile.
    fn keys(&self, contents: &AwsProfileFiles, profiles: Option<&ProfileSet>) -> Option<Credentials> {
        let value = |name: &str| {
            let mut is_in_profile = false;
            let values = contents.credentials.lines().filter_map(|line| {
                if let Some(section) = line.strip_prefix('[').and_then(|rest| rest.split(']').next()) {
                    is_in_profile = section.trim() == self.name;
                    return None;
                }
                let (key, value) = line.split_once('=').filter(|_| is_in_profile)?;
                key.trim()
                    .eq_ignore_ascii_case(name)
                    .then(|| value.trim().to_owned())
            });
            values.last().filter(|value| !value.is_empty())
        };
        let id = value("aws_access_key_id")?;
        let secret = value("aws_secret_access_key")?;
        let has_role = profiles.is_some_and(|profiles| {
            profiles
                .get("role_arn")
                .and(profiles.get("source_profile"))
                .is_some()
        });
        (!has_role).then(|| Credentials::new(id, secret, value("aws_session_token"), None, "file"))
    }

    fn parse(&self, contents: &AwsProfileFiles) -> Result<ProfileSet, CloudRequestError> {
        let fs = Fs::from_slice(&[]);
        let env = Env::from_slice(&[]);
        let files = contents.files();
        let parsing = aws_config::profile::load(&fs, &env, &files, Some(self.name.clone().into()));
        // The parser has no files to read, so it never waits. Its tracing events quote lines of the files.
        let parsed = parsing.with_subscriber(Dispatch::none()).now_or_never();
        parsed
            .ok_or_else(|| self.failure("the files cannot be parsed"))?
            .map_err(|error: ProfileFileLoadError| {
                // This has the number of the line, and nothing of its content.
                let why = one_line(&root_cause(&error), TEXT_LENGTH_MAX);
                self.failure(&format!("{why}; correct the file"))
            })
    }

    /// `region` is that of the security token service. `container` serves `credential_source = EcsContainer`.
    pub(super) async fn credentials(
        &self,
        contents: &AwsProfileFiles,
        region: &str,
        http: &CloudHttpClient,
        container: Option<&ContainerCredentialService>,
    ) -> Result<Credentials, CloudRequestError> {
        let profiles = self.parse(contents);
        if let Some(keys) = self.keys(contents, profiles.as_ref().ok()) {
            return Ok(keys);
        }
        if profiles?.get_profile(&self.name).is_none() {
            return Err(self.failure("there is no such profile; add it, or correct AWS_PROFILE"));
        }
        let rejection = |why: &'static str| {
            provide_credentials_fn(move || async move {
                Err(CredentialsError::provider_error(CloudRequestError::new(why)))
            })
        };
        let config = ProviderConfig::without_region()
            .with_region(Some(Region::new(region.to_owned())))
            .with_http_client(http.clone());
        // With these names taken, the SDK does not create its clients of the metadata service and of the container's service.
        let builder = ProfileFileCredentialsProvider::builder()
            .configure(&config)
            .profile_files(contents.files())
            .profile_name(&self.name)
            .with_custom_provider(
                "Ec2InstanceMetadata",
                rejection("the instance metadata service is never asked for a profile; use source_profile, or --metadata-credentials without a profile"),
            );
        let builder = match container {
            Some(service) => builder.with_custom_provider("EcsContainer", service.clone()),
            None => builder.with_custom_provider(
                "EcsContainer",
                rejection("its credential_source needs AWS_CONTAINER_CREDENTIALS_RELATIVE_URI or _FULL_URI; set one"),
            ),
        };
        // The events of the SDK contain key IDs.
        let provided = async { builder.build().provide_credentials().await };
        let provided = provided.with_subscriber(Dispatch::none()).await;
        provided.map_err(|error| self.failure(&explain(&error)))
    }

    fn failure(&self, why: &str) -> CloudRequestError {
        CloudRequestError::new(format!("there are no credentials from {}: {why}", self.origin()))
    }
}

/// The SDK's own messages may quote the output of a `credential_process`, or a cached token. So only some are shown.
fn explain(error: &CredentialsError) -> String {
    if let Some(failure) = causes(error).find_map(|cause| cause.downcast_ref::<CloudRequestError>()) {
        return failure.to_string();
    }
    match (error, std::error::Error::source(error)) {
        (CredentialsError::CredentialsNotLoaded(_), None) => {
            "it has no aws_access_key_id and aws_secret_access_key; add them, or set AWS_PROFILE".to_owned()
        }
        (
            CredentialsError::CredentialsNotLoaded(_) | CredentialsError::InvalidConfiguration(_),
            Some(why),
        ) => {
            // It quotes the values of settings such as `source_profile`, which an indented line with a secret may continue.
            let why = why.to_string();
            format!(
                "{}; correct the profile",
                one_line(why.lines().next().unwrap_or_default(), TEXT_LENGTH_MAX)
            )
        }
        _ => {
            let cause = causes(error).find_map(|cause| cause.downcast_ref::<io::Error>());
            let cause = cause.map_or_default(|cause| format!(" ({})", cause.kind()));
            format!(
                "its credential_process, SSO session or role gives none{cause}; run the process by hand, or 'aws sso login'"
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_the_credentials_file_are_used_whatever_else_the_files_contain() {
        let directory = tempfile::tempdir().unwrap();
        let config = directory.path().join("config");
        let credentials = directory.path().join("credentials");
        for (name, before, settings) in [
            ("default", "\u{feff}", ""),
            ("default", "// comment\n[other]\nregion: x\n", ""),
            ("my büro", "", ""),
            ("default", "", "[profile other\n"),
            (
                "default",
                "",
                "[default]\ncredential_process = other\nsso_session = gone\nrole_arn = alone\n",
            ),
        ] {
            let keys = format!("{before}[{name}]\naws_access_key_id = a\naws_secret_access_key = b=\n");
            std::fs::write(&credentials, keys).unwrap();
            std::fs::write(&config, settings).unwrap();
            let profile = AwsProfile {
                name: name.to_owned(),
                config: Some(config.clone()),
                credentials: Some(credentials.clone()),
                is_expected: true,
            };
            let contents = profile.read().unwrap();
            let keys = profile
                .keys(&contents, profile.parse(&contents).ok().as_ref())
                .expect("there are keys");
            assert_eq!(
                (keys.access_key_id(), keys.secret_access_key()),
                ("a", "b="),
                "{before}{settings}"
            );
        }
    }
}
