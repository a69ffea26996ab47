//! A file of the simulated disk, whose sectors may be lost until they are fsynced.

use std::collections::{BTreeMap, BTreeSet};

use rand::Rng;

use super::{coin_flip, random_below};
use crate::disk::SECTOR;

/// A file, with the content that the operating system shows and the content that is durable.
#[derive(Debug, Clone, Default)]
pub(super) struct MemoryFile {
    pub(super) visible: Vec<u8>,
    /// Its minimum length after a power failure.
    durable_length: usize,
    /// The durable content of the sectors that differ from `visible`.
    volatile: BTreeMap<usize, Vec<u8>>,
    /// The sectors whose write has failed. No later fsync writes them; they must be written again.
    failed_sectors: BTreeSet<usize>,
    /// The directory contains the file even after a power failure.
    pub(super) linked: bool,
}

impl MemoryFile {
    /// An empty file that is not fsynced.
    pub(super) fn empty(linked: bool) -> Self {
        Self {
            linked,
            ..Self::default()
        }
    }

    pub(super) fn durable(visible: Vec<u8>) -> Self {
        Self {
            durable_length: visible.len(),
            visible,
            volatile: BTreeMap::new(),
            failed_sectors: BTreeSet::new(),
            linked: true,
        }
    }

    pub(super) fn write(&mut self, offset: usize, data: &[u8]) {
        if data.is_empty() {
            return;
        }
        let end = offset + data.len();
        for sector in offset / SECTOR..end.div_ceil(SECTOR) {
            let start = (sector * SECTOR).min(self.visible.len());
            let before = self
                .visible
                .get(start..(start + SECTOR).min(self.visible.len()))
                .unwrap_or_default();
            self.volatile.entry(sector).or_insert_with(|| before.to_vec());
            self.failed_sectors.remove(&sector);
        }
        if self.visible.len() < end {
            // In a debug build, this is many times faster than `resize`.
            self.visible.extend_from_slice(&vec![0; end - self.visible.len()]);
        }
        if let Some(part) = self.visible.get_mut(offset..end) {
            part.copy_from_slice(data);
        }
    }

    pub(super) fn fsync(&mut self) {
        let given_up = &self.failed_sectors;
        self.volatile.retain(|sector, _| given_up.contains(sector));
        self.durable_length = self.visible.len();
    }

    /// The write of all sectors that are not fsynced has failed: no later fsync writes them.
    pub(super) fn fail_unsynced_sectors(&mut self) {
        self.failed_sectors = self.volatile.keys().copied().collect();
    }

    /// Loses some of the sectors that are not fsynced, and possibly the length that is not fsynced. Returns whether a
    /// sector survived although an earlier sector was lost.
    pub(super) fn lose_unsynced_sectors(&mut self, random: &mut dyn Rng) -> bool {
        let mut lost = false;
        let mut disordered = false;
        let mut length = if coin_flip(random) {
            self.durable_length
        } else {
            self.visible.len()
        };
        // Each sector survives with a probability of 0, 1/4, 1/2, 3/4 or 31/32, which is chosen once for the file. So the extremes, that
        // all sectors or a single one are lost, occur often.
        let keeps = random_below(random, 5);
        let given_up = std::mem::take(&mut self.failed_sectors);
        for (sector, before) in std::mem::take(&mut self.volatile) {
            let keep = if given_up.contains(&sector) {
                false
            } else if keeps < 4 {
                random_below(random, 4) < keeps
            } else {
                random_below(random, 32) > 0
            };
            lost |= !keep;
            disordered |= keep && lost;
            let start = sector * SECTOR;
            let end = (start + SECTOR).min(self.visible.len());
            if keep {
                length = length.max(end);
            } else if let Some(part) = self.visible.get_mut(start..end) {
                part.fill(0);
                if let Some(part) = part.get_mut(..before.len()) {
                    part.copy_from_slice(&before);
                }
            }
        }
        self.visible.truncate(length);
        self.fsync();
        self.linked = true;
        disordered
    }
}
