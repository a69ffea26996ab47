//! The health of watches. The operator changes nothing while a watch fails: its view would be outdated.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::bail;
use http::Request;
use kube::Client;
use kube::client::Body;
use kube::core::ApiResource;
use kube::runtime::watcher::{self, Event};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use raftlog_time::ExponentialBackoff;
use tokio::time::Instant;
use tower::BoxError;

use super::listener::KubeWatchListener;
use crate::api::{self, KubeApiError};
use crate::text::excerpt;

/// A watch that fails for this time is reported, and the operator changes nothing until it works again.
pub const WATCH_FAILURE_GRACE: Duration = Duration::from_secs(30);
/// Reason of that report.
pub const CANNOT_WATCH: &str = "CannotWatch";
/// A response that does not begin within this time is a failure: a watch could otherwise wait for ever and seem to work.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
/// The first backoff between two attempts.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
/// The longest backoff. It is short, as users wait for the operator after they have restored an RBAC permission.
const BACKOFF_MAX: Duration = Duration::from_secs(10);
/// HTTP code of a list or watch whose version is too old. It starts again, which is normal.
const EXPIRED: u16 = 410;

/// Label `kind` of a watch.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct KubeWatchKindLabel {
    kind: String,
}

/// Labels `kind` and `verb` of a failed watch; the verb is list or watch.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct KubeWatchFailureLabel {
    kind: String,
    verb: &'static str,
}

raftlog_metrics::declare! {
    /// Metrics of watches.
    pub struct KubeWatchMetrics {
        /// Watches that fail now, by kind; after 30 s the operator changes nothing until they work
        pub failing: Family<KubeWatchKindLabel, Gauge> = "raftlog_operator_watches_failing",
        /// Failed attempts to list or watch
        pub failures: Family<KubeWatchFailureLabel, Counter> = "raftlog_operator_watch_failures",
    }
}

/// The namespace and the kind that one watch covers.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct KubeWatchScope {
    /// None for all namespaces.
    namespace: Option<String>,
    kind: String,
}

#[derive(Debug, Clone)]
struct KubeWatchFailure {
    since: Instant,
    attempts: u32,
    verb: &'static str,
    code: Option<u16>,
    why: String,
}

/// The health of one watch.
#[derive(Debug, Clone, Default)]
struct KubeWatchHealth {
    /// Whether the first list is complete.
    listed: bool,
    failure: Option<KubeWatchFailure>,
}

impl KubeWatchHealth {
    /// Whether it has failed for too long.
    fn is_down(&self, now: Instant) -> bool {
        let failure = self.failure.as_ref();
        failure.is_some_and(|failure| now.saturating_duration_since(failure.since) >= WATCH_FAILURE_GRACE)
    }
}

/// Tracks the health of all watches of this process. Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct KubeWatchMonitor {
    by_scope: Arc<Mutex<BTreeMap<KubeWatchScope, KubeWatchHealth>>>,
    metrics: KubeWatchMetrics,
}

impl KubeWatchMonitor {
    /// Counts failures in `metrics`.
    pub fn new(metrics: KubeWatchMetrics) -> Self {
        Self {
            by_scope: Arc::default(),
            metrics,
        }
    }

    /// A monitor with the same metrics, whose watches can fail without stopping these watches or making the operator unready.
    #[must_use]
    pub fn independent(&self) -> Self {
        Self::new(self.metrics.clone())
    }

    /// Adds a watch in one namespace, or in all. `listener` is notified when it works again.
    pub fn add(
        &self,
        resource: &ApiResource,
        namespace: Option<&str>,
        listener: &Arc<dyn KubeWatchListener>,
    ) -> KubeWatchHandle {
        let watched = KubeWatchScope {
            namespace: namespace.map(str::to_owned),
            kind: resource.kind.clone(),
        };
        self.lock().insert(watched.clone(), KubeWatchHealth::default());
        // The gauge exists before the first failure.
        self.metrics.failing.get_or_create(&label(&watched)).inc_by(0);
        KubeWatchHandle {
            watches: self.clone(),
            scope: watched,
            listener: Arc::clone(listener),
        }
    }

    /// Describes the first watch in that namespace that has failed for too long, and what to do.
    pub fn failure(&self, namespace: Option<&str>, now: Instant) -> Option<String> {
        self.lock()
            .iter()
            .filter(|(watched, health)| watched.namespace.as_deref() == namespace && health.is_down(now))
            .find_map(|(watched, health)| Some(advice(watched, health.failure.as_ref()?)))
    }

