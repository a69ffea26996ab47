//! Credentials for S3, from the places that the tools of AWS use.
//!
//! The metadata service of the machine is never asked, and that of a container only if a variable names it: without other credentials, there
//! is an error instead of a request.

use std::{
    fmt,
    fs::File,
    io::{self, Read as _},
    path::{Path, PathBuf},
    sync::Arc,
};

use async_trait::async_trait;
use object_store::{aws::AwsCredential, client::CredentialProvider};

use crate::Error;

use super::{address, checked, container::Service, failure::Failure};

/// Maximum size of a file with credentials.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Reads an environment variable.
pub(crate) type Variable<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The source of credentials.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Credentials {
    /// From environment variables.
    Keys {
        id: String,
        secret: String,
        session: Option<String>,
    },
    /// A token in a file, which the security token service of AWS exchanges for credentials.
    Role {
        token_file: String,
        role: String,
        session_name: Option<String>,
        endpoint: Option<String>,
    },
    /// A profile in a file, which may change at any time.
    File { path: PathBuf, profile: String },
    /// The credential service of a container platform.
    Container(Service),
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Keys { .. } => "Keys",
            Self::Role { .. } => "Role",
            Self::File { .. } => "File",
            Self::Container(_) => "Container",
        })
    }
}

impl Credentials {
    /// The source of the credentials, for messages.
    pub(crate) fn origin(&self) -> String {
        match self {
            Self::Keys { .. } => "the variables AWS_*".to_owned(),
            Self::Role { .. } => "the role in AWS_ROLE_ARN".to_owned(),
            Self::File { path, .. } => path.display().to_string(),
            Self::Container(service) => format!("{service:?}"),
        }
    }

    /// Finds the first credentials in the order of the tools of AWS.
    pub(crate) fn find(variable: Variable<'_>) -> Result<Self, Error> {
        match (variable("AWS_ACCESS_KEY_ID"), variable("AWS_SECRET_ACCESS_KEY")) {
            (Some(id), Some(secret)) => {
                let in_header = |name, value: &str| checked::header(name, value).map_err(Error::lasting);
                let id = in_header("AWS_ACCESS_KEY_ID", &id)?;
                let session =
                    variable("AWS_SESSION_TOKEN").map(|token| in_header("AWS_SESSION_TOKEN", &token));
                let session = session.transpose()?;
                return Ok(Self::Keys { id, secret, session });
            }
            (None, None) => {}
            (Some(_), None) => return Err(incomplete("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")),
            (None, Some(_)) => return Err(incomplete("AWS_SECRET_ACCESS_KEY", "AWS_ACCESS_KEY_ID")),
        }
        if let (Some(token_file), Some(role)) =
            (variable("AWS_WEB_IDENTITY_TOKEN_FILE"), variable("AWS_ROLE_ARN"))
        {
            let endpoint = variable("AWS_ENDPOINT_URL_STS");
            if endpoint.as_ref().is_some_and(|url| !url.starts_with("https://")) {
                return Err(Error::lasting(
                    "AWS_ENDPOINT_URL_STS does not begin with https://, and the token of a role must not be sent without TLS: correct it",
                ));
            }
            let endpoint = endpoint.map(|url| address::endpoint("AWS_ENDPOINT_URL_STS", &url));
            return Ok(Self::Role {
                token_file,
                role,
                session_name: variable("AWS_ROLE_SESSION_NAME"),
                endpoint: endpoint.transpose()?,
            });
        }
        let profile = variable("AWS_PROFILE").unwrap_or_else(|| "default".to_owned());
        if let Some(path) = variable("AWS_SHARED_CREDENTIALS_FILE").map(PathBuf::from) {
            return Ok(Self::File { path, profile });
        }
        let path = variable("HOME").map(|home| Path::new(&home).join(".aws/credentials"));
        match path.filter(|path| path.is_file()) {
            Some(path) => Ok(Self::File { path, profile }),
            None => Service::find(variable)?.map(Self::Container).ok_or_else(|| Error::lasting(
                "there are no credentials for S3: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_SHARED_CREDENTIALS_FILE",
            )),
        }
    }
}

fn incomplete(set: &str, missing: &str) -> Error {
    Error::lasting(format!("{set} is set, and {missing} is not: set both"))
}

/// A profile in a file. The file is read for each request, so that renewed credentials are used at once.
#[derive(Debug)]
pub(crate) struct Profile {
    pub(crate) path: PathBuf,
    pub(crate) profile: String,
}

#[async_trait]
impl CredentialProvider for Profile {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        Ok(Arc::new(self.read().map_err(Failure::new)?))
    }
}

