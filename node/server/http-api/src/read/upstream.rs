//! The messages of a watch or read at the replicator. A message is only taken when the budget allows it and its encoding; until then,
//! flow control holds it back.

use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::BodyExt as _;
use prost::Message;
use raftlog_access::{AuthorizedReadScope, ReadAuthorizer};
use raftlog_net::budget::{ClientFairnessKey, MemoryBudget, MemoryBudgetReservation};
use raftlog_net::streams::grpc::PREFIX_BYTES;
use raftlog_net::streams::{EVICT_AFTER, StreamSlot};
use raftlog_proto::{
    MESSAGE_BYTES_MAX, SHORT_SUBJECTS_PAGE_BYTES_MAX, SUBJECTS_PAGE_BYTES_MAX, error, reason, v1,
};
use tokio::time::Instant;
use tonic::body::Body;
use tonic::{Code, Status};

use super::batch::{HttpEncodedBatch, ReadResponseFormat};
use crate::backend::ReplicatorReadBackend;
use crate::shared::ResponseMemoryBudgets;

/// Messages up to this length are in the budget [`ResponseMemoryBudgets::short`].
const SHORT_BYTES_MAX: usize = 8 << 10;
/// Until it is encoded, a message counts this many times its length: in JSON, a byte takes up to six.
pub(super) const ENCODING_GROWTH_FACTOR: usize = 8;
/// A page of subjects is requested at most this often, and then rejected.
const PAGE_ATTEMPTS_MAX: usize = 5;
/// Memory is reserved for this many times the length of a page, because the page can grow until it is requested again.
const PAGE_HEADROOM: usize = 2;

/// Makes the calls to the replicator for one response.
pub(super) struct ReplicatorReadClient {
    pub(super) replicator: Arc<dyn ReplicatorReadBackend>,
    pub(super) slot: Arc<StreamSlot>,
    pub(super) budgets: ResponseMemoryBudgets,
    pub(super) reader: ReadAuthorizer,
    /// The result of authorizing the read.
    pub(super) visibility: AuthorizedReadScope,
}

pub(super) struct ReplicatorResponseReader {
    body: Body,
    /// Bytes of the body that are not taken yet.
    rest: Bytes,
    /// The call has ended successfully.
    has_ended: bool,
    /// `None` for a watch. The messages of a read have no resume token, and get this instead.
    token: Option<String>,
    format: ReadResponseFormat,
    budgets: ResponseMemoryBudgets,
    client: ClientFairnessKey,
}

impl ReplicatorReadClient {
    pub(super) async fn read(
        &self,
        request: &v1::ReadRequest,
        format: ReadResponseFormat,
    ) -> Result<ReplicatorResponseReader, Status> {
        let body = self.replicator.read(&self.slot, self.visibility, request).await;
        let body = body.map_err(|failure| self.reader.explain(self.visibility, failure))?;
        Ok(self.upstream(body, format).with_token(String::new()))
    }

    /// The outcomes of the reads, and a share that also allows their encoding.
    pub(super) async fn read_many(
        &self,
        reads: Vec<v1::ReadRequest>,
    ) -> Result<(Vec<v1::ReadOutcome>, MemoryBudgetReservation), Status> {
        if reads.is_empty() {
            return Ok((Vec::new(), self.budgets.short.share()));
        }
        let body = self.replicator.read_many(&self.slot, &self.reader, reads).await?;
        let mut upstream = self.upstream(body, ReadResponseFormat::Data);
        let length = upstream.next_length().await?.ok_or_else(broken)?;
        let mut share = budget_of_operations(&self.budgets, length).share_for(self.slot.client());
        share.grow(memory_for(length)).await;
        let response: v1::ReadManyResponse = upstream.only_message(length).await?;
        Ok((response.outcomes, share))
    }

    pub(super) async fn watch(
        &self,
        request: &v1::WatchRequest,
        format: ReadResponseFormat,
    ) -> Result<ReplicatorResponseReader, Status> {
        Ok(self.upstream(
            self.replicator
                .watch(&self.slot, self.visibility, request)
                .await?,
            format,
        ))
    }

