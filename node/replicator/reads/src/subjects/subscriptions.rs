//! Notifies watches at the end of the log of their matches, so that other operations do not wake them.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::LogOperation;
use tokio::sync::Notify;
use tokio::time::Instant;

use raftlog_model::attributes::{OperationFilter, Tags};

/// Clones share the subscriptions.
#[derive(Debug, Clone)]
pub(super) struct SubjectSubscriptions(Arc<Mutex<SubscriberRegistry>>);

#[derive(Debug, Default)]
struct SubscriberRegistry {
    /// The subscribers were notified of all operations up to here.
    through: OperationIndex,
    /// When operations were last committed, while there were subscribers.
    committed_at: Option<Instant>,
    last_id: u64,
    subscribers: HashMap<u64, SubjectSubscriber>,
    /// By [`SubscribedKind`], the IDs of the subscribers of each text.
    by_text: [HashMap<Arc<[u8]>, BTreeSet<u64>>; 3],
    /// The number of subscribed prefixes of each length.
    prefix_lengths: BTreeMap<usize, usize>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum SubscribedKind {
    Subject,
    Prefix,
    Tag,
}

/// Every match of a subscription has one of its texts.
type SubscribedText = (SubscribedKind, Arc<[u8]>);

impl SubscriberRegistry {
    /// A filter with tags has a choice: its subjects, or any one tag of each alternative. It takes the texts with the fewest subscribers,
    /// because a text that many share, such as a type, is likely to be frequent.
    fn texts_for(&self, filter: &OperationFilter) -> Vec<SubscribedText> {
        let kind = |is_prefix| {
            if is_prefix {
                SubscribedKind::Prefix
            } else {
                SubscribedKind::Subject
            }
        };
        let patterns = filter.patterns().iter();
        let of_subjects: Vec<_> = patterns
            .map(|it| (kind(it.is_prefix), Arc::clone(&it.text)))
            .collect();
        let Some(tags) = filter.tags() else {
            return of_subjects;
        };
        let subscribers =
            |(kind, text): &SubscribedText| self.by_text[*kind as usize].get(text).map_or(0, BTreeSet::len);
        let least_shared = |tags: Tags<'_>| {
            tags.keys()
                .map(|tag| (SubscribedKind::Tag, tag.into()))
                .min_by_key(subscribers)
        };
        let of_tags: Vec<_> = tags.alternatives().filter_map(least_shared).collect();
        let shared = |texts: &[SubscribedText]| texts.iter().map(subscribers).sum::<usize>();
        if filter.names_subjects() && shared(&of_subjects) <= shared(&of_tags) {
            of_subjects
        } else {
            of_tags
        }
    }
}

#[derive(Debug)]
struct SubjectSubscriber {
    /// The subscriber learns of the operations after this.
    since: OperationIndex,
    matches: Option<SubscriptionMatchRange>,
    wake: Arc<Notify>,
}

/// The operations between which all new matches lie.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct SubscriptionMatchRange {
    first: OperationIndex,
    last: OperationIndex,
}

/// A subscription's knowledge of the operations from an index on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SubscriptionMatchHint {
    /// None before this has matched. From here on, any may have.
    MatchesFrom(OperationIndex),
    /// None up to here has matched, and the subscription is woken for those after it.
    NoMatchThrough(OperationIndex),
}

/// A subscription to the matches of a filter. It ends when it is dropped.
#[derive(Debug)]
pub(crate) struct SubjectSubscriptionHandle {
    all: SubjectSubscriptions,
    id: u64,
    texts: Vec<SubscribedText>,
    wake: Arc<Notify>,
}

impl SubjectSubscriptions {
    pub(super) fn after(through: OperationIndex) -> Self {
        Self(Arc::new(Mutex::new(SubscriberRegistry {
            through,
            ..SubscriberRegistry::default()
        })))
    }

    pub(super) fn subscribe(&self, filter: &OperationFilter) -> SubjectSubscriptionHandle {
        let mut registry = self.registry();
        registry.last_id += 1;
        let id = registry.last_id;
        let wake = Arc::new(Notify::new());
        let subscriber = SubjectSubscriber {
            since: registry.through,
            matches: None,
            wake: Arc::clone(&wake),
        };
        registry.subscribers.insert(id, subscriber);
        let texts = registry.texts_for(filter);
        for (kind, text) in &texts {
            let ids = registry.by_text[*kind as usize].entry(Arc::clone(text));
            ids.or_default().insert(id);
            if *kind == SubscribedKind::Prefix {
                *registry.prefix_lengths.entry(text.len()).or_default() += 1;
            }
        }
        SubjectSubscriptionHandle {
            all: self.clone(),
            id,
            texts,
            wake,
        }
    }

