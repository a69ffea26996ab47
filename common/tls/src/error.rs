//! Why certificates, keys or settings cannot be used. No error quotes a key, or a parser's message about one.

use std::io;
use std::path::PathBuf;

use x509_parser::error::X509Error;

use crate::mode::TlsMode;
use crate::secrets::redacted_path;

/// The keys that this binary can use, for messages.
pub(crate) const USABLE_KEYS: &str =
    "use RSA with 2048 to 4096 bits, ECDSA with curve P-256 or P-384, or Ed25519";
/// Why a certificate of version 1 is rejected. It continues "the certificate".
pub(crate) const VERSION_1: &str = "has X.509 version 1 (v1), and version 3 is needed: issue it with an extension, such as subjectAltName or \
    extendedKeyUsage (openssl x509 -extfile)";

/// Why TLS cannot be set up, in one line for the user.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be read.
    #[error("cannot read {path}: {1}{advice}", path = redacted_path(.0), advice = advice_to_read(.1))]
    Unreadable(PathBuf, io::Error),
    /// A file has too many bytes.
    #[error("{0} has {1} bytes, and at most 1 MiB is read: give a PEM file")]
    TooLarge(PathBuf, u64),
    /// A file does not contain what it should.
    #[error("{0} {1}")]
    File(PathBuf, PemError),
    /// A file does not contain what it should, and only the caller knows its name.
    #[error("it {0}")]
    Contents(PemError),
    /// The key in a file is encrypted.
    #[error("the key in {0} is encrypted, and no passphrase can be given: decrypt it with openssl pkey")]
    EncryptedKey(PathBuf),
    /// The key in a file is of an unknown kind.
    #[error("the key in {0} cannot be used ({1}): {USABLE_KEYS}")]
    UnusableKey(PathBuf, rustls::Error),
    /// The key in the first file does not belong to the certificate in the second.
    #[error("{0} is not the key of the certificate in {1}: give the files of one pair")]
    OtherKey(PathBuf, PathBuf),
    /// The certificate in a file has X.509 version 1.
    #[error("the certificate in {0} {VERSION_1}")]
    Version1(PathBuf),
    /// The certificate in a file is invalid in another way.
    #[error("the certificate in {0} cannot be used ({1}): issue it again")]
    UnusableCertificate(PathBuf, rustls::Error),
    /// A certificate cannot be parsed.
    #[error("it is not an X.509 certificate: {0}")]
    NotX509(x509_parser::nom::Err<X509Error>),
    /// The names in a certificate cannot be parsed.
    #[error("its alternative names are invalid: {0}")]
    AlternativeNames(X509Error),
    /// Peers or clients would reject a new certificate for this reason, which did not apply to the previous certificate.
    #[error("{0}")]
    Worse(String),
    /// A certificate of the CA with this name cannot be trusted.
    #[error("a certificate of the {0} cannot be used: {1}")]
    UnusableCa(&'static str, rustls::Error),
    /// None of the given CAs can be parsed.
    #[error("no certificate of the server's CA is valid X.509: save it again")]
    NoValidCa,
    /// Clients would count as members.
    #[error(
        "the client CA (--client-ca) is the peer CA (--tls-ca) or signed by it: give a CA that signs only members as --tls-ca, and a CA \
         of its own for clients"
    )]
    SharedCa,
    /// No certificate can have this name of a server.
    #[error("{0:?} is not a host name or an address")]
    InvalidHost(String),
    /// The first flag needs the second.
    #[error("{0} is given without {1}: give both, a certificate and its key")]
    Unpaired(&'static str, &'static str),
    /// Files are missing for this mode of members.
    #[error(
        "TLS for members of the cluster is set to {0}, which needs a certificate, its key and the peer CA: give --tls-cert, --tls-key and \
         --tls-ca, or --tls-dir"
    )]
    IncompleteForMembers(TlsMode),
    /// Files are missing for this mode of clients.
    #[error(
        "TLS for clients is set to {0}, which needs a certificate and its key: give --serving-cert and --serving-key, or --tls-cert and \
         --tls-key"
    )]
    IncompleteForClients(TlsMode),
    /// The library rejects the versions of TLS.
    #[error("TLS is not available: {0}")]
    Unavailable(rustls::Error),
}

/// Keys are for their owner alone, so a copy that root has made is of no use to a service.
fn advice_to_read(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::PermissionDenied => {
            "; make the user of this process the owner of the file and its directory"
        }
        _ => "",
    }
}

/// A mistake in the contents of a PEM file. Its message follows the name of the file.
#[derive(Debug, thiserror::Error)]
pub enum PemError {
    /// It cannot be parsed, for this reason.
    #[error("is not a valid PEM file: {0}")]
    Malformed(&'static str),
    /// It has another format, instead of PEM with this item.
    #[error("is binary, such as DER or PKCS #12: convert it to a PEM file with BEGIN {label}", label = .0.to_uppercase())]
    Binary(&'static str),
    /// It lacks this item.
    #[error("has no {0}: give a PEM file with BEGIN {label}", label = .0.to_uppercase())]
    Lacks(&'static str),
    /// All its certificates have keys on the curve P-521.
    #[error("has a certificate with a key on curve P-521, which is not supported: {USABLE_KEYS}")]
    P521,
}
