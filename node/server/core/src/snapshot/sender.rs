//! Sends snapshots to followers that need entries which the leader's log no longer holds. Each follower has one transfer. The sender
//! reads the data from disk chunk by chunk and limits the bytes in flight. When messages are lost, consensus requests the snapshot again,
//! and the transfer resumes at the offset that the follower names.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use raftlog_model::ids::{LogIndex, MemberId};
use raftlog_storage::snapshots::{SnapshotStore, SnapshotStoreRejection, StoredSnapshotManifest};
use raftlog_time::MonotonicTime;

use crate::api::{InstallSnapshotStatus, SnapshotId, SnapshotPart};

/// Data sent to one follower that it has not reported as stored.
const WINDOW_BYTES: u64 = 1 << 20;
/// Consensus requests a snapshot with every heartbeat. After this many requests without a response, the follower is offered the snapshot
/// again. A broken connection interrupts the transfer at once; this covers other losses.
const UNANSWERED_REQUESTS_MAX: u32 = 10;
/// Each offer without a response multiplies that number by [`BACKOFF_FACTOR`], up to this multiple: over a slow link, a chunk takes longer
/// than a few heartbeats, and another offer would begin it again.
const BACKOFF_MAX: u32 = 16;
const BACKOFF_FACTOR: u32 = 2;
/// Marks the IDs of the sender's reads.
const READ_ID_BIT: u64 = 1 << 62;

/// All transfers of this leader.
#[derive(Debug, Default)]
pub(crate) struct SnapshotSender {
    transfers: BTreeMap<MemberId, OutgoingSnapshot>,
    /// Pending reads: the follower, the snapshot and the offset.
    reads: BTreeMap<u64, (MemberId, SnapshotId, u64)>,
    last_read: u64,
}

/// The transfer to one follower.
#[derive(Debug)]
struct OutgoingSnapshot {
    manifest: StoredSnapshotManifest,
    /// Offset of the next chunk to send; `None` until the follower has named the first.
    next: Option<u64>,
    /// Bytes on the follower's disk.
    received: u64,
    is_reading: bool,
    /// Requests of consensus since the follower's last response.
    unanswered: u32,
    /// Multiple of [`UNANSWERED_REQUESTS_MAX`] before the next offer.
    backoff: u32,
    /// The reason of the follower's last rejection.
    rejected: Option<String>,
    /// When consensus requested it last.
    requested_at: MonotonicTime,
}

impl OutgoingSnapshot {
    fn new(manifest: StoredSnapshotManifest, now: MonotonicTime) -> Self {
        Self {
            manifest,
            next: None,
            received: 0,
            is_reading: false,
            unanswered: 0,
            backoff: 1,
            rejected: None,
            requested_at: now,
        }
    }

    fn id(&self) -> SnapshotId {
        SnapshotId::of(&self.manifest)
    }

    /// The offset to read next, if the window has space and no read is pending.
    fn next_read(&self) -> Option<u64> {
        let next = self.next?;
        let is_due = next < self.manifest.checksum.bytes && next - self.received.min(next) < WINDOW_BYTES;
        (is_due && !self.is_reading).then_some(next)
    }
}

/// The state of a transfer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SnapshotSendProgress {
    /// The follower is receiving the snapshot that ends with the entry `last`, and has this many bytes of it on its disk.
    InProgress { last: LogIndex, received: u64 },
    /// The follower rejects the snapshot.
    Rejected,
}

/// The state of a transfer after a response.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum SnapshotSendOutcome {
    InProgress,
    /// The follower has everything that the snapshot covers.
    Done,
    /// The follower rejects the snapshot, for a reason that it has not given before.
    Rejected(String),
}

impl SnapshotSender {
    /// Consensus reports that a follower needs a snapshot. Returns the message to send, and whether it begins a transfer. Snapshots that
    /// end before `base`, where the leader's log begins, are too old, except for `first`: a follower that keeps its whole log gets
    /// that one.
    pub(crate) fn request(
        &mut self,
        now: MonotonicTime,
        member: MemberId,
        base: LogIndex,
        first: Option<&StoredSnapshotManifest>,
        snapshots: &SnapshotStore,
    ) -> Option<(SnapshotPart, bool)> {
        let offered = first.or(snapshots.newest().filter(|newest| newest.index >= base))?;
        let under_way = self.transfers.get_mut(&member).filter(|transfer| {
            let mut stored = snapshots.manifests();
            match first {
                Some(first) => *first == transfer.manifest,
                None => {
                    transfer.manifest.index >= base && stored.any(|manifest| *manifest == transfer.manifest)
                }
            }
        });
        let Some(transfer) = under_way else {
            let manifest = offered.clone();
            self.transfers
                .insert(member, OutgoingSnapshot::new(manifest.clone(), now));
            return Some((SnapshotPart::Offer(manifest), true));
        };
        transfer.requested_at = now;
        transfer.unanswered += 1;
        if transfer.unanswered < UNANSWERED_REQUESTS_MAX * transfer.backoff {
            return None;
        }
        transfer.unanswered = 0;
        transfer.backoff = (transfer.backoff * BACKOFF_FACTOR).min(BACKOFF_MAX);
        transfer.next = None;
        Some((SnapshotPart::Offer(transfer.manifest.clone()), false))
    }

