//! Certificates and tokens that are reloaded when their files change.

use std::{
    fmt,
    fs::File,
    io::Read as _,
    path::{Path, PathBuf},
    sync::{Arc, LazyLock, Mutex, PoisonError},
    time::{Duration, Instant},
};

use http::HeaderValue;
use raftlog_tls::secrets::redacted_path;
use raftlog_tls::{FileChangeDetector, TlsError, ca_certificates, key_pair, text_encoding, web};
use rustls::pki_types::CertificateDer;

use crate::{credentials::Credentials, endpoint::Endpoint, error::Error, volume::SecretsVolume};

/// Calls look at the files at most this often.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum size of a token. Servers accept 16 KiB of headers.
const TOKEN_BYTES_MAX: u64 = 12 << 10;

/// The credentials of a client, loaded from its files. Without TLS there are none.
#[derive(Debug)]
pub(crate) struct CredentialProvider(Option<Mutex<CredentialFiles>>);

#[derive(Debug)]
struct CredentialFiles {
    certificates: FileBackedValue<raftlog_tls::TlsClient>,
    token: Option<FileBackedValue<HeaderValue>>,
    checked_at: Instant,
    /// Where the files are, if the program has named none.
    volume: Option<SecretsVolume>,
}

/// The certificates and the token that a call uses. Without TLS there are none.
#[derive(Clone, Debug, Default)]
pub(crate) struct CallCredentials {
    certificates: Option<Arc<raftlog_tls::TlsClient>>,
    token: Option<Arc<HeaderValue>>,
}

impl CredentialProvider {
    /// Reads the files, if the credentials or an endpoint ask for TLS, or the volume is used.
    pub(crate) fn new(credentials: Credentials, endpoints: &[Endpoint]) -> Result<Self, Error> {
        let mut credentials = credentials.with_schemes_of(endpoints);
        let volume = if credentials.may_use_volume() {
            SecretsVolume::find()?
        } else {
            None
        };
        if let Some(volume) = &volume {
            credentials = credentials
                .with_authorities(volume.ca_file())
                .with_token_file(volume.token_file());
        }
        if !credentials.has_tls {
            credentials.check_without_tls()?;
            return Ok(Self(None));
        }
        let token = credentials.token_file.clone().map(|file| {
            let paths = vec![file.clone()];
            FileBackedValue::new(paths, move || read_token(&file))
        });
        let pair = credentials.certificate.iter().flat_map(|(cert, key)| [cert, key]);
        let paths = pair.chain(&credentials.authorities).cloned().collect();
        Ok(Self(Some(Mutex::new(CredentialFiles {
            certificates: FileBackedValue::new(paths, move || read_certificates(&credentials))?,
            token: token.transpose()?,
            checked_at: Instant::now(),
            volume,
        }))))
    }

    /// The end of the message about a failed handshake, if the volume is used.
    pub(crate) fn volume_advice(&self) -> Option<String> {
        let files = self.0.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner);
        files.volume.as_ref().map(SecretsVolume::advice)
    }

    /// The identity for the next call.
    pub(crate) fn identity(&self) -> CallCredentials {
        self.read(CHECK_INTERVAL)
    }

    /// Whether the files contain another identity by now.
    pub(crate) fn has_replaced(&self, used: &CallCredentials) -> bool {
        !self.read(Duration::ZERO).is_same(used)
    }

    /// Reads changed files, unless this was done within `interval`.
    fn read(&self, interval: Duration) -> CallCredentials {
        let Some(files) = &self.0 else {
            return CallCredentials::default();
        };
        let mut files = files.lock().unwrap_or_else(PoisonError::into_inner);
        if files.checked_at.elapsed() >= interval {
            files.checked_at = Instant::now();
            files.certificates.reload(raftlog_tls::TlsClient::may_replace);
            if let Some(token) = &mut files.token {
                token.reload(|_, _| true);
            }
        }
        CallCredentials {
            certificates: Some(Arc::clone(&files.certificates.value)),
            token: files.token.as_ref().map(|token| Arc::clone(&token.value)),
        }
    }
}

impl CallCredentials {
    /// The certificates with which to connect; `None` without TLS.
    pub(crate) fn certificates(&self) -> Option<&Arc<raftlog_tls::TlsClient>> {
        self.certificates.as_ref()
    }

    /// The header `authorization`.
    pub(crate) fn token(&self) -> Option<&HeaderValue> {
        self.token.as_deref()
    }

