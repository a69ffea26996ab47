//! Watches and reads of the HTTP API. A response keeps one place for all its calls.

use std::net::SocketAddr;
use std::sync::Arc;

use raftlog_http_api::{Reader, Reading};
use raftlog_proto::v1::{ReadRequest, WatchRequest};
use tonic::Status;
use tonic::body::Body;

use super::places::{Kind, Place};
use super::{Client, Relay};

struct Placed {
    relay: Relay,
    place: Arc<Place>,
}

impl Relay {
    /// Takes a place for a response on the connection from `address`.
    pub(crate) fn reader(
        &self,
        reading: Reading,
        address: Option<SocketAddr>,
    ) -> Result<Arc<dyn Reader>, Status> {
        let kind = match reading {
            Reading::Single => Kind::Single,
            Reading::Finite => Kind::Finite,
            Reading::Following => Kind::Following,
        };
        Ok(Arc::new(Placed {
            relay: self.clone(),
            place: Arc::new(self.places.take(kind, address)?),
        }))
    }
}

#[tonic::async_trait]
impl Reader for Placed {
    async fn read(&self, request: &ReadRequest) -> Result<Body, Status> {
        let place = Arc::clone(&self.place);
        self.relay
            .stream_at(place, "Read", Client::default(), request)
            .await
    }

    async fn watch(&self, request: &WatchRequest) -> Result<Body, Status> {
        let place = Arc::clone(&self.place);
        self.relay
            .stream_at(place, "Watch", Client::default(), request)
            .await
    }
}
