//! Leader election among several replicas of the operator by a Lease, with the algorithm of client-go. A Lease is replaced only at the
//! resourceVersion that was read. It expires when it has not changed for its duration by this process's own clock: wall clocks of
//! different hosts are never compared.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::anyhow;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use k8s_openapi::jiff::Timestamp;
use kube::api::PostParams;
use kube::{Api, Client};
use raftlog_process::hostname;
use tokio::time::Instant;

use crate::api::{KubeApiError, call};
use crate::own_namespace::FILE;

const NAME: &str = "raft-operator";
/// A Lease that was not renewed for this time expires.
const DURATION: Duration = Duration::from_secs(12);
/// A holder that could not renew the Lease for this time stops acting, before the Lease expires.
const RENEW_DEADLINE: Duration = Duration::from_secs(8);
/// The pause between two attempts.
const RETRY_PERIOD: Duration = Duration::from_secs(2);
/// Timeout of one attempt.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(4);

/// The next action on the Lease, according to its state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum KubeLeaseAction {
    /// It does not exist.
    Create,
    /// This process holds it.
    Renew,
    /// It has no holder, or has expired.
    Take,
    /// Another process holds it.
    Wait,
}

/// The latest content of the Lease, and since when it has not changed.
#[derive(Debug, Clone)]
struct ObservedKubeLease {
    record: LeaseSpec,
    since: Instant,
}

/// A candidate for the Lease.
pub(crate) struct OperatorLeaderElector {
    api: Api<Lease>,
    identity: String,
    observed: Option<ObservedKubeLease>,
    /// The Lease as it was written last. The holder renews it without reading it first, and reads it after a conflict.
    held: Option<Lease>,
    renewed_at: Instant,
}

impl OperatorLeaderElector {
    /// Creates a candidate for the Lease in that namespace, or else in the namespace of this pod.
    pub(crate) fn new(client: Client, namespace: Option<&str>) -> anyhow::Result<Self> {
        let namespace = match namespace {
            Some(namespace) => namespace.to_owned(),
            None => fs::read_to_string(FILE)
                .map_err(|error| anyhow!("cannot read {FILE}: {error}; give --lease-namespace"))?
                .trim()
                .to_owned(),
        };
        Ok(Self {
            api: Api::namespaced(client, &namespace),
            identity: format!("{}_{:016x}", hostname::hostname(), rand::random::<u64>()),
            observed: None,
            held: None,
            renewed_at: Instant::now(),
        })
    }

    /// Waits until this process holds the Lease. `waits` is set once the Lease of another process was read.
    /// The readiness probe uses it, so that a waiting replica counts as ready.
    pub(crate) async fn acquire(&mut self, waits: &AtomicBool) {
        tracing::info!("{} waits for the Lease {NAME}", self.identity);
        while !self.attempt(Instant::now() + ATTEMPT_TIMEOUT).await {
            if self.observed.is_some() {
                waits.store(true, Ordering::Relaxed);
            }
            tokio::time::sleep(RETRY_PERIOD).await;
        }
        tracing::info!("{} holds the Lease {NAME}", self.identity);
    }

    /// Renews the Lease until that fails for too long; returns the cause.
    /// It also returns when the Lease no longer names this process. In both cases, the caller must stop acting at once.
    pub(crate) async fn hold(&mut self) -> String {
        loop {
            // Neither a pause nor a hanging attempt may exceed the deadline.
            let give_up_at = self.renewed_at + RENEW_DEADLINE;
            tokio::time::sleep_until(give_up_at.min(Instant::now() + RETRY_PERIOD)).await;
            let held = self
                .attempt(give_up_at.min(Instant::now() + ATTEMPT_TIMEOUT))
                .await;
            let other = self
                .observed
                .as_ref()
                .and_then(|seen| seen.record.holder_identity.clone());
            if !held && other.as_ref() != Some(&self.identity) {
                return match other.as_deref() {
                    None | Some("") => format!("the Lease {NAME} was deleted or released by another process"),
                    Some(other) => format!("{other} took over the Lease {NAME}"),
                };
            }
            if self.renewed_at.elapsed() >= RENEW_DEADLINE {
                return format!(
                    "the Lease {NAME} could not be renewed within {} s",
                    RENEW_DEADLINE.as_secs()
                );
            }
        }
    }

