//! Chooses the source of the credentials for S3, and renews them.
//!
//! The default chain of `aws-config` is not used: it ends with the instance metadata service, which needs a flag here, and it continues with
//! another identity if keys are incomplete or a profile is missing.

use std::{
    fmt,
    path::Path,
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use async_trait::async_trait;
use futures::lock::Mutex;
use object_store::{aws::AwsCredential, client::CredentialProvider};

use super::{
    container::ContainerCredentialService,
    profile::{AwsProfile, AwsProfileFiles, AwsProfileSummary},
};
use crate::{
    ArchiveError,
    cloud::{
        BucketOptions, address, checked,
        client::CloudHttpClient,
        failure::CloudRequestError,
        options::{EnvVarLookup, is_true},
    },
};

/// Credentials are renewed after half of their remaining time, and at the latest after this time.
const RENEW_AFTER_MAX: Duration = Duration::from_mins(5);
/// Time limit for a renewal, which may run a `credential_process`.
const RENEWAL_TIMEOUT: Duration = Duration::from_mins(2);

#[derive(Clone)]
pub(super) enum AwsCredentialSource {
    Keys {
        key_id: String,
        secret_key: String,
        token: Option<String>,
    },
    /// A token in a file, which `object_store` exchanges for credentials at the security token service. `aws-config` would send it to
    /// `AWS_ENDPOINT_URL`, which here is the store.
    Role {
        token_file: String,
        role: String,
        session_name: Option<String>,
        endpoint: Option<String>,
    },
    /// With the service that the profile may use as its `credential_source`.
    Profile(AwsProfile, Option<ContainerCredentialService>),
    Container(ContainerCredentialService),
    /// The instance metadata service, at this URL or else at its usual address.
    Metadata(Option<String>),
}

impl AwsCredentialSource {
    /// Finds the first source in the order of the AWS tools. `summary` is called only if the profile matters.
    pub(super) fn find<'a>(
        options: &BucketOptions,
        variable: EnvVarLookup<'_>,
        profile: &AwsProfile,
        summary: &dyn Fn() -> &'a Result<AwsProfileSummary, CloudRequestError>,
        ca_file: Option<&Path>,
    ) -> Result<Self, ArchiveError> {
        match (variable("AWS_ACCESS_KEY_ID"), variable("AWS_SECRET_ACCESS_KEY")) {
            (Some(id), Some(secret_key)) => {
                let token =
                    variable("AWS_SESSION_TOKEN").map(|token| checked::header("AWS_SESSION_TOKEN", &token));
                return Ok(Self::Keys {
                    key_id: checked::header("AWS_ACCESS_KEY_ID", &id)?,
                    secret_key,
                    token: token.transpose()?,
                });
            }
            (None, None) => {}
            (Some(_), None) => return Err(incomplete("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")),
            (None, Some(_)) => return Err(incomplete("AWS_SECRET_ACCESS_KEY", "AWS_ACCESS_KEY_ID")),
        }
        if let (Some(token_file), Some(role)) =
            (variable("AWS_WEB_IDENTITY_TOKEN_FILE"), variable("AWS_ROLE_ARN"))
        {
            let endpoint =
                variable("AWS_ENDPOINT_URL_STS").map(|url| address::issuer("AWS_ENDPOINT_URL_STS", &url));
            return Ok(Self::Role {
                token_file,
                role,
                session_name: variable("AWS_ROLE_SESSION_NAME"),
                endpoint: endpoint.transpose()?,
            });
        }
        let service = ContainerCredentialService::find(variable, ca_file);
        // If a chosen profile gives no credentials, no other identity is used instead.
        if profile.is_expected || summary().as_ref().is_ok_and(|summary| summary.has_credentials) {
            // Most profiles do not need the service, so its variables may be invalid.
            return Ok(Self::Profile(profile.clone(), service.unwrap_or_default()));
        }
        if let Some(service) = service? {
            return Ok(Self::Container(service));
        }
        if options.allows_metadata(variable)? {
            return Self::metadata(variable);
        }
        if summary().is_err() {
            // Its requests report the mistake, until the file is corrected.
            return Ok(Self::Profile(profile.clone(), None));
        }
        Err(ArchiveError::permanent(
            "there are no credentials for S3: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_SHARED_CREDENTIALS_FILE, or on EC2 give \
             --metadata-credentials",
        ))
    }

    fn metadata(variable: EnvVarLookup<'_>) -> Result<Self, ArchiveError> {
        const ENDPOINT: &str = "AWS_EC2_METADATA_SERVICE_ENDPOINT";
        if is_true(variable, "AWS_EC2_METADATA_DISABLED")? {
            return Err(ArchiveError::permanent(
                "AWS_EC2_METADATA_DISABLED forbids what --metadata-credentials allows: remove either",
            ));
        }
        let endpoint = variable(ENDPOINT).map(|url| address::endpoint(ENDPOINT, &url));
        Ok(Self::Metadata(endpoint.transpose()?))
    }
}

