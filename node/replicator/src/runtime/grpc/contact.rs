//! Finds out whether new operations reach this replicator, so that watches can continue at another if they do not.
//!
//! A watch at the end of the log cannot see whether nothing is committed, or whether the replicator does not learn of
//! it: its node may be down, hang, or be cut off from the leader. So while watches wait, the replicator regularly asks
//! its node for a read index, which only a leader with a majority can confirm.

use std::sync::Arc;
use std::time::Duration;

use raftlog_proto::error::status;
use raftlog_proto::reason;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status};

use crate::runtime::handle::ReplicatorCoreHandle;

/// Interval between two requests for a read index while watches wait. A response takes at most as long.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Interval between the attempts of a watch that waits for its first contact.
const CONFIRM_INTERVAL: Duration = Duration::from_millis(500);
/// A watch ends after this time without contact: longer than an election.
pub(super) const CONTACT_TIMEOUT: Duration = Duration::from_secs(5);
/// A watch that began without contact ends after this time. If no replicator has contact, clients change replicators at this pace. It
/// exceeds the 15 s after which the client library stops retrying, unless a stream has lasted as long.
const FIRST_CONTACT_TIMEOUT: Duration = Duration::from_secs(20);

/// The contact of this replicator with a leader. Clones share it.
#[derive(Debug, Clone)]
pub(in crate::runtime) struct LeaderContactMonitor {
    handle: ReplicatorCoreHandle,
    checks: Arc<Mutex<LeaderContactTimes>>,
}

#[derive(Debug, Clone, Copy)]
struct LeaderContactTimes {
    /// Time of the last check.
    last: Option<Instant>,
    /// Time of the last check that succeeded; the start of this process before the first.
    contact: Instant,
}

impl LeaderContactMonitor {
    pub(in crate::runtime) fn new(handle: ReplicatorCoreHandle) -> Self {
        let checks = LeaderContactTimes {
            last: None,
            contact: Instant::now(),
        };
        Self {
            handle,
            checks: Arc::new(Mutex::new(checks)),
        }
    }

    fn probe_leader(&self) -> impl Future<Output = bool> + use<> {
        let handle = self.handle.clone();
        async move { matches!(handle.read_index().await, Ok(Ok(_))) }
    }

    async fn last_contact(&self) -> Instant {
        let is_recent = |check: Instant| check.elapsed() < CHECK_INTERVAL;
        let checks = latest_check(&self.checks, is_recent, || self.probe_leader()).await;
        checks.contact
    }

    /// Succeeds if a leader confirms that this replicator has every operation, and so every erasure, from before this call.
    pub(in crate::runtime) async fn confirm(&self) -> Result<(), Status> {
        let called = Instant::now();
        let checks = latest_check(&self.checks, |check| check > called, || self.probe_leader()).await;
        if checks.last.is_some_and(|last| last <= checks.contact) {
            return Ok(());
        }
        let message = "no leader confirms that this member has all erasures, so a watch could return erased data: try again or at \
                       another member, or accept that with allow_stale (stale=true, --stale)";
        Err(status(Code::Unavailable, reason::NO_LEADER, message))
    }

    /// Waits until [`LeaderContactMonitor::confirm`] succeeds.
    pub(in crate::runtime) async fn confirmed(&self) {
        while self.confirm().await.is_err() {
            sleep(CONFIRM_INTERVAL).await;
        }
    }

    /// Waits until a check has succeeded within [`CONTACT_TIMEOUT`], and returns its time.
    pub(super) async fn confirmed_recently(&self) -> Instant {
        loop {
            let contact = self.last_contact().await;
            if contact.elapsed() < CONTACT_TIMEOUT {
                return contact;
            }
            sleep(CONFIRM_INTERVAL).await;
        }
    }

    /// Waits until a watch that began at `began` should continue at another replicator. `received` is the time of its last
    /// operation, which proves contact as well. Returns the status that ends it.
    pub(in crate::runtime) async fn lost(&self, began: Instant, received: Option<Instant>) -> Status {
        loop {
            let contact = self.last_contact().await;
            let contact = received.map_or(contact, |received| contact.max(received));
            let silence = contact.elapsed();
            if is_lost(silence, began.elapsed()) {
                let message = format!(
                    "this replicator has had no contact with a leader for {} s, so it may lack new operations: continue at another \
                     replicator, with the last resume_token",
                    silence.as_secs()
                );
                return status(Code::Unavailable, reason::NO_LEADER, message);
            }
            sleep(CHECK_INTERVAL).await;
        }
    }
}

/// All watches share a check, so `confirm` is only called if the last one has not begun recently enough.
async fn latest_check<F: Future<Output = bool> + Send + 'static>(
    checks: &Arc<Mutex<LeaderContactTimes>>,
    is_recent: impl FnOnce(Instant) -> bool,
    confirm: impl FnOnce() -> F,
) -> LeaderContactTimes {
    let mut checks = Arc::clone(checks).lock_owned().await;
    if checks.last.is_some_and(is_recent) {
        return *checks;
    }
    checks.last = Some(Instant::now());
    let unanswered = *checks;
    let confirmed = confirm();
    // The check runs in a task of its own. This watch may end before the response, and the others would then conclude that the leader is
    // unreachable.
    let checking = tokio::spawn(async move {
        if timeout(CHECK_INTERVAL, confirmed).await == Ok(true) {
            checks.contact = Instant::now();
        }
        *checks
    });
    checking.await.unwrap_or(unanswered)
}

/// Whether a watch should end that began `age` ago, after this time without contact.
fn is_lost(silence: Duration, age: Duration) -> bool {
    let had_contact = silence < age;
    silence >= CONTACT_TIMEOUT && (had_contact || age >= FIRST_CONTACT_TIMEOUT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn check_counts_although_its_watch_has_ended() {
        let began = Instant::now();
        let delay = Duration::from_millis(10);
        let checks = Arc::new(Mutex::new(LeaderContactTimes {
            last: None,
            contact: began,
        }));
        let confirmed = || async move {
            sleep(delay).await;
            true
        };
        assert!(
            timeout(delay / 2, latest_check(&checks, |_| true, confirmed))
                .await
                .is_err()
        );
        assert_eq!(
            latest_check(&checks, |_| true, || async { false }).await.contact,
            began + delay
        );
    }

    #[test]
    fn watch_ends_soon_if_contact_is_lost_and_late_if_there_was_none() {
        for (silence, age, expected) in [
            (4, 100, false),
            (5, 100, true),
            (5, 6, true),
            (6, 6, false),
            (100, 19, false),
            (100, 20, true),
        ] {
            let found = is_lost(Duration::from_secs(silence), Duration::from_secs(age));
            assert_eq!(found, expected, "silence of {silence} s, age of {age} s");
        }
    }
}
