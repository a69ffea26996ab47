//! Certificates and keys in PEM files.

use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::{self, PemObject as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SigningKey};
use rustls::{Error, InconsistentKeys};

use crate::certificate::{has_key, has_p521_key, is_version_1};
use crate::error::{PemError, TlsError};
use crate::secrets::pem_problem;
use crate::text_encoding;

/// The signs of an encrypted key: in PKCS #8, and in the traditional format of OpenSSL.
const ENCRYPTED: [&str; 2] = ["BEGIN ENCRYPTED PRIVATE KEY", "Proc-Type: 4,ENCRYPTED"];
/// Maximum size of a file: a bundle of hundreds of certificates.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The meaning of a file that is named in the settings, but does not exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MissingFilePolicy {
    /// It is an error.
    Fail,
    /// It is as if the file were not named.
    Ignore,
}

impl MissingFilePolicy {
    /// Whether this file has to be read.
    pub(crate) fn is_given(self, path: &Path) -> bool {
        self == Self::Fail || path.exists()
    }
}

/// The crypto provider that all binaries use.
#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange, but AWS-LC would be a large C build for every user of the SDK"
)]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// The certificates in a file, such as those of trusted CAs; at least one. The error contains the path and says what to do.
pub fn ca_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    certificates_in(&read(path)?).map_err(|why| TlsError::File(path.into(), why))
}

/// The certificates in the contents of a file; at least one.
pub(crate) fn certificates_in(contents: &[u8]) -> Result<Vec<CertificateDer<'static>>, PemError> {
    let text = text_encoding::pem(contents);
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let certificates = certificates.map_err(|error| malformed(&error))?;
    if certificates.is_empty() {
        return Err(lacks("certificate", contents));
    }
    if certificates.iter().all(has_p521_key) {
        return Err(PemError::P521);
    }
    Ok(certificates)
}

/// A certificate with its chain, and its key, which has to match. The chain may also begin with the CA.
pub fn key_pair(certificate: &Path, key: &Path) -> Result<CertifiedKey, TlsError> {
    let mut chain = ca_certificates(certificate)?;
    let private = private_key(key)?;
    let is_own = |link: &CertificateDer<'_>| private.public_key().is_some_and(|key| has_key(link, &key));
    let own = chain.iter().position(is_own);
    if let Some(reversed) = own.and_then(|own| chain.get_mut(..=own)) {
        reversed.reverse();
    }

    if chain.first().is_some_and(is_version_1) {
        return Err(TlsError::Version1(certificate.into()));
    }
    let pair = CertifiedKey::new(chain, private);
    pair.keys_match().map_err(|error| match error {
        Error::InconsistentKeys(InconsistentKeys::KeyMismatch) => {
            TlsError::OtherKey(key.into(), certificate.into())
        }
        other => TlsError::UnusableCertificate(certificate.into(), other),
    })?;
    Ok(pair)
}

fn private_key(path: &Path) -> Result<Arc<dyn SigningKey>, TlsError> {
    let contents = read(path)?;
    let text = text_encoding::pem(&contents);
    let key = PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|error| match error {
        _ if ENCRYPTED.iter().any(|sign| text.contains(sign)) => TlsError::EncryptedKey(path.into()),
        pem::Error::NoItemsFound => TlsError::File(path.into(), lacks("private key", &contents)),
        error => TlsError::File(path.into(), malformed(&error)),
    })?;
    let key = provider().key_provider.load_private_key(key);
    key.map_err(|error| TlsError::UnusableKey(path.into(), error))
}

fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    let failed = |error: io::Error| TlsError::Unreadable(path.into(), error);
    let size = fs::metadata(path).map_err(failed)?.len();
    if size > FILE_BYTES_MAX {
        return Err(TlsError::TooLarge(path.into(), size));
    }
    fs::read(path).map_err(failed)
}

fn lacks(item: &'static str, contents: &[u8]) -> PemError {
    match contents {
        // An ASN.1 sequence.
        [0x30, rest @ ..] if !rest.is_ascii() => PemError::Binary(item),
        _ => PemError::Lacks(item),
    }
}

fn malformed(error: &pem::Error) -> PemError {
    PemError::Malformed(pem_problem(error))
}
