//! Limits the members that run at the same time in all clusters of a test process, because more would slow each other down.

use std::cell::RefCell;
use std::sync::{Arc, LazyLock, Weak};

use test_support::harness::cpus;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Each member has two processes. A larger cluster counts as this many members, so that it fits on one CPU.
const MEMBERS_PER_CPU: u32 = 6;

static MEMBERS: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(MEMBERS_PER_CPU as usize * cpus()));

thread_local! {
    /// The room of the test that runs on this thread.
    static OF_THIS_TEST: RefCell<Weak<SemaphorePermit<'static>>> = const { RefCell::new(Weak::new()) };
}

/// The permission to run a cluster, until this is dropped.
#[derive(Debug)]
pub(crate) struct Room {
    _permit: Arc<SemaphorePermit<'static>>,
}

impl Room {
    /// Waits for room. Further clusters of a test share the room of its first: tests that wait while they hold room could block each other.
    pub(crate) async fn for_members(members: u32) -> Self {
        if let Some(permit) = OF_THIS_TEST.with_borrow(Weak::upgrade) {
            return Self { _permit: permit };
        }
        let permit = MEMBERS.acquire_many(members.min(MEMBERS_PER_CPU)).await;
        let permit = Arc::new(permit.expect("the semaphore is never closed"));
        OF_THIS_TEST.set(Arc::downgrade(&permit));
        Self { _permit: permit }
    }
}
