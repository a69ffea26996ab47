//! Certificates and keys in PEM files.

use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::{self, PemObject as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use crate::certificate::has_p521_key;
use crate::secrets::{pem_problem, shown_path};

/// The keys that this binary can use, for messages.
pub(crate) const USABLE_KEYS: &str =
    "use RSA with 2048 to 4096 bits, ECDSA with curve P-256 or P-384, or Ed25519";
/// Maximum size of a file: a bundle of hundreds of certificates.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The only cryptography of all binaries.
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// The certificates in a file, such as those of trusted CAs; at least one. The error contains the path and says what to do.
pub fn authorities(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let text = read(path)?;
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&text).collect();
    let certificates = certificates.map_err(|error| malformed(path, &error))?;
    if certificates.is_empty() {
        return Err(format!(
            "{} has no certificate: give a PEM file with BEGIN CERTIFICATE",
            path.display()
        ));
    }
    if certificates.iter().all(has_p521_key) {
        return Err(format!(
            "{} has a certificate with a key on curve P-521, which is not supported: {USABLE_KEYS}",
            path.display()
        ));
    }
    Ok(certificates)
}

/// A certificate with its chain, and its key, which has to match.
pub fn key_pair(certificate: &Path, key: &Path) -> Result<CertifiedKey, String> {
    let chain = authorities(certificate)?;
    let text = read(key)?;
    let private = PrivateKeyDer::from_pem_slice(&text).map_err(|error| match error {
        pem::Error::NoItemsFound => format!(
            "{} has no private key: give a PEM file with BEGIN PRIVATE KEY",
            key.display()
        ),
        error => malformed(key, &error),
    })?;
    let private = provider().key_provider.load_private_key(private);
    let private = private.map_err(|error| {
        format!(
            "the key in {} cannot be used ({error}): {USABLE_KEYS}",
            key.display()
        )
    })?;
    let pair = CertifiedKey::new(chain, private);
    pair.keys_match().map_err(|_| {
        format!(
            "{} is not the key of the certificate in {}: give the files of one pair",
            key.display(),
            certificate.display()
        )
    })?;
    Ok(pair)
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

fn malformed(path: &Path, error: &pem::Error) -> String {
    format!(
        "{} is not a valid PEM file: {}",
        path.display(),
        pem_problem(error)
    )
}
