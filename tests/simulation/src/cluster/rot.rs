//! Changes bytes on disks while the processes are stopped.

use std::ops::Range;
use std::time::Duration;

use raftlog_model::ids::NodeNumber;
use raftlog_storage::DataFileName;
use raftlog_storage::simulated::MemoryDisk;
use rand::RngExt;

use super::SimCluster;
use crate::coverage::CoveragePoint;
use crate::disk::SimDiskCorruption;

/// Each sector of the log starts with a stamp, whose highest bit marks the first sector of a batch.
const SECTOR_BYTES: usize = 512;
const STAMP_BYTES: usize = 8;
const HEAD: u64 = 1 << 63;
/// Size of the header of a batch after its first stamp.
const BATCH_HEAD_BYTES: usize = 48;
/// Position of the length of the payload in the first sector.
const PAYLOAD_LENGTH: Range<usize> = 44..48;

impl SimCluster {
    /// Changes a few bytes. The process detects it at its next start.
    pub(super) fn rot(&mut self, number: NodeNumber) {
        let of_replicator = self.random.random_bool(0.3);
        let may_rot = if of_replicator {
            self.may_lose_history(number)
        } else {
            self.may_be_impaired(number)
        };
        if !may_rot {
            return;
        }
        self.count(CoveragePoint::Rotted);
        self.power_fails(number);
        if !of_replicator && self.one_in(2) {
            self.rot_last_batch(number);
        } else {
            for _ in 0..self.random.random_range(1..=3) {
                self.rot_a_byte(number, of_replicator);
            }
        }
        self.start_soon(number, Duration::from_secs(5));
    }

    fn rot_a_byte(&mut self, number: NodeNumber, of_replicator: bool) {
        let Some(pod) = self.pods.get_mut(&number) else {
            return;
        };
        let disk = if of_replicator {
            &mut pod.replicator_disk
        } else {
            &mut pod.node_disk
        };
        let names = disk.content.names();
        if names.is_empty() {
            return;
        }
        let file = names[self.random.random_range(0..names.len())];
        let content = disk.content.content(file).unwrap_or_default();
        let written = content
            .iter()
            .rposition(|byte| *byte != 0)
            .map_or(0, |last| last + 1);
        if written > 0 {
            // Prefers the end of a file, which is the most critical part.
            let from = if self.random.random_bool(0.5) {
                written.saturating_sub(1_024)
            } else {
                0
            };
            let offset = self.random.random_range(from..written);
            let before = sequence(&disk.content, file, offset);
            disk.content.corrupt_byte(file, offset);
            // An older stamp may look like earlier content of a recycled file.
            disk.corrupt(if sequence(&disk.content, file, offset) < before {
                SimDiskCorruption::LooksUnwritten
            } else {
                SimDiskCorruption::Detectable
            });
        }
    }

    /// Changes the last batch. It may contain entries that no other node has, and no later batch reveals the corruption.
    fn rot_last_batch(&mut self, number: NodeNumber) {
        let Some(pod) = self.pods.get_mut(&number) else {
            return;
        };
        let Some((file, begins, bytes)) = last_batch(&pod.node_disk.content) else {
            return;
        };
        // Size of the data in a sector.
        let data_bytes = SECTOR_BYTES - STAMP_BYTES;
        let at = self.random.random_range(0..bytes);
        let offset = begins + at / data_bytes * SECTOR_BYTES + STAMP_BYTES + at % data_bytes;
        pod.node_disk.content.corrupt_byte(file, offset);
        pod.node_disk.corrupt(SimDiskCorruption::Detectable);
        self.count(CoveragePoint::LastBatchRotted);
    }
}

/// The sequence of the batch in the stamp of the sector at an offset.
fn sequence(disk: &MemoryDisk, file: DataFileName, offset: usize) -> Option<u64> {
    let sector = disk.content(file)?.get(offset / SECTOR_BYTES * SECTOR_BYTES..)?;
    let stamp = sector.get(..STAMP_BYTES)?.try_into().ok()?;
    Some(u64::from_le_bytes(stamp) & !HEAD)
}

/// The last batch of a log: its file, its offset, and its size without stamps.
fn last_batch(disk: &MemoryDisk) -> Option<(DataFileName, usize, usize)> {
    let number = |field: &[u8]| field.try_into().ok().map(u64::from_le_bytes);
    let mut last: Option<(u64, DataFileName, usize, usize)> = None;
    for file in disk.names() {
        if !file.to_string().starts_with("log-") {
            continue;
        }
        let content = disk.content(file).unwrap_or_default();
        for (at, sector) in content.as_chunks::<SECTOR_BYTES>().0.iter().enumerate() {
            let stamp = sector
                .get(..STAMP_BYTES)
                .and_then(number)
                .filter(|stamp| stamp & HEAD != 0);
            if let Some(stamp) = stamp.filter(|stamp| last.is_none_or(|(latest, ..)| latest < *stamp)) {
                let length = sector.get(PAYLOAD_LENGTH)?;
                let length = u32::from_le_bytes(length.try_into().ok()?);
                let bytes = BATCH_HEAD_BYTES + usize::try_from(length).ok()?;
                last = Some((stamp, file, at * SECTOR_BYTES, bytes));
            }
        }
    }
    last.map(|(_, file, begins, bytes)| (file, begins, bytes))
}