    /// A page of subjects, and a share that also allows its encoding.
    ///
    /// The replicator aborts a page that is not read while others wait for its memory. So a page that has to wait for the budget of this
    /// node is abandoned, and requested again once memory is reserved for it.
    pub(super) async fn list_subjects(
        &self,
        request: &v1::ListSubjectsRequest,
    ) -> Result<(v1::ListSubjectsResponse, MemoryBudgetReservation), Status> {
        let mut reserved: Option<MemoryBudgetReservation> = None;
        for attempt in 1..=PAGE_ATTEMPTS_MAX {
            let (upstream, length) = while_reserved(&mut reserved, self.open_page(request)).await?;
            let needed = memory_for(length);
            if let Some(mut share) = reserved.take().filter(|share| share.bytes() >= needed) {
                share.shrink_to(needed);
                return Ok((upstream.only_message(length).await?, share));
            }
            let mut share = budget_of_page(&self.budgets, length).share_for(self.slot.client());
            if share.try_grow(needed) {
                return Ok((upstream.only_message(length).await?, share));
            }
            drop(upstream);
            if attempt == PAGE_ATTEMPTS_MAX {
                break;
            }
            let expected = (PAGE_HEADROOM * length).min(SUBJECTS_PAGE_BYTES_MAX);
            share.grow(memory_for(expected.max(length))).await;
            reserved = Some(share);
        }
        let message =
            "this node has no memory for the page, as other responses are not read yet: try again later";
        Err(error::status(
            Code::ResourceExhausted,
            reason::BACKPRESSURE,
            message,
        ))
    }

    /// Requests a page of subjects, and reads only its length.
    async fn open_page(
        &self,
        request: &v1::ListSubjectsRequest,
    ) -> Result<(ReplicatorResponseReader, usize), Status> {
        let body = self
            .replicator
            .list_subjects(&self.slot, self.visibility, request)
            .await?;
        let mut upstream = self.upstream(body, ReadResponseFormat::Data);
        let length = upstream.next_length().await?.ok_or_else(broken)?;
        Ok((upstream, length))
    }

    fn upstream(&self, body: Body, format: ReadResponseFormat) -> ReplicatorResponseReader {
        ReplicatorResponseReader {
            body,
            rest: Bytes::new(),
            has_ended: false,
            token: None,
            format,
            budgets: self.budgets.clone(),
            client: self.slot.client(),
        }
    }
}

impl ReplicatorResponseReader {
    /// Gives the messages of a read the token of a watch, from which the IDs of their events take the cluster.
    pub(super) fn with_token(mut self, token: String) -> Self {
        self.token = Some(token);
        self
    }

    /// Waits until it is known whether another message follows.
    pub(super) async fn is_at_end(&mut self) -> Result<bool, Status> {
        while self.rest.is_empty() && !self.has_ended {
            let frame = self.body.frame().await.ok_or_else(broken)??;
            match frame.into_data() {
                Ok(data) => self.rest = data,
                Err(frame) => match frame.trailers_ref().and_then(Status::from_header_map) {
                    Some(status) if status.code() == Code::Ok => self.has_ended = true,
                    status => return Err(status.unwrap_or_else(broken)),
                },
            }
        }
        Ok(self.rest.is_empty())
    }

    /// The length of the next message, whose bytes then have to be taken; `None` after the last.
    async fn next_length(&mut self) -> Result<Option<usize>, Status> {
        if self.is_at_end().await? {
            return Ok(None);
        }
        let prefix = self.take(PREFIX_BYTES).await?;
        let length = match prefix[..] {
            [0, a, b, c, d] => u32::from_be_bytes([a, b, c, d]) as usize,
            _ => return Err(broken()),
        };
        if length > MESSAGE_BYTES_MAX {
            return Err(broken());
        }
        Ok(Some(length))
    }

    /// The only message of a call of `ListSubjects` or `ReadMany`.
    async fn only_message<M: Message + Default>(mut self, length: usize) -> Result<M, Status> {
        let bytes = Bytes::from(self.take(length).await?);
        // A call that is left before its end would be reset.
        if !self.is_at_end().await? {
            return Err(broken());
        }
        M::decode(bytes).map_err(|_| broken())
    }

