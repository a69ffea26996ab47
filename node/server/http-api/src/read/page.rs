//! `page=true`: the first operations of a read as one JSON document, for clients that parse a response as a whole. The document is written
//! as the operations arrive, so it takes no more memory than lines do.

use raftlog_net::streams::BackpressuredHttpBodyWriter;

use super::batch::HttpEncodedBatch;
use super::expiry::HttpReportedExpiry;
use super::selection::HttpLogReadOptions;
use super::upstream::ReplicatorResponseReader;
use super::writer::{HttpReadAbortReason, write_budgeted};
use crate::json::JsonPageEnvelope;
use crate::model::operations::{OperationPageJson, PAGE_OPERATIONS_MAX};

/// Maximum bytes of JSON of the operations, unless the first alone has more.
const BYTES_MAX: usize = 4 << 20;

/// A page that is being filled.
pub(super) struct ReadPageWriter {
    /// The number of operations that the page may still take.
    remaining: u64,
    bytes: usize,
    searched_through: u64,
    expiry: HttpReportedExpiry,
    /// The first operation that the page could not take.
    next: Option<u64>,
}

impl ReadPageWriter {
    /// An empty page for the selection. This sets the selection's limit to one operation more than the page takes, which shows whether
    /// another page follows.
    pub(super) fn of(selection: &mut HttpLogReadOptions) -> Self {
        let remaining = selection.limit.unwrap_or(u64::MAX).min(PAGE_OPERATIONS_MAX);
        selection.limit = selection.last.is_none().then_some(remaining + 1);
        Self {
            remaining,
            bytes: 0,
            searched_through: selection.from - 1,
            expiry: HttpReportedExpiry::default(),
            next: None,
        }
    }

    pub(super) async fn send(
        mut self,
        mut received: Option<HttpEncodedBatch>,
        mut upstream: ReplicatorResponseReader,
        writer: &mut BackpressuredHttpBodyWriter,
    ) -> Result<(), HttpReadAbortReason> {
        writer.write(&self.envelope().start).await;
        while let Some(batch) = received {
            write_budgeted(writer, self.take(&batch), &batch.share).await?;
            if self.next.is_some() {
                break;
            }
            drop(batch);
            writer.ready().await;
            received = upstream.next().await?;
        }
        writer.write(&self.envelope().end).await;
        Ok(())
    }

    fn envelope(&self) -> JsonPageEnvelope {
        JsonPageEnvelope::of(&OperationPageJson {
            operations: &[],
            next: self.next,
            searched_through: self.searched_through,
            expired_through: Some(self.expiry.through).filter(|through| *through > 0),
            expiry_checksum: Some(self.expiry.checksum).filter(|checksum| *checksum > 0),
        })
    }

    /// The text of the operations that fit.
    fn take<'a>(&mut self, batch: &'a HttpEncodedBatch) -> &'a [u8] {
        let before = self.bytes;
        self.expiry = batch.expiry;
        self.searched_through = self.searched_through.max(batch.searched_through);
        for (index, length) in batch.lengths() {
            if self.remaining == 0 || (self.bytes > 0 && self.bytes + length > BYTES_MAX) {
                self.next = Some(index);
                self.searched_through = index.saturating_sub(1);
                break;
            }
            self.remaining -= 1;
            self.bytes += length;
        }
        let text = &batch.text()[..self.bytes - before];
        text.strip_prefix(b",").filter(|_| before == 0).unwrap_or(text)
    }
}
