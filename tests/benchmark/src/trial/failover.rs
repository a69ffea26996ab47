//! Measures the time without commits, as seen by clients, after the leader is killed, transfers leadership, or stops.

use std::{
    fmt::Write as _,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt as _};
use raftlog_client::Session;
use raftlog_load::{Connection, Span, closed};
use serde::Serialize;

use super::{Resources, publish};
use crate::{
    arguments::{ExecutorOutput, FailoverArgs},
    failure::Failure,
    plot,
    statistics::Quantiles,
    system::{
        ClusterSetup, Kind, flag,
        raftlog::{Leader, Raftlog, Running},
    },
    wait,
};

const OPERATION_BYTES: usize = 256;
/// Duration of the load, which ends earlier when it is dropped.
const LOAD_DURATION: Duration = Duration::from_hours(24);
/// Time after a change of leader until the latency is normal again.
const SETTLING_TIME: Duration = Duration::from_millis(700);
/// Interval between requests for the current leader.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The kind of a failover.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Loss {
    /// kill -9
    Killed,
    /// `raftctl leader transfer`
    HandsOver,
    /// SIGTERM
    ToldToStop,
}

impl Loss {
    const ALL: [Self; 3] = [Self::Killed, Self::HandsOver, Self::ToldToStop];

    fn name(self) -> &'static str {
        match self {
            Self::Killed => "kill -9 of the leader",
            Self::HandsOver => "leader transfer",
            Self::ToldToStop => "SIGTERM to the leader",
        }
    }
}

/// Records the acknowledgements of all clients.
#[derive(Debug)]
struct Acknowledgements(Mutex<Gap>);

/// The longest time between acknowledgements.
#[derive(Clone, Copy, Debug)]
struct Gap {
    last: Instant,
    longest: Duration,
    count: u64,
}

impl Acknowledgements {
    fn new(now: Instant) -> Self {
        Self(Mutex::new(Gap {
            last: now,
            longest: Duration::ZERO,
            count: 0,
        }))
    }

    fn gap(&self) -> MutexGuard<'_, Gap> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn record(&self, now: Instant) {
        let mut gap = self.gap();
        gap.longest = gap.longest.max(now.saturating_duration_since(gap.last));
        gap.last = now;
        gap.count += 1;
    }

    /// Resets the longest gap, and returns the number of acknowledgements so far.
    fn reset(&self) -> u64 {
        let mut gap = self.gap();
        gap.longest = Duration::ZERO;
        gap.count
    }
}

struct RecordingConnection {
    session: Session,
    acknowledgements: Arc<Acknowledgements>,
}

impl Connection for RecordingConnection {
    fn write(&self, operation: Bytes) -> BoxFuture<'_, Result<(), String>> {
        async move {
            let written = self.session.write(operation).await;
            if written.is_ok() {
                self.acknowledgements.record(Instant::now());
            }
            written
        }
        .boxed()
    }
}

/// The results for a kind of failover, in milliseconds.
#[derive(Debug, Serialize)]
struct Row {
    loss: Loss,
    /// The longest time between acknowledgements.
    gap: Quantiles,
    /// Time until another node leads.
    elected: Quantiles,
    gaps: Vec<f64>,
    until_elected: Vec<f64>,
}

#[derive(Debug, Serialize)]
struct Found {
    members: u16,
    clients: u16,
    election_timeout: String,
    heartbeat_interval: String,
    rows: Vec<Row>,
}