    /// The next message, or `None` after the last. The call cannot go on if this is cancelled.
    pub(super) async fn next(&mut self) -> Result<Option<HttpEncodedBatch>, Status> {
        let Some(length) = self.next_length().await? else {
            return Ok(None);
        };
        let mut share = budget_of_operations(&self.budgets, length).share_for(self.client);
        share.grow(memory_for(length)).await;
        let bytes = Bytes::from(self.take(length).await?);
        let message = match &self.token {
            None => v1::WatchResponse::decode(bytes),
            Some(token) => v1::ReadResponse::decode(bytes).map(|read| v1::WatchResponse {
                operations: read.operations,
                commit_index: read.commit_index,
                resume_token: token.clone(),
                searched_through: read.searched_through,
                since_index: read.since_index,
                expired_through: read.expired_through,
                expiry_checksum: read.expiry_checksum,
                ..Default::default()
            }),
        };
        Ok(Some(HttpEncodedBatch::encode(
            message.map_err(|_| broken())?,
            self.format,
            share,
        )))
    }

    /// The next message of a call that has to have one, as a watch does.
    pub(super) async fn expect_next(&mut self) -> Result<HttpEncodedBatch, Status> {
        self.next().await?.ok_or_else(broken)
    }

    /// Copies the next `length` bytes, because the body yields more only when the previous bytes are dropped.
    async fn take(&mut self, length: usize) -> Result<Vec<u8>, Status> {
        let mut bytes = Vec::with_capacity(length);
        while bytes.len() < length {
            if self.is_at_end().await? {
                return Err(broken());
            }
            let count = self.rest.len().min(length - bytes.len());
            bytes.extend_from_slice(&self.rest[..count]);
            self.rest = self.rest.slice(count..);
        }
        Ok(bytes)
    }
}

/// The memory for a message of this length and its encoding.
fn memory_for(length: usize) -> usize {
    size_of::<HttpEncodedBatch>() + ENCODING_GROWTH_FACTOR * length
}

/// Waits for the replicator. If that takes long, and others wait for the reserved memory, they get it.
async fn while_reserved<T>(
    reserved: &mut Option<MemoryBudgetReservation>,
    call: impl Future<Output = T>,
) -> T {
    let mut call = pin!(call);
    if let Some(share) = reserved {
        tokio::select! {
            biased;
            outcome = &mut call => return outcome,
            () = share.evicted(Instant::now() + EVICT_AFTER) => {}
        }
        *reserved = None;
    }
    call.await
}

fn budget_of_operations(budgets: &ResponseMemoryBudgets, length: usize) -> &Arc<MemoryBudget> {
    if length <= SHORT_BYTES_MAX {
        &budgets.short
    } else {
        &budgets.long
    }
}

fn budget_of_page(budgets: &ResponseMemoryBudgets, length: usize) -> &Arc<MemoryBudget> {
    if length > SHORT_BYTES_MAX && length <= SHORT_SUBJECTS_PAGE_BYTES_MAX {
        &budgets.short_pages
    } else {
        budget_of_operations(budgets, length)
    }
}