    /// Releases the Lease, if this process holds it, so that another replica can take over at once.
    pub(crate) async fn release(&self) {
        let Ok(Some(mut lease)) = call(self.api.get_opt(NAME)).await else {
            return;
        };
        let holder = lease.spec.as_mut().map(|spec| &mut spec.holder_identity);
        if let Some(holder) = holder.filter(|holder| holder.as_ref() == Some(&self.identity)) {
            *holder = Some(String::new());
            // If this fails, the Lease expires.
            let _ = call(self.api.replace(NAME, &PostParams::default(), &lease)).await;
        }
    }

    /// Returns whether this process holds the Lease.
    async fn attempt(&mut self, until: Instant) -> bool {
        let start = Instant::now();
        match tokio::time::timeout_at(until, self.try_once()).await {
            Ok(Ok(held)) => {
                if held {
                    // The Lease counts as renewed from the start of the attempt. Other candidates count from when they read it, which is
                    // later.
                    self.renewed_at = start;
                }
                held
            }
            Ok(Err(error)) => {
                tracing::warn!("The Lease {NAME}: {error}; trying again");
                false
            }
            Err(_) => false,
        }
    }

    async fn try_once(&mut self) -> Result<bool, KubeApiError> {
        let lease = match self.held.take() {
            Some(held) => Some(held),
            None => call(self.api.get_opt(NAME)).await?,
        };
        let now = Instant::now();
        let record = lease.as_ref().and_then(|lease| lease.spec.clone());
        self.observe(record.clone(), now);
        let next = decide(lease.is_some(), self.observed.as_ref(), &self.identity, now);
        let spec = new_record(next, record.as_ref(), &self.identity, Timestamp::now());
        let written = match (next, lease) {
            (KubeLeaseAction::Wait, _) => return Ok(false),
            (_, Some(mut lease)) => {
                // It includes the resourceVersion: if two candidates take the Lease at once, one of them fails.
                lease.spec = Some(spec.clone());
                call(self.api.replace(NAME, &PostParams::default(), &lease)).await
            }
            (_, None) => {
                let lease = Lease {
                    metadata: ObjectMeta {
                        name: Some(NAME.into()),
                        ..ObjectMeta::default()
                    },
                    spec: Some(spec.clone()),
                };
                call(self.api.create(&PostParams::default(), &lease)).await
            }
        };
        match written {
            Ok(lease) => {
                self.observe(lease.spec.clone(), now);
                self.held = Some(lease);
                Ok(true)
            }
            Err(error) if error.is_stale() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Notes the content of the Lease. Only a change restarts its duration.
    fn observe(&mut self, record: Option<LeaseSpec>, now: Instant) {
        let same = self.observed.as_ref().map(|seen| &seen.record) == record.as_ref();
        if !same {
            self.observed = record.map(|record| ObservedKubeLease { record, since: now });
        }
    }
}

fn decide(exists: bool, seen: Option<&ObservedKubeLease>, identity: &str, now: Instant) -> KubeLeaseAction {
    let Some(seen) = seen else {
        return if exists {
            KubeLeaseAction::Take
        } else {
            KubeLeaseAction::Create
        };
    };
    match seen.record.holder_identity.as_deref() {
        Some(holder) if holder == identity => KubeLeaseAction::Renew,
        None | Some("") => KubeLeaseAction::Take,
        Some(_) => {
            let duration = seen
                .record
                .lease_duration_seconds
                .and_then(|seconds| u64::try_from(seconds).ok());
            let duration = duration.map_or(DURATION, Duration::from_secs);
            let unchanged = now.saturating_duration_since(seen.since);
            if unchanged >= duration {
                KubeLeaseAction::Take
            } else {
                KubeLeaseAction::Wait
            }
        }
    }
}

fn new_record(next: KubeLeaseAction, last: Option<&LeaseSpec>, identity: &str, now: Timestamp) -> LeaseSpec {
    let mut spec = last.cloned().unwrap_or_default();
    if next != KubeLeaseAction::Renew {
        let transitions = spec.lease_transitions.unwrap_or_default();
        spec.lease_transitions = Some(transitions.saturating_add(i32::from(next == KubeLeaseAction::Take)));
        spec.acquire_time = Some(MicroTime(now));
        spec.holder_identity = Some(identity.to_owned());
    }
    spec.lease_duration_seconds = i32::try_from(DURATION.as_secs()).ok();
    spec.renew_time = Some(MicroTime(now));
    spec
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::AtomicU32;

    use http::{Method, Request, Response};
    use kube::client::Body;
    use serde_json::json;

    use super::*;

    fn held(by: &str, since: Instant) -> ObservedKubeLease {
        ObservedKubeLease {
            record: LeaseSpec {
                holder_identity: Some(by.into()),
                lease_duration_seconds: Some(15),
                ..LeaseSpec::default()
            },
            since,
        }
    }

    #[test]
    fn a_lease_expires_when_it_has_not_changed_for_its_duration() {
        let now = Instant::now();
        let later = |seconds| now + Duration::from_secs(seconds);
        for (exists, seen, at, expected) in [
            (false, None, now, KubeLeaseAction::Create),
            (true, None, now, KubeLeaseAction::Take),
            (true, Some(held("me", now)), now, KubeLeaseAction::Renew),
            (true, Some(held("", now)), now, KubeLeaseAction::Take),
            (true, Some(held("other", now)), now, KubeLeaseAction::Wait),
            (true, Some(held("other", now)), later(14), KubeLeaseAction::Wait),
            (true, Some(held("other", now)), later(15), KubeLeaseAction::Take),
        ] {
            assert_eq!(decide(exists, seen.as_ref(), "me", at), expected, "{seen:?}");
        }
    }

    /// An API server that accepts that many calls; each later call fails after `fails_after`.
    fn client(calls: u32, fails_after: Duration) -> Client {
        let left = Arc::new(AtomicU32::new(calls));
        let service = tower::service_fn(move |request: Request<Body>| {
            let left = Arc::clone(&left);
            async move {
                let accepted =
                    left.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1));
                if accepted.is_err() {
                    tokio::time::sleep(fails_after).await;
                    return Err("it fails".into());
                }
                let lease = match *request.method() {
                    Method::GET => json!({"metadata": {"name": NAME, "resourceVersion": "1"}})
                        .to_string()
                        .into_bytes(),
                    _ => request.into_body().collect_bytes().await?.to_vec(),
                };
                Ok::<_, tower::BoxError>(Response::new(Body::from(lease)))
            }
        });
        Client::new(service, "raft-system")
    }

