//! Tokens of a Kubernetes ServiceAccount, for nodes that know the issuer's keys from an earlier run.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, EncodingKey, Header, encode};
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use serde_json::{Value, json};
use std::time::SystemTime;

/// The issuer of a Kubernetes cluster.
pub struct MockTokenIssuer {
    key: EncodingKey,
    /// The text of `token-keys.json`, in which a node keeps the issuer's keys.
    pub published: String,
}

impl MockTokenIssuer {
    /// An issuer with a new key.
    ///
    /// # Panics
    /// When the key cannot be created.
    pub fn create() -> Self {
        let random = ring::rand::SystemRandom::new();
        let kind = &ECDSA_P256_SHA256_FIXED_SIGNING;
        let secret = EcdsaKeyPair::generate_pkcs8(kind, &random).expect("a key");
        let pair = EcdsaKeyPair::from_pkcs8(kind, secret.as_ref(), &random).expect("its pair");
        let point = pair.public_key().as_ref();
        let [x, y] = [&point[1..33], &point[33..]].map(|half| URL_SAFE_NO_PAD.encode(half));
        let key =
            json!({"kty": "EC", "crv": "P-256", "alg": "ES256", "use": "sig", "kid": "a", "x": x, "y": y});
        Self {
            key: EncodingKey::from_ec_der(secret.as_ref()),
            published: json!({"issuer": "https://kubernetes", "keys": {"keys": [key]}}).to_string(),
        }
    }

    /// A valid token, but for the claims that `change` replaces. `null` leaves a claim out.
    ///
    /// # Panics
    /// When `change` is not an object.
    pub fn token(&self, change: &Value) -> String {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        let mut claims = json!({
            "iss": "https://kubernetes",
            "aud": ["raftlog.io/shop/orders"],
            "sub": "system:serviceaccount:shop:checkout",
            "exp": now.expect("it is later than 1970").as_secs() + 3_600,
        });
        let claims = claims.as_object_mut().expect("an object");
        claims.extend(change.as_object().expect("an object").clone());
        claims.retain(|_, value| !value.is_null());
        let header = Header {
            kid: Some("a".to_owned()),
            ..Header::new(Algorithm::ES256)
        };
        encode(&header, claims, &self.key).expect("a token")
    }
}