/// Measures all kinds of failover in each run, so that noise on the host affects all of them.
pub(crate) async fn run(arguments: &FailoverArgs) -> Result<(), Failure> {
    let resources = Resources::new(&arguments.directories, arguments.members)?;
    let programs = arguments.own.programs.as_deref();
    let raftlog = Raftlog::find(Kind::Raftlog, programs, ExecutorOutput::Null).map_err(Failure::new)?;
    let raftlog = raftlog.with_node_flags([
        flag("election-timeout", &arguments.election_timeout),
        flag("heartbeat-interval", &arguments.heartbeat_interval),
    ]);
    let running = raftlog.run(&resources.place()).await?;
    let acknowledgements = Arc::new(Acknowledgements::new(Instant::now()));
    let connections = connect(&running, arguments.connections, &acknowledgements).await?;
    let operation = Bytes::from(vec![b'x'; OPERATION_BYTES]);
    let span = Span::from_now(Duration::ZERO, LOAD_DURATION);
    let load = closed::run(&connections, arguments.clients.into(), &operation, span, |_| {});
    let mut trial = Trial {
        raftlog: &raftlog,
        place: resources.place(),
        running,
        acknowledgements,
    };
    let rows = tokio::select! {
        rows = trial.all(arguments.runs) => rows?,
        outcome = load => return Err(Failure::new(format!("the clients ended: {:?}", outcome.first_error))),
    };
    drop(trial);
    let found = Found {
        members: arguments.members,
        clients: arguments.clients,
        election_timeout: arguments.election_timeout.clone(),
        heartbeat_interval: arguments.heartbeat_interval.clone(),
        rows,
    };
    let title = format!(
        "gap in commits, {} members, election timeout {}, heartbeat every {}",
        found.members, found.election_timeout, found.heartbeat_interval
    );
    let series: Vec<(&str, &[f64])> = found
        .rows
        .iter()
        .map(|row| (row.loss.name(), row.gaps.as_slice()))
        .collect();
    let svg = plot::distribution(&title, &series);
    let svg = svg.map_err(|error| Failure::new(format!("cannot draw failover.svg: {error}")))?;
    let plot = ("failover.svg".to_owned(), svg);
    publish(
        "failover",
        &arguments.directories,
        &table(&found),
        &found,
        &[plot],
    )?;
    resources.release(&arguments.directories);
    Ok(())
}

async fn connect(
    running: &Running,
    connections: u16,
    acknowledgements: &Arc<Acknowledgements>,
) -> Result<Vec<Arc<dyn Connection>>, Failure> {
    let sessions = running.connections(connections).await?.into_iter();
    let connections = sessions.map(|session| {
        let connection = RecordingConnection {
            session,
            acknowledgements: Arc::clone(acknowledgements),
        };
        Arc::new(connection) as Arc<dyn Connection>
    });
    Ok(connections.collect())
}

/// A cluster with repeated failovers.
struct Trial<'a> {
    raftlog: &'a Raftlog,
    place: ClusterSetup<'a>,
    running: Running,
    acknowledgements: Arc<Acknowledgements>,
}

