//! Log lines and the metric of TLS handshakes that fail.

use std::io;
use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};

use prometheus_client::metrics::counter::Counter;
use raftlog_process::clock;
use raftlog_time::bucket::TokenBucket;
use rustls::{AlertDescription as Alert, Error, PeerIncompatible};

/// At most this many failures are logged in a row, and then one a second. The metric counts all.
const LINES_MAX: u32 = 10;

/// The failed handshakes of a port.
#[derive(Debug)]
pub(super) struct HandshakeFailureLog {
    port: &'static str,
    failures: Counter,
    lines: Mutex<TokenBucket>,
}

impl HandshakeFailureLog {
    pub(super) fn new(port: &'static str, failures: Counter) -> Self {
        Self {
            port,
            failures,
            lines: Mutex::new(TokenBucket::new(LINES_MAX, 1)),
        }
    }

    pub(super) fn failed(&self, from: Option<SocketAddr>, error: &io::Error) {
        self.failures.inc();
        let mut lines = self.lines.lock().unwrap_or_else(PoisonError::into_inner);
        if !lines.take(clock::now()) {
            return;
        }
        drop(lines);
        let from = from.map_or_else(|| "a client".to_owned(), |from| from.to_string());
        let port = self.port;
        let failed = format!("The TLS handshake with {from} on the port for {port} failed");
        match error.kind() {
            // A client that tries several servers, or ends, does that as well.
            io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe => {
                tracing::info!(port, from, "{failed}: the client closed the connection");
            }
            _ => tracing::warn!(port, from, "{failed}: {}", explain(error)),
        }
    }
}

fn explain(error: &io::Error) -> String {
    let why = match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(Error::PeerIncompatible(
            PeerIncompatible::SupportedVersionsExtensionRequired | PeerIncompatible::Tls12NotOfferedOrEnabled,
        )) => {
            "the client does not offer TLS 1.3: enable it there, or allow TLS 1.2 on the port for clients with --tls-min-version 1.2"
        }
        Some(Error::PeerIncompatible(
            PeerIncompatible::Tls12NotOffered | PeerIncompatible::SignatureAlgorithmsExtensionRequired,
        )) => "the client offers only versions before TLS 1.2: enable TLS 1.3 there",
        Some(Error::NoApplicationProtocol) => {
            "the client does not offer HTTP/2 (ALPN h2), which gRPC needs: enable it there"
        }
        Some(Error::AlertReceived(
            alert @ (Alert::UnknownCA
            | Alert::BadCertificate
            | Alert::CertificateExpired
            | Alert::CertificateUnknown
            | Alert::UnsupportedCertificate),
        )) => {
            return format!(
                "the client refuses this server's certificate ({alert:?}): check its names and validity, and the client's CA"
            );
        }
        _ => return error.to_string(),
    };
    why.to_owned()
}
