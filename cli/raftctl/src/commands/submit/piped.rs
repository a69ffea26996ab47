//! Submits the lines of standard input, in order: pipelined through one stream, or in groups if they need `Append`.

use std::{
    cell::RefCell,
    collections::VecDeque,
    fs::File,
    io::{BufReader, stdin},
    os::fd::AsFd as _,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Instant,
};

use bytes::Bytes;
use indicatif::{ProgressBar, ProgressStyle};
use raftlog_client::{
    APPEND_OPERATIONS_MAX, Answered, Client, Error, OperationReceiver, OperationSender, Session,
};
use raftlog_process::signals::ShutdownSignals;
use raftlog_proto::OPERATION_BYTES_MAX;
use serde::Serialize;
use tokio::sync::mpsc;

use super::{
    AppendFlags, failed_after,
    lines::{SubmitInputLine, SubmitLineReader},
};
use crate::terminal::{
    failure::CliError,
    output::{BufferedStdout, OutputFormat},
    text,
};

/// Maximum number of lines that are read ahead.
const READ_AHEAD_LINES: usize = 256;

/// A message from the thread that reads standard input.
enum StdinEvent {
    Line(SubmitInputLine),
    End { empty_lines: u64 },
    Failed(String),
}

/// Counts the committed operations.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct SubmitProgress {
    /// Line number and size in bytes of each operation without a response.
    in_flight: VecDeque<(u64, u64)>,
    operations: u64,
    /// Line number of the last committed operation.
    last_line: u64,
    first_index: u64,
    last_index: u64,
    /// Number of runs of consecutive indexes.
    runs: u64,
    empty_lines: u64,
    /// CR alone ends the lines of the input.
    has_cr_ends: bool,
}

impl SubmitProgress {
    fn record_sent(&mut self, line: u64, operation: &Bytes) {
        self.in_flight.push_back((line, operation.len() as u64 + 1));
    }

    /// Counts the operations of a response, and returns the size of their lines in bytes.
    fn record_committed(&mut self, answered: &Answered) -> u64 {
        let mut bytes = 0;
        for _ in 0..answered.count {
            if let Some((line, length)) = self.in_flight.pop_front() {
                self.last_line = line;
                bytes += length;
            }
        }
        if self.runs == 0 || answered.first_index != self.last_index.saturating_add(1) {
            self.runs += 1;
        }
        if self.operations == 0 {
            self.first_index = answered.first_index;
        }
        self.operations += answered.count;
        self.last_index = answered.first_index.saturating_add(answered.count - 1);
        bytes
    }
}

#[derive(Debug, Serialize, PartialEq)]
struct SubmitSummary {
    operations: u64,
    empty_lines: u64,
    first_index: Option<u64>,
    last_index: Option<u64>,
    /// Number of runs of consecutive indexes; more than 1 if other clients submitted operations in between.
    runs: u64,
    seconds: f64,
    operations_per_second: f64,
}

