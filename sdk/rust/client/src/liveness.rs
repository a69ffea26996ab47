//! Closes a socket whose server is dead or hangs, and keeps one that is only slow.
//!
//! hyper pings a server that has sent nothing for `keep_alive`, but does not time out the response. That response may wait behind megabytes
//! that the server sends, so any byte from the server counts as a response.
//!
//! The ping itself may wait behind megabytes that the client sends, and then the server sends nothing. The server gets the time that these
//! bytes take on a slow link, provided that it responds on a new connection. That response alone is not enough, because behind a load
//! balancer it may come from another server.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use raftlog_net::dns::AsyncSocket;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::mpsc,
    time::sleep,
};

use crate::activity::ConnectionActivity;

/// A socket is checked this many times within `keep_alive`.
const CHECKS: u32 = 4;
/// A ping times out after this many checks in which nothing has arrived: hyper sends it after one `keep_alive`, and the server gets another
/// to respond.
const CHECKS_UNTIL_PING_TIMEOUT: u32 = 2 * CHECKS;
/// The rate that even a slow link is assumed to have: half of 1 Mbit/s.
const SLOW_BYTES_PER_SECOND: u32 = 64 << 10;
/// Fewer bytes delay no ping for long.
const LONG_UPLOAD_BYTES: usize = 32 << 10;

/// The time that a slow link takes for these bytes.
pub(crate) fn transfer_time(bytes: usize) -> Duration {
    Duration::from_secs(bytes as u64) / SLOW_BYTES_PER_SECOND
}

/// A socket that fails once its [`SocketWatchdog`] has ended.
pub(crate) struct MonitoredSocket {
    socket: Box<dyn AsyncSocket>,
    activity: Arc<ConnectionActivity>,
    wake_ups: mpsc::Receiver<()>,
}

/// Observes a [`MonitoredSocket`] socket.
pub(crate) struct SocketWatchdog {
    activity: Arc<ConnectionActivity>,
    interval: Duration,
    wake_ups: mpsc::Sender<()>,
}

pub(crate) fn watch(
    socket: Box<dyn AsyncSocket>,
    activity: Arc<ConnectionActivity>,
    keep_alive: Duration,
) -> (MonitoredSocket, SocketWatchdog) {
    let (sender, wake_ups) = mpsc::channel(1);
    let watchdog = SocketWatchdog {
        activity: Arc::clone(&activity),
        interval: keep_alive / CHECKS,
        wake_ups: sender,
    };
    (
        MonitoredSocket {
            socket,
            activity,
            wake_ups,
        },
        watchdog,
    )
}

impl SocketWatchdog {
    /// Returns true when the server is dead, and false when the socket was closed. `answers_anew` tries a new connection.
    pub(crate) async fn finds_dead<F: Future<Output = bool>>(&self, answers_anew: impl Fn() -> F) -> bool {
        let dead = async {
            loop {
                let signs = self.ping_timed_out().await;
                let bytes = self.activity.bytes_in_transit();
                if bytes < LONG_UPLOAD_BYTES {
                    return;
                }
                tokio::select! {
                    () = self.wait_for_receive(signs) => {}
                    () = sleep(transfer_time(bytes)) => return,
                    false = answers_anew() => if self.activity.receive_count() == signs { return },
                }
            }
        };
        tokio::select! {
            () = dead => true,
            () = self.wake_ups.closed() => false,
        }
    }

    /// Waits until the server has sent nothing for `keep_alive` after a ping, and returns the receive count at that time. This counts
    /// checks and not time, because the process may have been paused.
    async fn ping_timed_out(&self) -> usize {
        let mut signs = self.activity.receive_count();
        let mut silent = 0;
        while silent < CHECKS_UNTIL_PING_TIMEOUT {
            sleep(self.interval).await;
            let before = std::mem::replace(&mut signs, self.activity.receive_count());
            silent = if signs == before { silent + 1 } else { 0 };
            if !self.activity.has_calls() {
                // The next call brings a ping at once.
                silent = silent.min(CHECKS - 1);
            } else if silent >= CHECKS {
                // hyper misses that ping if its task runs just before the call is counted there. A full queue wakes it too.
                let _ = self.wake_ups.try_send(());
            }
        }
        signs
    }

    async fn wait_for_receive(&self, signs: usize) {
        while self.activity.receive_count() == signs {
            sleep(self.interval).await;
        }
    }
}

impl MonitoredSocket {
    /// Makes a step of I/O. Instead of waiting, it fails if the watchdog has ended.
    fn step<T>(
        &mut self,
        context: &mut Context<'_>,
        step: impl FnOnce(Pin<&mut Box<dyn AsyncSocket>>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let done = step(Pin::new(&mut self.socket), context);
        while done.is_pending()
            && let Poll::Ready(wake_up) = self.wake_ups.poll_recv(context)
        {
            if wake_up.is_none() {
                return Poll::Ready(Err(io::Error::new(
                    io::ErrorKind::TimedOut,
                    "keep-alive timed out",
                )));
            }
        }
        done
    }
}

impl AsyncRead for MonitoredSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = self.step(context, |socket, context| socket.poll_read(context, buffer));
        if read.is_ready() {
            self.activity.count_receive();
        }
        read
    }
}

impl AsyncWrite for MonitoredSocket {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = self.step(context, |socket, context| {
            socket.poll_write_vectored(context, parts)
        });
        if let Poll::Ready(Ok(bytes)) = written {
            self.activity.add_written(bytes);
        }
        written
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.step(context, AsyncWrite::poll_flush)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.step(context, AsyncWrite::poll_shutdown)
    }
}
