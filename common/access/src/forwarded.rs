//! The identity of a client whose request another member forwards.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use http::HeaderMap;
use tonic::metadata::{MetadataMap, MetadataValue};

use crate::identity::CallerIdentity;

/// Marks a request that another node forwards.
pub(crate) const FORWARDED_BY: &str = "raftlog-forwarded-by";
/// The metadata with the identity, as JSON. It counts only on a connection with a certificate of a member.
const KEY: &str = "raftlog-identity-bin";

/// Adds the client's identity to a request for the leader.
pub fn add_identity(metadata: &mut MetadataMap, identity: &CallerIdentity) {
    if let Ok(json) = serde_json::to_vec(identity) {
        metadata.insert_bin(KEY, MetadataValue::from_bytes(&json));
    }
}

/// The identity in a forwarded request, if it contains any. An identity that cannot be read counts as anonymous.
pub(crate) fn identity(headers: &HeaderMap) -> Option<CallerIdentity> {
    let value = headers.get(KEY)?;
    // gRPC sends binary metadata as Base64 without padding, and accepts both forms.
    let encoded = value
        .as_bytes()
        .trim_ascii_end()
        .split(|&byte| byte == b'=')
        .next();
    let bytes = encoded.and_then(|encoded| STANDARD_NO_PAD.decode(encoded).ok());
    let identity = bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok());
    Some(identity.unwrap_or(CallerIdentity::Anonymous))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identity_arrives_as_it_was_sent() {
        for sent in [
            CallerIdentity::Anonymous,
            CallerIdentity::ServiceAccount("shop/checkout".to_owned()),
            CallerIdentity::Certificate {
                common_name: Some("é\n".to_owned()),
                dns_names: vec!["a.example".to_owned()],
                uris: Vec::new(),
                organizations: vec!["applications".to_owned()],
            },
        ] {
            let mut metadata = MetadataMap::new();
            add_identity(&mut metadata, &sent);
            assert_eq!(identity(&metadata.into_headers()), Some(sent));
        }
        assert_eq!(identity(&HeaderMap::new()), None);
        let forged = HeaderMap::from_iter([(
            http::HeaderName::from_static(KEY),
            http::HeaderValue::from_static("x"),
        )]);
        assert_eq!(identity(&forged), Some(CallerIdentity::Anonymous));
    }
}