impl fmt::Display for AwsCredentialSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Keys { .. } => f.write_str("the variables AWS_*"),
            Self::Role { .. } => f.write_str("the role in AWS_ROLE_ARN"),
            Self::Profile(profile, _) => f.write_str(&profile.origin()),
            Self::Container(service) => write!(f, "{service:?}"),
            Self::Metadata(_) => f.write_str("the instance metadata service"),
        }
    }
}

fn incomplete(set: &str, missing: &str) -> ArchiveError {
    ArchiveError::permanent(format!("{set} is set, and {missing} is not: set both"))
}

/// Where credentials that expire or change come from.
#[derive(Debug)]
pub(super) enum AwsCredentialIssuer {
    Profile {
        profile: AwsProfile,
        region: String,
        http: CloudHttpClient,
        container: Option<ContainerCredentialService>,
    },
    Container(ContainerCredentialService),
}

/// Caches credentials until their renewal is due, or the files of their profile change. The files are read for each request.
#[derive(Debug)]
pub(super) struct RenewingCredentialProvider {
    issuer: AwsCredentialIssuer,
    latest: Mutex<Option<(Arc<AwsCredential>, Instant, AwsProfileFiles)>>,
}

impl RenewingCredentialProvider {
    pub(super) fn new(issuer: AwsCredentialIssuer) -> Self {
        Self {
            issuer,
            latest: Mutex::default(),
        }
    }

    async fn issue(
        &self,
        contents: &AwsProfileFiles,
    ) -> Result<aws_credential_types::Credentials, CloudRequestError> {
        match &self.issuer {
            AwsCredentialIssuer::Profile {
                profile,
                region,
                http,
                container,
            } => {
                let issued = Box::pin(profile.credentials(contents, region, http, container.as_ref()));
                tokio::time::timeout(RENEWAL_TIMEOUT, issued).await.map_err(|_| {
                    CloudRequestError::new(format!(
                        "there are no credentials from {} within {RENEWAL_TIMEOUT:?}: check its credential_process and the network",
                        profile.origin()
                    ))
                })?
            }
            AwsCredentialIssuer::Container(service) => service.credentials().await,
        }
    }
}

#[async_trait]
impl CredentialProvider for RenewingCredentialProvider {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let mut latest = self.latest.lock().await;
        let contents = match &self.issuer {
            AwsCredentialIssuer::Profile { profile, .. } => profile.read()?,
            AwsCredentialIssuer::Container(_) => AwsProfileFiles::default(),
        };
        if let Some((credential, due, from)) = &*latest
            && Instant::now() < *due
            && *from == contents
        {
            return Ok(Arc::clone(credential));
        }
        let issued = self.issue(&contents).await?;
        let due = Instant::now() + renew_after(issued.expiry(), SystemTime::now());
        let credential = Arc::new(AwsCredential {
            key_id: issued.access_key_id().to_owned(),
            secret_key: issued.secret_access_key().to_owned(),
            token: issued
                .session_token()
                .filter(|token| !token.is_empty())
                .map(str::to_owned),
        });
        *latest = Some((Arc::clone(&credential), due, contents));
        Ok(credential)
    }
}

fn renew_after(expiry: Option<SystemTime>, now: SystemTime) -> Duration {
    expiry.map_or(RENEW_AFTER_MAX, |expiry| {
        RENEW_AFTER_MAX.min(expiry.duration_since(now).unwrap_or_default() / 2)
    })
}

/// None of these tests makes a request. Those of roles, SSO and the container's service run `raftctl` in a clean environment.
#[cfg(test)]
mod tests {
    use std::fs;

    use tempfile::TempDir;

    use super::*;
    use crate::cloud::{client::TrustedCas, options::environment, s3::settings::S3Config};

    const CONTAINER: (&str, &str) = ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://127.0.0.1:9/a");

    fn home(files: &[(&str, &str)]) -> TempDir {
        let home = tempfile::tempdir().unwrap();
        fs::create_dir(home.path().join(".aws")).unwrap();
        for (name, text) in files {
            fs::write(home.path().join(".aws").join(name), text).unwrap();
        }
        home
    }

    fn settings(home: &TempDir, variables: &[(&str, &str)]) -> Result<S3Config, ArchiveError> {
        let home = [("HOME", home.path().to_str().unwrap())];
        S3Config::new(
            "backups",
            &BucketOptions::default(),
            &environment(&[variables, &home].concat()),
            &mut |_| {},
        )
    }

    fn provider(home: &TempDir, profile: &str) -> RenewingCredentialProvider {
        let settings = settings(home, &[("AWS_PROFILE", profile), CONTAINER]).unwrap();
        let AwsCredentialSource::Profile(profile, container) = settings.credentials else {
            panic!("{}", settings.credentials);
        };
        RenewingCredentialProvider::new(AwsCredentialIssuer::Profile {
            profile,
            region: settings.region,
            http: CloudHttpClient::direct(TrustedCas::SYSTEM).unwrap(),
            container,
        })
    }

