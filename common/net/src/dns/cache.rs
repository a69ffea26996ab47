//! Looks up host names, and remembers their last addresses.

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// Maximum number of names that are remembered.
const NAMES_MAX: usize = 1_024;
/// If earlier addresses of a host are known, a lookup is waited for only during a quarter of the time that the caller allows.
const LOOKUP_WAIT_DIVISOR: u32 = 4;
/// While a lookup is slow, the response to the previous one counts as current for this time. Its caller may not have waited for it.
const CURRENT_FOR: Duration = Duration::from_secs(10);

/// Looks up the addresses of a host; their port does not matter.
pub type DnsLookupFn = Arc<dyn Fn(String) -> AddressesFuture + Send + Sync>;
type AddressesFuture = Pin<Box<dyn Future<Output = io::Result<Vec<SocketAddr>>> + Send>>;

/// Host names and their last addresses. Clones share them.
#[derive(Clone)]
pub struct DnsCache {
    look_up: DnsLookupFn,
    known: Arc<Mutex<BTreeMap<String, Arc<watch::Sender<DnsCacheEntry>>>>>,
}

/// The addresses of a host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResolvedAddresses {
    /// Never empty.
    pub addresses: Vec<SocketAddr>,
    /// Why the name could not be resolved, if these are its last addresses.
    pub failure: Option<String>,
}

/// The known addresses of a name.
#[derive(Debug, Clone, Default)]
struct DnsCacheEntry {
    /// The addresses from the last successful lookup.
    addresses: Vec<SocketAddr>,
    resolved_at: Option<Instant>,
    /// Why the last lookup failed.
    failure: Option<String>,
    /// Number of finished lookups.
    finished: u64,
    is_running: bool,
}

impl DnsCacheEntry {
    fn is_current(&self) -> bool {
        self.failure.is_none() && self.resolved_at.is_some_and(|at| at.elapsed() < CURRENT_FOR)
    }
}

impl DnsCache {
    /// The process-wide cache, which uses the system's resolver.
    pub fn of_process() -> &'static Self {
        static CACHE: LazyLock<DnsCache> = LazyLock::new(|| {
            DnsCache::new(Arc::new(|host| {
                Box::pin(async move { Ok(tokio::net::lookup_host((host, 0)).await?.collect()) })
            }))
        });
        &CACHE
    }

    /// A cache that resolves names with `look_up`.
    pub fn new(look_up: DnsLookupFn) -> Self {
        Self {
            look_up,
            known: Arc::default(),
        }
    }

    /// Looks up a host. Returns its last addresses if there is no response within a part of `within`, or if the response is an error.
    pub async fn resolve(&self, host: &str, within: Duration) -> io::Result<ResolvedAddresses> {
        let known = self.entry(host);
        let mut watch = known.subscribe();
        let before = self.start_look_up(host, &known);
        let has_addresses = !watch.borrow().addresses.is_empty();
        let patience = if has_addresses {
            within / LOOKUP_WAIT_DIVISOR
        } else {
            within
        };
        let response = watch.wait_for(|known| known.finished > before);
        let failure = match timeout(patience, response).await {
            Ok(Ok(known)) => known.failure.clone(),
            // The sender is alive as long as this function holds it.
            Ok(Err(_)) | Err(_) => (!known.borrow().is_current()).then(|| "DNS does not answer".to_owned()),
        };
        let addresses = watch.borrow().addresses.clone();
        match failure {
            Some(why) if addresses.is_empty() => Err(io::Error::other(why)),
            failure => Ok(ResolvedAddresses { addresses, failure }),
        }
    }

    /// Starts to look up a host that may be needed soon.
    pub fn prefetch(&self, host: &str) {
        self.start_look_up(host, &self.entry(host));
    }

    fn entry(&self, host: &str) -> Arc<watch::Sender<DnsCacheEntry>> {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(entry) = known.get(host) {
            return Arc::clone(entry);
        }
        if known.len() >= NAMES_MAX {
            known.pop_first();
        }
        let entry = Arc::new(watch::Sender::new(DnsCacheEntry::default()));
        known.insert(host.to_owned(), Arc::clone(&entry));
        entry
    }

    /// Starts a lookup unless a lookup is running: while DNS is unresponsive, each takes a thread for many seconds. Returns the number of
    /// lookups that had finished before.
    fn start_look_up(&self, host: &str, known: &Arc<watch::Sender<DnsCacheEntry>>) -> u64 {
        let mut finished = 0;
        let mut is_first = false;
        known.send_if_modified(|known| {
            finished = known.finished;
            is_first = !known.is_running;
            known.is_running = true;
            false
        });
        if is_first {
            let running = DnsLookupGuard(Arc::clone(known));
            let response = (self.look_up)(host.to_owned());
            tokio::spawn(async move { running.finish(response.await) });
        }
        finished
    }
}