/// Submits the lines of standard input and prints a summary.
pub(super) async fn run(
    client: &Client,
    format: OutputFormat,
    is_raw: bool,
    options: &AppendFlags,
) -> Result<(), CliError> {
    let session = client.open_session().await?;
    let mut signals = ShutdownSignals::listen()
        .map_err(|error| CliError::failed(format!("cannot listen for signals: {error}; see ulimit -n")))?;
    let exclusion = progress_bar();
    let tally = RefCell::new(SubmitProgress::default());
    let started = Instant::now();
    let has_cr_ends = Arc::new(AtomicBool::new(false));
    let lines = read_stdin(is_raw, Arc::clone(&has_cr_ends))?;
    let result = if options.is_plain() {
        let (sender, receiver) = session.into_stream();
        pump(lines, sender, receiver, &tally, &exclusion, &mut signals).await
    } else {
        let groups = StdinBatchAppender {
            lines,
            options,
            ahead: None,
        };
        groups.append(&session, &tally, &exclusion, &mut signals).await?
    };
    exclusion.finish_and_clear();
    let tally = SubmitProgress {
        has_cr_ends: has_cr_ends.load(Ordering::Relaxed),
        ..tally.into_inner()
    };
    let with_options = |failure: CliError| {
        if options.is_plain() {
            failure
        } else {
            failure.with_note("give the same options again")
        }
    };
    match result {
        // Without an operation no condition was checked, so the command must not succeed.
        Ok(None) if tally.operations == 0 && options.is_single() => {
            return Err(CliError::usage(
                "standard input has no operation, and a submission needs at least one: nothing was checked or appended",
            ));
        }
        Ok(None) => {}
        Ok(Some(signal)) => return Err(with_options(interrupted(signal, &tally, is_raw))),
        Err(error) if tally.operations == 0 => return Err(failed(&error, &tally, is_raw)),
        Err(error) => return Err(with_options(failed(&error, &tally, is_raw))),
    }
    let summary = summary(&tally, started.elapsed().as_secs_f64());
    let printed = BufferedStdout::stdout().result(
        format,
        &summary,
        || render(&summary),
        || summary.operations.to_string(),
    );
    let committed = text::count(summary.operations, "operation");
    printed.map_err(|failure| failure.with_note(&format!("all {committed} are committed")))
}

/// The failure after an error. It says how to continue if some lines, and no others, are known to be committed.
fn failed(error: &Error, tally: &SubmitProgress, is_raw: bool) -> CliError {
    let failure = failed_after(error, tally.operations, &format!("line {}", tally.last_line));
    if tally.operations == 0 {
        return failure;
    }
    let note = match error {
        Error::Unknown { .. } => return failure,
        // No command, because the remaining lines can be submitted only after a correction.
        Error::Invalid(_) => {
            let next = tally.last_line + 1;
            format!("correct the file from line {next} on, and then submit the rest")
        }
        _ => resume_advice(tally, is_raw),
    };
    failure.with_note(&note)
}

/// The failure after a signal.
fn interrupted(signal: &str, tally: &SubmitProgress, is_raw: bool) -> CliError {
    let committed = match tally.operations {
        0 => "no operation is known to be committed".to_owned(),
        operations => format!(
            "{} up to line {} are committed",
            text::count(operations, "operation"),
            tally.last_line
        ),
    };
    let next = match (tally.in_flight.front(), tally.in_flight.back()) {
        (Some((first, _)), Some((last, _))) => {
            format!("lines {first} to {last} may be, too: see `raftctl watch --last 10` before you continue")
        }
        _ => resume_advice(tally, is_raw),
    };
    CliError::stopped(signal).with_note(&committed).with_note(&next)
}

/// Says how to submit the remaining lines.
fn resume_advice(tally: &SubmitProgress, is_raw: bool) -> String {
    let raw = if is_raw { " --raw" } else { "" };
    let next = tally.last_line + 1;
    let rest = if tally.has_cr_ends {
        format!("tr '\\r' '\\n' < FILE | tail -n +{next}")
    } else {
        format!("tail -n +{next} FILE")
    };
    format!("to continue, run `{rest} | raftctl submit --stdin{raw}`")
}

/// Sends lines and receives responses concurrently, until all lines have a response or an error occurs. After a signal, it sends no more
/// lines and only waits for the responses; a second signal also ends that. Returns the signal that left lines unsent or in flight.
async fn pump(
    mut lines: mpsc::Receiver<StdinEvent>,
    sender: OperationSender,
    mut receiver: OperationReceiver,
    tally: &RefCell<SubmitProgress>,
    exclusion: &ProgressBar,
    signals: &mut ShutdownSignals,
) -> Result<Option<&'static str>, Error> {
    let receiving = async {
        while let Some(answered) = receiver.next().await {
            let bytes = tally.borrow_mut().record_committed(&answered?);
            exclusion.inc(bytes);
            exclusion.set_message(text::count(tally.borrow().operations, "operation"));
        }
        Ok(())
    };
    tokio::pin!(receiving);
    let sent = tokio::select! {
        // While the sender exists, only an error ends the responses.
        answered = &mut receiving => return answered.map(|()| None),
        sent = send(&mut lines, &sender, tally) => sent.map(|()| None),
        signal = signals.next() => Ok(Some(signal)),
    };
    drop(sender);
    let is_stopping = matches!(sent, Ok(Some(_)));
    let second_signal = async {
        if !is_stopping {
            signals.next().await;
        }
        signals.next().await
    };
    tokio::select! {
        answered = receiving => answered?,
        signal = second_signal => return Ok(Some(signal)),
    }
    // The last line may not have been sent before the signal.
    tally.borrow_mut().in_flight.clear();
    sent
}