    /// Takes the next operations. Those that it skips must have neither a subject nor a tag.
    pub(super) fn committed(&self, operations: &[LogOperation]) {
        let registry = &mut *self.registry();
        registry.through = operations.last().map_or(registry.through, |last| last.index);
        if registry.subscribers.is_empty() {
            return;
        }
        // Each pattern once, however many operations match it. In the order of the log, so that the first watch reads it for all.
        let mut hits = Vec::new();
        let mut hit_of = HashMap::new();
        for operation in operations {
            let subject = operation.subject().as_bytes();
            let index = operation.index;
            let prefixes = registry.prefix_lengths.keys();
            let prefixes =
                prefixes.map_while(|length| Some((SubscribedKind::Prefix, subject.get(..*length)?)));
            let tags = operation.tags().keys().map(|tag| (SubscribedKind::Tag, tag));
            for (kind, text) in prefixes.chain([(SubscribedKind::Subject, subject)]).chain(tags) {
                if let Some(ids) = registry.by_text[kind as usize].get(text) {
                    let hit = *hit_of.entry((kind, text)).or_insert_with(|| {
                        hits.push((ids, index, index));
                        hits.len() - 1
                    });
                    hits[hit].2 = index;
                }
            }
        }
        registry.committed_at = Some(Instant::now());
        for (ids, first, last) in hits {
            for id in ids {
                let subscriber = registry.subscribers.get_mut(id);
                subscriber
                    .expect("patterns go with their subscriber")
                    .notify(SubscriptionMatchRange { first, last });
            }
        }
    }

    /// The next operations were dropped before they were seen, so any of them may have matched.
    pub(super) fn missed(&self, last: OperationIndex) {
        let mut registry = self.registry();
        let first = std::mem::replace(&mut registry.through, last) + 1;
        for subscriber in registry.subscribers.values_mut() {
            subscriber.notify(SubscriptionMatchRange { first, last });
        }
    }

    fn registry(&self) -> MutexGuard<'_, SubscriberRegistry> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl SubjectSubscriber {
    fn notify(&mut self, new: SubscriptionMatchRange) {
        let matches = self.matches.get_or_insert(new);
        matches.first = matches.first.min(new.first);
        matches.last = matches.last.max(new.last);
        self.wake.notify_one();
    }
}

impl SubjectSubscriptionHandle {
    /// Returns what is known about matches from `next` on. Matches before it are forgotten.
    pub(crate) fn update_from(&self, next: OperationIndex) -> SubscriptionMatchHint {
        let mut registry = self.all.registry();
        let through = registry.through;
        let subscriber = registry.subscribers.get_mut(&self.id);
        let Some(subscriber) = subscriber.filter(|subscriber| next > subscriber.since) else {
            return SubscriptionMatchHint::MatchesFrom(next);
        };
        subscriber.matches.take_if(|matches| matches.last < next);
        let matches = subscriber.matches;
        matches.map_or(SubscriptionMatchHint::NoMatchThrough(through), |matches| {
            SubscriptionMatchHint::MatchesFrom(matches.first)
        })
    }

    /// When operations were last committed, whether they have matched or not.
    pub(crate) fn committed_at(&self) -> Option<Instant> {
        self.all.registry().committed_at
    }

    /// Resolves when there may be new matches.
    pub(crate) async fn woken(&self) {
        self.wake.notified().await;
    }
}

impl Drop for SubjectSubscriptionHandle {
    fn drop(&mut self) {
        let mut registry = self.all.registry();
        registry.subscribers.remove(&self.id);
        for (kind, text) in &self.texts {
            let by_text = &mut registry.by_text[*kind as usize];
            if by_text
                .get_mut(text)
                .is_some_and(|ids| ids.remove(&self.id) && ids.is_empty())
            {
                by_text.remove(text);
            }
            if *kind == SubscribedKind::Prefix
                && let Some(count) = registry.prefix_lengths.get_mut(&text.len())
            {
                *count -= 1;
                if *count == 0 {
                    registry.prefix_lengths.remove(&text.len());
                }
            }
        }
    }
}
