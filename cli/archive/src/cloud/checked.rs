//! Checks credentials before they sign a request. `object_store` panics if they do not fit into a header.

use std::{fmt::Debug, sync::Arc};

use async_trait::async_trait;
use object_store::{
    aws::AwsCredential, azure::AzureCredential, client::CredentialProvider, gcp::GcpCredential,
};

use super::failure::CloudRequestError;
use crate::ArchiveError;

/// The credentials of another provider, without white space around them.
#[derive(Debug)]
pub(super) struct CheckedCredentialProvider<C> {
    pub(super) provider: Arc<dyn CredentialProvider<Credential = C>>,
    /// The source of the credentials, for messages.
    pub(super) origin: String,
}

#[async_trait]
impl<C: HeaderCredential> CredentialProvider for CheckedCredentialProvider<C> {
    type Credential = C;

    async fn get_credential(&self) -> object_store::Result<Arc<C>> {
        let given = self.provider.get_credential().await?;
        Ok(given
            .check(&self.origin)
            .map_err(|error| CloudRequestError::new(error.to_string()))?)
    }
}

/// Credentials of which some parts are sent in headers.
pub(super) trait HeaderCredential: Debug + Send + Sync {
    fn check(self: Arc<Self>, origin: &str) -> Result<Arc<Self>, ArchiveError>;
}

impl HeaderCredential for AwsCredential {
    fn check(self: Arc<Self>, origin: &str) -> Result<Arc<Self>, ArchiveError> {
        let in_header = |name: &str, value: &str| header(&format!("the {name} from {origin}"), value);
        let token = self
            .token
            .as_deref()
            .map(|token| in_header("session token", token));
        Ok(Arc::new(Self {
            key_id: in_header("access key", &self.key_id)?,
            secret_key: self.secret_key.trim().to_owned(),
            token: token.transpose()?,
        }))
    }
}

impl HeaderCredential for GcpCredential {
    fn check(self: Arc<Self>, origin: &str) -> Result<Arc<Self>, ArchiveError> {
        let bearer = header(&format!("the token from {origin}"), &self.bearer)?;
        Ok(Arc::new(Self { bearer }))
    }
}

impl HeaderCredential for AzureCredential {
    fn check(self: Arc<Self>, origin: &str) -> Result<Arc<Self>, ArchiveError> {
        let Self::BearerToken(token) = &*self else {
            return Ok(self);
        };
        Ok(Arc::new(Self::BearerToken(header(
            &format!("the token from {origin}"),
            token,
        )?)))
    }
}

/// A value for a header. The error does not quote it, because it may be a secret.
pub(super) fn header(name: &str, value: &str) -> Result<String, ArchiveError> {
    let value = value.trim();
    if value.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic()) {
        return Ok(value.to_owned());
    }
    Err(ArchiveError::permanent(format!(
        "{name} contains a line break or another character that is not printable ASCII: remove it"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_trimmed_and_fit_into_a_header() {
        let checked = |id: &str, token: &str| {
            let given = AwsCredential {
                key_id: id.to_owned(),
                secret_key: "secret\n".to_owned(),
                token: Some(token.to_owned()),
            };
            let found = Arc::new(given)
                .check("a file")
                .map(|found| Arc::into_inner(found).unwrap());
            found.map(|found| [found.key_id, found.secret_key, found.token.unwrap()])
        };
        assert_eq!(checked("id\n", " token\r\n").unwrap(), ["id", "secret", "token"]);
        assert!(
            checked("i\u{1}d", "token")
                .unwrap_err()
                .to_string()
                .contains("access key from a file")
        );
        assert!(
            checked("id", "to\nken")
                .unwrap_err()
                .to_string()
                .contains("session token from a file")
        );
    }
}
