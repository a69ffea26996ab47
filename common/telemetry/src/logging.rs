//! `--log-format plain|json`: a plain line is exactly the message, a JSON line is one object. `RUST_LOG` filters both.

use std::borrow::Cow;
use std::fmt::{self, Write as _};
use std::io;
use std::time::SystemTime;

use raftlog_process::systemd::{JournalPriority, LogDestination, print_to_stderr};
use serde_json::{Map, Value, json};
use thiserror::Error;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::{EnvFilter, LevelFilter};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt as _};
use tracing_subscriber::util::{SubscriberInitExt as _, TryInitError};

use crate::lines::LogLineQueue;

/// The format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub enum LogFormat {
    /// The message as a whole line
    #[default]
    Plain,
    /// One JSON object a line: timestamp, level, message, fields
    Json,
}

impl LogFormat {
    /// Renders a line, without its newline. Line breaks in a plain message are escaped as `\n`, so that each message is one line.
    pub fn render(self, at: SystemTime, level: Level, message: &str, fields: &Map<String, Value>) -> String {
        let line = match self {
            Self::Plain if message.contains(['\n', '\r']) => {
                message.replace('\n', "\\n").replace('\r', "\\r")
            }
            Self::Plain => message.to_owned(),
            Self::Json => json!({
                "timestamp": humantime::format_rfc3339_micros(at).to_string(),
                "level": level.as_str(),
                "message": message,
                "fields": fields,
            })
            .to_string(),
        };
        match raftlog_text::escape_unicode_controls(&line) {
            Cow::Borrowed(_) => line,
            Cow::Owned(escaped) => escaped,
        }
    }
}

/// Logging cannot be set up.
#[derive(Debug, Error)]
pub enum LoggingError {
    /// The thread for lines cannot be started.
    #[error("cannot start the thread that writes log lines: {0}")]
    Thread(#[from] io::Error),
    /// `RUST_LOG` is not a filter.
    #[error("RUST_LOG is not a filter ({0}); try RUST_LOG=info")]
    Filter(#[from] tracing_subscriber::filter::FromEnvError),
    /// Logging is already set up in this process.
    #[error("logging is already set up: {0}")]
    Twice(#[from] TryInitError),
}

/// The logging of this process, set up by [`init`]. Keep it until the end of `main`: dropping it waits up to a second for the last lines.
pub struct LoggingHandle {
    format: LogFormat,
    lines: LogLineQueue,
}

impl LoggingHandle {
    /// The queue of all lines.
    pub fn lines(&self) -> &LogLineQueue {
        &self.lines
    }

    /// The format of the lines.
    pub fn format(&self) -> LogFormat {
        self.format
    }

    /// Renders a line for [`LogLineQueue::line`], which `RUST_LOG` does not filter.
    pub fn render(&self, message: &str) -> String {
        self.format
            .render(SystemTime::now(), Level::INFO, message, &Map::new())
    }
}

impl Drop for LoggingHandle {
    fn drop(&mut self) {
        self.lines.drain();
    }
}

/// Writes the events of `tracing` to stdout, from level info on unless `RUST_LOG` sets another filter. Every JSON line gets
/// `node` as a field, so that the lines of a cluster can be merged. Can be called once per process.
pub fn init(format: LogFormat, node: Option<u32>) -> Result<LoggingHandle, LoggingError> {
    init_with(LogLineQueue::stdout()?, format, node)
}

/// Like [`init`], with another target for the lines.
pub fn init_with(
    lines: LogLineQueue,
    format: LogFormat,
    node: Option<u32>,
) -> Result<LoggingHandle, LoggingError> {
    install(
        lines,
        LogDestination::of(io::stdout()),
        format,
        node,
        LevelFilter::INFO,
    )
}

/// Like [`init`], for a process whose stdout is for programs: writes warnings and errors to stderr.
pub fn init_quiet() -> Result<LoggingHandle, LoggingError> {
    install(
        LogLineQueue::to(io::stderr())?,
        LogDestination::of(io::stderr()),
        LogFormat::Plain,
        None,
        LevelFilter::WARN,
    )
}

fn install(
    lines: LogLineQueue,
    destination: LogDestination,
    format: LogFormat,
    node: Option<u32>,
    level: LevelFilter,
) -> Result<LoggingHandle, LoggingError> {
    let filter = EnvFilter::builder()
        .with_default_directive(level.into())
        .from_env()?;
    // rustls warns for each connection of a gRPC client that dials an IP address, and sends that as the server's name.
    let filter = if filter.max_level_hint() <= Some(LevelFilter::INFO) {
        filter.add_directive(
            "rustls::msgs::handshake=off"
                .parse()
                .expect("this is a directive"),
        )
    } else {
        filter
    };
    tracing_subscriber::registry()
        .with(filter)
        .with(LogLineLayer {
            destination,
            format,
            node,
            lines: lines.clone(),
        })
        .try_init()?;
    if destination == LogDestination::Journal {
        report_panics_as_errors();
    }
    Ok(LoggingHandle { format, lines })
}

/// The lines of Rust's own report have no priority. They still follow, for the backtrace.
fn report_panics_as_errors() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        print_to_stderr(JournalPriority::Error, &panic.to_string().replace('\n', " "));
        report(panic);
    }));
}