impl Trial<'_> {
    async fn all(&mut self, runs: u16) -> Result<Vec<Row>, Failure> {
        let mut samples = Loss::ALL.map(|loss| (loss, Vec::new(), Vec::new()));
        for run in 1..=runs {
            for (loss, gaps, elected) in &mut samples {
                let (gap, after) = self.fail_over(*loss).await?;
                let (gap, after) = (milliseconds(gap), milliseconds(after));
                eprintln!(
                    "{run} of {runs}, {}: {gap:.0} ms without commits, another leads after {after:.0} ms",
                    loss.name()
                );
                gaps.push(gap);
                elected.push(after);
            }
        }
        let rows = samples.into_iter().map(|(loss, gaps, until_elected)| Row {
            loss,
            gap: Quantiles::of(&gaps),
            elected: Quantiles::of(&until_elected),
            gaps,
            until_elected,
        });
        Ok(rows.collect())
    }

    /// Returns the longest gap between acknowledgements, and the time until another node leads.
    async fn fail_over(&mut self, loss: Loss) -> Result<(Duration, Duration), Failure> {
        self.running.wait_until_ready().await?;
        tokio::time::sleep(SETTLING_TIME).await;
        let before = self.running.leader().await.map_err(Failure::new)?;
        let count = self.acknowledgements.reset();
        let start = Instant::now();
        match loss {
            Loss::Killed => self.running.kill(before.member),
            Loss::HandsOver => self.running.transfer_leadership().await?,
            Loss::ToldToStop => self.running.terminate(before.member)?,
        }
        self.wait_for_new_leader(before, start).await?;
        let elected = start.elapsed();
        self.wait_for_commits(count).await?;
        tokio::time::sleep(SETTLING_TIME).await;
        let gap = self.acknowledgements.gap().longest;
        match loss {
            Loss::Killed => self
                .raftlog
                .restart(&mut self.running, &self.place, before.member)?,
            Loss::ToldToStop => {
                self.wait_for_stop(before.member).await?;
                self.raftlog
                    .restart(&mut self.running, &self.place, before.member)?;
            }
            Loss::HandsOver => {}
        }
        Ok((gap, elected))
    }

    async fn wait_for_new_leader(&self, before: Leader, start: Instant) -> Result<(), Failure> {
        loop {
            match self.running.leader().await {
                Ok(leader) if leader.term > before.term => return Ok(()),
                _ if start.elapsed() > wait::TIMEOUT => {
                    return Err(Failure::new(format!(
                        "no new leader after node {}",
                        before.member
                    )));
                }
                _ => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Waits until new operations are committed, beyond those whose acknowledgements were in transit.
    async fn wait_for_commits(&self, count: u64) -> Result<(), Failure> {
        let start = Instant::now();
        let acknowledged = || self.acknowledgements.gap().count;
        let (seen, since) = (acknowledged().max(count), Instant::now());
        while acknowledged() < seen + 100 && since.elapsed() < SETTLING_TIME {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        while acknowledged() == seen {
            if start.elapsed() > wait::TIMEOUT {
                return Err(Failure::new("no operations are committed after the failover"));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn wait_for_stop(&mut self, member: u16) -> Result<(), Failure> {
        let start = Instant::now();
        while !self.running.has_stopped(member) {
            if start.elapsed() > wait::TIMEOUT {
                return Err(Failure::new(format!("node {member} does not stop")));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

fn milliseconds(span: Duration) -> f64 {
    span.as_secs_f64() * 1e3
}

fn table(found: &Found) -> String {
    let Found {
        members,
        clients,
        election_timeout,
        heartbeat_interval,
        rows,
    } = found;
    let mut text = format!(
        "{members} members, {clients} clients, election timeout {election_timeout}, heartbeat every {heartbeat_interval}; milliseconds\n\n\
         | | runs | gap in commits: p50 | p90 | p99 | max | another leads after: p50 | p99 | max |\n\
         | --- | --- | --- | --- | --- | --- | --- | --- | --- |\n"
    );
    for row in rows {
        let (gap, elected) = (row.gap, row.elected);
        // Writing to a String cannot fail.
        let _ = writeln!(
            text,
            "| {} | {} | {:.0} | {:.0} | {:.0} | {:.0} | {:.0} | {:.0} | {:.0} |",
            row.loss.name(),
            row.gaps.len(),
            gap.p50,
            gap.p90,
            gap.p99,
            gap.max,
            elected.p50,
            elected.p99,
            elected.max
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longest_gap_is_measured_since_the_reset() {
        let start = Instant::now();
        let at = |milliseconds| start + Duration::from_millis(milliseconds);
        let acknowledgements = Acknowledgements::new(start);
        acknowledgements.record(at(500));
        assert_eq!(acknowledgements.reset(), 1);
        for time in [510, 520, 820, 830] {
            acknowledgements.record(at(time));
        }
        let gap = *acknowledgements.gap();
        assert_eq!((gap.longest, gap.count), (Duration::from_millis(300), 5));
    }

    #[test]
    fn table_contains_all_kinds_of_failover() {
        let gaps: Vec<f64> = (1..=50).map(f64::from).collect();
        let row = |loss| Row {
            loss,
            gap: Quantiles::of(&gaps),
            elected: Quantiles::of(&gaps),
            gaps: gaps.clone(),
            until_elected: gaps.clone(),
        };
        let text = table(&Found {
            members: 5,
            clients: 16,
            election_timeout: "150ms..300ms".to_owned(),
            heartbeat_interval: "50ms".to_owned(),
            rows: Loss::ALL.map(row).into(),
        });
        assert!(
            text.contains("| kill -9 of the leader | 50 | 25 | 45 | 50 | 50 | 25 |"),
            "{text}"
        );
        assert!(text.contains("| SIGTERM to the leader |"), "{text}");
    }
}