    /// Whether every kind has been listed in that namespace.
    pub fn are_complete(&self, namespace: Option<&str>) -> bool {
        self.lock()
            .iter()
            .filter(|(watched, _)| watched.namespace.as_deref() == namespace)
            .all(|(_, health)| health.listed)
    }

    /// Whether every kind has been listed in that namespace, or has failed for too long.
    pub fn are_settled(&self, namespace: Option<&str>, now: Instant) -> bool {
        self.lock()
            .iter()
            .filter(|(watched, _)| watched.namespace.as_deref() == namespace)
            .all(|(_, health)| health.listed || health.is_down(now))
    }

    /// Whether all watches work; the error reports a watch that does not.
    pub fn check(&self, now: Instant) -> anyhow::Result<()> {
        let by_watched = self.lock();
        let down = by_watched.iter().find(|(_, health)| health.is_down(now));
        if let Some((watched, failure)) =
            down.and_then(|(watched, health)| Some((watched, health.failure.as_ref()?)))
        {
            bail!(advice(watched, failure));
        }
        if by_watched.is_empty() {
            bail!("no watch has started yet");
        }
        match by_watched.iter().find(|(_, health)| !health.listed) {
            Some((watched, health)) => {
                let failure = health.failure.as_ref().map(|failure| advice(watched, failure));
                let listing = || format!("still listing {} objects{}", watched.kind, in_namespace(watched));
                bail!(failure.unwrap_or_else(listing))
            }
            None => Ok(()),
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<KubeWatchScope, KubeWatchHealth>> {
        self.by_scope.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// One watch. Clones share their state.
#[derive(Clone)]
pub struct KubeWatchHandle {
    watches: KubeWatchMonitor,
    scope: KubeWatchScope,
    listener: Arc<dyn KubeWatchListener>,
}

impl KubeWatchHandle {
    /// A client that notes every successful response: a resumed watch delivers no event until an object changes.
    pub fn client(&self, client: &Client) -> Client {
        let sender = client.clone();
        let watch = self.clone();
        let service = tower::service_fn(move |request: Request<Body>| {
            let client = sender.clone();
            let watch = watch.clone();
            async move {
                let is_watch = api::is_watch(request.uri().query());
                let response = match tokio::time::timeout(RESPONSE_TIMEOUT, client.send(request)).await {
                    Ok(response) => response?,
                    Err(_) => return Err(no_response()),
                };
                if is_watch && response.status().is_success() {
                    watch.succeeded();
                }
                Ok::<_, BoxError>(response)
            }
        });
        Client::new(service, client.default_namespace())
    }

    /// Is notified of the watch's events.
    pub fn listener(&self) -> &dyn KubeWatchListener {
        &*self.listener
    }

    /// Notes an event that the cache already holds.
    pub fn received<K>(&self, event: &Event<K>) {
        match event {
            Event::InitDone => self.listed(),
            Event::Apply(_) | Event::Delete(_) => self.succeeded(),
            // The list has only begun, and may still be forbidden.
            Event::Init | Event::InitApply(_) => {}
        }
    }

    /// Records a failure, and returns after the backoff.
    pub async fn failed(&self, error: watcher::Error) {
        let (verb, error) = verb_and_cause(error);
        let code = error.code();
        let why = excerpt(&error.to_string());
        if code == Some(EXPIRED) {
            tracing::debug!("The watch of {} begins again: {why}", self.scope.kind);
        }
        let pause = self.record_failure(verb, code, why, Instant::now());
        tokio::time::sleep(pause).await;
    }

    fn record_failure(&self, verb: &'static str, code: Option<u16>, why: String, now: Instant) -> Duration {
        let kind = self.scope.kind.clone();
        let failures = &self.watches.metrics.failures;
        failures
            .get_or_create(&KubeWatchFailureLabel { kind, verb })
            .inc();
        let mut by_watched = self.watches.lock();
        let health = by_watched.entry(self.scope.clone()).or_default();
        let last = health.failure.as_ref();
        let failure = KubeWatchFailure {
            since: last.map_or(now, |last| last.since),
            attempts: last.map_or(0, |last| last.attempts.saturating_add(1)),
            verb,
            code,
            why,
        };
        let is_new = last.is_none_or(|last| last.why != failure.why);
        if is_new && code != Some(EXPIRED) {
            tracing::warn!(kind = %self.scope.kind, "{}; trying again", describe(&self.scope, &failure));
        }
        if last.is_none() {
            self.watches
                .metrics
                .failing
                .get_or_create(&label(&self.scope))
                .inc();
        }
        let pause = ExponentialBackoff::new(BACKOFF_MIN, BACKOFF_MAX).after(u64::from(failure.attempts) + 1);
        health.failure = Some(failure);
        pause
    }

    /// Notes that the list of all objects is complete, which is a success too.
    fn listed(&self) {
        self.watches.lock().entry(self.scope.clone()).or_default().listed = true;
        self.succeeded();
    }

    /// Notes a successful response, which ends the present failure, if there is one.
    fn succeeded(&self) {
        let mut by_watched = self.watches.lock();
        let health = by_watched.entry(self.scope.clone()).or_default();
        let Some(failure) = health.failure.take() else {
            return;
        };
        drop(by_watched);
        self.watches
            .metrics
            .failing
            .get_or_create(&label(&self.scope))
            .dec();
        if failure.code != Some(EXPIRED) {
            let KubeWatchScope { kind, .. } = &self.scope;
            tracing::info!(
                "The operator watches {kind} objects{} again",
                in_namespace(&self.scope)
            );
        }
        self.listener.all_changed();
    }
}

fn verb_and_cause(error: watcher::Error) -> (&'static str, KubeApiError) {
    match error {
        watcher::Error::InitialListFailed(error) => ("list", error.into()),
        watcher::Error::WatchStartFailed(error) | watcher::Error::WatchFailed(error) => {
            ("watch", error.into())
        }
        watcher::Error::WatchError(status) => ("watch", kube::Error::Api(status).into()),
        nameless @ watcher::Error::NoResourceVersion => {
            ("list", kube::Error::Service(nameless.to_string().into()).into())
        }
    }
}

fn no_response() -> BoxError {
    format!(
        "the API server did not answer within {} s",
        RESPONSE_TIMEOUT.as_secs()
    )
    .into()
}

fn label(watched: &KubeWatchScope) -> KubeWatchKindLabel {
    KubeWatchKindLabel {
        kind: watched.kind.clone(),
    }
}

fn in_namespace(watched: &KubeWatchScope) -> String {
    let namespace = watched.namespace.as_ref();
    namespace.map_or_else(String::new, |namespace| format!(" in namespace {namespace}"))
}

fn advice(watched: &KubeWatchScope, failure: &KubeWatchFailure) -> String {
    let advice = match failure.code {
        Some(401 | 403) => "grant this permission to the operator's ServiceAccount, as its chart does",
        Some(404) => "install the CustomResourceDefinition (`raft-operator crd` prints it)",
        _ => "check the API server and the network",
    };
    let failure = describe(watched, failure);
    format!("{failure}; the operator retries, and changes nothing until it succeeds: {advice}")
}

/// The failure in the words of the operator's log.
fn describe(watched: &KubeWatchScope, failure: &KubeWatchFailure) -> String {
    let KubeWatchFailure { verb, why, .. } = failure;
    format!(
        "the operator cannot {verb} {} objects{}: {why}",
        watched.kind,
        in_namespace(watched)
    )
}

#[cfg(test)]
mod tests {
    use kube::core::Status;

    use super::*;
    use crate::controller::observe::listener::NamespacedName;
    use crate::controller::observe::stored::raft_clusters;
    use crate::resources::KubeObjectKind;

    #[derive(Default)]
    struct MockKubeWatchListener(Mutex<u32>);

    impl KubeWatchListener for MockKubeWatchListener {
        fn spec_changed(&self, _: NamespacedName) {}
        fn object_changed(&self, _: NamespacedName) {}
        fn all_changed(&self) {
            *self.0.lock().unwrap() += 1;
        }
    }

    fn forbidden() -> (&'static str, Option<u16>, String) {
        ("watch", Some(403), "no permission".to_owned())
    }

    fn note(
        watch: &KubeWatchHandle,
        (verb, code, why): (&'static str, Option<u16>, String),
        now: Instant,
    ) -> Duration {
        watch.record_failure(verb, code, why, now)
    }

    #[test]
    fn a_watch_is_reported_after_thirty_seconds_and_recovers_by_itself() {
        let metrics = KubeWatchMetrics::default();
        let watches = KubeWatchMonitor::new(metrics.clone());
        let wakes = Arc::new(MockKubeWatchListener::default());
        let listener: Arc<dyn KubeWatchListener> = Arc::clone(&wakes) as Arc<dyn KubeWatchListener>;
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        assert!(watches.check(start).is_err(), "no watch has started yet");
        let sets = watches.add(&KubeObjectKind::StatefulSet.api(), None, &listener);
        let services = watches.add(&KubeObjectKind::Service.api(), None, &listener);
        let elsewhere = watches.add(&KubeObjectKind::StatefulSet.api(), Some("shop"), &listener);
        assert_eq!(
            watches.check(start).unwrap_err().to_string(),
            "still listing Service objects"
        );
        for watch in [&sets, &services, &elsewhere] {
            watch.received(&Event::<()>::InitDone);
        }
        watches.check(start).unwrap();

        note(&sets, forbidden(), start);
        // The beginning of a list is no success.
        sets.received(&Event::<()>::Init);
        note(&sets, forbidden(), after(29));
        assert_eq!(watches.failure(None, after(29)), None, "it may be transient");
        let failure = watches.failure(None, after(30)).unwrap();
        for part in [
            "cannot watch StatefulSet objects",
            "no permission",
            "grant this permission",
        ] {
            assert!(failure.contains(part), "{failure}");
        }
        assert_eq!(
            watches.failure(Some("shop"), after(30)),
            None,
            "the watch of another namespace works"
        );
        assert_eq!(watches.check(after(30)).unwrap_err().to_string(), failure);
        let failing = metrics.failing.get_or_create(&label(&sets.scope)).get();
        assert_eq!((failing, *wakes.0.lock().unwrap()), (1, 0));

        sets.succeeded();
        assert_eq!(watches.failure(None, after(31)), None);
        watches.check(after(31)).unwrap();
        let failing = metrics.failing.get_or_create(&label(&sets.scope)).get();
        assert_eq!((failing, *wakes.0.lock().unwrap()), (0, 1), "all tasks are woken");
    }

    #[test]
    fn the_first_list_is_awaited_until_it_has_failed_for_too_long() {
        let watches = KubeWatchMonitor::default();
        let listener: Arc<dyn KubeWatchListener> = Arc::new(MockKubeWatchListener::default());
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        let clusters = watches.add(&raft_clusters(), None, &listener);
        let pods = watches.add(&KubeObjectKind::Service.api(), None, &listener);
        pods.received(&Event::<()>::InitDone);
        assert!(!watches.are_settled(None, after(60)), "a list may be slow");
        note(&clusters, ("list", Some(404), "not found".into()), after(60));
        assert!(!watches.are_settled(None, after(89)));
        assert!(watches.are_settled(None, after(90)));
        assert!(!watches.are_complete(None));
        let error = watches.check(after(90)).unwrap_err().to_string();
        assert!(
            error.contains("cannot list RaftCluster objects") && error.contains("raft-operator crd"),
            "{error}"
        );
        clusters.received(&Event::<()>::InitDone);
        assert!(watches.are_complete(None) && watches.are_settled(None, after(90)));
    }

    #[test]
    fn pauses_grow_up_to_ten_seconds() {
        let watches = KubeWatchMonitor::default();
        let listener: Arc<dyn KubeWatchListener> = Arc::new(MockKubeWatchListener::default());
        let watch = watches.add(&raft_clusters(), None, &listener);
        let now = Instant::now();
        let pauses: Vec<u64> = (0..40)
            .map(|_| note(&watch, forbidden(), now).as_secs())
            .collect();
        assert_eq!(pauses[..6], [1, 2, 4, 8, 10, 10]);
        assert_eq!(pauses.last(), Some(&10));
    }

    #[test]
    fn errors_are_attributed_to_list_or_watch() {
        let status = || Status {
            code: 403,
            message: "no permission".into(),
            ..Status::default()
        };
        let api = || kube::Error::Api(status().boxed());
        for (error, verb, code) in [
            (watcher::Error::InitialListFailed(api()), "list", Some(403)),
            (watcher::Error::WatchStartFailed(api()), "watch", Some(403)),
            (watcher::Error::WatchError(status().boxed()), "watch", Some(403)),
            (watcher::Error::NoResourceVersion, "list", None),
        ] {
            let (failed, error) = verb_and_cause(error);
            assert_eq!((failed, error.code()), (verb, code), "{error}");
        }
    }
}
