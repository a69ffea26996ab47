//! Judges whether a line's copy can be among the operations that the log no longer has. A copy is younger than its line, so it cannot if all
//! of those are older.

use std::collections::HashMap;

use raftlog_client::{Error, OperationLog, Selection};
use xxhash_rust::xxh3::xxh3_64;

use super::operation::earliest_copy_micros;
use crate::cluster::retained::read_retained;

/// A cache with this many entries is emptied.
const CACHED_MAX: usize = 200_000;

pub(super) struct ImportHistoryHorizon {
    log: OperationLog,
    /// The time of the first operation that is kept after an index.
    times: HashMap<u64, u64>,
    /// By the hash of the subject.
    cutoffs: HashMap<u64, u64>,
}

impl ImportHistoryHorizon {
    pub(super) fn new(log: OperationLog) -> Self {
        Self {
            log,
            times: HashMap::new(),
            cutoffs: HashMap::new(),
        }
    }

    /// Whether a copy of a line with this origin can have an index up to this one.
    pub(super) async fn may_precede(&mut self, origin: u64, index: u64) -> Result<bool, Error> {
        if index == 0 {
            return Ok(false);
        }
        if !self.times.contains_key(&index) {
            let time = Box::pin(self.time_after(index)).await?;
            remember(&mut self.times, index, time);
        }
        Ok(earliest_copy_micros(origin) <= self.times[&index])
    }

    /// `highest_cutoff` is that of a read with this subject among others.
    pub(super) async fn may_have_expired(
        &mut self,
        subject: &str,
        origin: u64,
        highest_cutoff: u64,
    ) -> Result<bool, Error> {
        if subject.is_empty() || !self.may_precede(origin, highest_cutoff).await? {
            return Ok(false);
        }
        let hash = xxh3_64(subject.as_bytes());
        if !self.cutoffs.contains_key(&hash) {
            let last = Selection::new().subject(subject).last(1).skip_expired(true);
            let read = |from| self.log.read_selected(last.clone().from_index(from)).collect();
            let (history, _) = Box::pin(read_retained(1, read)).await?;
            remember(&mut self.cutoffs, hash, history.expired_through);
        }
        self.may_precede(origin, self.cutoffs[&hash]).await
    }

    async fn time_after(&self, index: u64) -> Result<u64, Error> {
        let next = Selection::new().limit(1).skip_expired(true);
        let read = |from| self.log.read_selected(next.clone().from_index(from)).collect();
        match read_retained(index.saturating_add(1), read).await {
            Ok((history, _)) => Ok(history
                .operations
                .first()
                .map_or(u64::MAX, |next| next.time_micros)),
            // The client may be limited to prefixes.
            Err(Error::Refused { .. }) => Ok(u64::MAX),
            Err(error) => Err(error),
        }
    }
}

fn remember(cache: &mut HashMap<u64, u64>, key: u64, value: u64) {
    if cache.len() >= CACHED_MAX {
        cache.clear();
    }
    cache.insert(key, value);
}