/// Sends lines until the end of the input. Operations before an invalid line still get their responses.
async fn send(
    lines: &mut mpsc::Receiver<StdinEvent>,
    sender: &OperationSender,
    tally: &RefCell<SubmitProgress>,
) -> Result<(), Error> {
    while let Some(input) = lines.recv().await {
        match input {
            StdinEvent::Line(SubmitInputLine { number, operation }) => {
                tally.borrow_mut().record_sent(number, &operation);
                if !sender.send(operation).await? {
                    return Ok(());
                }
            }
            StdinEvent::End { empty_lines } => tally.borrow_mut().empty_lines = empty_lines,
            StdinEvent::Failed(message) => return Err(Error::Invalid(message)),
        }
    }
    Ok(())
}

/// Appends the lines that wait as one submission, which keeps their order without a round trip for each.
struct StdinBatchAppender<'a> {
    lines: mpsc::Receiver<StdinEvent>,
    options: &'a AppendFlags,
    /// The input that did not fit into the previous group.
    ahead: Option<StdinEvent>,
}

impl StdinBatchAppender<'_> {
    /// Appends group after group. Returns the same as [`pump`], or fails if the options do not allow a group.
    async fn append(
        mut self,
        session: &Session,
        tally: &RefCell<SubmitProgress>,
        exclusion: &ProgressBar,
        signals: &mut ShutdownSignals,
    ) -> Result<Result<Option<&'static str>, Error>, CliError> {
        loop {
            let group = tokio::select! {
                group = self.next(tally) => group,
                signal = signals.next() => return Ok(Ok(Some(signal))),
            };
            let group = match group {
                Ok(group) if !group.is_empty() => group,
                end => return Ok(end.map(|_| None)),
            };
            self.options.check(group.len())?;
            for line in &group {
                tally.borrow_mut().record_sent(line.number, &line.operation);
            }
            let count = group.len() as u64;
            let append = self.options.append(group.into_iter().map(|line| line.operation));
            let mut stopped = None;
            let mut appending = std::pin::pin!(session.append(append));
            let appended = loop {
                tokio::select! {
                    appended = &mut appending => break appended,
                    signal = signals.next() => if stopped.replace(signal).is_some() { return Ok(Ok(stopped)) },
                }
            };
            let first_index = match appended {
                Ok(appended) => appended.first_index,
                Err(error) => return Ok(Err(error.into())),
            };
            let answered = Answered {
                first_sequence: 0,
                first_index,
                count,
            };
            exclusion.inc(tally.borrow_mut().record_committed(&answered));
            exclusion.set_message(text::count(tally.borrow().operations, "operation"));
            if stopped.is_some() {
                return Ok(Ok(stopped));
            }
        }
    }

    /// The lines of the next submission; none at the end. If all have to be in one, they are read until they exceed its limits.
    async fn next(&mut self, tally: &RefCell<SubmitProgress>) -> Result<Vec<SubmitInputLine>, Error> {
        let is_single = self.options.is_single();
        let mut group = Vec::new();
        let mut bytes = 0;
        loop {
            let must_wait = is_single || group.is_empty();
            let input = match self.ahead.take() {
                None if must_wait => self.lines.recv().await,
                None => self.lines.try_recv().ok(),
                ahead => ahead,
            };
            match input {
                Some(StdinEvent::Line(line)) => {
                    bytes += line.operation.len() + self.options.bytes();
                    if group.is_empty()
                        || (group.len() < APPEND_OPERATIONS_MAX && bytes <= OPERATION_BYTES_MAX)
                    {
                        group.push(line);
                    } else if is_single {
                        return Err(Error::Invalid(format!(
                            "line {} exceeds the limits of one submission, {APPEND_OPERATIONS_MAX} operations and {OPERATION_BYTES_MAX} \
                             bytes with subjects and headers: split the input; nothing was appended",
                            line.number
                        )));
                    } else {
                        self.ahead = Some(StdinEvent::Line(line));
                        return Ok(group);
                    }
                }
                Some(StdinEvent::Failed(message)) if must_wait => return Err(Error::Invalid(message)),
                Some(StdinEvent::End { empty_lines }) => tally.borrow_mut().empty_lines = empty_lines,
                failed_or_none => {
                    self.ahead = failed_or_none;
                    return Ok(group);
                }
            }
        }
    }
}

