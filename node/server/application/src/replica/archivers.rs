//! The calls of archivers, which decide the [gate](crate::feature_gate). Every member remembers the latest call that it knows of, and the
//! leader stores it from feature level 6 on.

use std::sync::Arc;
use std::time::Duration;

use raftlog_raft::feature::FeatureLevel;
use raftlog_time::{MonotonicTime, UnixMicros};

use super::RaftReplica;
use crate::entry::Payload;
use crate::feature_gate::{
    ArchiverCall, ArchiverVersion, FeatureGate, FeatureGateBlocker, FeatureGateState, OLD_ARCHIVER_HOLD,
    StoredArchiverCall,
};

/// While an old archiver keeps calling, its time is stored at this interval.
const REFRESH_INTERVAL: Duration = Duration::from_mins(10);
/// The minimum time between two entries. It matters if archivers of both versions call in turn.
const ENTRY_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct ArchiverCallState {
    latest: Option<ArchiverCall>,
    next_entry: MonotonicTime,
}

impl RaftReplica {
    /// Notes a call at this member, or one that another member has reported.
    pub fn archiver_called(&mut self, now: MonotonicTime, call: ArchiverCall) {
        let latest = &mut self.archivers.latest;
        if latest
            .as_ref()
            .is_none_or(|known| call.age(now) <= known.age(now))
        {
            *latest = Some(call);
        }
    }

    /// The latest call in memory, even if it was rejected.
    pub fn archiver_call(&self) -> Option<&ArchiverCall> {
        self.archivers.latest.as_ref()
    }

    /// Whether this leader may use the features of level 6 now.
    pub fn feature_gate(&self, now: MonotonicTime) -> FeatureGate {
        match self.feature_gate_blocker(now) {
            Some(_) => FeatureGate::Closed,
            None => FeatureGate::Open,
        }
    }

    /// Why the gate is closed; `None` if it is open.
    pub fn feature_gate_blocker(&self, now: MonotonicTime) -> Option<FeatureGateBlocker> {
        if self.committed_feature_level() < FeatureLevel::EXPIRY {
            return Some(FeatureGateBlocker::Level);
        }
        let call = self.unstored_archiver_call(now).or(self.stored_archiver_call())?;
        let has_lapsed = self.own_wall_clock(now) >= Some(call.time + OLD_ARCHIVER_HOLD);
        if call.version == ArchiverVersion::Current || has_lapsed {
            return None;
        }
        let named = self
            .archiver_call()
            .filter(|it| it.version == ArchiverVersion::Old);
        Some(FeatureGateBlocker::OldArchiver {
            name: named.map(|it| Arc::clone(&it.name)),
        })
    }

    /// Appends the latest call, if this member leads and the next leader has to know of it. Returns whether it did.
    pub fn store_archiver_call(&mut self, now: MonotonicTime) -> bool {
        let Some(call) = self.unstored_archiver_call(now) else {
            return false;
        };
        let stored_old = self
            .stored_archiver_call()
            .filter(|it| it.version == ArchiverVersion::Old);
        let is_news = match call.version {
            ArchiverVersion::Old => stored_old.is_none_or(|old| call.time >= old.time + REFRESH_INTERVAL),
            ArchiverVersion::Current => stored_old.is_some(),
        };
        if !is_news
            || now < self.archivers.next_entry
            || self.committed_feature_level() < FeatureLevel::EXPIRY
        {
            return false;
        }
        self.raft.expire(now);
        if !self.is_leader() || self.pause_reason().is_some() || self.check_space(now).is_err() {
            return false;
        }
        self.raft.append(Payload::ArchiverCall(call));
        self.archivers.next_entry = now + ENTRY_INTERVAL;
        true
    }

    fn stored_archiver_call(&self) -> Option<StoredArchiverCall> {
        match self.state().feature_gate {
            FeatureGateState::Called(call) => Some(call),
            FeatureGateState::Unused | FeatureGateState::Used => None,
        }
    }

    /// The call in memory, unless the stored call is later. A stored time in the future comes from a wrong clock, and is not later.
    fn unstored_archiver_call(&self, now: MonotonicTime) -> Option<StoredArchiverCall> {
        let decides_gate = self.state().feature_gate != FeatureGateState::Used;
        let call = self.archiver_call().filter(|_| decides_gate)?;
        let wall_clock = self.own_wall_clock(now)?;
        let time = UnixMicros(0) + wall_clock.since_1970().saturating_sub(call.age(now));
        let stored = self.stored_archiver_call();
        let is_outdated = stored.is_some_and(|stored| time < stored.time && stored.time <= wall_clock);
        (!is_outdated).then_some(StoredArchiverCall {
            version: call.version,
            time,
        })
    }

    fn own_wall_clock(&self, now: MonotonicTime) -> Option<UnixMicros> {
        Some(self.application().clocks.report(now)?.own)
    }
}
