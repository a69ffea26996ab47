//! `demo`: runs a cluster on this host, with a process for each node, replicator and client, and prints their log lines.

mod certificates;
mod child;
mod colours;
mod examples;
mod plan;
mod ports;
mod progress;
mod ready;
mod restart;
mod supervisor;
mod web_ui;

use std::{
    ffi::OsString,
    io::IsTerminal as _,
    path::{Path, PathBuf},
    time::Duration,
};

use anstream::{AutoStream, ColorChoice};
use clap::Args;
use raftlog_net::address;
use raftlog_proto::ReportedExecutorKind;
use raftlog_telemetry::lines::{LogLineQueue, LogOutputFailure};
use raftlog_version::DEBUG_NOTICE;
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    sync::{mpsc, oneshot},
    time::Instant,
};

use self::{
    certificates::DemoCertificates,
    child::{ChildOutputStream, ChildProcessEvent},
    colours::DemoLineKind,
    plan::{DemoProcessRole, DemoProcessSpec},
    progress::DemoProgress,
    restart::ProcessExitCause,
    supervisor::DemoSupervisor,
};
use super::{data::LocalDataDirectory, http_access::LocalHttpAccessFlags, local_features::LocalFeatureFlags};
use crate::{
    process::user_process,
    settings::flags::duration,
    terminal::{failure::CliError, text},
};

/// Maximum number of lines that wait to be printed.
const EVENTS_QUEUE: usize = 1024;
/// Maximum number of consecutive failed writes to stdout, which take about half a second.
const ATTEMPTS_MAX: u64 = 5;

/// Time limit for a graceful stop before the processes are killed. Nodes continue to forward requests for two seconds.
const STOP_TIMEOUT: Duration = Duration::from_secs(8);

#[derive(Clone, Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(crate) struct DemoArgs {
    /// Number of nodes, each with a replicator
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..=9))]
    nodes: u16,
    /// Exit once all replicators have executed this many operations [default: run until Ctrl-C]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    operations: Option<u64>,
    /// Interval between operations of the test client
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration)]
    interval: Duration,
    /// Directory for the data of all processes [default: a temporary directory, removed at the end]
    #[arg(long, value_name = "DIRECTORY")]
    data_dir: Option<PathBuf>,
    /// Client port of the first node; other nodes use the next ports. Replicators listen 1000 above, HTTP servers of nodes
    /// 3000 above and of replicators 4000 above. The page that shows the cluster has port 2999 above, or any free port
    #[arg(long, value_name = "PORT", default_value_t = 5001, value_parser = clap::value_parser!(u16).range(1..=61_000))]
    base_port: u16,
    /// Hide heartbeats
    #[arg(long)]
    no_heartbeats: bool,
    /// With false, the replicators drop their oldest operations at a quarter of the volume, at most 4 GiB [default: nothing is dropped]
    #[arg(long, value_name = "true|false", num_args = 0..=1, require_equals = true, default_missing_value = "true",
          hide_possible_values = true)]
    retain_all: Option<bool>,
    /// Executor of the replicators: log prints each operation, and none prints nothing [default: print only the size of an operation
    /// that has a subject]
    #[arg(long, value_name = "EXECUTOR", value_parser = ["log", "none"], conflicts_with = "state_machine")]
    executor: Option<String>,
    /// Short for --retain-all --executor none, for scripts that have it
    #[arg(long, hide = true, conflicts_with_all = ["retain_all", "executor", "state_machine"])]
    event_store: bool,
    #[command(flatten)]
    features: LocalFeatureFlags,
    #[command(flatten)]
    http_access: LocalHttpAccessFlags,
    /// Require TLS and certificates on all connections
    #[arg(long)]
    tls: bool,
    /// Run COMMAND as the state machine of each member, with `STATE_MACHINE_LISTEN` and `STATE_MACHINE_DATA_DIR`. The test client runs
    /// only with --operations
    #[arg(long, requires = "command")]
    state_machine: bool,
    /// The state machine and its arguments
    #[arg(last = true, value_name = "COMMAND", requires = "state_machine")]
    command: Vec<OsString>,
}

