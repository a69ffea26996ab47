//! The flow control windows of a connection, which bound the bytes of requests that this node has received and not read.
//!
//! A stream has a narrow window. A connection whose client needs more is granted wide windows from a pool. Requests that wait for memory keep
//! their bytes in the window of the connection, and could fill it while those with memory wait for the rest of theirs. So a connection
//! with several such requests has *blocked streams*: its streams get smaller windows, and its own window has space for all of them.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use raftlog_net::listener::{CoalescingSocket, InboundConnection};

use super::{Http2WindowDemand, NARROW_BYTES};
use crate::peers::connect::STREAM_WINDOW_BYTES;
use crate::telemetry::metrics::UnsignedGauge;

/// The window of a connection without a grant. A stream may take 64 KiB of it before the client has read the settings.
pub(super) const BASE_BYTES: u32 = 128 << 10;
/// Maximum sum of all grants. A *grant* is the size of the wide window that each stream of a connection gets.
const POOL_BYTES: u32 = 32 << 20;
/// A grant adds this many times its size to the window of the connection, so that a single full stream does not block the others.
const CONNECTION_FACTOR: u32 = 2;
/// A new grant is the rest of the pool divided by this number, so that later connections get some as well.
const POOL_PARTS: u32 = POOL_BYTES / STREAM_WINDOW_BYTES;
/// A connection has blocked streams from this number of waiting requests on. A single one cannot fill the window of its connection.
const BLOCKED_MIN: u32 = 2;
/// Up to this number of waiting requests, streams keep a part of the grant. With more, their windows are narrow.
const FEW_BLOCKED_MAX: u32 = 64;
/// That part is the grant divided by this number, which is still enough for a long round trip.
const BLOCKED_PARTS: u32 = 16;
/// After blocked streams have gone, the client is assumed to use up at least this much of their space in each period.
const DECAY_BYTES: usize = 16 << 20;

/// The grants of a process: their sum, which is also a metric. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Http2WindowPool(pub(crate) UnsignedGauge);

#[derive(Debug)]
struct Http2WindowGrant {
    bytes: u32,
    /// The pool to which the grant returns. It is `None` for other members, which are so few that they need no limit.
    pool: Option<Http2WindowPool>,
}

impl Http2WindowPool {
    fn grant(&self) -> Option<Http2WindowGrant> {
        let mut bytes = 0;
        let granted = self.0.inner().try_update(Relaxed, Relaxed, |granted| {
            bytes = (POOL_BYTES - u32::try_from(granted).ok()?) / POOL_PARTS;
            (bytes > NARROW_BYTES).then_some(granted + u64::from(bytes))
        });
        granted.ok()?;
        Some(Http2WindowGrant {
            bytes,
            pool: Some(self.clone()),
        })
    }
}

impl Drop for Http2WindowGrant {
    fn drop(&mut self) {
        if let Some(pool) = &self.pool {
            pool.0.dec_by(self.bytes.into());
        }
    }
}

/// Whether a connection has blocked streams. `size` is their highest number since the connection last had none.
#[derive(Debug, Clone, Copy)]
enum Http2BlockedStreamsState {
    Absent,
    Waiting {
        size: u32,
    },
    /// A window cannot be taken back, so the client may still have `spare` bytes of the space for the blocked streams.
    Gone {
        size: u32,
        spare: usize,
    },
}

impl Http2BlockedStreamsState {
    fn size(self) -> u32 {
        match self {
            Self::Absent => 0,
            Self::Waiting { size } | Self::Gone { size, .. } => size,
        }
    }
}

#[derive(Debug)]
pub(super) struct Http2WindowController {
    pool: Http2WindowPool,
    demand: Arc<Http2WindowDemand>,
    grant: Option<Http2WindowGrant>,
    blocked: Http2BlockedStreamsState,
    /// The windows that h2 was given.
    stream: u32,
    connection: u32,
    /// The client has not acknowledged that `stream` is narrower than before.
    is_narrowing: bool,
}

impl Http2WindowController {
    pub(super) fn new(pool: Http2WindowPool, demand: Arc<Http2WindowDemand>) -> Self {
        Self {
            pool,
            demand,
            grant: None,
            blocked: Http2BlockedStreamsState::Absent,
            stream: NARROW_BYTES,
            connection: BASE_BYTES,
            is_narrowing: true,
        }
    }

    /// Gives h2 the windows that the connection should have. Returns whether it has to be polled for that.
    pub(super) fn adjust(
        &mut self,
        connection: &mut h2::server::Connection<CoalescingSocket<InboundConnection>, Bytes>,
        is_member: bool,
    ) -> bool {
        let (stream, whole) = self.wanted(is_member);
        // h2 rejects settings until the client has acknowledged the previous ones, and has no other way to tell that.
        let is_sent = (stream != self.stream || self.is_narrowing)
            && connection.set_initial_window_size(stream).is_ok();
        if is_sent {
            if self.is_narrowing {
                self.demand.narrowed.notify_waiters();
            }
            self.is_narrowing = stream < self.stream;
            self.stream = stream;
        }
        // Wide streams would use up the space for blocked streams.
        let is_resized = whole != self.connection && stream == self.stream && !self.is_narrowing;
        if is_resized {
            self.connection = whole;
            connection.set_target_window_size(whole);
        }
        is_sent || is_resized
    }

