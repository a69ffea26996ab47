//! Limits the members that run at the same time in all clusters of a test process, because more would slow each other down.

use std::cell::RefCell;
use std::sync::{Arc, LazyLock, Weak};

use test_support::harness::cpus;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Each member has two processes. A larger cluster counts as this many members, so that it fits on one CPU.
const MEMBERS_PER_CPU: u32 = 7;

static MEMBERS: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(MEMBERS_PER_CPU as usize * cpus()));

thread_local! {
    /// The permit of the test that runs on this thread.
    static OF_THIS_TEST: RefCell<Weak<SemaphorePermit<'static>>> = const { RefCell::new(Weak::new()) };
}

/// The permission to run a cluster, until this is dropped.
#[derive(Debug)]
pub struct TestClusterPermit {
    _permit: Arc<SemaphorePermit<'static>>,
}

impl TestClusterPermit {
    /// Waits for the capacity of two CPUs, or of the only one. A test whose own load is heavy takes it before it starts its cluster.
    pub async fn for_heavy_load() -> Self {
        let cpus = if cpus() > 1 { 2 } else { 1 };
        Self::take(cpus * MEMBERS_PER_CPU).await
    }

    /// Waits until there is capacity for a cluster of this size.
    pub async fn for_members(members: u32) -> Self {
        Self::take(members.min(MEMBERS_PER_CPU)).await
    }

    /// Further clusters of a test share its permit: tests that wait while they hold a permit could deadlock.
    async fn take(members: u32) -> Self {
        if let Some(permit) = OF_THIS_TEST.with_borrow(Weak::upgrade) {
            return Self { _permit: permit };
        }
        let permit = MEMBERS.acquire_many(members).await;
        let permit = Arc::new(permit.expect("the semaphore is never closed"));
        OF_THIS_TEST.set(Arc::downgrade(&permit));
        Self { _permit: permit }
    }
}