impl fmt::Debug for DnsCache {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Names").finish_non_exhaustive()
    }
}

/// A running lookup. If it is dropped with its runtime, the next lookup can start.
struct DnsLookupGuard(Arc<watch::Sender<DnsCacheEntry>>);

impl DnsLookupGuard {
    fn finish(self, response: io::Result<Vec<SocketAddr>>) {
        self.0.send_modify(|known| match response {
            Ok(addresses) if !addresses.is_empty() => {
                known.addresses = addresses;
                known.resolved_at = Some(Instant::now());
                known.failure = None;
            }
            Ok(_) => known.failure = Some("the name has no address".to_owned()),
            Err(error) => known.failure = Some(error.to_string()),
        });
    }
}

impl Drop for DnsLookupGuard {
    fn drop(&mut self) {
        self.0.send_modify(|known| {
            known.is_running = false;
            known.finished += 1;
        });
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    const LONG: Duration = Duration::from_mins(1);

    /// A cache whose first lookup succeeds. Later lookups fail, or never end if `hangs`.
    fn names(hangs: bool) -> (DnsCache, Arc<AtomicUsize>) {
        let count = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&count);
        let names = DnsCache::new(Arc::new(move |_| {
            let earlier = counted.fetch_add(1, Ordering::Relaxed);
            Box::pin(async move {
                match earlier {
                    0 => Ok(vec![SocketAddr::from(([10, 0, 0, 1], 0))]),
                    _ if hangs => std::future::pending().await,
                    _ => Err(io::Error::other("no such name")),
                }
            })
        }));
        (names, count)
    }

    #[tokio::test(start_paused = true)]
    async fn last_addresses_replace_an_answer() {
        for hangs in [false, true] {
            let (names, count) = names(hangs);
            let first = names.resolve("node1", LONG).await.unwrap();
            assert_eq!((first.addresses.len(), first.failure), (1, None));
            for _ in 0..5 {
                let later = names.resolve("node1", LONG).await.unwrap();
                assert_eq!(later.addresses, first.addresses);
                let why = later.failure.unwrap();
                assert!(
                    why.contains(if hangs { "does not answer" } else { "no such name" }),
                    "{why}"
                );
            }
            let lookups = if hangs { 2 } else { 6 };
            assert_eq!(count.load(Ordering::Relaxed), lookups, "one lookup at a time");
            let unknown = names.resolve("node2", LONG).await.unwrap_err();
            assert!(!unknown.to_string().is_empty());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn answer_that_nobody_waited_for_serves_the_next_caller() {
        let second = Duration::from_secs(1);
        let names = DnsCache::new(Arc::new(move |_| {
            Box::pin(async move {
                tokio::time::sleep(3 * second).await;
                Ok(vec![SocketAddr::from(([10, 0, 0, 1], 0))])
            })
        }));
        names.resolve("node1", second).await.unwrap_err();
        tokio::time::sleep(4 * second).await;
        assert_eq!(names.resolve("node1", second).await.unwrap().failure, None);
    }

    #[tokio::test]
    async fn number_of_names_is_limited() {
        let (names, _) = names(false);
        for number in 0..NAMES_MAX + 10 {
            let _ = names.resolve(&format!("node{number}"), LONG).await;
        }
        assert_eq!(names.known.lock().unwrap().len(), NAMES_MAX);
    }
}