/// Reads standard input on a separate thread, as it blocks.
fn read_stdin(is_raw: bool, has_cr_ends: Arc<AtomicBool>) -> Result<mpsc::Receiver<StdinEvent>, CliError> {
    let (sender, receiver) = mpsc::channel(READ_AHEAD_LINES);
    let read = move || {
        let mut lines = SubmitLineReader::new(BufReader::with_capacity(256 << 10, stdin()), is_raw);
        loop {
            let input = match lines.next() {
                Ok(Some(line)) => StdinEvent::Line(line),
                Ok(None) => StdinEvent::End {
                    empty_lines: lines.empty(),
                },
                Err(error) => StdinEvent::Failed(format!("{error:#}")),
            };
            let has_more = matches!(input, StdinEvent::Line(_));
            has_cr_ends.store(lines.has_cr_ends(), Ordering::Relaxed);
            if sender.blocking_send(input).is_err() || !has_more {
                return;
            }
        }
    };
    let started = thread::Builder::new().name("stdin".to_owned()).spawn(read);
    started
        .map(|_| receiver)
        .map_err(|error| CliError::failed(format!("cannot start a thread: {error}; see ulimit -u")))
}

/// Shown on stderr if that is a terminal; with percentages if standard input is a file.
fn progress_bar() -> ProgressBar {
    let length = stdin()
        .as_fd()
        .try_clone_to_owned()
        .and_then(|fd| File::from(fd).metadata());
    let length = length
        .ok()
        .filter(std::fs::Metadata::is_file)
        .map(|file| file.len());
    let (exclusion, template) = match length {
        Some(length) => (
            ProgressBar::new(length),
            "{exclusion:40} {percent}%  {msg}, {elapsed}",
        ),
        None => (ProgressBar::no_length(), "{spinner} {msg}, {elapsed}"),
    };
    match ProgressStyle::with_template(template) {
        Ok(style) => exclusion.with_style(style),
        Err(_) => exclusion,
    }
}

fn summary(tally: &SubmitProgress, seconds: f64) -> SubmitSummary {
    let index = |index| (tally.operations > 0).then_some(index);
    SubmitSummary {
        operations: tally.operations,
        empty_lines: tally.empty_lines,
        first_index: index(tally.first_index),
        last_index: index(tally.last_index),
        runs: tally.runs,
        seconds,
        operations_per_second: rate(tally.operations, seconds),
    }
}

#[expect(
    clippy::cast_precision_loss,
    reason = "53 bits are precise enough for a printed rate"
)]
fn rate(operations: u64, seconds: f64) -> f64 {
    if seconds > 0.0 {
        operations as f64 / seconds
    } else {
        0.0
    }
}

