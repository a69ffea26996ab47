//! Publishes Events, one object for each message. Event recorders of client libraries merge Events of the same reason and keep only
//! the first message.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::events::v1::Event;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use k8s_openapi::jiff::Timestamp;
use kube::api::PostParams;
use kube::runtime::events::EventType;
use kube::{Api, Client};
use raftlog_process::hostname;
use tracing::field::{DisplayValue, display};
use xxhash_rust::xxh3::xxh3_64;

use crate::api::{KubeApiError, call};
use crate::resources::meta::MANAGER;

/// The same Event is not published again within this time.
const REPEATED_AFTER: Duration = Duration::from_mins(6);
/// Remembered Events. Beyond that, the oldest may be published again.
const REMEMBERED_MAX: usize = 1_024;
/// Length of a note; the API server accepts 1 KiB.
const NOTE_BYTES_MAX: usize = 1_000;
/// A field that the API server requires.
const ACTION: &str = "Reconcile";

/// Publishes Events. Clones share their state.
#[derive(Clone)]
pub struct KubeEventRecorder {
    client: Client,
    instance: String,
    recent: Arc<Mutex<RecentKubeEventCache>>,
}

impl KubeEventRecorder {
    /// Publishes Events in the name of this process.
    pub fn new(client: Client) -> Self {
        Self {
            client,
            instance: hostname::hostname(),
            recent: Arc::default(),
        }
    }

    /// Logs a message about a RaftCluster or a RaftConsumer, and publishes it as an Event.
    pub async fn report(&self, about: &ObjectReference, kind: EventType, reason: &str, message: &str) {
        let [owner, namespace, name] =
            [&about.kind, &about.namespace, &about.name].map(|part| part.as_deref().unwrap_or_default());
        let (raftcluster, raftconsumer) = log_fields(owner, name);
        match kind {
            EventType::Normal => {
                tracing::info!(%namespace, raftcluster, raftconsumer, %reason, "{owner} {namespace}/{name}: {message}");
            }
            EventType::Warning => {
                tracing::warn!(%namespace, raftcluster, raftconsumer, %reason, "{owner} {namespace}/{name}: {reason}: {message}");
            }
        }
        if let Err(error) = self.publish(about, kind, reason, message).await {
            tracing::debug!("{owner} {namespace}/{name}: cannot publish an Event: {error}");
        }
    }

    /// Publishes an Event about an object, unless an identical Event was published recently.
    async fn publish(
        &self,
        about: &ObjectReference,
        kind: EventType,
        reason: &str,
        note: &str,
    ) -> Result<(), KubeApiError> {
        let note = truncate(note);
        let digest = digest(about, reason, note);
        if !self.recent().add(digest, Instant::now()) {
            return Ok(());
        }
        let namespace = about.namespace.as_deref().unwrap_or("default");
        let api: Api<Event> = Api::namespaced(self.client.clone(), namespace);
        let event = event(about, kind, reason, note, &self.instance, Timestamp::now());
        let created = call(api.create(&PostParams::default(), &event)).await;
        if created.is_err() {
            self.recent().remove(digest);
        }
        created.map(drop)
    }

    /// Lets the next such Event be published, however recent the last is.
    pub fn forget(&self, about: &ObjectReference, reason: &str, note: &str) {
        self.recent().remove(digest(about, reason, truncate(note)));
    }

    fn recent(&self) -> MutexGuard<'_, RecentKubeEventCache> {
        self.recent.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The fields `raftcluster` and `raftconsumer` of a log line. The line has only that of the resource's kind.
pub fn log_fields<'a>(
    kind: &str,
    name: &'a str,
) -> (Option<DisplayValue<&'a str>>, Option<DisplayValue<&'a str>>) {
    let field = |wanted: &str| (kind == wanted).then(|| display(name));
    (field("RaftCluster"), field("RaftConsumer"))
}

/// Recently published Events: their digests, and when each was published.
#[derive(Debug, Default)]
struct RecentKubeEventCache {
    at: BTreeMap<u64, Instant>,
}

impl RecentKubeEventCache {
    /// Returns whether the Event has to be published, and remembers it.
    fn add(&mut self, digest: u64, now: Instant) -> bool {
        self.at
            .retain(|_, at| now.saturating_duration_since(*at) < REPEATED_AFTER);
        if self.at.contains_key(&digest) {
            return false;
        }
        if self.at.len() >= REMEMBERED_MAX {
            let oldest = self.at.iter().min_by_key(|(_, at)| **at);
            if let Some(digest) = oldest.map(|(digest, _)| *digest) {
                self.at.remove(&digest);
            }
        }
        self.at.insert(digest, now);
        true
    }

