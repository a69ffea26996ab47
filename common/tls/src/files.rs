//! Certificates and keys in PEM files.

use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::{self, PemObject as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SigningKey};
use rustls::{Error, InconsistentKeys};

use crate::certificate::{VERSION_1, has_key, has_p521_key, is_version_1};
use crate::saved;
use crate::secrets::{pem_problem, shown_path};

/// The keys that this binary can use, for messages.
pub(crate) const USABLE_KEYS: &str =
    "use RSA with 2048 to 4096 bits, ECDSA with curve P-256 or P-384, or Ed25519";
/// The signs of an encrypted key: in PKCS #8, and in the traditional format of OpenSSL.
const ENCRYPTED: [&str; 2] = ["BEGIN ENCRYPTED PRIVATE KEY", "Proc-Type: 4,ENCRYPTED"];
/// Maximum size of a file: a bundle of hundreds of certificates.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The only cryptography of all binaries.
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// The certificates in a file, such as those of trusted CAs; at least one. The error contains the path and says what to do.
pub fn authorities(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    certificates_in(&read(path)?).map_err(|why| format!("{} {why}", path.display()))
}

/// The certificates in the contents of a file; at least one. The error continues the name of the file.
pub(crate) fn certificates_in(contents: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let text = saved::pem(contents);
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let certificates = certificates.map_err(|error| malformed(&error))?;
    if certificates.is_empty() {
        return Err(lacks("certificate", contents));
    }
    if certificates.iter().all(has_p521_key) {
        return Err(format!(
            "has a certificate with a key on curve P-521, which is not supported: {USABLE_KEYS}"
        ));
    }
    Ok(certificates)
}

/// A certificate with its chain, and its key, which has to match. The chain may also begin with the CA.
pub fn key_pair(certificate: &Path, key: &Path) -> Result<CertifiedKey, String> {
    let mut chain = authorities(certificate)?;
    let private = private_key(key)?;
    let is_own = |link: &CertificateDer<'_>| private.public_key().is_some_and(|key| has_key(link, &key));
    let own = chain.iter().position(is_own);
    if let Some(reversed) = own.and_then(|own| chain.get_mut(..=own)) {
        reversed.reverse();
    }
    let (certificate, key) = (certificate.display(), key.display());
    if chain.first().is_some_and(is_version_1) {
        return Err(format!("the certificate in {certificate} {VERSION_1}"));
    }
    let pair = CertifiedKey::new(chain, private);
    pair.keys_match().map_err(|error| match error {
        Error::InconsistentKeys(InconsistentKeys::KeyMismatch) => {
            format!("{key} is not the key of the certificate in {certificate}: give the files of one pair")
        }
        other => format!("the certificate in {certificate} cannot be used ({other}): issue it again"),
    })?;
    Ok(pair)
}

fn private_key(path: &Path) -> Result<Arc<dyn SigningKey>, String> {
    let contents = read(path)?;
    let (text, path) = (saved::pem(&contents), path.display());
    let key = PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|error| match error {
        _ if ENCRYPTED.iter().any(|mark| text.contains(mark)) => {
            format!(
                "the key in {path} is encrypted, and no passphrase can be given: decrypt it with openssl pkey"
            )
        }
        pem::Error::NoItemsFound => format!("{path} {}", lacks("private key", &contents)),
        error => format!("{path} {}", malformed(&error)),
    })?;
    let key = provider().key_provider.load_private_key(key);
    key.map_err(|error| format!("the key in {path} cannot be used ({error}): {USABLE_KEYS}"))
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    let failed = |error: io::Error| format!("cannot read {}: {error}", shown_path(path));
    let size = fs::metadata(path).map_err(failed)?.len();
    if size > FILE_BYTES_MAX {
        return Err(format!(
            "{} has {size} bytes, and at most 1 MiB is read: give a PEM file",
            path.display()
        ));
    }
    fs::read(path).map_err(failed)
}

fn lacks(item: &str, contents: &[u8]) -> String {
    let wanted = format!("a PEM file with BEGIN {}", item.to_uppercase());
    match contents {
        // An ASN.1 sequence.
        [0x30, rest @ ..] if !rest.is_ascii() => {
            format!("is binary, such as DER or PKCS #12: convert it to {wanted}")
        }
        _ => format!("has no {item}: give {wanted}"),
    }
}

fn malformed(error: &pem::Error) -> String {
    format!("is not a valid PEM file: {}", pem_problem(error))
}
