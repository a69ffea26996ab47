//! The bytes of an accepted connection, with or without TLS. The first byte tells which of the two the client uses.

use std::future::Future as _;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use rustls::ServerConfig;
use rustls::pki_types::{CertificateDer, UnixTime};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;
use tokio_rustls::{Accept, TlsAcceptor};

/// The first byte of a TLS connection: the type of a handshake record (RFC 8446, 5.1).
pub(super) const HANDSHAKE: u8 = 22;

/// The bytes of a connection. The handshake happens when the connection is first read or written, in the task of the connection.
pub(super) enum InboundTransport {
    /// Nothing has arrived yet.
    Unknown {
        stream: TcpStream,
        config: Arc<ServerConfig>,
    },
    /// The TLS handshake is in progress.
    Handshake(Box<Accept<TcpStream>>),
    Plain(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
    /// The handshake has failed.
    Failed,
}

/// The certificate chain that a client presented in its TLS handshake, and the time. It is never set without TLS.
pub(super) type ClientCertChain = OnceLock<(Vec<CertificateDer<'static>>, UnixTime)>;

impl InboundTransport {
    /// Without `config`, the connection has no TLS.
    pub(super) fn new(stream: TcpStream, config: Option<Arc<ServerConfig>>) -> Self {
        match config {
            Some(config) => Self::Unknown { stream, config },
            None => Self::Plain(stream),
        }
    }

    /// Waits until bytes can be exchanged.
    pub(super) fn poll_ready(
        &mut self,
        context: &mut Context<'_>,
        shown: &ClientCertChain,
    ) -> Poll<io::Result<()>> {
        loop {
            match self {
                Self::Plain(_) | Self::Tls(_) => return Poll::Ready(Ok(())),
                Self::Failed => return Poll::Ready(Err(io::ErrorKind::NotConnected.into())),
                Self::Unknown { stream, .. } => {
                    let mut byte = [0];
                    let read = ready!(stream.poll_peek(context, &mut ReadBuf::new(&mut byte)))?;
                    let is_tls = read > 0 && byte == [HANDSHAKE];
                    if let Self::Unknown { stream, config } = std::mem::replace(self, Self::Failed) {
                        *self = if is_tls {
                            Self::Handshake(Box::new(TlsAcceptor::from(config).accept(stream)))
                        } else {
                            Self::Plain(stream)
                        };
                    }
                }
                Self::Handshake(accept) => {
                    let accepted = ready!(Pin::new(accept.as_mut()).poll(context));
                    *self = Self::Failed;
                    let stream = accepted?;
                    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
                    // Only this line sets it.
                    let _ = shown.set((chain.to_vec(), UnixTime::now()));
                    *self = Self::Tls(Box::new(stream));
                }
            }
        }
    }

    /// Whether a TLS handshake has begun, and has not succeeded.
    pub(super) fn is_in_handshake(&self) -> bool {
        matches!(self, Self::Handshake(_) | Self::Failed)
    }

    /// The socket, once bytes can be exchanged.
    pub(super) fn socket(&self) -> Option<&TcpStream> {
        match self {
            Self::Plain(stream) => Some(stream),
            Self::Tls(stream) => Some(stream.get_ref().0),
            _ => None,
        }
    }

    pub(super) fn is_write_vectored(&self) -> bool {
        match self {
            Self::Plain(stream) => stream.is_write_vectored(),
            Self::Tls(stream) => stream.is_write_vectored(),
            _ => false,
        }
    }
}

impl AsyncRead for InboundTransport {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_read(context, buffer),
            Self::Tls(stream) => Pin::new(stream).poll_read(context, buffer),
            _ => Poll::Ready(Err(io::ErrorKind::NotConnected.into())),
        }
    }
}

impl AsyncWrite for InboundTransport {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write(context, bytes),
            Self::Tls(stream) => Pin::new(stream).poll_write(context, bytes),
            _ => Poll::Ready(Err(io::ErrorKind::NotConnected.into())),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write_vectored(context, parts),
            Self::Tls(stream) => Pin::new(stream).poll_write_vectored(context, parts),
            _ => Poll::Ready(Err(io::ErrorKind::NotConnected.into())),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_flush(context),
            Self::Tls(stream) => Pin::new(stream).poll_flush(context),
            _ => Poll::Ready(Ok(())),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) | Self::Unknown { stream, .. } => Pin::new(stream).poll_shutdown(context),
            Self::Tls(stream) => Pin::new(stream).poll_shutdown(context),
            Self::Handshake(_) | Self::Failed => Poll::Ready(Ok(())),
        }
    }
}