    /// An attempt that begins in time must not end after the Lease has expired.
    #[tokio::test(start_paused = true)]
    async fn a_holder_stops_in_time_however_the_api_server_fails() {
        for (calls, fails_after) in [(2, 0), (2, 60_000), (3, 60_000), (4, 1_700), (4, 3_500)] {
            let client = client(calls, Duration::from_millis(fails_after));
            let mut election = OperatorLeaderElector::new(client, Some("raft-system")).unwrap();
            election.acquire(&AtomicBool::new(false)).await;
            let cause = election.hold().await;
            assert!(cause.contains("could not be renewed"), "{cause}");
            let held = election.renewed_at.elapsed();
            // The test clock has a resolution of one millisecond.
            assert!(
                held <= RENEW_DEADLINE + Duration::from_millis(1),
                "{fails_after}: {held:?}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_lease_without_a_holder_is_not_reported_as_taken_over() {
        // The API server responds only to the read, with an empty Lease.
        let mut election =
            OperatorLeaderElector::new(client(1, Duration::ZERO), Some("raft-system")).unwrap();
        let cause = election.hold().await;
        assert!(cause.contains("was deleted or released"), "{cause}");
    }

    #[test]
    fn the_record_has_holder_times_and_transitions() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let created = new_record(KubeLeaseAction::Create, None, "me", at(1));
        assert_eq!(created.lease_transitions, Some(0));
        let renewed = new_record(KubeLeaseAction::Renew, Some(&created), "me", at(2));
        assert_eq!(renewed.acquire_time, Some(MicroTime(at(1))));
        assert_eq!(renewed.renew_time, Some(MicroTime(at(2))));
        let taken = new_record(KubeLeaseAction::Take, Some(&renewed), "other", at(3));
        assert_eq!(taken.lease_transitions, Some(1));
        assert_eq!(taken.holder_identity.as_deref(), Some("other"));
        assert_eq!(taken.acquire_time, Some(MicroTime(at(3))));
    }
}