    /// Whether connections of the other identity can be used for this identity.
    pub(crate) fn has_same_certificates(&self, other: &Self) -> bool {
        is_same(self.certificates.as_ref(), other.certificates.as_ref())
    }

    fn is_same(&self, other: &Self) -> bool {
        self.has_same_certificates(other) && is_same(self.token.as_ref(), other.token.as_ref())
    }
}

fn is_same<T>(one: Option<&Arc<T>>, other: Option<&Arc<T>>) -> bool {
    match (one, other) {
        (Some(one), Some(other)) => Arc::ptr_eq(one, other),
        (None, None) => true,
        _ => false,
    }
}

/// A value that is reloaded when its files change.
struct FileBackedValue<T> {
    changes: FileChangeDetector,
    /// Whether changed files have not been read successfully yet. A certificate and its key do not change at the same moment.
    is_due: bool,
    read: Box<dyn Fn() -> Result<T, Error> + Send>,
    value: Arc<T>,
}

impl<T> FileBackedValue<T> {
    fn new(files: Vec<PathBuf>, read: impl Fn() -> Result<T, Error> + Send + 'static) -> Result<Self, Error> {
        let changes = FileChangeDetector::new(files);
        let value = Arc::new(read()?);
        Ok(Self {
            changes,
            is_due: false,
            read: Box::new(read),
            value,
        })
    }

    /// Reads changed files. If that fails, or the new value may not replace the previous one, that stays, and the next call tries again.
    fn reload(&mut self, may_replace: fn(&T, &T) -> bool) {
        self.is_due |= self.changes.check();
        if self.is_due
            && let Ok(value) = (self.read)()
            && may_replace(&value, &self.value)
        {
            self.value = Arc::new(value);
            self.is_due = false;
        }
    }
}

impl<T> fmt::Debug for FileBackedValue<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Followed")
            .field("changes", &self.changes)
            .finish_non_exhaustive()
    }
}

fn read_certificates(credentials: &Credentials) -> Result<raftlog_tls::TlsClient, Error> {
    let invalid = |error: TlsError| Error::Invalid(error.to_string());
    let own = credentials.certificate.as_ref();
    let own = own.map(|(certificate, key)| key_pair(certificate, key).map(Arc::new));
    let own = own.transpose().map_err(invalid)?;
    let given = credentials.authorities.iter().map(|file| ca_certificates(file));
    let given = given.collect::<Result<Vec<_>, _>>().map_err(invalid)?.concat();
    let trusted = if given.is_empty() {
        system_ca_certificates()?
    } else {
        &given
    };
    let client = raftlog_tls::TlsClient::new(trusted, own).map_err(invalid)?;
    match &credentials.server_name {
        Some(name) => client.with_server_name(name).map_err(invalid),
        None => Ok(client),
    }
}

/// The CAs that this system trusts. They are read once, because there are many.
fn system_ca_certificates() -> Result<&'static [CertificateDer<'static>], Error> {
    static AUTHORITIES: LazyLock<Vec<CertificateDer<'static>>> = LazyLock::new(web::system_ca_certificates);
    if AUTHORITIES.is_empty() {
        return Err(Error::Invalid(
            "this system trusts no CA: give the CA of the servers (--cacert)".to_owned(),
        ));
    }
    Ok(&AUTHORITIES)
}

/// The header `authorization` with the token in a file.
fn read_token(file: &Path) -> Result<HeaderValue, Error> {
    let mut contents = Vec::new();
    let read = File::open(file).and_then(|file| file.take(TOKEN_BYTES_MAX + 1).read_to_end(&mut contents));
    let size = read.map_err(|error| {
        Error::Invalid(format!(
            "cannot read the token in {}: {error}",
            redacted_path(file)
        ))
    })?;
    let text = text_encoding::decode(&contents);
    let token = str::from_utf8(&text).unwrap_or_default().trim();
    let is_allowed = |byte: u8| byte.is_ascii_graphic();
    if token.is_empty()
        || u64::try_from(size).is_ok_and(|size| size > TOKEN_BYTES_MAX)
        || !token.bytes().all(is_allowed)
    {
        return Err(Error::Invalid(format!(
            "{} has no token: it must contain a single word of at most {TOKEN_BYTES_MAX} bytes",
            file.display()
        )));
    }
    let mut header = HeaderValue::try_from(format!("Bearer {token}")).map_err(|error| {
        Error::Invalid(format!("the token in {} cannot be sent: {error}", file.display()))
    })?;
    header.set_sensitive(true);
    Ok(header)
}
