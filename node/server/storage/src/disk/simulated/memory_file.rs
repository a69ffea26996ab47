//! A file of the simulated disk, whose sectors may be lost until they are fsynced.

use std::collections::{BTreeMap, BTreeSet};

use rand::Rng;

use super::{below, coin};
use crate::disk::SECTOR;

/// A file, with the content that the operating system shows and the content that is durable.
#[derive(Debug, Clone, Default)]
pub(super) struct MemoryFile {
    pub(super) shown: Vec<u8>,
    /// Its minimum length after a power failure.
    durable_length: usize,
    /// The durable content of the sectors that differ from `shown`.
    volatile: BTreeMap<usize, Vec<u8>>,
    /// The sectors whose write has failed. No later fsync writes them; they must be written again.
    given_up: BTreeSet<usize>,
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

    pub(super) fn durable(shown: Vec<u8>) -> Self {
        Self {
            durable_length: shown.len(),
            shown,
            volatile: BTreeMap::new(),
            given_up: BTreeSet::new(),
            linked: true,
        }
    }

    pub(super) fn write(&mut self, offset: usize, data: &[u8]) {
        if data.is_empty() {
            return;
        }
        let end = offset + data.len();
        for sector in offset / SECTOR..end.div_ceil(SECTOR) {
            let start = (sector * SECTOR).min(self.shown.len());
            let before = self
                .shown
                .get(start..(start + SECTOR).min(self.shown.len()))
                .unwrap_or_default();
            self.volatile.entry(sector).or_insert_with(|| before.to_vec());
            self.given_up.remove(&sector);
        }
        if self.shown.len() < end {
            // In a debug build, this is many times faster than `resize`.
            self.shown.extend_from_slice(&vec![0; end - self.shown.len()]);
        }
        if let Some(part) = self.shown.get_mut(offset..end) {
            part.copy_from_slice(data);
        }
    }

    pub(super) fn fsync(&mut self) {
        let given_up = &self.given_up;
        self.volatile.retain(|sector, _| given_up.contains(sector));
        self.durable_length = self.shown.len();
    }

    /// The write of all sectors that are not fsynced has failed: no later fsync writes them.
    pub(super) fn give_up(&mut self) {
        self.given_up = self.volatile.keys().copied().collect();
    }

    /// Loses some of the sectors that are not fsynced, and possibly the length that is not fsynced. Returns whether a
    /// sector survived although an earlier sector was lost.
    pub(super) fn lose(&mut self, random: &mut dyn Rng) -> bool {
        let mut lost = false;
        let mut disordered = false;
        let mut length = if coin(random) {
            self.durable_length
        } else {
            self.shown.len()
        };
        // Each sector survives with a probability of 0, 1/4, 1/2, 3/4 or 31/32, which is chosen once for the file. So the extremes, that
        // all sectors or a single one are lost, occur often.
        let keeps = below(random, 5);
        let given_up = std::mem::take(&mut self.given_up);
        for (sector, before) in std::mem::take(&mut self.volatile) {
            let keep = if given_up.contains(&sector) {
                false
            } else if keeps < 4 {
                below(random, 4) < keeps
            } else {
                below(random, 32) > 0
            };
            lost |= !keep;
            disordered |= keep && lost;
            let start = sector * SECTOR;
            let end = (start + SECTOR).min(self.shown.len());
            if keep {
                length = length.max(end);
            } else if let Some(part) = self.shown.get_mut(start..end) {
                part.fill(0);
                if let Some(part) = part.get_mut(..before.len()) {
                    part.copy_from_slice(&before);
                }
            }
        }
        self.shown.truncate(length);
        self.fsync();
        self.linked = true;
        disordered
    }
}