    /// Takes a follower's response.
    pub(crate) fn response(
        &mut self,
        from: MemberId,
        id: SnapshotId,
        answer: InstallSnapshotStatus,
    ) -> SnapshotSendOutcome {
        let Some(transfer) = self
            .transfers
            .get_mut(&from)
            .filter(|transfer| transfer.id() == id)
        else {
            return SnapshotSendOutcome::InProgress;
        };
        transfer.unanswered = 0;
        let bytes = transfer.manifest.checksum.bytes;
        match answer {
            InstallSnapshotStatus::ResumeAt(offset) if offset <= bytes => {
                transfer.next = Some(offset);
                transfer.received = offset;
                transfer.rejected = None;
                SnapshotSendOutcome::InProgress
            }
            InstallSnapshotStatus::Received(offset) if offset <= bytes => {
                transfer.received = transfer.received.max(offset);
                transfer.backoff = 1;
                SnapshotSendOutcome::InProgress
            }
            // An offset beyond the end breaks the protocol: ignored.
            InstallSnapshotStatus::ResumeAt(_) | InstallSnapshotStatus::Received(_) => {
                SnapshotSendOutcome::InProgress
            }
            InstallSnapshotStatus::Installed => {
                self.transfers.remove(&from);
                SnapshotSendOutcome::Done
            }
            InstallSnapshotStatus::Rejected(why) => {
                transfer.next = None;
                if transfer.rejected.as_ref() == Some(&why) {
                    return SnapshotSendOutcome::InProgress;
                }
                transfer.rejected = Some(why.clone());
                SnapshotSendOutcome::Rejected(why)
            }
        }
    }

    /// The state of the transfer to a follower, if there is any.
    pub(crate) fn progress(&self, member: MemberId) -> Option<SnapshotSendProgress> {
        let transfer = self.transfers.get(&member)?;
        Some(if transfer.rejected.is_some() {
            SnapshotSendProgress::Rejected
        } else {
            SnapshotSendProgress::InProgress {
                last: transfer.manifest.index,
                received: transfer.received,
            }
        })
    }

    /// The followers that are receiving the snapshot that ends with this entry.
    pub(crate) fn receivers(&self, last: LogIndex) -> impl Iterator<Item = MemberId> {
        let of = self
            .transfers
            .iter()
            .filter(move |(_, transfer)| transfer.manifest.index == last && transfer.rejected.is_none());
        of.map(|(&member, _)| member)
    }

    /// Messages to a member may be lost. The next request of consensus offers it the same snapshot again, and it keeps the received chunks.
    pub(crate) fn interrupted(&mut self, member: MemberId) {
        if let Some(transfer) = self.transfers.get_mut(&member) {
            transfer.next = None;
            // This is as many unanswered requests as any transfer waits for.
            transfer.unanswered = UNANSWERED_REQUESTS_MAX * BACKOFF_MAX;
        }
    }

    /// Ends transfers that consensus has not requested for this long: the follower does not respond, or needs no snapshot any more.
    pub(crate) fn end_unrequested(&mut self, now: MonotonicTime, within: Duration) {
        self.transfers
            .retain(|_, transfer| now < transfer.requested_at + within);
    }

    /// Ends all transfers: this member no longer leads.
    pub(crate) fn stop(&mut self) {
        self.transfers.clear();
    }

    /// Starts the reads that are due.
    pub(crate) fn poll(&mut self, snapshots: &mut SnapshotStore) {
        let mut removed = Vec::new();
        for (&member, transfer) in &mut self.transfers {
            let Some(offset) = transfer.next_read() else {
                continue;
            };
            let read = READ_ID_BIT | (self.last_read + 1);
            match snapshots.read(read, transfer.manifest.index, offset) {
                Ok(()) => {
                    self.last_read += 1;
                    transfer.is_reading = true;
                    self.reads.insert(read, (member, transfer.id(), offset));
                }
                Err(SnapshotStoreRejection::Busy) => {}
                Err(_) => removed.push(member),
            }
        }
        // The next request of consensus begins a transfer of a newer snapshot.
        for member in removed {
            self.transfers.remove(&member);
        }
    }

    /// Takes the data of a read, `None` if the snapshot was removed or is corrupt. Returns the message to send; `None` if the read is not
    /// the sender's, or its transfer has ended.
    pub(crate) fn read_done(&mut self, read: u64, data: Option<Bytes>) -> Option<(MemberId, SnapshotPart)> {
        let (member, id, offset) = self.reads.remove(&read)?;
        let transfer = self
            .transfers
            .get_mut(&member)
            .filter(|transfer| transfer.id() == id)?;
        transfer.is_reading = false;
        let Some(data) = data else {
            self.transfers.remove(&member);
            return None;
        };
        if transfer.next != Some(offset) || data.is_empty() {
            return None;
        }
        transfer.next = Some(offset + data.len() as u64);
        Some((member, SnapshotPart::Data { id, offset, data }))
    }
}
