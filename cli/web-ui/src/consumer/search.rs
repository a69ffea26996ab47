//! One step of a search among open queues. The leader filters only by state, so a step filters one of its pages, and the browser asks for
//! the next step. A request thus takes the same time and memory however many queues are open. Pure.

use super::{UiOpenQueue, UiQueuePage, UiQueueRange, UiQueueState, error_groups};
use crate::request::{UiRequestError, index, required_text, text};

/// The largest page of the leader.
const STEP_QUEUES: u32 = 10_000;
/// Maximum number of queues that a browser shows at a time.
const SHOWN_MAX: u32 = 1_000;

#[derive(Debug)]
pub(super) struct QueueSearchStep {
    /// The queues that are wanted.
    wanted: UiQueueRange,
    prefix: String,
    error_pattern: Option<String>,
}

impl QueueSearchStep {
    pub(super) fn parse(query: &str) -> Result<Self, UiRequestError> {
        let state = text(query, "state")?.map(|name| serde_json::from_value(name.into()));
        let state = state.transpose().map_err(|_| {
            UiRequestError::Invalid("state is ready, leased, waiting, postponed or parked".to_owned())
        })?;
        let limit = match text(query, "limit")?.map(|limit| limit.parse()) {
            None => STEP_QUEUES,
            Some(Ok(limit @ 1..=SHOWN_MAX)) => limit,
            Some(_) => {
                return Err(UiRequestError::Invalid(format!(
                    "limit is a number from 1 to {SHOWN_MAX}"
                )));
            }
        };
        Ok(Self {
            wanted: UiQueueRange {
                consumer: required_text(query, "name")?,
                state,
                after: index(query, "after")?.unwrap_or(0),
                limit,
            },
            prefix: text(query, "prefix")?.unwrap_or_default(),
            error_pattern: text(query, "error")?,
        })
    }

    /// The queues to ask the leader for.
    pub(super) fn range(&self) -> UiQueueRange {
        // The leader does not tell these two states apart.
        let shares_state = matches!(
            self.wanted.state,
            Some(UiQueueState::Waiting | UiQueueState::Postponed)
        );
        let mut range = self.wanted.clone();
        if shares_state || !self.prefix.is_empty() || self.error_pattern.is_some() {
            range.limit = STEP_QUEUES;
        }
        range
    }

    /// Keeps the first matches in the leader's page.
    pub(super) fn select(&self, listed: UiQueuePage) -> UiQueuePage {
        let mut queues: Vec<UiOpenQueue> = Vec::new();
        for queue in listed.queues.into_iter().filter(|queue| self.matches(queue)) {
            let last = queues.last().map(|last| last.index);
            // Redelivered queues may share an index, and the next page begins after it.
            if queues.len() >= self.wanted.limit as usize && last != Some(queue.index) {
                return UiQueuePage { queues, next: last };
            }
            queues.push(queue);
        }
        UiQueuePage {
            queues,
            next: listed.next,
        }
    }

    fn matches(&self, queue: &UiOpenQueue) -> bool {
        self.wanted.state.is_none_or(|state| state == queue.state)
            && queue.subject.starts_with(&self.prefix)
            && self
                .error_pattern
                .as_ref()
                .is_none_or(|pattern| *pattern == error_groups::pattern(queue))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_step_begins_after_the_last_queue_that_was_shown_or_rejected() {
        let queues = [
            (1, "a/1", "down"),
            (2, "b/1", "down"),
            (2, "b/2", ""),
            (4, "a/2", ""),
        ];
        let queues = queues.map(|(index, subject, error)| UiOpenQueue {
            index,
            subject: subject.to_owned(),
            error: error.to_owned(),
            ..UiOpenQueue::default()
        });
        for (query, asked, subjects, next) in [
            ("limit=1", 1, "a/1", 1),
            ("limit=2", 2, "a/1 b/1 b/2", 2),
            ("limit=1&prefix=a/", STEP_QUEUES, "a/1", 1),
            ("limit=2&error=down", STEP_QUEUES, "a/1 b/1", 4),
            ("limit=2&state=postponed", STEP_QUEUES, "", 4),
        ] {
            let step = QueueSearchStep::parse(&format!("name=a&{query}")).unwrap();
            assert_eq!(step.range().limit, asked, "{query}");
            let page = step.select(UiQueuePage {
                queues: queues.to_vec(),
                next: Some(4),
            });
            let found: Vec<_> = page.queues.iter().map(|queue| queue.subject.as_str()).collect();
            assert_eq!(found.join(" "), subjects, "{query}");
            assert_eq!(page.next, Some(next), "{query}");
        }
    }
}
