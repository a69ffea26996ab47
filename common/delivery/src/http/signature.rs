//! Signs requests as Standard Webhooks specifies. Errors do not repeat the contents of the file, which are secret.

use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{anyhow, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use reqwest::header::{HeaderName, HeaderValue, InvalidHeaderValue};
use ring::hmac;

const PREFIX: &str = "whsec_";
/// The most secrets that sign a request. Each secret costs a pass over the body, and a rotation needs only two.
const SECRETS_MAX: usize = 16;
/// The official libraries accept secrets without padding.
const SECRET_BASE64: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

/// The secrets that sign requests. There is at least one.
pub(super) struct HttpDeliverySigningSecrets {
    keys: Vec<hmac::Key>,
    /// The secrets in base64, so that they can be hidden where a response repeats them.
    texts: Vec<String>,
}

impl HttpDeliverySigningSecrets {
    /// The secrets in a file, where white space separates them. A line that begins with `#` is a comment.
    pub(super) fn parse(contents: &[u8]) -> anyhow::Result<Self> {
        const FORM: &str = "whsec_ and base64, such as the output of `echo whsec_$(openssl rand -base64 32)`";
        let text = std::str::from_utf8(contents).map_err(|_| anyhow!("it is not UTF-8"))?;
        let mut keys = Vec::new();
        let mut texts = Vec::new();
        let lines = raftlog_text::lines(text).zip(1..);
        for (line, number) in lines.filter(|(line, _)| !line.trim_start().starts_with('#')) {
            for word in line.split_whitespace() {
                let text = word.strip_prefix(PREFIX).unwrap_or_default();
                let secret = SECRET_BASE64.decode(text).unwrap_or_default();
                if secret.is_empty() {
                    bail!("line {number} is not {FORM}");
                }
                if keys.len() == SECRETS_MAX {
                    bail!("it has more than {SECRETS_MAX} secrets: remove the old ones");
                }
                keys.push(hmac::Key::new(hmac::HMAC_SHA256, &secret));
                texts.push(text.to_owned());
            }
        }
        if keys.is_empty() {
            bail!("it has no secret, which is {FORM}");
        }
        Ok(Self { keys, texts })
    }

    pub(super) fn texts(&self) -> impl Iterator<Item = &str> {
        self.texts.iter().map(String::as_str)
    }

    /// The headers of a request that is sent `now`, with a signature for each secret.
    pub(super) fn sign(
        &self,
        id: &str,
        body: &[u8],
        now: SystemTime,
    ) -> Result<[(HeaderName, HeaderValue); 3], InvalidHeaderValue> {
        let seconds = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let head = format!("{id}.{seconds}.");
        let signatures = self.keys.iter().map(|key| {
            let mut signature = hmac::Context::with_key(key);
            signature.update(head.as_bytes());
            signature.update(body);
            format!("v1,{}", STANDARD.encode(signature.sign()))
        });
        let signatures = signatures.collect::<Vec<_>>().join(" ");
        let name = HeaderName::from_static;
        Ok([
            (name("webhook-id"), id.try_into()?),
            (name("webhook-timestamp"), seconds.into()),
            (name("webhook-signature"), signatures.try_into()?),
        ])
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// The expected values are those of `openssl dgst -sha256 -hmac KEY -binary | base64`.
    #[test]
    fn every_secret_signs_id_time_and_body() {
        let secrets =
            HttpDeliverySigningSecrets::parse(b"# new\r\nwhsec_b25lMQ==\r\n\r\n whsec_b25lMQ whsec_dHdv")
                .unwrap();
        let now = UNIX_EPOCH + Duration::from_millis(1_800_000_000_999);
        let values = secrets
            .sign("c1/7", b"body", now)
            .unwrap()
            .map(|(_, value)| value);
        assert_eq!(
            values,
            [
                "c1/7",
                "1800000000",
                "v1,MX0pUayY5HEjQKuIe+tk/fSq0zCuLuihn1vCC74qC5s= v1,MX0pUayY5HEjQKuIe+tk/fSq0zCuLuihn1vCC74qC5s= v1,r8tcKfMRvqGJuo9xl9+12dS6W5ICYPVPc4ZgNgk/p/4="
            ]
        );
    }

    #[test]
    fn an_error_names_the_line_and_not_its_contents() {
        let many = "whsec_hidden00\n".repeat(SECRETS_MAX + 1);
        for (text, part) in [
            ("", "no secret"),
            ("# whsec_hidden00", "no secret"),
            ("hidden00", "line 1 "),
            ("whsec_", "line 1 "),
            ("whsec_hidden00\nwhsec_hidden!", "line 2 "),
            (&many, "more than"),
        ] {
            let error = HttpDeliverySigningSecrets::parse(text.as_bytes())
                .err()
                .unwrap()
                .to_string();
            assert!(
                error.contains(part) && !error.contains("hidden"),
                "{text}: {error}"
            );
        }
    }
}