    fn remove(&mut self, digest: u64) {
        self.at.remove(&digest);
    }
}

fn digest(about: &ObjectReference, reason: &str, note: &str) -> u64 {
    let uid = about.uid.as_deref().unwrap_or_default();
    xxh3_64(format!("{uid}\n{reason}\n{note}").as_bytes())
}

/// The part of a note that an Event can hold.
fn truncate(note: &str) -> &str {
    note.get(..note.floor_char_boundary(NOTE_BYTES_MAX))
        .unwrap_or_default()
}

fn event(
    about: &ObjectReference,
    kind: EventType,
    reason: &str,
    note: &str,
    instance: &str,
    now: Timestamp,
) -> Event {
    let name = about.name.as_deref().unwrap_or(MANAGER);
    let kind = match kind {
        EventType::Normal => "Normal",
        EventType::Warning => "Warning",
    };
    Event {
        metadata: ObjectMeta {
            name: Some(format!("{name}.{:016x}", rand::random::<u64>())),
            namespace: about.namespace.clone(),
            ..ObjectMeta::default()
        },
        regarding: Some(about.clone()),
        type_: Some(kind.to_owned()),
        reason: Some(reason.to_owned()),
        note: Some(note.to_owned()),
        action: Some(ACTION.to_owned()),
        event_time: Some(MicroTime(now)),
        reporting_controller: Some(MANAGER.to_owned()),
        reporting_instance: Some(instance.to_owned()),
        ..Event::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn about() -> ObjectReference {
        ObjectReference {
            name: Some("demo".into()),
            namespace: Some("shop".into()),
            uid: Some("u-1".into()),
            ..ObjectReference::default()
        }
    }

    #[test]
    fn only_identical_events_are_suppressed() {
        let mut recent = RecentKubeEventCache::default();
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        let other = ObjectReference {
            uid: Some("u-2".into()),
            ..about()
        };
        for (about, reason, note, at, expected) in [
            (about(), "PodDeleted", "deleted pod demo-2", start, true),
            (about(), "PodDeleted", "deleted pod demo-1", after(1), true),
            (about(), "PodDeleted", "deleted pod demo-2", after(359), false),
            (about(), "PodEvicted", "deleted pod demo-2", after(359), true),
            (other, "PodDeleted", "deleted pod demo-2", after(359), true),
            (about(), "PodDeleted", "deleted pod demo-2", after(360), true),
        ] {
            assert_eq!(
                recent.add(digest(&about, reason, note), at),
                expected,
                "{reason}: {note}"
            );
        }
        let digest = digest(&about(), "PodDeleted", "deleted pod demo-2");
        recent.remove(digest);
        assert!(recent.add(digest, after(360)), "an Event that failed is retried");
    }

    #[test]
    fn the_oldest_event_is_forgotten_first() {
        let mut recent = RecentKubeEventCache::default();
        let now = Instant::now();
        for digest in 0..5_000 {
            assert!(recent.add(digest, now + Duration::from_millis(digest)));
        }
        assert_eq!(recent.at.len(), REMEMBERED_MAX);
        assert!(!recent.add(4_999, now + Duration::from_secs(6)));
        assert!(recent.add(0, now + Duration::from_secs(6)));
    }

    #[test]
    fn long_notes_are_cut_between_characters() {
        for (note, bytes) in [
            ("short".to_owned(), 5),
            ("x".repeat(5_000), 1_000),
            ("x".to_owned() + &"é".repeat(5_000), 999),
        ] {
            assert_eq!(truncate(&note).len(), bytes);
        }
    }

    #[test]
    fn an_event_has_all_required_fields() {
        let event = event(
            &about(),
            EventType::Warning,
            "Degraded",
            "no room",
            "host-1",
            Timestamp::UNIX_EPOCH,
        );
        assert_eq!(event.metadata.namespace.as_deref(), Some("shop"));
        assert!(event.metadata.name.is_some_and(|name| name.starts_with("demo.")));
        for (field, expected) in [
            (event.type_, "Warning"),
            (event.reason, "Degraded"),
            (event.note, "no room"),
            (event.action, "Reconcile"),
            (event.reporting_controller, "raft-operator"),
            (event.reporting_instance, "host-1"),
        ] {
            assert_eq!(field.as_deref(), Some(expected));
        }
        assert!(event.event_time.is_some() && event.regarding == Some(about()));
    }
}
