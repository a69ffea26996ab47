//! Finds out why a StatefulSet creates no pods. Only its Events contain the reason: they are listed, but
//! rarely.

use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Event;
use kube::api::ListParams;
use kube::{Api, Client};

use crate::api::call;
use crate::text::excerpt;

/// Events are listed only after pods have been missing for this time.
const LIST_EVENTS_AFTER: Duration = Duration::from_secs(10);
/// The Events are listed again only after this time.
const INTERVAL: Duration = Duration::from_mins(1);
/// Events per page.
const PAGE: u32 = 500;
/// Pages per list. The API server returns Events in the order of their names, so the latest may be on any page.
const PAGES_MAX: usize = 20;

/// Why pods of a StatefulSet are not created.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PodCreationError {
    /// The message of the latest warning about the StatefulSet.
    Warning(String),
    /// No warning was found: the StatefulSet controller may only be slow.
    Unexplained,
}

/// Missing pods of one StatefulSet.
#[derive(Debug, Clone, Default)]
pub struct MissingPodTracker {
    since: Option<Instant>,
    listed_at: Option<Instant>,
    error: Option<PodCreationError>,
}

impl MissingPodTracker {
    /// Notes whether pods are missing; returns whether it is time to list Events.
    fn update(&mut self, missing: bool, now: Instant) -> bool {
        if !missing {
            *self = Self::default();
            return false;
        }
        let since = *self.since.get_or_insert(now);
        let late = now.saturating_duration_since(since) >= LIST_EVENTS_AFTER;
        let listed = self
            .listed_at
            .is_some_and(|at| now.saturating_duration_since(at) < INTERVAL);
        late && !listed
    }

    /// Why pods of the StatefulSet are missing, if any have been for a while.
    pub async fn error(
        &mut self,
        client: &Client,
        namespace: &str,
        name: &str,
        missing: bool,
    ) -> Option<PodCreationError> {
        let now = Instant::now();
        if self.update(missing, now) {
            self.listed_at = Some(now);
            self.error = Some(latest_warning(client, namespace, name).await);
        }
        self.error.clone()
    }
}

/// The latest warning about the StatefulSet.
pub(in crate::controller) async fn latest_warning(
    client: &Client,
    namespace: &str,
    name: &str,
) -> PodCreationError {
    let api: Api<Event> = Api::namespaced(client.clone(), namespace);
    let selector = format!("involvedObject.kind=StatefulSet,involvedObject.name={name},type=Warning");
    let mut parameters = ListParams::default().fields(&selector).limit(PAGE);
    let mut found: Option<Event> = None;
    for _ in 0..PAGES_MAX {
        let Ok(page) = call(api.list(&parameters)).await else {
            break;
        };
        found = latest(found.into_iter().chain(page.items));
        parameters.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
        if parameters.continue_token.is_none() {
            break;
        }
    }
    let message = found.and_then(|event| event.message);
    message.map_or(PodCreationError::Unexplained, |message| {
        PodCreationError::Warning(excerpt(&message))
    })
}

/// The Event with the highest version. Versions are compared as numbers, not as text.
fn latest(events: impl IntoIterator<Item = Event>) -> Option<Event> {
    let version = |event: &Event| -> Option<u64> { event.metadata.resource_version.as_ref()?.parse().ok() };
    events.into_iter().max_by_key(version)
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

    use super::*;

    #[test]
    fn the_event_with_the_highest_version_is_the_latest() {
        let event = |version: &str, message: &str| Event {
            metadata: ObjectMeta {
                resource_version: Some(version.into()),
                ..ObjectMeta::default()
            },
            message: Some(message.into()),
            ..Event::default()
        };
        let early = event("999", "early");
        let late = event("1000", "late");
        let odd = event("x", "odd");
        for (events, expected) in [
            (vec![early.clone(), late.clone()], Some("late")),
            (vec![late, odd.clone(), early], Some("late")),
            (vec![odd], Some("odd")),
            (vec![], None),
        ] {
            let message = latest(events).and_then(|event| event.message);
            assert_eq!(message.as_deref(), expected);
        }
    }

    #[test]
    fn events_are_listed_late_and_rarely() {
        let mut missing = MissingPodTracker::default();
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        assert!(!missing.update(true, start));
        assert!(!missing.update(true, after(9)));
        assert!(missing.update(true, after(10)));
        missing.listed_at = Some(after(10));
        assert!(!missing.update(true, after(69)));
        assert!(missing.update(true, after(70)));
        assert!(!missing.update(false, after(71)));
        assert!(!missing.update(true, after(72)), "the time starts again");
    }
}
