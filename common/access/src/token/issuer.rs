//! Verifies tokens. Pure.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk};
use jsonwebtoken::{Algorithm, DecodingKey, Validation, decode, decode_header};
use raftlog_time::UnixMicros;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use crate::identity::CallerIdentity;

/// Limit on a token, in bytes.
const TOKEN_BYTES_MAX: usize = 16 << 10;
/// A token is accepted this many seconds before and after its validity, because clocks differ.
const LEEWAY_SECONDS: u64 = 30;
/// After a change of the issuer's name, tokens with the former name are accepted for this many seconds: pods keep theirs until renewal.
const FORMER_NAME_SECONDS: u64 = 86_400;
/// Maximum number of accepted tokens that an issuer remembers.
const ACCEPTED_MAX: usize = 4096;
/// An RSA key has at least 2,048 bits. The library would accept half of that.
const RSA_MODULUS_BYTES_MIN: usize = 256;
/// Prefix of the subject of a token of a ServiceAccount; `NAMESPACE:NAME` follows.
const SERVICE_ACCOUNT: &str = "system:serviceaccount:";

/// The issuer of tokens and its keys, as the API server publishes them.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct PublishedIssuerKeys {
    pub(super) issuer: String,
    pub(super) keys: JsonWebKeySet,
}

/// A JSON Web Key Set.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(expecting = "struct KeySet")]
pub(super) struct JsonWebKeySet {
    #[serde(deserialize_with = "readable")]
    pub(super) keys: Vec<Jwk>,
}

/// Leaves out keys of unknown kinds, as RFC 7517, section 5, asks.
fn readable<'de, D: Deserializer<'de>>(keys: D) -> Result<Vec<Jwk>, D::Error> {
    let keys = Vec::<Value>::deserialize(keys)?.into_iter();
    Ok(keys.filter_map(|key| serde_json::from_value(key).ok()).collect())
}

/// The issuer of tokens, with its keys by their ID.
pub(crate) struct TokenIssuer {
    name: String,
    /// The previous name of the issuer, and the time until which that name is accepted.
    former: Option<(String, u64)>,
    keys: HashMap<String, (Algorithm, DecodingKey)>,
    accepted: Mutex<AcceptedTokens>,
}

/// Tokens by their SHA-256, each with the time from which it has to be checked again. A client sends the same token with every call, and a
/// signature takes longer to check than most calls.
type AcceptedTokens = HashMap<Vec<u8>, (VerifiedToken, u64)>;

/// The claims of a token that was accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct VerifiedToken {
    pub(crate) identity: CallerIdentity,
    pub(crate) audience: String,
    /// From this time on, the token is rejected.
    pub(crate) expiry: UnixMicros,
}

/// Why a token is not accepted.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum TokenVerifyError {
    /// The issuer may have a new key.
    UnknownKey,
    /// A key of the issuer has signed it under another name, which may be new.
    OtherIssuer,
    /// The token is invalid for this reason, which the client is told.
    Invalid(String),
}

/// The validation reports missing claims.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct TokenClaims {
    sub: String,
    exp: u64,
    nbf: Option<u64>,
}

impl TokenIssuer {
    /// Weak keys, and keys of unknown kinds, are left out.
    pub(crate) fn new(published: &PublishedIssuerKeys) -> Self {
        let keys = published.keys.keys.iter().filter_map(|key| {
            let decoding = DecodingKey::from_jwk(key).ok()?;
            Some((key.common.key_id.clone()?, (algorithm(key)?, decoding)))
        });
        Self {
            name: published.issuer.clone(),
            former: None,
            keys: keys.collect(),
            accepted: Mutex::default(),
        }
    }

    /// The issuer that replaces `previous` at the time `now`. Only its own keys count.
    pub(crate) fn after(mut self, previous: &Self, now: u64) -> Self {
        self.former = if self.name == previous.name {
            previous.former.clone()
        } else {
            Some((previous.name.clone(), now.saturating_add(FORMER_NAME_SECONDS)))
        };
        self
    }