pub(crate) async fn run(arguments: &DemoArgs) -> Result<(), CliError> {
    let retain_all = arguments.event_store.then_some(true).or(arguments.retain_all);
    let executor = arguments
        .event_store
        .then_some(ReportedExecutorKind::None)
        .or(arguments
            .executor
            .as_deref()
            .and_then(ReportedExecutorKind::from_name));
    let features = arguments.features.node_flags()?;
    if !features.is_empty() && retain_all == Some(false) {
        return Err(CliError::usage(
            "--allow-erasure and --expire do not work with a cap: remove --retain-all=false",
        ));
    }
    let mut signals = DemoStopSignals::listen()
        .map_err(|error| CliError::failed(format!("cannot listen for signals: {error}")))?;
    let data = LocalDataDirectory::prepare(arguments.data_dir.as_deref(), "raftctl-demo-")?;
    data.check_layout(&plan::node_name(1))?;
    let host = address::loopback();
    let certificates = if arguments.tls {
        let certificates = DemoCertificates::prepare(data.path().join("tls"), arguments.nodes);
        Some(certificates.map_err(CliError::failed)?)
    } else {
        None
    };
    let sockets = arguments
        .state_machine
        .then(user_process::private_directory)
        .transpose()?;
    let options = plan::DemoConfig {
        nodes: arguments.nodes,
        host,
        base_port: arguments.base_port,
        state_machine: sockets.as_ref().map(|sockets| plan::DemoStateMachine {
            command: &arguments.command,
            sockets: sockets.path(),
        }),
        data: data.path(),
        interval: arguments.interval,
        operations: arguments.operations,
        retain_all,
        executor,
        node_flags: &[arguments.http_access.node_flags(), features].concat(),
        certificates: certificates.as_ref(),
    };
    let processes = plan::processes(&options);
    ports::check(host, &processes).map_err(CliError::failed)?;
    let mut demo = DemoRunner::start(processes, arguments)?;
    demo.print_introduction(data.path()).await;
    if let Some(certificates) = &certificates {
        demo.print_notice(&format!(
            "all connections use TLS; call it with: raftctl --endpoints {} {credentials} status",
            plan::all_nodes(&options),
            credentials = certificates.client_shell_flags()
        ))
        .await;
    }
    demo.print_notice(&web_ui::serve(&options)).await;
    let end = demo.watch(&options, &mut signals).await;
    let result = demo.stop(end, &mut signals).await;
    data.remove()?;
    result
}

/// The signals that stop a demo gracefully.
struct DemoStopSignals([Signal; 3]);

impl DemoStopSignals {
    fn listen() -> std::io::Result<Self> {
        let kinds = [
            SignalKind::interrupt(),
            SignalKind::terminate(),
            SignalKind::hangup(),
        ];
        let [interrupt, terminate, hangup] = kinds.map(signal);
        Ok(Self([interrupt?, terminate?, hangup?]))
    }

    async fn next(&mut self) {
        let [interrupt, terminate, hangup] = &mut self.0;
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
        }
    }
}

/// The reason why a demo ends.
enum DemoEndReason {
    /// All replicators have executed all operations.
    Done,
    /// A signal arrived.
    Interrupted,
    /// The reader of stdout closed it.
    OutputClosed,
    /// A process keeps failing: its position in the plan, and its last exit status.
    ProcessFailed(usize, String),
}

struct DemoRunner {
    supervisor: DemoSupervisor,
    events: mpsc::Receiver<ChildProcessEvent>,
    progress: DemoProgress,
    printer: DemoLogPrinter,
    operations: Option<u64>,
    /// The last line on stderr of each process.
    last_errors: Vec<String>,
}

impl DemoRunner {
    fn start(processes: Vec<DemoProcessSpec>, arguments: &DemoArgs) -> Result<Self, CliError> {
        let binary = std::env::current_exe().map_err(|error| {
            CliError::failed(format!(
                "cannot find the binary of raftctl: {error}; start it by its path"
            ))
        })?;
        let printer = DemoLogPrinter::new(!arguments.no_heartbeats)?;
        let (sender, events) = mpsc::channel(EVENTS_QUEUE);
        let last_errors = vec![String::new(); processes.len()];
        let mut supervisor = DemoSupervisor::new(binary, processes, sender);
        for slot in 0..supervisor.processes().len() {
            // On an error, dropping the handles kills the processes that are already running.
            supervisor.start(slot).map_err(|error| {
                let process = &supervisor.processes()[slot];
                CliError::failed(format!(
                    "cannot start {} ({}): {error}",
                    process.name,
                    child::binary_of(process)
                ))
            })?;
        }
        Ok(Self {
            supervisor,
            events,
            progress: DemoProgress::new(arguments.nodes, arguments.operations),
            printer,
            operations: arguments.operations,
            last_errors,
        })
    }

