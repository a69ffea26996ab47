//! Copies the bytes of a response from the replicator to the client, without decoding them.
//!
//! Received frames are copied at once, as each would keep a whole read buffer in memory. Only a piece that the client's connection has
//! written reopens the window towards the replicator. So a call holds at most one window, however slowly its client reads.

use std::sync::Arc;

use raftlog_net::budget::{MemoryBudget, MemoryBudgetReservation};
use raftlog_net::streams::BackpressuredHttpBodyWriter;
use tokio::sync::OwnedSemaphorePermit;
use tonic::Status;
use tonic::codegen::http::HeaderMap;

use super::upstream::ReplicatorHttp2ResponseBody;

/// A relayed call.
pub(super) struct ReadRelayResponseForwarder {
    outlet: BackpressuredHttpBodyWriter,
    /// Bytes that are not passed on yet.
    received: Vec<u8>,
    share: MemoryBudgetReservation,
    budget: Arc<MemoryBudget>,
    /// Present if the call has a wide window.
    _wide: Option<OwnedSemaphorePermit>,
}

impl ReadRelayResponseForwarder {
    pub(super) fn new(
        outlet: BackpressuredHttpBodyWriter,
        budget: &Arc<MemoryBudget>,
        wide: Option<OwnedSemaphorePermit>,
    ) -> Self {
        Self {
            outlet,
            received: Vec::new(),
            share: budget.share(),
            budget: Arc::clone(budget),
            _wide: wide,
        }
    }

    /// Runs until the client has the whole response, or has gone, which cancels the call at the replicator. `stopping` ends it early.
    pub(super) async fn run(
        mut self,
        response: ReplicatorHttp2ResponseBody,
        stopping: impl Future<Output = Status>,
    ) {
        let closed = self.outlet.closed();
        let relaying = async {
            let ended = tokio::select! {
                ended = self.copy(response) => ended,
                status = stopping => Err(status),
            };
            if !self.received.is_empty() {
                self.outlet.ready().await;
                self.forward();
            }
            match ended {
                Ok(trailers) => self.outlet.complete(Some(trailers)),
                Err(status) => self.outlet.complete_with(&status),
            }
            self.outlet.ready().await;
        };
        tokio::select! {
            () = relaying => {}
            () = closed => {}
        }
    }

    /// Passes data on until the replicator ends the call, and returns its trailers.
    async fn copy(&mut self, mut response: ReplicatorHttp2ResponseBody) -> Result<HeaderMap, Status> {
        // The size of the piece that the client's connection has taken, and not written yet.
        let mut unwritten = 0;
        loop {
            tokio::select! {
                biased;
                data = response.data() => {
                    let Some(data) = data? else { return response.trailers().await };
                    // This always succeeds, because the budget is larger than the windows of all calls together.
                    self.share.try_grow(data.len());
                    self.received.extend_from_slice(&data);
                }
                () = self.outlet.ready(), if unwritten > 0 || !self.received.is_empty() => {
                    response.release(unwritten);
                    unwritten = self.received.len();
                    if unwritten > 0 {
                        self.forward();
                    }
                }
            }
        }
    }

    fn forward(&mut self) {
        let share = std::mem::replace(&mut self.share, self.budget.share());
        self.outlet.send(std::mem::take(&mut self.received), Some(share));
    }
}