/// The error for a response of the replicator that ends too early or cannot be used.
pub(super) fn broken() -> Status {
    let message =
        "this node's replicator has sent an incomplete or invalid response: continue at another node";
    error::status(Code::Unavailable, reason::NO_REPLICATOR, message)
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use prometheus_client::metrics::counter::Counter;
    use prometheus_client::metrics::gauge::Gauge;
    use raftlog_net::streams::grpc::prefix;
    use raftlog_net::streams::{BackpressuredHttpBodyWriter, StreamLimiter, StreamSlotKind};
    use tokio::time::{sleep, timeout};

    use super::*;
    use crate::metrics::HttpApiMetrics;

    const PAGE_BYTES: usize = 1 << 20;

    /// A replicator whose memory others wait for: it aborts a page that is not read in time. Each page is longer than the one before.
    struct MockEvictingReplicator {
        calls: AtomicUsize,
        /// The time that each call after the first waits for the replicator's memory.
        delay: Duration,
    }

    #[tonic::async_trait]
    impl ReplicatorReadBackend for MockEvictingReplicator {
        fn slot(
            &self,
            kind: StreamSlotKind,
            address: Option<SocketAddr>,
            client: ClientFairnessKey,
        ) -> Result<Arc<StreamSlot>, Status> {
            let slots = StreamLimiter::new(1, 2, &Gauge::default(), &Counter::default());
            Ok(slots.take_for(kind, address, client).unwrap())
        }

        async fn read_many(
            &self,
            _: &Arc<StreamSlot>,
            _: &ReadAuthorizer,
            _: Vec<v1::ReadRequest>,
        ) -> Result<Body, Status> {
            Err(Status::unimplemented("it has only pages"))
        }

        async fn read(
            &self,
            _: &Arc<StreamSlot>,
            _: AuthorizedReadScope,
            _: &v1::ReadRequest,
        ) -> Result<Body, Status> {
            Err(Status::unimplemented("it has only pages"))
        }

        async fn watch(
            &self,
            _: &Arc<StreamSlot>,
            _: AuthorizedReadScope,
            _: &v1::WatchRequest,
        ) -> Result<Body, Status> {
            Err(Status::unimplemented("it has only pages"))
        }

        async fn list_subjects(
            &self,
            _: &Arc<StreamSlot>,
            _: AuthorizedReadScope,
            _: &v1::ListSubjectsRequest,
        ) -> Result<Body, Status> {
            let earlier_calls = self.calls.fetch_add(1, Ordering::Relaxed);
            if earlier_calls > 0 {
                sleep(self.delay).await;
            }
            let page = v1::ListSubjectsResponse {
                next: "x".repeat(PAGE_BYTES + earlier_calls),
                ..Default::default()
            };
            let bytes = [&prefix(page.encoded_len())[..], &page.encode_to_vec()].concat();
            let (mut writer, body) = BackpressuredHttpBodyWriter::open(None);
            tokio::spawn(async move {
                if timeout(EVICT_AFTER, writer.write(&bytes)).await.is_ok() {
                    writer.complete_with(&Status::ok(""));
                }
            });
            Ok(Body::new(body))
        }
    }

    /// The calls of one client, and a share of another that has all memory for long responses.
    async fn calls_without_memory(delay: Duration) -> (ReplicatorReadClient, MemoryBudgetReservation) {
        let replicator = Arc::new(MockEvictingReplicator {
            calls: AtomicUsize::new(0),
            delay,
        });
        let calls = ReplicatorReadClient {
            slot: replicator
                .slot(StreamSlotKind::Finite, None, ClientFairnessKey(1))
                .unwrap(),
            replicator,
            budgets: ResponseMemoryBudgets::new(&HttpApiMetrics::default()),
            reader: ReadAuthorizer::default(),
            visibility: AuthorizedReadScope::Full,
        };
        let mut everything = calls.budgets.long.share_for(ClientFairnessKey(2));
        everything.grow(usize::MAX).await;
        (calls, everything)
    }

    #[tokio::test(start_paused = true)]
    async fn page_that_waits_for_the_memory_of_the_node_is_not_aborted() {
        let (calls, everything) = calls_without_memory(Duration::ZERO).await;
        let request = v1::ListSubjectsRequest::default();
        let (listed, ()) = tokio::join!(calls.list_subjects(&request), async {
            sleep(2 * EVICT_AFTER).await;
            drop(everything);
        });
        let (page, share) = listed.unwrap();
        assert_eq!(page.next.len(), PAGE_BYTES + 1);
        assert_eq!(share.bytes(), memory_for(page.encoded_len()));
    }

    #[tokio::test(start_paused = true)]
    async fn page_that_waits_for_the_replicator_holds_up_no_other_client() {
        let (calls, everything) = calls_without_memory(10 * EVICT_AFTER).await;
        let request = v1::ListSubjectsRequest::default();
        let (listed, waited) = tokio::join!(calls.list_subjects(&request), async {
            sleep(EVICT_AFTER).await;
            drop(everything);
            let began = Instant::now();
            calls
                .budgets
                .long
                .share_for(ClientFairnessKey(3))
                .grow(usize::MAX)
                .await;
            began.elapsed()
        });
        assert_eq!(waited, EVICT_AFTER);
        assert_eq!(listed.unwrap().0.next.len(), PAGE_BYTES + 1);
    }

    #[tokio::test(start_paused = true)]
    async fn page_that_always_loses_its_memory_is_refused() {
        let (calls, mut everything) = calls_without_memory(10 * EVICT_AFTER).await;
        let request = v1::ListSubjectsRequest::default();
        let other_client = async {
            loop {
                while calls.budgets.long.waiting() == 0 {
                    sleep(EVICT_AFTER).await;
                }
                everything.shrink_to(0);
                everything.grow(usize::MAX).await;
            }
        };
        let listed = tokio::select! {
            listed = calls.list_subjects(&request) => listed,
            () = other_client => unreachable!("it never ends"),
        };
        assert_eq!(listed.unwrap_err().code(), Code::ResourceExhausted);
    }
}
