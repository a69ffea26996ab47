//! Limits rollouts for a new version of the operator to one cluster at a time.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::observe::listener::NamespacedName;

/// For this time after the operator's start, only a cluster may roll out whose rollout an earlier process has begun.
const RESUME_ONLY_PERIOD: Duration = Duration::from_secs(15);

/// The cluster that may roll out. Clones share their state.
#[derive(Debug, Clone)]
pub struct RolloutLock {
    holder: Arc<Mutex<Option<NamespacedName>>>,
    start: Instant,
}

impl RolloutLock {
    /// Creates a lock that no cluster holds. `now` is the operator's start.
    pub fn new(now: Instant) -> Self {
        Self {
            holder: Arc::default(),
            start: now,
        }
    }

    /// Namespace and name of the holder, if it is another cluster.
    pub fn other_holder(&self, key: &NamespacedName) -> Option<String> {
        let holder = self.holder();
        let other = holder.as_ref().filter(|holder| *holder != key)?;
        Some(format!("{}/{}", other.namespace, other.name))
    }

    /// Releases the lock, if this cluster holds it.
    pub fn release(&self, key: &NamespacedName) {
        let mut holder = self.holder();
        if holder.as_ref() == Some(key) {
            *holder = None;
        }
    }

    /// Takes the lock if it is free; returns whether this cluster holds it. `has_begun` says that some of its pods are new already.
    pub fn acquire(&self, key: &NamespacedName, has_begun: bool, now: Instant) -> bool {
        let mut holder = self.holder();
        let may_begin = has_begun || now.saturating_duration_since(self.start) >= RESUME_ONLY_PERIOD;
        if holder.is_none() && may_begin {
            *holder = Some(key.clone());
        }
        holder.as_ref() == Some(key)
    }

    fn holder(&self) -> MutexGuard<'_, Option<NamespacedName>> {
        self.holder.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_cluster_holds_the_lock_and_a_begun_rollout_comes_first() {
        let key = |name: &str| NamespacedName {
            namespace: "a".into(),
            name: name.into(),
        };
        let one = key("one");
        let other = key("other");
        let start = Instant::now();
        let rollout_lock = RolloutLock::new(start);
        assert!(
            !rollout_lock.acquire(&one, false, start),
            "another rollout may have begun"
        );
        assert!(rollout_lock.acquire(&other, true, start));
        assert_eq!(rollout_lock.other_holder(&one).as_deref(), Some("a/other"));
        assert_eq!(rollout_lock.other_holder(&other), None);
        let later = start + RESUME_ONLY_PERIOD;
        assert!(!rollout_lock.acquire(&one, true, later));
        rollout_lock.release(&one);
        assert!(
            rollout_lock.other_holder(&one).is_some(),
            "only the holder can release it"
        );
        rollout_lock.release(&other);
        assert!(rollout_lock.acquire(&one, false, later));
    }
}
