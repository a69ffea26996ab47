//! Support for running under systemd: log lines have priorities, and some directories may be hidden.

use std::env;
use std::io::{self, Write as _};
use std::os::fd::AsFd;
use std::path::Path;

/// Directories, with the setting of a unit that hides them.
const HIDDEN_DIRECTORIES: [(&str, &str); 5] = [
    ("/tmp", "PrivateTmp"),
    ("/var/tmp", "PrivateTmp"),
    ("/home", "ProtectHome"),
    ("/root", "ProtectHome"),
    ("/run/user", "ProtectHome"),
];

/// The priority of a line in the journal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JournalPriority {
    /// `err`
    Error,
    /// `warning`
    Warning,
    /// The default of the unit, usually `info`.
    Info,
    /// `debug`
    Debug,
}

/// The destination of log output.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogDestination {
    /// The journal of systemd.
    Journal,
    /// For example a terminal, a file or a pipe.
    Other,
}

impl LogDestination {
    /// Children inherit `JOURNAL_STREAM` even if their output is redirected, so the variable has to name this very stream.
    pub fn of(stream: impl AsFd) -> Self {
        if let Ok(journal) = env::var("JOURNAL_STREAM")
            && let Ok(file) = rustix::fs::fstat(stream)
            && journal == format!("{}:{}", file.st_dev, file.st_ino)
        {
            return Self::Journal;
        }
        Self::Other
    }

    /// The beginning of a line with this priority. The journal removes it.
    pub fn prefix(self, priority: JournalPriority) -> &'static str {
        match (self, priority) {
            (Self::Other, _) | (Self::Journal, JournalPriority::Info) => "",
            (Self::Journal, JournalPriority::Error) => "<3>",
            (Self::Journal, JournalPriority::Warning) => "<4>",
            (Self::Journal, JournalPriority::Debug) => "<7>",
        }
    }
}

/// Writes a line to stderr. A closed stderr is ignored, as there is no other place to report it.
pub fn print_to_stderr(priority: JournalPriority, line: &str) {
    let prefix = LogDestination::of(io::stderr()).prefix(priority);
    // One write, because stdout may be the same stream.
    let _ = io::stderr().write_all(format!("{prefix}{line}\n").as_bytes());
}

/// Adds a hint to the reason why a connection to `url` has failed, if that is a socket which systemd may hide.
pub fn with_hidden_socket_hint(why: String, url: &str) -> String {
    if env::var_os("INVOCATION_ID").is_some()
        && let Some(socket) = url.strip_prefix("unix://").map(Path::new)
        && let Some((directory, setting)) = HIDDEN_DIRECTORIES
            .iter()
            .find(|(directory, _)| socket.starts_with(directory))
        && !socket.exists()
    {
        return format!(
            "{why}; systemd hides {directory} from a service with {setting}: put the socket into a directory such as /run/NAME"
        );
    }
    why
}
