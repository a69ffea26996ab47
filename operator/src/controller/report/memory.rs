//! Gives each kill for lack of memory an Event, because conditions may show a more urgent problem.

use k8s_openapi::api::core::v1::ObjectReference;
use kube::runtime::events::EventType;

use super::events::Events;
use crate::controller::view::memory::{MemoryKill, OOM_KILLED};

/// The messages of the kills that need no further Event: at most one for each container.
#[derive(Debug, Default)]
pub struct ReportedKills(Vec<String>);

impl ReportedKills {
    /// Publishes the kills that are new.
    pub async fn publish(&mut self, kills: &[MemoryKill], about: &ObjectReference, events: &Events) {
        for kill in kills {
            if kill.is_recent() && !self.0.contains(&kill.message) {
                events
                    .report(about, EventType::Warning, OOM_KILLED, &kill.message)
                    .await;
            }
        }
        self.0 = kills.iter().map(|kill| kill.message.clone()).collect();
    }
}
