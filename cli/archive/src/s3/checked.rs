//! Checks credentials before they sign a request. `object_store` panics if they do not fit into a header.

use std::sync::Arc;

use async_trait::async_trait;
use object_store::{
    aws::{AwsCredential, AwsCredentialProvider},
    client::CredentialProvider,
};

use super::failure::Failure;

/// The credentials of another provider, without white space around them.
#[derive(Debug)]
pub(crate) struct Checked {
    pub(crate) provider: AwsCredentialProvider,
    /// The source of the credentials, for messages.
    pub(crate) origin: String,
}

#[async_trait]
impl CredentialProvider for Checked {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let given = self.provider.get_credential().await?;
        Ok(Arc::new(check(&given, &self.origin)?))
    }
}

fn check(given: &AwsCredential, origin: &str) -> Result<AwsCredential, Failure> {
    let in_header = |name: &str, value: &str| header(&format!("the {name} from {origin}"), value);
    let token = given
        .token
        .as_deref()
        .map(|token| in_header("session token", token));
    Ok(AwsCredential {
        key_id: in_header("access key", &given.key_id)?,
        secret_key: given.secret_key.trim().to_owned(),
        token: token.transpose()?,
    })
}

/// A value for a header. The error does not quote it, because it may be a secret.
pub(crate) fn header(name: &str, value: &str) -> Result<String, Failure> {
    let value = value.trim();
    if value.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic()) {
        return Ok(value.to_owned());
    }
    Err(Failure::new(format!(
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
            check(&given, "a file").map(|found| [found.key_id, found.secret_key, found.token.unwrap()])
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