    #[test]
    fn credentials_are_found_in_the_usual_order() {
        let all = [
            ("AWS_ACCESS_KEY_ID", "id"),
            ("AWS_SECRET_ACCESS_KEY", "secret"),
            ("AWS_WEB_IDENTITY_TOKEN_FILE", "/token"),
            ("AWS_ROLE_ARN", "role"),
            ("AWS_SHARED_CREDENTIALS_FILE", "/file"),
            ("AWS_PROFILE", "other"),
            CONTAINER,
        ];
        for (skipped, file, expected) in [
            (0, ("config", "broken"), "the variables AWS_*"),
            (1, ("config", ""), "AWS_ACCESS_KEY_ID is not"),
            (2, ("config", ""), "the role in AWS_ROLE_ARN"),
            (4, ("config", ""), "profile \"other\" in /file"),
            (5, ("config", ""), "profile \"other\""),
            (6, ("credentials", ""), "profile \"default\""),
            (6, ("config", "[default]\nrole_arn = a"), "profile \"default\""),
            (6, ("config", "broken"), "http://127.0.0.1:9"),
            (7, ("config", "broken"), "profile \"default\""),
            (6, ("config", "[default]\nregion = a"), "http://127.0.0.1:9"),
            (7, ("config", "[default]\nregion = a"), "there are no credentials"),
        ] {
            let found = settings(&home(&[file]), &all[skipped..]);
            let found = found.map_or_else(|error| error.to_string(), |found| found.credentials.to_string());
            assert!(found.contains(expected), "{skipped} {file:?}: {found}");
        }
    }

    #[test]
    fn region_of_the_profile_is_the_default() {
        let home = home(&[("config", "[profile other]\nregion = eu-west-3")]);
        for (variable, expected) in [("", "eu-west-3"), ("eu-north-1", "eu-north-1")] {
            let variables = [("AWS_PROFILE", "other"), ("AWS_DEFAULT_REGION", variable)];
            assert_eq!(settings(&home, &variables).unwrap().region, expected);
        }
    }

    #[tokio::test]
    async fn changed_file_is_used_at_once() {
        let home = home(&[("credentials", "")]);
        let provider = provider(&home, "other");
        for (text, expected) in [
            (
                "# a comment\n[ other ]\n  AWS_ACCESS_KEY_ID=a\n  aws_secret_access_key = b==\naws_session_token =",
                ("a", "b==", None),
            ),
            (
                "[other]\naws_access_key_id=c\naws_secret_access_key=d\naws_session_token=e",
                ("c", "d", Some("e")),
            ),
        ] {
            fs::write(home.path().join(".aws/credentials"), text).unwrap();
            let found = provider.get_credential().await.unwrap();
            assert_eq!(
                (&*found.key_id, &*found.secret_key, found.token.as_deref()),
                expected
            );
        }
    }

    #[tokio::test]
    async fn credential_process_runs_once_for_many_requests() {
        let process = r#"printf '{"Version": 1, "AccessKeyId": "%s", "SecretAccessKey": "b"}' $$"#;
        let home = home(&[("config", &format!("[default]\ncredential_process = {process}"))]);
        let provider = provider(&home, "");
        let first = provider.get_credential().await.unwrap();
        assert_eq!(first.secret_key, "b");
        assert_eq!(provider.get_credential().await.unwrap().key_id, first.key_id);
    }

    #[tokio::test]
    async fn errors_of_profiles_are_one_line_without_secrets() {
        for (config, expected) in [
            (
                "[default]\naws_access_key_id = hush\naws_secret_access_key = hush",
                "no such profile",
            ),
            ("[profile a]\nregion = b", "has no aws_access_key_id"),
            (
                "[profile a]\naws_access_key_id = hush",
                "missing aws_secret_access_key",
            ),
            ("[profile a]\n\nhush", "line 3"),
            (
                "[profile a]\nrole_arn = b\nsource_profile = c\n  aws_secret_access_key = hush",
                "`c",
            ),
            (
                "[profile a]\ncredential_process = echo hush >&2 && false",
                "by hand",
            ),
            (
                "[profile a]\ncredential_process = echo '{\"Version\": 1, \"hush'",
                "by hand",
            ),
        ] {
            let error = provider(&home(&[("config", config)]), "a")
                .get_credential()
                .await
                .unwrap_err();
            let why = CloudRequestError::explanation(&error);
            assert!(why.contains("profile \"a\"") && why.contains(expected), "{why}");
            assert!(!why.contains("hush") && !why.contains('\n'), "{why}");
        }
    }

    #[test]
    fn credentials_are_renewed_before_they_expire() {
        let at = |seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
        for (expiry, seconds) in [(Some(0), 0), (Some(120), 30), (Some(86_400), 300), (None, 300)] {
            assert_eq!(
                renew_after(expiry.map(at), at(60)).as_secs(),
                seconds,
                "{expiry:?}"
            );
        }
    }
}