    async fn print_introduction(&self, data: &Path) {
        let nodes = self
            .supervisor
            .processes()
            .iter()
            .filter(|process| process.role == DemoProcessRole::Node)
            .count();
        let nodes = text::count(u64::try_from(nodes).unwrap_or(u64::MAX), "node");
        let has = |role| {
            self.supervisor
                .processes()
                .iter()
                .any(|process| process.role == role)
        };
        let others = match (has(DemoProcessRole::StateMachine), has(DemoProcessRole::Client)) {
            (false, _) => "replicators and a client",
            (true, false) => "replicators and state machines",
            (true, true) => "replicators, state machines and a client",
        };
        let line = format!(
            "{nodes} with {others}, data in {}; Ctrl-C ends it",
            data.display()
        );
        self.print_notice(&line).await;
        if let Some(notice) = DEBUG_NOTICE {
            self.print_notice(notice).await;
        }
    }

    async fn print_notice(&self, text: &str) {
        for line in text.lines() {
            self.printer.print("demo", 0, line).await;
        }
    }

    /// Prints log lines until the demo has to end, and what users can do when it is ready.
    async fn watch(
        &mut self,
        options: &plan::DemoConfig<'_>,
        signals: &mut DemoStopSignals,
    ) -> DemoEndReason {
        let commands = examples::commands(options, self.supervisor.binary());
        let ready = async { ready::wait(options).await + "\n" + &commands };
        let mut ready = Box::pin(ready);
        let mut is_ready = false;
        let mut executed = None;
        loop {
            if executed.is_none() {
                let last_index = self.progress.last_index();
                executed = last_index.map(|index| Box::pin(ready::executed(options, index)));
            }
            let event = tokio::select! {
                event = self.events.recv() => event,
                Some(()) = async { executed.as_mut()?.await; Some(()) } => return DemoEndReason::Done,
                line = &mut ready, if !is_ready => {
                    is_ready = true;
                    tokio::select! {
                        () = self.print_notice(&line) => continue,
                        () = signals.next() => return DemoEndReason::Interrupted,
                    }
                }
                slot = self.supervisor.next_restart() => {
                    let Err(error) = self.supervisor.start(slot) else {
                        continue;
                    };
                    let status = format!("cannot start: {error}");
                    if let Some(end) = self.restart_later(slot, status, ProcessExitCause::Failed, signals).await {
                        return end;
                    }
                    continue;
                }
                () = signals.next() => return DemoEndReason::Interrupted,
            };
            match event {
                Some(ChildProcessEvent::Line { child, line, stream }) => {
                    tokio::select! {
                        () = self.handle_line(child, line, stream) => {}
                        () = signals.next() => return DemoEndReason::Interrupted,
                    }
                }
                Some(ChildProcessEvent::Ended { child, status }) => {
                    self.supervisor.ended(child);
                    if !self.may_end(child, &status) {
                        let cause = self.supervisor.cause_of_exit(child, &status);
                        let status = child::describe_exit(&status);
                        if let Some(end) = self.restart_later(child, status, cause, signals).await {
                            return end;
                        }
                    }
                }
                None => return DemoEndReason::Interrupted,
            }
            if self.progress.is_done() {
                return DemoEndReason::Done;
            }
            if self.printer.is_closed() {
                return DemoEndReason::OutputClosed;
            }
        }
    }

    /// Schedules the next start of a process that ended, and reports it in one line. Returns a reason if the demo has to end.
    async fn restart_later(
        &mut self,
        slot: usize,
        status: String,
        cause: ProcessExitCause,
        signals: &mut DemoStopSignals,
    ) -> Option<DemoEndReason> {
        let Some(delay) = self.supervisor.schedule_restart(slot, cause) else {
            return Some(DemoEndReason::ProcessFailed(slot, status));
        };
        let name = &self.supervisor.processes()[slot].name;
        let line = format!(
            "{name} ended: {status}; starting it again in {} s",
            delay.as_secs()
        );
        tokio::select! {
            () = self.print_notice(&line) => None,
            () = signals.next() => Some(DemoEndReason::Interrupted),
        }
    }

    async fn handle_line(&mut self, child: usize, line: String, stream: ChildOutputStream) {
        // The demo has printed this notice once, for all its processes.
        if DEBUG_NOTICE == Some(&line) {
            return;
        }
        let process = &self.supervisor.processes()[child];
        if stream == ChildOutputStream::Stdout {
            self.progress.observe(process.role, &line);
        }
        self.printer.print(&process.name, process.number, &line).await;
        if stream == ChildOutputStream::Stderr {
            self.last_errors[child] = line;
        }
    }