impl Profile {
    /// Reads the credentials.
    pub(crate) fn read(&self) -> Result<AwsCredential, String> {
        let text = read(&self.path)
            .map_err(|error| format!("cannot read the credentials in {}: {error}", self.path.display()))?;
        let value = |name| find(&text, &self.profile, name);
        match (value("aws_access_key_id"), value("aws_secret_access_key")) {
            (Some(id), Some(secret)) => Ok(AwsCredential {
                key_id: id.to_owned(),
                secret_key: secret.to_owned(),
                token: value("aws_session_token").map(ToOwned::to_owned),
            }),
            _ => Err(format!(
                "{} has no aws_access_key_id and aws_secret_access_key for profile {:?}: add them, or set AWS_PROFILE",
                self.path.display(),
                self.profile
            )),
        }
    }
}

/// Reads a file with a secret.
pub(crate) fn read(path: &Path) -> io::Result<String> {
    let mut text = String::new();
    File::open(path)?.take(FILE_BYTES_MAX).read_to_string(&mut text)?;
    Ok(text)
}

/// The value of a name in the section of a profile.
fn find<'a>(text: &'a str, profile: &str, name: &str) -> Option<&'a str> {
    let mut is_in_profile = false;
    let mut found = None;
    for line in text.lines().map(str::trim) {
        if let Some(section) = line.strip_prefix('[').and_then(|rest| rest.split(']').next()) {
            is_in_profile = section.trim() == profile;
        } else if is_in_profile
            && let Some((key, value)) = line.split_once('=')
            && key.trim().eq_ignore_ascii_case(name)
        {
            found = Some(value.trim()).filter(|value| !value.is_empty());
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn credentials(variables: &[(&str, &str)]) -> Result<Credentials, String> {
        let variable = |name: &str| {
            let known = variables.iter().find(|(known, _)| *known == name);
            known.map(|(_, value)| (*value).to_owned())
        };
        Credentials::find(&variable).map_err(|error| error.to_string())
    }

    #[test]
    fn credentials_are_found_in_the_usual_order() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::create_dir(directory.path().join(".aws")).unwrap();
        let home = directory.path().to_str().unwrap();
        let path = directory.path().join(".aws/credentials");
        assert!(
            credentials(&[("HOME", home)])
                .unwrap_err()
                .contains("AWS_ACCESS_KEY_ID")
        );
        std::fs::write(&path, "").unwrap();
        let all = [
            ("AWS_ACCESS_KEY_ID", "id"),
            ("AWS_SECRET_ACCESS_KEY", "secret"),
            ("AWS_WEB_IDENTITY_TOKEN_FILE", "/token"),
            ("AWS_ROLE_ARN", "role"),
            ("AWS_SHARED_CREDENTIALS_FILE", "/file"),
            ("HOME", home),
        ];
        let file = |path: &Path| Credentials::File {
            path: path.to_owned(),
            profile: "default".to_owned(),
        };
        assert!(matches!(credentials(&all), Ok(Credentials::Keys { .. })));
        assert!(
            credentials(&all[1..])
                .unwrap_err()
                .contains("AWS_ACCESS_KEY_ID is not")
        );
        assert!(matches!(credentials(&all[2..]), Ok(Credentials::Role { .. })));
        assert_eq!(credentials(&all[3..]), Ok(file(Path::new("/file"))));
        assert_eq!(credentials(&all[5..]), Ok(file(&path)));
    }

    #[test]
    fn secrets_are_not_in_debug_output() {
        let keys = credentials(&[("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "secret")]).unwrap();
        assert!(!format!("{keys:?}").contains("secret"));
    }

    #[test]
    fn changed_file_is_used_at_once() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("credentials");
        let profile = |profile: &str| Profile {
            path: path.clone(),
            profile: profile.to_owned(),
        };
        let text = "# a comment\n[default]\naws_access_key_id = a\naws_secret_access_key=b==\n[ other ]\nAWS_ACCESS_KEY_ID=c\n";
        std::fs::write(&path, text).unwrap();
        let found = profile("default").read().unwrap();
        assert_eq!(
            (&found.key_id[..], &found.secret_key[..], found.token),
            ("a", "b==", None)
        );
        assert!(profile("other").read().unwrap_err().contains("\"other\""));
        let more = format!("{text}aws_secret_access_key = d\naws_session_token = e\n");
        std::fs::write(&path, more).unwrap();
        let found = profile("other").read().unwrap();
        assert_eq!((&found.key_id[..], found.token.as_deref()), ("c", Some("e")));
    }
}
