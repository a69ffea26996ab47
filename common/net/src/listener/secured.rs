//! The TLS side of an accepted connection: the verification result of its client's certificate, which changes with the settings.

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use raftlog_process::clock;
use raftlog_time::UnixMicros;
use raftlog_tls::{ActiveTlsSettings, ClientCertIdentity, PortAudience, TlsReloader, chain_expiry};
use rustls::ServerConfig;
use tokio_util::sync::CancellationToken;

use super::transport::ClientCertChain;

/// A connection stays this long after its client's certificate has expired, so that its calls can end with a response.
const EXPIRY_GRACE: Duration = Duration::from_secs(4);

/// How a call has reached this server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConnectionSecurity {
    /// Without TLS.
    Plaintext,
    /// With TLS. The client has shown this certificate.
    Tls(Arc<ClientCertIdentity>),
}

impl ConnectionSecurity {
    /// Whether the client has shown a certificate that is not accepted.
    pub fn has_rejected_certificate(&self) -> bool {
        matches!(self, Self::Tls(presented) if matches!(**presented, ClientCertIdentity::Rejected(_)))
    }
}

/// The TLS settings of a port.
#[derive(Debug, Clone)]
pub(super) struct PortSecurity {
    pub(super) security: TlsReloader,
    pub(super) audience: PortAudience,
    /// Clients may choose HTTP/1.1 if they do not offer HTTP/2.
    pub(super) offers_http1: bool,
}

/// Resolves when the TLS settings change, or the connection has to be closed.
pub(super) type TlsChangeFuture = Pin<Box<dyn Future<Output = ()> + Send + Sync>>;

/// The TLS side of a connection.
#[derive(Debug)]
pub(super) struct ConnectionTlsState {
    port: PortSecurity,
    pub(super) client_chain: ClientCertChain,
    /// The verification result of the client's certificate, and the settings under which it was verified.
    verified: Mutex<Option<(Arc<ActiveTlsSettings>, Arc<ClientCertIdentity>)>>,
    /// When `client_chain` expires.
    expiry: OnceLock<Option<UnixMicros>>,
    /// Cancelled to close the connection.
    closing: CancellationToken,
}

impl ConnectionTlsState {
    pub(super) fn new(port: PortSecurity) -> Self {
        Self {
            port,
            client_chain: ClientCertChain::default(),
            verified: Mutex::default(),
            expiry: OnceLock::new(),
            closing: CancellationToken::new(),
        }
    }

    /// The settings for a handshake; `None` if the port accepts no TLS now.
    pub(super) fn server(&self) -> Option<Arc<ServerConfig>> {
        let mut config = Arc::clone(self.port.security.current().server(self.port.audience)?);
        if self.port.offers_http1 {
            Arc::make_mut(&mut config)
                .alpn_protocols
                .push(b"http/1.1".to_vec());
        }
        Some(config)
    }

    pub(super) fn replaced(&self) -> TlsChangeFuture {
        let replaced = self.port.security.current().replaced();
        let closing = self.closing.clone().cancelled_owned();
        let deadline = self.deadline();
        Box::pin(async move {
            tokio::select! {
                () = replaced => {}
                () = closing => {}
                () = clock::wait_for_wall(deadline) => {}
            }
        })
    }

    pub(super) fn channel(&self) -> ConnectionSecurity {
        let Some((chain, at)) = self.client_chain.get() else {
            return ConnectionSecurity::Plaintext;
        };
        let settings = self.port.security.current();
        let mut judged = self.verified.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((under, presented)) = &*judged
            && Arc::ptr_eq(under, &settings)
        {
            return ConnectionSecurity::Tls(Arc::clone(presented));
        }
        let presented = Arc::new(settings.identify(chain, *at));
        *judged = Some((settings, Arc::clone(&presented)));
        ConnectionSecurity::Tls(presented)
    }

    /// See [`CallerConnection::certificate_expiry`](super::CallerConnection::certificate_expiry).
    pub(super) fn certificate_expiry(&self) -> Option<UnixMicros> {
        let (chain, at) = self.client_chain.get()?;
        if !matches!(self.channel(), ConnectionSecurity::Tls(presented) if matches!(*presented, ClientCertIdentity::Client(_)))
        {
            return None;
        }
        *self
            .expiry
            .get_or_init(|| Some(UnixMicros(0) + chain_expiry(chain, *at)?))
    }

    /// When the connection is closed at the latest.
    fn deadline(&self) -> Option<UnixMicros> {
        Some(self.certificate_expiry()? + EXPIRY_GRACE)
    }

    pub(super) fn close(&self) {
        self.closing.cancel();
    }

    /// Whether the client is a member of the cluster.
    pub(super) fn is_member(&self) -> bool {
        matches!(self.channel(), ConnectionSecurity::Tls(presented) if *presented == ClientCertIdentity::Member)
    }

    /// Whether the settings in force and the client's certificate allow the connection to stay.
    pub(super) fn may_stay(&self) -> bool {
        if self.closing.is_cancelled() || self.deadline().is_some_and(|deadline| deadline <= clock::wall()) {
            return false;
        }
        let modes = self.port.security.current().modes;
        let audience = self.port.audience;
        match self.channel() {
            ConnectionSecurity::Plaintext => modes.accept_plaintext(audience),
            tls @ ConnectionSecurity::Tls(_) => modes.accept_tls(audience) && !tls.has_rejected_certificate(),
        }
    }
}