    /// Only the client ends by itself, after it has submitted all operations.
    fn may_end(&self, child: usize, status: &std::io::Result<std::process::ExitStatus>) -> bool {
        self.supervisor.processes()[child].role == DemoProcessRole::Client
            && self.progress.are_accepted()
            && child::is_success(status)
    }

    /// Stops all processes, prints their remaining lines, and returns the result of the demo.
    async fn stop(mut self, end: DemoEndReason, signals: &mut DemoStopSignals) -> Result<(), CliError> {
        match &end {
            DemoEndReason::Done => {
                let operations = text::count(self.operations.unwrap_or_default(), "operation");
                self.print_notice(&format!("{operations} executed on all replicators; stopping"))
                    .await;
            }
            DemoEndReason::Interrupted => self.print_notice("stopping; Ctrl-C again kills").await,
            DemoEndReason::ProcessFailed(child, status) => {
                self.print_notice(&format!(
                    "{} ended: {status}; stopping",
                    self.supervisor.processes()[*child].name
                ))
                .await;
            }
            DemoEndReason::OutputClosed => {}
        }
        self.supervisor.stop_next();
        let kill_at = Instant::now() + STOP_TIMEOUT;
        // Ends when all processes have ended, or with the third signal.
        while self.supervisor.are_running() {
            let is_killing = self.supervisor.are_killed();
            tokio::select! {
                () = self.next_event() => {}
                () = tokio::time::sleep_until(kill_at), if !is_killing => self.supervisor.kill(),
                () = signals.next() => if is_killing { break } else { self.supervisor.kill() },
            }
        }
        self.printer.finish(signals).await;
        match end {
            DemoEndReason::Done | DemoEndReason::Interrupted => Ok(()),
            DemoEndReason::OutputClosed => Err(CliError::OutputClosed),
            DemoEndReason::ProcessFailed(child, status) => Err(self.process_failure(child, &status)),
        }
    }

    /// Processes the next event during the shutdown.
    async fn next_event(&mut self) {
        match self.events.recv().await {
            Some(ChildProcessEvent::Line { child, line, stream }) => {
                self.handle_line(child, line, stream).await;
            }
            Some(ChildProcessEvent::Ended { child, .. }) => {
                self.supervisor.ended(child);
                self.supervisor.stop_next();
            }
            None => {}
        }
    }

    fn process_failure(&self, child: usize, status: &str) -> CliError {
        let process = &self.supervisor.processes()[child];
        let binary = child::binary_of(process);
        let last = &self.last_errors[child];
        let details = if last.is_empty() {
            "see its log lines above".to_owned()
        } else {
            format!("its last error: {last}")
        };
        CliError::failed(format!(
            "{} ({binary}) ended unexpectedly: {status}; {details}",
            process.name
        ))
    }
}

/// Prints lines, in colour on a terminal, without blocking the async runtime.
struct DemoLogPrinter {
    lines: LogLineQueue,
    colour: bool,
    heartbeats: bool,
}

impl DemoLogPrinter {
    fn new(heartbeats: bool) -> Result<Self, CliError> {
        let stdout = std::io::stdout();
        let colour = match AutoStream::choice(&stdout) {
            ColorChoice::Never => false,
            ColorChoice::Auto => stdout.is_terminal(),
            ColorChoice::Always | ColorChoice::AlwaysAnsi => true,
        };
        let lines = LogLineQueue::stdout()
            .map_err(|error| CliError::failed(format!("cannot start a thread: {error}; see ulimit -u")))?;
        Ok(Self {
            lines,
            colour,
            heartbeats,
        })
    }

    async fn print(&self, name: &str, number: u16, line: &str) {
        if self.heartbeats || colours::kind(line) != DemoLineKind::Heartbeat {
            self.lines
                .line(colours::render(name, number, line, self.colour))
                .await;
        }
    }

    /// Whether stdout is closed, or writes to it fail persistently.
    fn is_closed(&self) -> bool {
        let is_persistent = |problem: &LogOutputFailure| problem.attempts > ATTEMPTS_MAX;
        self.lines.reader_is_gone() || self.lines.problem().borrow().as_ref().is_some_and(is_persistent)
    }

    /// Waits until all lines are written, or a signal arrives.
    async fn finish(&self, signals: &mut DemoStopSignals) {
        let (written, all_written) = oneshot::channel::<()>();
        let finished = async {
            self.lines.once_written(None, move || drop(written)).await;
            let _ = all_written.await;
        };
        tokio::select! {
            () = finished => {}
            () = signals.next() => {}
        }
    }
}
