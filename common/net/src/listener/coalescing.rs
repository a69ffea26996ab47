//! Lets short HTTP/2 responses leave in one write, together with their trailers.
//!
//! h2 does not copy a data frame of 256 bytes or more. It writes the frame's head and payload as two slices, and flushes before it takes
//! the next frame. So each response costs a system call, and its trailers cost another and wake the client again.
//!
//! This socket holds such a write back, and skips the flush that follows it. h2 flushes once more when it has no further frames, and
//! everything leaves then. Nothing waits for a timer.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;

/// A connection holds back at most this many bytes. Longer writes are not copied.
const HELD_BYTES_MAX: usize = 16 << 10;

/// The socket of an HTTP/2 server. No other protocol may use it, as it relies on the flushes of h2.
#[derive(Debug)]
pub struct CoalescingSocket<S> {
    socket: S,
    /// Has no memory while it is empty.
    held: Vec<u8>,
    skips_flush: bool,
}

impl<S: AsyncWrite + Unpin> CoalescingSocket<S> {
    /// Wraps an accepted connection.
    pub fn new(socket: S) -> Self {
        Self {
            socket,
            held: Vec::new(),
            skips_flush: false,
        }
    }

    fn poll_write_held(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.held.is_empty() {
            let written = ready!(Pin::new(&mut self.socket).poll_write(context, &self.held))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.held = self.held.split_off(written);
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for CoalescingSocket<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let length: usize = parts.iter().map(|part| part.len()).sum();
        if self.held.len() + length > HELD_BYTES_MAX {
            ready!(self.poll_write_held(context))?;
        }
        let ends_with_payload = parts.len() > 1;
        self.skips_flush = ends_with_payload && length <= HELD_BYTES_MAX;
        if !self.skips_flush && self.held.is_empty() {
            return Pin::new(&mut self.socket).poll_write_vectored(context, parts);
        }
        self.held.reserve(length);
        for part in parts {
            self.held.extend_from_slice(part);
        }
        Poll::Ready(Ok(length))
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if std::mem::take(&mut self.skips_flush) {
            return Poll::Ready(Ok(()));
        }
        ready!(self.poll_write_held(context))?;
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_write_held(context))?;
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for CoalescingSocket<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_read(context, buffer)
    }
}

impl<S: Connected> Connected for CoalescingSocket<S> {
    type ConnectInfo = S::ConnectInfo;

    fn connect_info(&self) -> S::ConnectInfo {
        self.socket.connect_info()
    }
}
