//! The log on stdout, and below it a line of progress on stderr if that is a terminal.

use std::{
    convert::Infallible,
    io::{self, Write},
    time::{Duration, Instant},
};

use indicatif::ProgressBar;
use raftlog_health::{DeliverStatus, EndpointState, words};
use raftlog_push::PushWorkerMonitor;
use raftlog_telemetry::{
    lines::LogLineQueue,
    logging::{self, LogFormat, LoggingHandle},
};

use crate::terminal::{
    failure::CliError,
    output::{OutputFormat, progress_bar},
    text::count,
};

const INTERVAL: Duration = Duration::from_secs(1);

/// Dropping it removes the line of progress, and waits for the last lines of the log.
pub(super) struct DeliverProgressBar {
    bar: ProgressBar,
    logging: LoggingHandle,
}

impl DeliverProgressBar {
    pub(super) fn start(output: OutputFormat) -> Result<Self, CliError> {
        let bar = progress_bar("{wide_msg}", 0);
        let format = match output {
            OutputFormat::Json | OutputFormat::Yaml => LogFormat::Json,
            OutputFormat::Table | OutputFormat::Raw => LogFormat::Plain,
        };
        let lines = if bar.is_hidden() {
            LogLineQueue::stdout()
        } else {
            LogLineQueue::to(ProgressAwareStdout(bar.clone()))
        };
        let logging = logging::init_with(lines.map_err(CliError::failed)?, format, None);
        let logging = logging.map_err(CliError::failed)?;
        Ok(Self { bar, logging })
    }

    pub(super) fn lines(&self) -> &LogLineQueue {
        self.logging.lines()
    }

    pub(super) async fn show(&self, monitor: &PushWorkerMonitor) -> Infallible {
        if self.bar.is_hidden() {
            match std::future::pending::<Infallible>().await {}
        }
        let mut since = Instant::now();
        let mut before = 0;
        loop {
            let status = monitor.current();
            let milliseconds = since.elapsed().as_millis().max(1);
            let rate = u128::from(status.delivered - before) * 1_000 / milliseconds;
            since = Instant::now();
            before = status.delivered;
            // A terminal that is paused must not pause the worker.
            let bar = self.bar.clone();
            let line = line(&status, rate);
            let _ = tokio::task::spawn_blocking(move || bar.set_message(line)).await;
            tokio::time::sleep(INTERVAL).await;
        }
    }
}

impl Drop for DeliverProgressBar {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

/// Writes to stdout above the line of progress.
struct ProgressAwareStdout(ProgressBar);

impl Write for ProgressAwareStdout {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.suspend(|| io::stdout().write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stdout().flush()
    }
}

fn line(status: &DeliverStatus, rate: u128) -> String {
    let mut parts = vec![format!("{} delivered, {rate}/s", status.delivered)];
    if let Some(figures) = &status.figures {
        parts.extend(figures.pending.map(|pending| format!("{pending} pending")));
        let age = figures
            .oldest_pending_seconds
            .map(|age| words::time(age.saturating_mul(1_000)));
        parts.extend(age.map(|age| format!("the oldest {age} old")));
        for (queues, state) in [(figures.waiting, "waiting"), (figures.parked, "parked")] {
            parts.extend((queues > 0).then(|| format!("{} {state}", count(queues.into(), "queue"))));
        }
    }
    parts.extend((status.endpoint == EndpointState::Down).then(|| "the endpoint is down".to_owned()));
    parts.extend(status.problem.iter().map(|problem| problem.message.clone()));
    parts.join("; ")
}
