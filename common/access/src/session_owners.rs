//! The clients that have opened sessions at this leader. The log records the owner of a session from its first operation on; until then,
//! this table keeps other clients from taking it.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Number of sessions in each of the two generations.
const GENERATION_MAX: usize = 50_000;

/// Owners by session, both as hashes, which take less memory. Nobody outside this process can find two names with the same hash.
type SessionOwnerGeneration = HashMap<u64, u64>;

/// The owners of the sessions that were opened last.
#[derive(Debug, Default)]
pub struct SessionOwners {
    hash: RandomState,
    generations: Mutex<[SessionOwnerGeneration; 2]>,
}

impl SessionOwners {
    /// Records the client that has opened a session.
    pub fn insert(&self, session: &str, owner: &str) {
        let [recent, older] = &mut *self.lock();
        if recent.len() >= GENERATION_MAX {
            *older = std::mem::take(recent);
        }
        recent.insert(self.hash.hash_one(session), self.hash.hash_one(owner));
    }

    /// Whether another client is known to have opened the session.
    pub fn is_foreign(&self, session: &str, owner: &str) -> bool {
        let session = self.hash.hash_one(session);
        let opener = self
            .lock()
            .iter()
            .find_map(|owners| owners.get(&session).copied());
        opener.is_some_and(|opener| opener != self.hash.hash_one(owner))
    }

    fn lock(&self) -> MutexGuard<'_, [SessionOwnerGeneration; 2]> {
        self.generations.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latest_sessions_are_remembered() {
        let session_owners = SessionOwners::default();
        for session in 0..=2 * GENERATION_MAX {
            session_owners.insert(&session.to_string(), "a");
        }
        let kept = GENERATION_MAX.to_string();
        assert!(session_owners.is_foreign(&kept, "b") && !session_owners.is_foreign(&kept, "a"));
        assert!(!session_owners.is_foreign("0", "b"));
    }
}
