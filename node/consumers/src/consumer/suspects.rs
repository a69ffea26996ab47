//! Finds the operation that kills its worker.
//!
//! All leases of a dead worker expire, so an expiry says little about its own operation. A queue whose leases have expired twice in a row is
//! a **suspect**. A worker holds at most one suspect, and only the expiry of a suspect counts towards `max_attempts`. The **last attempt**,
//! whose failure would park the suspect, runs alone in its worker. These rules need to tell workers apart, so they apply only to named ones.

use std::sync::Arc;

use raftlog_planted::plant;
use raftlog_time::Time;

use super::Consumer;
use super::pulls::Pull;
use super::queues::List;
use crate::Context;
use crate::worker_name::WorkerName;

/// A worker that gets no new leases, so that it becomes idle for a last attempt.
#[derive(Debug)]
pub(super) struct Reservation {
    worker: WorkerName,
    /// The subject of the suspect.
    subject: Arc<str>,
    /// The failures of the suspect so far, which tell this attempt from a later one.
    failures: u32,
    /// From this time on, the attempt no longer waits for an idle worker.
    pub(super) until: Time,
}

/// The leases that a pull may get now.
#[derive(Debug)]
pub(super) enum Admission {
    /// Its worker runs a last attempt, or is reserved for one.
    Nothing,
    /// Only the last attempt of this suspect.
    LastAttempt(Arc<str>),
    /// Leases of all queues but suspects, and of this suspect if there is one.
    Others { suspect: Option<(u64, Arc<str>)> },
}

impl Consumer {
    /// Decides what a pull may get next. If a last attempt needs an idle worker, this may reserve the worker of the pull.
    pub(super) fn admit(&mut self, now: Time, pull: &Pull, context: &Context) -> Admission {
        let load = self.queues.load_of(&pull.worker);
        let holds_suspect = load.suspects > 0;
        plant!(context.planted, SuspectsShareAWorker, let holds_suspect = false);
        if pull.worker.is_named() && holds_suspect {
            let worker = self.workers.get(&pull.worker);
            if worker.is_some_and(|worker| now < worker.alone_until) {
                return Admission::Nothing;
            }
            return Admission::Others { suspect: None };
        }
        let suspect = self.first_for(pull, List::Suspect, &mut 0);
        let last_attempt = suspect.as_ref().filter(|_| pull.worker.is_named());
        let last_attempt = last_attempt.and_then(|(_, subject)| {
            let queue = self.queues.all().get(subject)?;
            let would_park = self.settings.parks_after(queue.blamed.saturating_add(1));
            would_park.then(|| (Arc::clone(subject), queue.failures))
        });
        let Some((subject, failures)) = last_attempt else {
            return Admission::Others { suspect };
        };
        let reservation = self.reservation.as_ref().filter(|reservation| {
            reservation.subject == subject
                && reservation.failures == failures
                && self.is_working(&reservation.worker)
        });
        let is_overdue = reservation.is_some_and(|reservation| now >= reservation.until);
        let until = now + self.settings.lease_timeout;
        if load.leases == 0 || is_overdue {
            self.reservation = None;
            self.workers.see(now, &pull.worker).alone_until = until;
            return Admission::LastAttempt(subject);
        }
        match reservation {
            Some(reservation) if reservation.worker == pull.worker => Admission::Nothing,
            Some(_) => Admission::Others { suspect: None },
            None => {
                self.reservation = Some(Reservation {
                    worker: pull.worker.clone(),
                    subject,
                    failures,
                    until,
                });
                Admission::Nothing
            }
        }
    }
}
