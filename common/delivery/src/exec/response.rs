//! The only code that interprets the exit of a command and the responses of a process.

use std::fmt;

use anyhow::{anyhow, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use raftlog_proto::RESULT_BYTES_MAX;
use rustix::process::Signal;
use serde::Deserialize;
use serde::de::{self, Deserializer, Visitor};

use super::guard::SIGNALLED;
use crate::endpoint::printable_line;
use crate::outcome::{DeliveryFailure, DeliveryOutcome, DeliverySuccess};

/// `EX_DATAERR` of `sysexits.h`: the operation itself is invalid.
const PERMANENT_FAILURE: i32 = 65;
/// `EX_TEMPFAIL`: a command that gets the leader's term has seen a later leader.
const FENCED: i32 = 75;
/// The signals with which init systems and terminals stop all processes of a service.
const STOPPING: [Signal; 3] = [Signal::TERM, Signal::INT, Signal::HUP];
/// An error message quotes at most this many characters of an invalid line.
const QUOTED_CHARS_MAX: usize = 100;

/// How a command ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CommandExit {
    Exit(i32),
    Signal(i32),
}

impl CommandExit {
    /// Whether one of the [`STOPPING`] signals has ended the guard, or the command as the guard or a shell reports it.
    pub(super) fn is_by_stopping_signal(self) -> bool {
        let mut signals = STOPPING.into_iter().map(Signal::as_raw);
        signals.any(|signal| self == Self::Signal(signal) || self == Self::Exit(SIGNALLED + signal))
    }
}

impl fmt::Display for CommandExit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exit(code) => write!(f, "exit code {code}"),
            Self::Signal(signal) => write!(f, "signal {signal}"),
        }
    }
}

/// The outcome of a command. `error_line` is its last line on stderr, and `leader_term` is the term that it was given, if any. Only a
/// command that was given a term can report a later leader.
pub(super) fn of_command(
    end: CommandExit,
    stdout: Bytes,
    error_line: &str,
    leader_term: Option<u64>,
) -> DeliveryOutcome {
    match end {
        CommandExit::Exit(0) => Ok(DeliverySuccess { result: Some(stdout) }),
        CommandExit::Exit(PERMANENT_FAILURE) => {
            Err(DeliveryFailure::permanent(end.to_string()).quoting(error_line))
        }
        CommandExit::Exit(FENCED) if leader_term.is_some() => {
            Err(DeliveryFailure::fenced(end.to_string()).quoting(error_line))
        }
        CommandExit::Exit(_) | CommandExit::Signal(_) => {
            Err(DeliveryFailure::transient(end.to_string()).quoting(error_line))
        }
    }
}

/// The JSON line with which a process responds.
#[derive(Debug, Deserialize)]
#[serde(expecting = "struct Line")]
struct SubprocessResponseJson {
    index: u64,
    #[serde(default)]
    ok: bool,
    /// The result of the operation, in base64.
    #[serde(default)]
    result: Option<String>,
    #[serde(default)]
    error: Option<LossyString>,
    /// Whether to try again after an error.
    #[serde(default = "yes")]
    retry: bool,
    /// Whether the process reports that it has seen a later leader.
    #[serde(default)]
    fenced: bool,
}

/// A string that need not be valid Unicode: the process may use another encoding, and a long text is cut anywhere.
#[derive(Debug)]
struct LossyString(Vec<u8>);

impl<'de> Deserialize<'de> for LossyString {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct LossyStringVisitor;
        impl Visitor<'_> for LossyStringVisitor {
            type Value = LossyString;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a string")
            }

            fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<LossyString, E> {
                Ok(LossyString(bytes.to_vec()))
            }
        }
        deserializer.deserialize_bytes(LossyStringVisitor)
    }
}

fn yes() -> bool {
    true
}

