//! Gives each OOM kill an Event, because conditions may show a more urgent problem.

use k8s_openapi::api::core::v1::ObjectReference;
use kube::runtime::events::EventType;

use super::events::KubeEventRecorder;
use crate::controller::view::memory::{OOM_KILLED, OomKill};

/// The messages of the kills that need no further Event: at most one for each container.
#[derive(Debug, Default)]
pub struct ReportedOomKills(Vec<String>);

impl ReportedOomKills {
    /// Publishes the kills that are new.
    pub async fn publish(&mut self, kills: &[OomKill], about: &ObjectReference, events: &KubeEventRecorder) {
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
