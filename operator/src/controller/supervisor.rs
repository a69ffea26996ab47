//! Starts a task for each resource of one kind, wakes it after changes, and restarts it after a panic.

use std::any::Any;
use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::FutureExt as _;
use prometheus_client::metrics::gauge::Gauge;
use tokio::sync::Notify;
use tokio::task::JoinSet;

use super::observe::listener::{KubeWatchListener, NamespacedName};
use super::report::events::log_fields;

/// A task restarts after this time: the cause of the panic may persist.
const PANIC_RESTART_DELAY: Duration = Duration::from_secs(10);

/// The controller of one kind of resource. It runs in one task for each resource.
pub trait ResourceController: Send + Sync + 'static {
    /// RaftCluster or RaftConsumer.
    const KIND: &'static str;
    /// Manages the resource until it no longer exists. `wake` is notified of changes.
    fn run(&self, key: NamespacedName, wake: Arc<Notify>) -> impl Future<Output = ()> + Send;
    /// Whether the resource exists.
    fn exists(&self, key: &NamespacedName) -> bool;
}

/// The tasks of all resources of one kind. They are aborted when it is dropped.
pub struct ReconcilerSupervisor<W> {
    state: Arc<Mutex<ReconcilerRegistry<W>>>,
    tasks: Mutex<JoinSet<()>>,
    count: Gauge,
}

/// Both fields share one lock: a cluster that is added while the controller starts needs a task, too.
struct ReconcilerRegistry<W> {
    controller: Option<Arc<W>>,
    wakes: BTreeMap<NamespacedName, Arc<Notify>>,
}

impl<W: ResourceController> ReconcilerSupervisor<W> {
    /// Creates a supervisor without tasks. It keeps the number of running tasks in the gauge `count`.
    pub fn new(count: Gauge) -> Self {
        Self {
            state: Arc::new(Mutex::new(ReconcilerRegistry {
                controller: None,
                wakes: BTreeMap::new(),
            })),
            tasks: Mutex::default(),
            count,
        }
    }

    /// Starts the tasks of all known resources, and from then on a task for each new resource.
    pub fn begin(&self, work: W) {
        let mut state = lock(&self.state);
        let work = Arc::clone(state.controller.insert(Arc::new(work)));
        for (key, wake) in &state.wakes {
            self.start(&work, key.clone(), Arc::clone(wake));
        }
    }

    fn start(&self, work: &Arc<W>, key: NamespacedName, wake: Arc<Notify>) {
        let mut tasks = lock(&self.tasks);
        while tasks.try_join_next().is_some() {}
        let work = Arc::clone(work);
        let state = Arc::clone(&self.state);
        let count = self.count.clone();
        tasks.spawn(async move {
            count.inc();
            supervise(&*work, &key, &wake, &state).await;
            count.dec();
        });
    }
}

async fn supervise<W: ResourceController>(
    work: &W,
    key: &NamespacedName,
    wake: &Arc<Notify>,
    state: &Mutex<ReconcilerRegistry<W>>,
) {
    loop {
        let run = work.run(key.clone(), Arc::clone(wake));
        if let Err(panic) = AssertUnwindSafe(run).catch_unwind().await {
            let NamespacedName { namespace, name } = key;
            let (raftcluster, raftconsumer) = log_fields(W::KIND, name);
            tracing::error!(
                %namespace, raftcluster, raftconsumer,
                "{} {namespace}/{name}: its task ended by a bug, and begins again in {} s: {}",
                W::KIND,
                PANIC_RESTART_DELAY.as_secs(),
                message(&*panic)
            );
            tokio::time::sleep(PANIC_RESTART_DELAY).await;
        }
        let mut state = lock(state);
        // A resource of the same name may have been created in the meantime.
        if !work.exists(key) {
            state.wakes.remove(key);
            return;
        }
    }
}

fn message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied())
        .unwrap_or("it did not say why")
}

impl<W: ResourceController> KubeWatchListener for ReconcilerSupervisor<W> {
    fn spec_changed(&self, key: NamespacedName) {
        let mut state = lock(&self.state);
        if let Some(wake) = state.wakes.get(&key) {
            wake.notify_one();
            return;
        }
        let wake = Arc::new(Notify::new());
        state.wakes.insert(key.clone(), Arc::clone(&wake));
        if let Some(work) = &state.controller {
            self.start(work, key, wake);
        }
    }

    fn object_changed(&self, key: NamespacedName) {
        if let Some(wake) = lock(&self.state).wakes.get(&key) {
            wake.notify_one();
        }
    }

    fn all_changed(&self) {
        for wake in lock(&self.state).wakes.values() {
            wake.notify_one();
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Notes each run; the first run panics if `panics`.
    #[derive(Clone, Default)]
    struct MockResourceController {
        runs: Arc<Mutex<Vec<NamespacedName>>>,
        panics: bool,
    }

    impl ResourceController for MockResourceController {
        const KIND: &'static str = "RaftCluster";

        async fn run(&self, key: NamespacedName, wake: Arc<Notify>) {
            lock(&self.runs).push(key);
            assert!(!self.panics || lock(&self.runs).len() > 1, "planted");
            wake.notified().await;
        }

        fn exists(&self, _: &NamespacedName) -> bool {
            lock(&self.runs).len() < 2
        }
    }

    fn key(number: u32) -> NamespacedName {
        NamespacedName {
            namespace: "shop".into(),
            name: format!("demo-{number}"),
        }
    }

    async fn until(condition: impl Fn() -> bool) {
        let start = tokio::time::Instant::now();
        while !condition() {
            assert!(start.elapsed() < PANIC_RESTART_DELAY * 2, "timed out");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn clusters_from_before_and_after_the_start_have_a_task() {
        let supervisor = ReconcilerSupervisor::new(Gauge::default());
        let work = MockResourceController::default();
        supervisor.spec_changed(key(1));
        supervisor.spec_changed(key(2));
        supervisor.begin(work.clone());
        supervisor.spec_changed(key(3));
        until(|| lock(&work.runs).len() == 3).await;
        assert_eq!(supervisor.count.get(), 3);
        let keys: BTreeSet<NamespacedName> = lock(&work.runs).iter().cloned().collect();
        assert_eq!(keys, (1..=3).map(key).collect());
    }

    #[tokio::test(start_paused = true)]
    async fn a_task_restarts_after_a_panic() {
        let count = Gauge::default();
        let supervisor = ReconcilerSupervisor::new(count.clone());
        let work = MockResourceController {
            panics: true,
            ..MockResourceController::default()
        };
        let start = tokio::time::Instant::now();
        supervisor.begin(work.clone());
        supervisor.spec_changed(key(1));
        until(|| lock(&work.runs).len() == 2).await;
        assert!(start.elapsed() >= PANIC_RESTART_DELAY, "it pauses first");
        assert_eq!(count.get(), 1);
        supervisor.object_changed(key(1));
        until(|| count.get() == 0).await;
        assert!(lock(&supervisor.state).wakes.is_empty());
    }
}