fn render(summary: &SubmitSummary) -> String {
    let runs = if summary.runs > 1 {
        format!(" in {} runs", summary.runs)
    } else {
        String::new()
    };
    let indexes = match (summary.first_index, summary.last_index) {
        (Some(first), Some(last)) => format!(" at index {first}..{last}{runs}"),
        _ => String::new(),
    };
    format!(
        "{} committed{indexes}, {} skipped, {:.3} s, {:.0} operations/s",
        text::count(summary.operations, "operation"),
        text::count(summary.empty_lines, "empty line"),
        summary.seconds,
        summary.operations_per_second
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answered(first_index: u64, count: u64) -> Answered {
        Answered {
            first_sequence: 1,
            first_index,
            count,
        }
    }

    #[test]
    fn tally_counts_operations_and_runs() {
        let mut tally = SubmitProgress {
            in_flight: VecDeque::from([(1, 10), (2, 20), (4, 30)]),
            ..SubmitProgress::default()
        };
        assert_eq!(tally.record_committed(&answered(7, 2)), 30);
        assert_eq!(
            (
                tally.operations,
                tally.last_line,
                tally.first_index,
                tally.last_index,
                tally.runs
            ),
            (2, 2, 7, 8, 1)
        );
        assert_eq!(tally.record_committed(&answered(9, 1)), 30);
        assert_eq!(
            (tally.operations, tally.last_line, tally.last_index, tally.runs),
            (3, 4, 9, 1)
        );
        assert!(tally.in_flight.is_empty());
        tally.in_flight.push_back((5, 1));
        tally.record_committed(&answered(20, 1));
        assert_eq!((tally.first_index, tally.last_index, tally.runs), (7, 20, 2));
    }

    #[test]
    fn error_says_how_to_continue_after_committed_lines() {
        let invalid = Error::Invalid("m".to_owned());
        let no_leader = Error::NoLeader("m".to_owned());
        let unknown = Error::Unknown {
            reason: String::new(),
            message: "m".to_owned(),
        };
        for (error, operations, end) in [
            (&invalid, 0, "m"),
            (&invalid, 2, "from line 4 on, and then submit the rest"),
            (&no_leader, 2, "`tail -n +4 FILE | raftctl submit --stdin`"),
            (&unknown, 2, "up to line 3 are committed"),
        ] {
            let tally = SubmitProgress {
                operations,
                last_line: 3,
                ..SubmitProgress::default()
            };
            let CliError::Exit { message, .. } = failed(error, &tally, false) else {
                unreachable!()
            };
            assert!(message.ends_with(end), "{message}");
        }
    }

    #[test]
    fn interruption_reports_committed_lines_and_how_to_continue() {
        let mut tally = SubmitProgress {
            operations: 2,
            last_line: 3,
            ..SubmitProgress::default()
        };
        for (signal, code, unanswered, expected) in [
            (
                "SIGINT",
                130,
                vec![],
                "stopped by SIGINT; 2 operations up to line 3 are committed; to continue, run `tail -n +4 FILE | raftctl submit --stdin`",
            ),
            (
                "SIGTERM",
                143,
                vec![(4, 1), (6, 1)],
                "stopped by SIGTERM; 2 operations up to line 3 are committed; lines 4 to 6 may be, too: see `raftctl watch --last 10` \
                 before you continue",
            ),
        ] {
            tally.in_flight = unanswered.into();
            let message = expected.to_owned();
            assert_eq!(
                interrupted(signal, &tally, false),
                CliError::Exit { code, message }
            );
        }
    }

    #[test]
    fn summary_is_printed_on_one_line() {
        let tally = SubmitProgress {
            operations: 1000,
            empty_lines: 1,
            first_index: 5,
            last_index: 1004,
            runs: 1,
            ..SubmitProgress::default()
        };
        assert_eq!(
            render(&summary(&tally, 0.5)),
            "1000 operations committed at index 5..1004, 1 empty line skipped, 0.500 s, 2000 operations/s"
        );
        let nothing = summary(
            &SubmitProgress {
                empty_lines: 2,
                ..SubmitProgress::default()
            },
            0.0,
        );
        assert_eq!((nothing.first_index, nothing.operations_per_second), (None, 0.0));
        assert_eq!(
            render(&nothing),
            "0 operations committed, 2 empty lines skipped, 0.000 s, 0 operations/s"
        );
    }
}
