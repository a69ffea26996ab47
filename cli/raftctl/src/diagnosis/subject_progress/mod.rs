//! Says how far a consumer is with one subject, and why it is no further, for `explain --subject` and the web UI. Pure.

mod causes;
#[cfg(test)]
mod tests;

use raftlog_health::ObservedConsumer;
use raftlog_http_api::ConsumerSubjectProgressJson;
use raftlog_proto::v1::{SubjectProgress, SubjectState};
use serde::Serialize;

use self::causes::SubjectWaitCause;
use crate::terminal::text::{count, printable};

/// The progress of a consumer. Its JSON leaves out the fields that the consumer's `queue` has.
#[derive(Debug, Serialize)]
pub(crate) struct SubjectProgressReport {
    /// The name of the state in the HTTP API.
    #[serde(skip)]
    pub(crate) state: &'static str,
    /// A sentence without its period.
    pub(crate) summary: String,
    /// The error of the last attempt. Unlike the sentences, it is not escaped.
    #[serde(skip)]
    pub(crate) error: String,
    /// All reasons for which the subject waits. Removing only one of them may not help.
    pub(crate) causes: Vec<SubjectWaitCause>,
}

impl SubjectProgressReport {
    /// `observed` has to come from a list of the consumers of this subject.
    pub(crate) fn of(observed: &ObservedConsumer, subject: &str) -> Self {
        let queue = observed.consumer.queue.clone().unwrap_or_default();
        let settings = observed.consumer.settings.as_ref();
        let has_tags = settings.is_some_and(|settings| settings.tags.is_some());
        Self {
            state: ConsumerSubjectProgressJson::of(&queue).state,
            summary: summary(&queue, has_tags),
            causes: causes::find(observed, &queue, subject),
            error: queue.error,
        }
    }

    /// The first cause that needs somebody's attention.
    pub(crate) fn problem(&self) -> Option<&SubjectWaitCause> {
        self.causes.iter().find(|cause| cause.is_problem())
    }
}

fn summary(queue: &SubjectProgress, has_tags: bool) -> String {
    let index = queue.index;
    let worker = (!queue.worker.is_empty()).then(|| format!("worker {}", printable(queue.worker.as_bytes())));
    let mut text = match queue.state() {
        SubjectState::Unspecified => return "The leader names no state that this version knows".to_owned(),
        SubjectState::Done => {
            let others = if has_tags {
                ", and so do those that lack its tags"
            } else {
                ""
            };
            return format!(
                "Nothing is left to do. Operations that were given up or erased, or came before its start or its filter, count as done too{others}"
            );
        }
        _ if queue.out_of_range => format!("It has to go on at index {index}"),
        SubjectState::Leased => {
            let worker = worker.as_deref().unwrap_or("a worker without a name");
            format!("Operation {index} is with {worker}")
        }
        _ => format!("Operation {index} is next"),
    };
    if queue.attempts > 0 {
        let noun = if queue.deferred {
            "attempt"
        } else {
            "failed attempt"
        };
        text += &format!(", after {}", count(queue.attempts.into(), noun));
    }
    if let Some(worker) = worker.filter(|_| queue.state() != SubjectState::Leased) {
        text += &format!("; {worker} had it last");
    }
    text
}
