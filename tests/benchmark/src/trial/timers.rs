//! Measures how long after their deadlines the state machines of an idle cluster fire their timers. All clocks are that of this host.

use std::{
    sync::{Mutex, PoisonError},
    time::{Duration, SystemTime},
};

use raftlog_client::Submission;
use serde::{Deserialize, Serialize};
use state_machine::{AppliedOperation, InMemory, QueryError, State, Timers};

use super::{Resources, publish, sinks::Sinks};
use crate::{
    arguments::{ExecutorOutput, TimersArgs},
    failure::Failure,
    statistics::Quantiles,
    system::{Cluster as _, Kind, raftlog::Raftlog},
    wait,
};

/// Long enough for the cluster to be idle again after the operation that sets a timer.
const DELAY: Duration = Duration::from_millis(250);

/// For each timer and member, the milliseconds from the deadline until it fired. A [`State`] has no other way out than its queries.
static LATENESS: Mutex<Vec<f64>> = Mutex::new(Vec::new());

/// Every operation sets the timer. The state is its deadline.
#[derive(Default, Serialize, Deserialize)]
struct Alarm(Duration);

impl State for Alarm {
    fn apply(&mut self, operation: &AppliedOperation, timers: &mut Timers) -> Vec<u8> {
        self.0 = Duration::from_micros(operation.time_micros) + DELAY;
        timers.set("alarm", DELAY);
        Vec::new()
    }

    fn fire(&mut self, _: &str, _: &mut Timers) {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let late = 1_000.0 * (now.as_secs_f64() - self.0.as_secs_f64());
        LATENESS.lock().unwrap_or_else(PoisonError::into_inner).push(late);
    }

    fn query(&self, _: &[u8]) -> Result<Vec<u8>, QueryError> {
        Ok(Vec::new())
    }
}

#[derive(Debug, Serialize)]
struct Found {
    members: u16,
    timers: u16,
    late_milliseconds: Quantiles,
}

pub(crate) async fn run(arguments: &TimersArgs) -> Result<(), Failure> {
    let (members, timers, directories) = (arguments.members, arguments.timers, &arguments.directories);
    let resources = Resources::new(directories, members)?;
    let (place, mut sinks) = (resources.place(), Sinks::default());
    let serve = |member| {
        sinks.serve(
            &resources.sockets.path().join(format!("{member}")),
            InMemory::<Alarm>::default(),
        )
    };
    let raftlog = Raftlog::find(
        Kind::Raftlog,
        arguments.own.programs.as_deref(),
        ExecutorOutput::Null,
    );
    let raftlog = raftlog
        .map_err(Failure::new)?
        .with_replicator_flags(place.numbers().map(serve).collect());
    let mut running = raftlog.run(&place).await?;
    running.raise_feature_level().await?;
    let client = running.client(0)?;
    let lateness = || LATENESS.lock().unwrap_or_else(PoisonError::into_inner).clone();
    for timer in 1..=usize::from(timers) {
        client
            .submit(Submission::new("set"))
            .await
            .map_err(Failure::new)?;
        wait::until("a timer to fire", running.servers(), async || {
            let (fired, expected) = (lateness().len(), timer * usize::from(members));
            (fired == expected)
                .then_some(())
                .ok_or(format!("it has fired {fired} instead of {expected} times"))
        })
        .await?;
    }
    drop(running);
    let found = Found {
        members,
        timers,
        late_milliseconds: Quantiles::of(&lateness()),
    };
    let Quantiles { p50, p90, p99, max } = found.late_milliseconds;
    let table = format!(
        "{timers} timers on each of {members} idle members\n\n\
         | | p50 | p90 | p99 | max (target: 100) |\n\
         | --- | ---: | ---: | ---: | ---: |\n\
         | ms after the deadline | {p50:.1} | {p90:.1} | {p99:.1} | {max:.1} |\n"
    );
    publish("timers", directories, &table, &found, &[])?;
    resources.release(directories);
    Ok(())
}