    /// The windows of a stream and of the connection.
    fn wanted(&mut self, is_member: bool) -> (u32, u32) {
        self.observe_blocked();
        if is_member && self.grant.as_ref().is_none_or(|grant| grant.pool.is_some()) {
            self.grant = Some(Http2WindowGrant {
                bytes: STREAM_WINDOW_BYTES,
                pool: None,
            });
        } else if self.grant.is_none()
            && !matches!(self.blocked, Http2BlockedStreamsState::Waiting { .. })
            && self.demand.wants_wider.load(Relaxed)
        {
            self.grant = self.pool.grant();
        }
        let granted = self.granted();
        let stream = match self.blocked.size() {
            0 => granted,
            1..=FEW_BLOCKED_MAX => granted / BLOCKED_PARTS,
            _ => 0,
        };
        let space = match self.blocked {
            Http2BlockedStreamsState::Waiting { size } => self.space_for(size),
            Http2BlockedStreamsState::Absent | Http2BlockedStreamsState::Gone { .. } => 0,
        };
        (
            stream.max(NARROW_BYTES),
            BASE_BYTES + CONNECTION_FACTOR * granted + space,
        )
    }

    fn granted(&self) -> u32 {
        self.grant.as_ref().map_or(0, |grant| grant.bytes)
    }

    /// The bytes that `size` blocked streams may have received, with a part of the grant or with narrow windows.
    fn space_for(&self, size: u32) -> u32 {
        size.min(FEW_BLOCKED_MAX) * (self.granted() / BLOCKED_PARTS) + size * NARROW_BYTES
    }

    /// Updates `blocked`. Returns the highest number of waiting requests in this period.
    fn observe_blocked(&mut self) -> u32 {
        let waiting = number(self.demand.waiting_max.load(Relaxed));
        if waiting >= BLOCKED_MIN {
            let size = self.blocked.size().max(waiting);
            self.blocked = Http2BlockedStreamsState::Waiting { size };
        }
        waiting
    }

    /// Releases the window space that the connection has not needed in this period. Returns the number of bytes that were read in it.
    pub(super) fn end_period(&mut self) -> usize {
        let waiting = self.observe_blocked();
        let demand = &*self.demand;
        demand.waiting_max.store(demand.waiting.load(Relaxed), Relaxed);
        let read = demand.read.swap(0, Relaxed);
        let wants_wider = demand.wants_wider.swap(false, Relaxed);
        if waiting >= BLOCKED_MIN {
            return read;
        }
        let spare = match self.blocked {
            Http2BlockedStreamsState::Absent => 0,
            Http2BlockedStreamsState::Waiting { size } => self.space_for(size) as usize,
            // Narrow streams could take minutes to use it up, so a period counts for some bytes in any case.
            Http2BlockedStreamsState::Gone { spare, .. } => spare.saturating_sub(read.max(DECAY_BYTES)),
        };
        let size = self.blocked.size();
        self.blocked = if spare > 0 {
            Http2BlockedStreamsState::Gone { size, spare }
        } else {
            Http2BlockedStreamsState::Absent
        };
        if waiting == 0 && !wants_wider {
            self.grant.take_if(|grant| grant.pool.is_some());
        }
        read
    }
}

fn number(requests: usize) -> u32 {
    u32::try_from(requests).expect("a connection has few streams")
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    const NARROW: (u32, u32) = (NARROW_BYTES, BASE_BYTES);
    const WIDE: (u32, u32) = (4 << 20, BASE_BYTES + (8 << 20));

    fn busy(pool: &Http2WindowPool) -> Http2WindowController {
        let windows = Http2WindowController::new(
            pool.clone(),
            Arc::new(Http2WindowDemand::new(Waker::noop().clone())),
        );
        windows.demand.request_wider_windows();
        windows
    }

    #[test]
    fn connection_is_wide_while_its_client_needs_that() {
        let pool = Http2WindowPool::default();
        let mut windows = busy(&pool);
        for expected in [WIDE, WIDE, NARROW] {
            assert_eq!(windows.wanted(false), expected);
            windows.end_period();
        }
        assert_eq!(pool.0.get(), 0);
        for _ in 0..3 {
            assert_eq!((windows.wanted(true), pool.0.get()), (WIDE, 0), "a member");
            windows.end_period();
        }
    }

    #[test]
    fn grants_of_any_number_of_connections_fit_into_the_pool() {
        let pool = Http2WindowPool::default();
        let mut all: Vec<Http2WindowController> = (0..1_000).map(|_| busy(&pool)).collect();
        let added: Vec<u32> = all.iter_mut().map(|it| it.wanted(false).1 - BASE_BYTES).collect();
        assert!(added.iter().sum::<u32>() <= 2 * POOL_BYTES);
        assert_eq!(added.iter().filter(|&&bytes| bytes >= 256 << 10).count(), 26);
        assert_eq!(added.last(), Some(&0));
        drop(all);
        assert_eq!(pool.0.get(), 0);
    }

    #[test]
    fn blocked_connection_has_smaller_streams_until_the_client_has_used_up_the_space_for_the_blocked() {
        let mut windows = busy(&Http2WindowPool::default());
        let demand = Arc::clone(&windows.demand);
        let mut waiting = vec![demand.wait()];
        assert_eq!(windows.wanted(false), WIDE);
        waiting.extend((1..40).map(|_| demand.wait()));
        assert_eq!(
            windows.wanted(false),
            (256 << 10, WIDE.1 + 40 * ((256 + 16) << 10))
        );
        waiting.extend((40..100).map(|_| demand.wait()));
        let blocked = (NARROW_BYTES, WIDE.1 + (16 << 20) + 100 * NARROW_BYTES);
        assert_eq!(windows.wanted(false), blocked);
        waiting.clear();
        let spare = (NARROW_BYTES, WIDE.1);
        for (read, expected) in [(1 << 30, blocked), (1 << 30, spare), (0, spare), (0, WIDE)] {
            demand.read.store(read, Relaxed);
            demand.request_wider_windows();
            windows.end_period();
            assert_eq!(windows.wanted(false), expected, "after {read} bytes");
        }
    }
}
