//! Writes of this process that the cache does not show yet. Until it does, the view is stale, and no decision is made. Nothing here wakes
//! the controller: it checks again after a short pause.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::resources::KubeObjectKind;

/// After this time a write is no longer expected: another client may have deleted the object at once.
const EXPECTATION_TIMEOUT: Duration = Duration::from_secs(10);

/// The object of a write.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum WrittenKubeObjectKey {
    /// An object that the operator creates.
    Object(KubeObjectKind, String),
    /// A pod.
    Pod(String),
    /// A PersistentVolumeClaim.
    Claim(String),
}

/// The state that the cache has to show.
#[derive(Debug, Clone, PartialEq, Eq)]
enum ExpectedKubeObjectState {
    /// This or a later version. Versions of one resource are ordered numbers (KEP-5504).
    Version(u64),
    /// The object with this UID is deleted or being deleted.
    Deleted(String),
}

/// An object in the cache.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CachedKubeObjectState {
    version: u64,
    uid: String,
    deleting: bool,
}

impl CachedKubeObjectState {
    /// From the object's metadata.
    pub fn new(metadata: &ObjectMeta) -> Self {
        Self {
            version: number(metadata.resource_version.as_deref()).unwrap_or_default(),
            uid: metadata.uid.clone().unwrap_or_default(),
            deleting: metadata.deletion_timestamp.is_some(),
        }
    }
}

/// Expected states: at most one for each object. The task of each `RaftCluster` and of each `RaftConsumer` has its own expectations.
#[derive(Debug, Clone, Default)]
pub struct KubeCacheExpectations {
    by_target: BTreeMap<WrittenKubeObjectKey, (ExpectedKubeObjectState, Instant)>,
}

impl KubeCacheExpectations {
    /// The API server returned that version after a write.
    pub fn written(&mut self, target: WrittenKubeObjectKey, version: Option<&str>, now: Instant) {
        if let Some(version) = number(version) {
            self.by_target
                .insert(target, (ExpectedKubeObjectState::Version(version), now));
        }
    }

    /// The object with that UID was deleted or evicted.
    pub fn deleted(&mut self, target: WrittenKubeObjectKey, uid: &str, now: Instant) {
        self.by_target
            .insert(target, (ExpectedKubeObjectState::Deleted(uid.to_owned()), now));
    }

    /// Whether the cache, read by `seen`, shows all expected states. The states that it shows are forgotten.
    pub fn are_met(
        &mut self,
        now: Instant,
        seen: impl Fn(&WrittenKubeObjectKey) -> Option<CachedKubeObjectState>,
    ) -> bool {
        self.by_target.retain(|target, (expected, since)| {
            let met = is_met(expected, seen(target).as_ref());
            !met && now.saturating_duration_since(*since) < EXPECTATION_TIMEOUT
        });
        self.by_target.is_empty()
    }
}

fn is_met(expected: &ExpectedKubeObjectState, seen: Option<&CachedKubeObjectState>) -> bool {
    match (expected, seen) {
        (ExpectedKubeObjectState::Version(version), Some(seen)) => seen.version >= *version,
        (ExpectedKubeObjectState::Version(_), None) => false,
        (ExpectedKubeObjectState::Deleted(uid), Some(seen)) => seen.deleting || seen.uid != *uid,
        (ExpectedKubeObjectState::Deleted(_), None) => true,
    }
}

fn number(version: Option<&str>) -> Option<u64> {
    version?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(version: u64, uid: &str, deleting: bool) -> CachedKubeObjectState {
        CachedKubeObjectState {
            version,
            uid: uid.to_owned(),
            deleting,
        }
    }

    #[test]
    fn a_view_is_stale_until_it_shows_the_latest_write() {
        let version = ExpectedKubeObjectState::Version(10);
        let deleted = ExpectedKubeObjectState::Deleted("u".into());
        for (expected, seen, met) in [
            (&version, None, false),
            (&version, Some(seen(9, "u", false)), false),
            (&version, Some(seen(10, "u", false)), true),
            (&version, Some(seen(100, "u", false)), true),
            (&deleted, Some(seen(100, "u", false)), false),
            (&deleted, Some(seen(100, "u", true)), true),
            (&deleted, Some(seen(100, "v", false)), true),
            (&deleted, None, true),
        ] {
            assert_eq!(is_met(expected, seen.as_ref()), met, "{expected:?} {seen:?}");
        }
    }

    #[test]
    fn expectations_expire() {
        let mut expectations = KubeCacheExpectations::default();
        let now = Instant::now();
        expectations.written(WrittenKubeObjectKey::Pod("demo-0".into()), Some("5"), now);
        expectations.written(
            WrittenKubeObjectKey::Pod("demo-1".into()),
            Some("not a number"),
            now,
        );
        assert!(!expectations.are_met(now, |_| None));
        assert!(expectations.are_met(now + EXPECTATION_TIMEOUT, |_| None));
    }
}