    /// Checks a token for `audience`. `now` is in seconds since 1970.
    pub(crate) fn verify(
        &self,
        token: &str,
        audience: &str,
        now: u64,
    ) -> Result<VerifiedToken, TokenVerifyError> {
        let hash = ring::digest::digest(&ring::digest::SHA256, token.as_bytes());
        if let Some((verified, until)) = self.accepted().get(hash.as_ref())
            && verified.audience == audience
            && now < *until
        {
            return Ok(verified.clone());
        }
        let verified = self.check(token, audience, now)?;
        let former_ends = self.former.iter().map(|(_, until)| *until);
        let until = former_ends
            .filter(|until| now < *until)
            .fold(verified.expiry.since_1970().as_secs(), u64::min);
        let mut accepted = self.accepted();
        if accepted.len() >= ACCEPTED_MAX {
            accepted.clear();
        }
        accepted.insert(hash.as_ref().to_vec(), (verified.clone(), until));
        Ok(verified)
    }

    fn accepted(&self) -> MutexGuard<'_, AcceptedTokens> {
        self.accepted.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Checks the signature and the claims.
    fn check(&self, token: &str, audience: &str, now: u64) -> Result<VerifiedToken, TokenVerifyError> {
        let invalid = |why: &str| TokenVerifyError::Invalid(format!("the token is refused: {why}"));
        if token.len() > TOKEN_BYTES_MAX {
            return Err(invalid("it is longer than 16 KiB"));
        }
        let header = decode_header(token).map_err(|_| {
            invalid(if has_es512(token) {
                "it is signed with ES512, which is not supported: give the API server a signing key for RS256, ES256 or ES384"
            } else {
                "it is not a JSON Web Token"
            })
        })?;
        let id = header.kid.ok_or_else(|| invalid("it specifies no signing key"))?;
        let (algorithm, key) = self.keys.get(&id).ok_or(TokenVerifyError::UnknownKey)?;
        let mut validation = Validation::new(*algorithm);
        let former = self.former.iter().filter(|(_, until)| now < *until);
        let names: Vec<_> = former.map(|(name, _)| name).chain([&self.name]).collect();
        validation.set_issuer(&names);
        validation.set_audience(&[audience]);
        validation.set_required_spec_claims(&["iss", "aud", "sub", "exp"]);
        // The validity is checked below, by the given time.
        validation.validate_exp = false;
        let claims = decode::<TokenClaims>(token, key, &validation)
            .map_err(|error| match error.kind() {
                ErrorKind::InvalidIssuer => TokenVerifyError::OtherIssuer,
                _ => invalid(&explain(&error, audience)),
            })?
            .claims;
        let expiry = claims.exp.saturating_add(LEEWAY_SECONDS);
        if expiry <= now {
            return Err(invalid("it has expired: read it again from its file"));
        }
        if claims
            .nbf
            .is_some_and(|from| from > now.saturating_add(LEEWAY_SECONDS))
        {
            return Err(invalid("it is not valid yet: check the clocks of both hosts"));
        }
        let account = claims
            .sub
            .strip_prefix(SERVICE_ACCOUNT)
            .and_then(|account| account.split_once(':'));
        let (namespace, name) = account.ok_or_else(|| invalid("it does not belong to a ServiceAccount"))?;
        Ok(VerifiedToken {
            identity: CallerIdentity::ServiceAccount(format!("{namespace}/{name}")),
            audience: audience.to_owned(),
            expiry: UnixMicros(0) + Duration::from_secs(expiry),
        })
    }
}

/// Kubernetes can sign with ES512, which the library does not know.
fn has_es512(token: &str) -> bool {
    let header = token
        .split('.')
        .next()
        .and_then(|header| URL_SAFE_NO_PAD.decode(header).ok());
    let header = header.and_then(|header| serde_json::from_slice::<Value>(&header).ok());
    header.is_some_and(|header| header.get("alg").is_some_and(|name| name == "ES512"))
}

fn algorithm(key: &Jwk) -> Option<Algorithm> {
    match &key.algorithm {
        AlgorithmParameters::RSA(parameters) => {
            let modulus = URL_SAFE_NO_PAD.decode(&parameters.n).ok()?;
            let digits = modulus.iter().skip_while(|byte| **byte == 0);
            (digits.count() >= RSA_MODULUS_BYTES_MIN).then_some(Algorithm::RS256)
        }
        AlgorithmParameters::EllipticCurve(parameters) => match parameters.curve {
            EllipticCurve::P256 => Some(Algorithm::ES256),
            EllipticCurve::P384 => Some(Algorithm::ES384),
            _ => None,
        },
        _ => None,
    }
}