fn priority(level: Level) -> JournalPriority {
    match level {
        Level::ERROR => JournalPriority::Error,
        Level::WARN => JournalPriority::Warning,
        Level::INFO => JournalPriority::Info,
        _ => JournalPriority::Debug,
    }
}

struct LogLineLayer {
    destination: LogDestination,
    format: LogFormat,
    node: Option<u32>,
    lines: LogLineQueue,
}

impl<S: Subscriber> Layer<S> for LogLineLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut parts = LogFieldVisitor {
            format: self.format,
            ..LogFieldVisitor::default()
        };
        if let Some(node) = self.node {
            parts.put("node", || node.into());
        }
        event.record(&mut parts);
        let level = *event.metadata().level();
        let mut line = self
            .format
            .render(SystemTime::now(), level, &parts.message, &parts.fields);
        line.insert_str(0, self.destination.prefix(priority(level)));
        self.lines.try_line(line);
    }
}

#[derive(Default)]
struct LogFieldVisitor {
    format: LogFormat,
    message: String,
    fields: Map<String, Value>,
}

impl LogFieldVisitor {
    /// Plain lines have no fields, so they pay nothing for them.
    fn put(&mut self, name: &str, value: impl FnOnce() -> Value) {
        if self.format == LogFormat::Json {
            self.fields.insert(name.to_owned(), value());
        }
    }
}

impl Visit for LogFieldVisitor {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        if field.name() == "message" {
            // Writing to a string cannot fail.
            let _ = write!(self.message, "{value:?}");
        } else {
            self.put(field.name(), || format!("{value:?}").into());
        }
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        if field.name() == "message" {
            self.message.push_str(value);
        } else {
            self.put(field.name(), || value.into());
        }
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.put(field.name(), || value.into());
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.put(field.name(), || value.into());
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.put(field.name(), || value.into());
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.put(field.name(), || value.into());
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use super::*;

    #[derive(Clone, Default)]
    struct CapturedLogOutput(Arc<Mutex<Vec<u8>>>);

    impl io::Write for CapturedLogOutput {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn logged(format: LogFormat, destination: LogDestination) -> String {
        let seen = CapturedLogOutput::default();
        let lines = LogLineQueue::to(seen.clone()).unwrap();
        let subscriber = tracing_subscriber::registry().with(LogLineLayer {
            destination,
            format,
            node: Some(1),
            lines: lines.clone(),
        });
        tracing::subscriber::with_default(subscriber, || {
            tracing::info!(index = 7_u64, "Node {} executes op={} at index={}", 1, "a\"b", 7);
            tracing::warn!(why = "gone", "two\nlines");
        });
        lines.drain();
        let bytes = seen.0.lock().unwrap().clone();
        String::from_utf8(bytes).unwrap()
    }

    #[test]
    fn plain_line_is_exactly_the_message() {
        assert_eq!(
            logged(LogFormat::Plain, LogDestination::Other),
            "Node 1 executes op=a\"b at index=7\ntwo\\nlines\n"
        );
    }

    #[test]
    fn a_warning_has_its_priority_in_the_journal() {
        for format in [LogFormat::Plain, LogFormat::Json] {
            let lines = logged(format, LogDestination::Journal);
            assert!(!lines.starts_with('<') && lines.contains("\n<4>"), "{lines}");
        }
    }

    #[test]
    fn json_line_is_one_object() {
        let objects: Vec<Value> = logged(LogFormat::Json, LogDestination::Other)
            .lines()
            .map(|line| serde_json::from_str(line).unwrap())
            .collect();
        let [first, second] = objects.as_slice() else {
            panic!("two lines")
        };
        assert_eq!(first["message"], "Node 1 executes op=a\"b at index=7");
        assert_eq!(first["level"], "INFO");
        assert_eq!(first["fields"], json!({"node": 1, "index": 7}));
        assert!(
            first["timestamp"]
                .as_str()
                .is_some_and(|text| text.ends_with('Z'))
        );
        assert_eq!(second["message"], "two\nlines");
        assert_eq!(second["level"], "WARN");
        assert_eq!(second["fields"], json!({"node": 1, "why": "gone"}));
    }

    #[test]
    fn text_of_a_user_cannot_reverse_a_line() {
        for format in [LogFormat::Plain, LogFormat::Json] {
            let line = format.render(SystemTime::UNIX_EPOCH, Level::INFO, "é\u{202e}b", &Map::new());
            assert!(line.contains("é\\u202eb"), "{line}");
        }
    }
}