/// The outcome that a process's line reports for an operation; the error describes an invalid line.
/// `leader_term` is as in [`of_command`].
pub(super) fn of_line(line: &[u8], index: u64, leader_term: Option<u64>) -> anyhow::Result<DeliveryOutcome> {
    let quoted = || {
        format!(
            "it answers '{}'",
            printable_line(line)
                .chars()
                .take(QUOTED_CHARS_MAX)
                .collect::<String>()
        )
    };
    let response: SubprocessResponseJson = serde_json::from_slice(line)
        .map_err(|error| anyhow!("{}, which is not the JSON of an answer: {error}", quoted()))?;
    if response.index != index {
        bail!("{}, where operation {index} is without an answer", quoted());
    }
    match (response.ok, response.error) {
        (true, None) => {
            let result = STANDARD
                .decode(response.result.unwrap_or_default())
                .map_err(|error| anyhow!("{}, whose result is not base64: {error}", quoted()))?;
            let result = Bytes::from(result);
            let kept = result.len().min(RESULT_BYTES_MAX);
            let result = Some(result.slice(..kept));
            Ok(Ok(DeliverySuccess { result }))
        }
        (false, Some(LossyString(error))) => {
            let error = printable_line(&error);
            let failed = if response.fenced && leader_term.is_some() {
                DeliveryFailure::fenced(error)
            } else if response.retry {
                DeliveryFailure::transient(error)
            } else {
                DeliveryFailure::permanent(error)
            };
            Ok(Err(failed.summarized("it answers with an error")))
        }
        (true, Some(_)) | (false, None) => Err(anyhow!(
            "{}, which has to have either \"ok\": true or an \"error\"",
            quoted()
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TERM: u64 = 3;
    use crate::outcome::DeliveryFailureKind;

    fn kind(outcome: &DeliveryOutcome) -> &'static str {
        match outcome.as_ref().map_err(|failed| failed.kind) {
            Ok(_) => "executed",
            Err(DeliveryFailureKind::Transient(_)) => "later",
            Err(DeliveryFailureKind::Permanent) => "never",
            Err(DeliveryFailureKind::Fenced) => "fenced",
            Err(DeliveryFailureKind::NoResponse) => "unanswered",
            Err(DeliveryFailureKind::Unsent) => "unsent",
        }
    }

    #[test]
    fn exit_code_and_signal_decide_the_outcome() {
        for (end, expected, detail) in [
            (CommandExit::Exit(0), "executed", ""),
            (CommandExit::Exit(65), "never", "exit code 65: no such thing"),
            (CommandExit::Exit(1), "later", "exit code 1: no such thing"),
            (CommandExit::Exit(64), "later", "exit code 64: no such thing"),
            (CommandExit::Exit(66), "later", "exit code 66: no such thing"),
            (CommandExit::Exit(255), "later", "exit code 255: no such thing"),
            (CommandExit::Signal(9), "later", "signal 9: no such thing"),
            (CommandExit::Signal(15), "later", "signal 15: no such thing"),
        ] {
            let outcome = of_command(end, Bytes::from_static(b"out"), "no such thing", None);
            assert_eq!(kind(&outcome), expected, "{end:?}");
            match outcome {
                Ok(executed) => assert_eq!(executed.result.as_deref(), Some(&b"out"[..])),
                Err(failed) => assert_eq!(failed.why, detail),
            }
        }
        let silent = of_command(CommandExit::Exit(2), Bytes::new(), "", None).unwrap_err();
        assert_eq!(silent.why, "exit code 2");
        for (code, leader_term, expected) in [
            (75, Some(TERM), "fenced"),
            (75, None, "later"),
            (1, Some(TERM), "later"),
        ] {
            let outcome = of_command(CommandExit::Exit(code), Bytes::new(), "", leader_term);
            assert_eq!(kind(&outcome), expected, "{code} {leader_term:?}");
        }
    }

    #[test]
    fn a_line_answers_only_the_current_operation() {
        for (line, expected, detail) in [
            (r#"{"index":7,"ok":true}"#, "executed", ""),
            (r#"{"index":7,"ok":true,"result":"aGk="}"#, "executed", "hi"),
            (r#"{"index":7,"error":"busy"}"#, "later", "busy"),
            (
                r#"{"index":7,"error":"busy","retry":true,"more":[]}"#,
                "later",
                "busy",
            ),
            (r#"{"index":7,"error":"no\nway","retry":false}"#, "never", "no"),
            (
                r#"{"index":7,"error":"term 6","fenced":true}"#,
                "fenced",
                "term 6",
            ),
        ] {
            let outcome = of_line(line.as_bytes(), 7, Some(TERM)).unwrap();
            assert_eq!(kind(&outcome), expected, "{line}");
            let found = match outcome {
                Ok(executed) => String::from_utf8(executed.result.unwrap().to_vec()).unwrap(),
                Err(failed) => failed.why,
            };
            assert_eq!(found, detail, "{line}");
        }
        for (line, why) in [
            (
                r#"{"index":6,"ok":true}"#,
                "where operation 7 is without an answer",
            ),
            (
                r#"{"index":8,"error":"x"}"#,
                "where operation 7 is without an answer",
            ),
            (r#"{"index":7}"#, "either"),
            (r#"{"index":7,"ok":true,"error":"x"}"#, "either"),
            (r#"{"index":7,"ok":false}"#, "either"),
            (r#"{"index":7,"ok":true,"result":"?"}"#, "base64"),
            (r#"{"index":-7,"ok":true}"#, "JSON"),
            (r#"{"ok":true}"#, "JSON"),
            ("7 ok", "JSON"),
            ("", "JSON"),
            ("\u{1b}[31m", "JSON"),
        ] {
            let found = of_line(line.as_bytes(), 7, Some(TERM)).unwrap_err().to_string();
            assert!(
                found.contains(why) && !found.contains('\u{1b}'),
                "{line}: {found}"
            );
        }
    }

    #[test]
    fn an_error_need_not_be_valid_unicode() {
        for (error, expected) in [
            (&b"caf\xe9"[..], "caf\u{fffd}"),
            (br"caf\u00e9", "café"),
            (br"cut \ud83d", "cut \u{fffd}\u{fffd}\u{fffd}"),
        ] {
            let line = [br#"{"index":7,"retry":false,"error":""#, error, br#""}"#].concat();
            let outcome = of_line(&line, 7, None).unwrap();
            let failed = outcome.unwrap_err();
            assert_eq!(failed.why, expected);
            assert_eq!(
                failed.for_status(),
                "it answers with an error; see the replicator's log"
            );
        }
    }

    #[test]
    fn a_long_result_is_truncated() {
        let line = format!(
            r#"{{"index":1,"ok":true,"result":"{}"}}"#,
            STANDARD.encode(vec![b'x'; RESULT_BYTES_MAX + 9])
        );
        let executed = of_line(line.as_bytes(), 1, Some(TERM)).unwrap().unwrap();
        assert_eq!(executed.result.unwrap().len(), RESULT_BYTES_MAX);
    }
}