fn explain(error: &jsonwebtoken::errors::Error, audience: &str) -> String {
    match error.kind() {
        ErrorKind::InvalidAudience => {
            format!("it is not for this cluster: request it with the audience {audience}")
        }
        ErrorKind::InvalidSignature => "its signature is wrong".to_owned(),
        ErrorKind::MissingRequiredClaim(claim) if claim == "aud" => {
            format!("it has no audience: request it with the audience {audience}")
        }
        ErrorKind::MissingRequiredClaim(claim) => format!("it has no {claim}"),
        _ => "it is not a valid JSON Web Token".to_owned(),
    }
}

#[cfg(test)]
pub(super) mod tests {
    use jsonwebtoken::{EncodingKey, Header, encode};
    use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
    use serde_json::json;

    use super::*;

    const AUDIENCE: &str = "raftlog.io/shop/orders";
    const NOW: u64 = 1_000_000;

    /// A signing key, and what the API server would publish of it.
    pub(crate) fn key(id: &str) -> (EncodingKey, PublishedIssuerKeys) {
        let random = ring::rand::SystemRandom::new();
        let pkcs8 = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &random).unwrap();
        let pair =
            EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, pkcs8.as_ref(), &random).unwrap();
        let point = pair.public_key().as_ref();
        let encode = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
        let published = json!({
            "issuer": "https://kubernetes.default.svc",
            "keys": {"keys": [{
                "kty": "EC", "crv": "P-256", "alg": "ES256", "use": "sig", "kid": id,
                "x": encode(&point[1..33]), "y": encode(&point[33..65]),
            }]},
        });
        (
            EncodingKey::from_ec_der(pkcs8.as_ref()),
            serde_json::from_value(published).unwrap(),
        )
    }

    fn sign(key: &EncodingKey, id: &str, claims: &Value) -> String {
        let header = Header {
            kid: Some(id.to_owned()),
            ..Header::new(Algorithm::ES256)
        };
        encode(&header, claims, key).unwrap()
    }

    /// A token of the ServiceAccount `shop/checkout` that is valid for an hour from `now`.
    pub(crate) fn token(key: &EncodingKey, id: &str, issuer: &str, now: u64) -> String {
        let mut claims = claims();
        claims["iss"] = json!(issuer);
        claims["exp"] = json!(now + 3_600);
        sign(key, id, &claims)
    }

    fn claims() -> Value {
        json!({
            "iss": "https://kubernetes.default.svc",
            "aud": [AUDIENCE],
            "sub": "system:serviceaccount:shop:checkout",
            "exp": NOW + 3_600,
        })
    }

    #[test]
    fn token_shows_a_service_account_until_its_expiry() {
        let (key, published) = key("a");
        let token = sign(&key, "a", &claims());
        let issuer = TokenIssuer::new(&published);
        let verified = issuer.verify(&token, AUDIENCE, NOW).unwrap();
        assert_eq!(
            verified.identity,
            CallerIdentity::ServiceAccount("shop/checkout".to_owned())
        );
        let expiry = verified.expiry.since_1970().as_secs();
        assert!(issuer.verify(&token, AUDIENCE, expiry - 1).is_ok());
        assert!(issuer.verify(&token, AUDIENCE, expiry).is_err());
    }

    #[test]
    fn accepted_token_is_remembered_only_for_its_audience_issuer_and_keys() {
        let (own, mut published) = key("a");
        let before = TokenIssuer::new(&published);
        let end = NOW + FORMER_NAME_SECONDS;
        let token = token(&own, "a", &published.issuer, end);
        published.issuer = "https://new".to_owned();
        let mut issuer = TokenIssuer::new(&published).after(&before, NOW);
        let verified = issuer.verify(&token, AUDIENCE, end - 2).unwrap();
        assert!(issuer.verify(&token, "other", end - 2).is_err());
        assert!(issuer.verify(&format!("{token}A"), AUDIENCE, end - 2).is_err());
        assert_eq!(
            issuer.verify(&token, AUDIENCE, end),
            Err(TokenVerifyError::OtherIssuer)
        );
        let with_other_keys = TokenIssuer::new(&key("b").1).after(&issuer, NOW);
        assert_eq!(
            with_other_keys.verify(&token, AUDIENCE, end - 1),
            Err(TokenVerifyError::UnknownKey)
        );
        // Without keys, no signature can be checked.
        issuer.keys.clear();
        assert_eq!(issuer.verify(&token, AUDIENCE, end - 1), Ok(verified));
    }

    #[test]
    fn rsa_key_needs_2048_bits() {
        for (modulus, is_usable) in [
            (vec![0xff; 256], true),
            (vec![0xff; 128], false),
            ([[0; 128], [0xff; 128]].concat(), false),
        ] {
            let key = json!({"kty": "RSA", "kid": "a", "n": URL_SAFE_NO_PAD.encode(modulus), "e": "AQAB"});
            let published = serde_json::from_value(json!({"issuer": "i", "keys": {"keys": [key]}})).unwrap();
            assert_eq!(TokenIssuer::new(&published).keys.len(), usize::from(is_usable));
        }
    }

    #[test]
    fn former_name_of_the_issuer_is_accepted_for_a_day() {
        let (key, mut published) = key("a");
        let former = published.issuer.clone();
        let before = TokenIssuer::new(&published);
        published.issuer = "https://new".to_owned();
        let renamed = TokenIssuer::new(&published).after(&before, NOW);
        let issuer = TokenIssuer::new(&published).after(&renamed, NOW + 60);
        for (name, at, failure) in [
            ("https://new", NOW, None),
            (&former, NOW + FORMER_NAME_SECONDS - 1, None),
            (
                &former,
                NOW + FORMER_NAME_SECONDS,
                Some(TokenVerifyError::OtherIssuer),
            ),
            ("https://other", NOW, Some(TokenVerifyError::OtherIssuer)),
        ] {
            let verified = issuer.verify(&token(&key, "a", name, at), AUDIENCE, at);
            assert_eq!(verified.err(), failure, "{name} at {at}");
        }
    }

    #[test]
    fn invalid_tokens_are_refused_with_the_reason() {
        let (own, published) = key("a");
        let (other, _) = key("a");
        let issuer = TokenIssuer::new(&published);
        let with = |name: &str, value: Value| {
            let mut claims = claims();
            claims[name] = value;
            sign(&own, "a", &claims)
        };
        let without = |name: &str| {
            let mut claims = claims();
            claims.as_object_mut().unwrap().remove(name);
            sign(&own, "a", &claims)
        };
        let forged = |algorithm: Algorithm, key: &EncodingKey| {
            let header = Header {
                kid: Some("a".to_owned()),
                ..Header::new(algorithm)
            };
            encode(&header, &claims(), key).unwrap()
        };
        // The published key as the secret of a symmetric algorithm.
        let public = serde_json::to_vec(&published.keys.keys[0]).unwrap();
        let symmetric = forged(Algorithm::HS256, &EncodingKey::from_secret(&public).unwrap());
        let [_, payload, _] = *symmetric.split('.').collect::<Vec<_>>() else {
            panic!("{symmetric}");
        };
        let unsigned = format!("eyJhbGciOiJub25lIiwia2lkIjoiYSJ9.{payload}.");
        for (token, why) in [
            (symmetric.clone(), "not a valid JSON Web Token"),
            (unsigned, "not a JSON Web Token"),
            (with("aud", json!(["raftlog.io/shop/other"])), AUDIENCE),
            (without("aud"), AUDIENCE),
            (without("exp"), "no exp"),
            (with("exp", json!(NOW - 60)), "has expired"),
            (with("exp", json!("never")), "not a valid JSON Web Token"),
            (with("nbf", json!(NOW + 60)), "not valid yet"),
            (with("nbf", json!("now")), "not a valid JSON Web Token"),
            (
                format!(
                    "{}.{payload}.c2ln",
                    URL_SAFE_NO_PAD.encode(r#"{"alg":"ES512","kid":"b"}"#)
                ),
                "ES512",
            ),
            (without("iss"), "no iss"),
            (without("sub"), "no sub"),
            (with("sub", json!("system:node:a")), "ServiceAccount"),
            (sign(&other, "a", &claims()), "signature"),
            ("x".to_owned(), "not a JSON Web Token"),
            ("x".repeat(20_000), "16 KiB"),
        ] {
            match issuer.verify(&token, AUDIENCE, NOW) {
                Err(TokenVerifyError::Invalid(text)) => assert!(text.contains(why), "{why}: {text}"),
                other => panic!("{why}: {other:?}"),
            }
        }
        assert_eq!(
            issuer.verify(&sign(&own, "b", &claims()), AUDIENCE, NOW),
            Err(TokenVerifyError::UnknownKey)
        );
    }
}
