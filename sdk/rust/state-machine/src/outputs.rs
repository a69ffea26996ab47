//! The operations that a state emits, and their queue.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use raftlog_proto::{OPERATION_BYTES_MAX, SUBJECT_BYTES_MAX, TAGS_HEADER, v1};
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tracing::warn;

use crate::AppliedOperation;

const HEADERS_MAX: usize = 16;
/// The limit for names and values of an operation's headers.
const HEADERS_BYTES_MAX: usize = 4 << 10;
const TAGS_MAX: usize = 32;
const TAG_BYTES_MAX: usize = 128;
/// The limit for data, subjects, tags and headers in a queue, as in the SDKs for Go and Python.
const QUEUE_BYTES_MAX: usize = 64 << 20;
/// Bounds the search for an output of the log, as in those SDKs.
const SEARCHED_MAX: usize = 256;

/// An operation that a state machine emits. The leader appends it exactly once, with the submitter `state-machine`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Output {
    /// At most 256 bytes without control characters, not beginning with `$`; may be empty.
    pub subject: String,
    /// At most 16, with 4 KiB of names and values. Names consist of `a-z`, `0-9` and `-`. Values have no control
    /// characters.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    /// At most 32, each with 1 to 128 bytes, without commas and control characters.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub tags: BTreeSet<String>,
    /// At least 1 byte, and at most 1 MiB together with subject, tags and headers.
    #[serde(with = "as_base64")]
    pub data: Bytes,
}

/// Why an output was not emitted. Every member gets the same error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum EmitError {
    /// The output breaks this rule for operations.
    #[error("the output is invalid: {0}")]
    Invalid(&'static str),
    /// The outputs that wait would have more than 64 MiB.
    #[error("the queue of outputs would exceed 64 MiB: emit again once the leader has appended some")]
    QueueFull,
}

impl Output {
    /// An output without tags and headers.
    pub fn new(subject: impl Into<String>, data: impl Into<Bytes>) -> Self {
        Self {
            subject: subject.into(),
            headers: BTreeMap::new(),
            tags: BTreeSet::new(),
            data: data.into(),
        }
    }

    /// Adds tags, by which reads, conditions and consumers can select the output.
    #[must_use]
    pub fn with_tags(mut self, tags: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.tags.extend(tags.into_iter().map(Into::into));
        self
    }

    fn has_valid_tags(&self) -> bool {
        let is_valid = |tag: &String| {
            (1..=TAG_BYTES_MAX).contains(&tag.len()) && !tag.contains(|it: char| it == ',' || it.is_control())
        };
        self.tags.len() <= TAGS_MAX && self.tags.iter().all(is_valid)
    }

    fn header_bytes(&self) -> usize {
        self.headers
            .iter()
            .map(|(name, value)| name.len() + value.len())
            .sum()
    }

    /// The size of data, subject, headers, and tags with the commas between them.
    pub(crate) fn bytes(&self) -> usize {
        let tag_bytes = self.tags.iter().map(String::len).sum::<usize>() + self.tags.len().saturating_sub(1);
        self.data.len() + self.subject.len() + self.header_bytes() + tag_bytes
    }

    fn equals(&self, logged: &AppliedOperation) -> bool {
        self.subject == logged.subject
            && self.data == logged.data
            && self.headers == logged.headers
            && self.tags.iter().eq(&logged.tags)
    }

    fn check(&self) -> Result<(), EmitError> {
        let is_in_name = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
        let is_valid = |(name, value): (&String, &String)| {
            !name.is_empty() && name.bytes().all(is_in_name) && !value.contains(char::is_control)
        };
        let subject = &self.subject;
        let rule = if subject.len() > SUBJECT_BYTES_MAX
            || subject.contains(char::is_control)
            || subject.starts_with('$')
        {
            "a subject has at most 256 bytes and no control characters, and does not begin with '$'"
        } else if self.headers.len() > HEADERS_MAX || self.header_bytes() > HEADERS_BYTES_MAX {
            "an operation has at most 16 headers, with at most 4 KiB of names and values"
        } else if !self.headers.iter().all(is_valid) {
            "the name of a header consists of a-z, 0-9 and '-', and its value has no control characters"
        } else if !self.has_valid_tags() {
            "an operation has at most 32 tags, each with 1 to 128 bytes, without commas and control characters"
        } else if self.data.is_empty() || self.bytes() > OPERATION_BYTES_MAX {
            "an operation has at least 1 byte of data, and at most 1 MiB with its subject and headers"
        } else {
            return Ok(());
        };
        Err(EmitError::Invalid(rule))
    }

    /// Converts the output for the replicator. An output that is too long becomes empty, which is just as invalid. If it were sent as it
    /// is, it could exceed the size of a message and block all later outputs.
    pub(crate) fn into_message(mut self, cause: String) -> v1::StateMachineOutput {
        if self.bytes() > OPERATION_BYTES_MAX {
            return v1::StateMachineOutput::default();
        }
        // A state with a queue of its own has passed no check. The leader rejects an empty text, whereas it would take a comma within a tag
        // for a separator, and a header of that name for tags.
        if !self.has_valid_tags() || self.headers.contains_key(TAGS_HEADER) {
            self.headers.insert(TAGS_HEADER.to_owned(), String::new());
        } else if !self.tags.is_empty() {
            self.headers
                .insert(TAGS_HEADER.to_owned(), Vec::from_iter(self.tags).join(","));
        }
        v1::StateMachineOutput {
            data: self.data,
            subject: self.subject,
            headers: self.headers,
            cause,
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct QueuedOutput {
    #[serde(flatten)]
    pub(crate) output: Output,
    /// Earlier versions have stored none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) cause: String,
}

/// The outputs that the state has not seen in the log yet. The SDKs for Go and Python write the same JSON.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(expecting = "struct Outputs")]
pub(crate) struct StateMachineOutbox {
    /// The number of outputs that have left the queue. Its head has the next number.
    appended: u64,
    queue: VecDeque<QueuedOutput>,
    /// The size of `queue`.
    #[serde(skip)]
    bytes: usize,
    /// The number of outputs at the front of `queue` that the log has passed over.
    #[serde(default, skip_serializing_if = "is_default")]
    passed: usize,
    /// The first operation that was not the head of `queue`.
    #[serde(default, skip_serializing_if = "is_default")]
    differing_index: Option<u64>,
}

impl StateMachineOutbox {
    /// The number of the newest output.
    pub(crate) fn last(&self) -> u64 {
        self.appended.saturating_add(self.queue.len() as u64)
    }

    pub(crate) fn get(&self, number: u64) -> Option<&QueuedOutput> {
        let at = number.checked_sub(self.appended)?.checked_sub(1)?;
        self.queue.get(usize::try_from(at).ok()?)
    }

    pub(crate) fn push(&mut self, output: Output, cause: String) -> Result<(), EmitError> {
        output.check()?;
        let bytes = self.bytes + output.bytes();
        if bytes > QUEUE_BYTES_MAX {
            return Err(EmitError::QueueFull);
        }
        self.bytes = bytes;
        self.queue.push_back(QueuedOutput { output, cause });
        Ok(())
    }

    /// The log has the next output. It counts even if the queue is empty, so that later numbers are those of the log.
    pub(crate) fn remove(&mut self, logged: &AppliedOperation) {
        self.appended = self.appended.saturating_add(1);
        let is_head = self.queue.front().is_some_and(|head| head.output.equals(logged));
        if !is_head && self.differing_index.is_none() && logged.index > accepted_through() {
            self.differing_index = Some(logged.index);
            warn!(
                "operation {} is another output than this version emits: change outputs only for new operations",
                logged.index
            );
        }
        let at = if is_head { 0 } else { self.counterpart(logged) };
        self.passed = at.max(self.passed.saturating_sub(1));
        self.bytes -= self.queue.remove(at).map_or(0, |removed| removed.output.bytes());
    }

    /// The place of an output of another version. If an added output were removed instead, the log would get this one again.
    fn counterpart(&self, logged: &AppliedOperation) -> usize {
        let searched = || self.outputs().enumerate().skip(self.passed).take(SEARCHED_MAX);
        searched()
            .find(|(_, output)| output.equals(logged))
            .or_else(|| searched().find(|(_, output)| output.subject == logged.subject))
            .or_else(|| searched().next())
            .map_or(0, |(at, _)| at)
    }

    fn outputs(&self) -> impl Iterator<Item = &Output> {
        self.queue.iter().map(|queued| &queued.output)
    }

    pub(crate) fn differing_index(&self) -> Option<u64> {
        self.differing_index
    }

    /// A copy for a snapshot.
    pub(crate) fn saved(&self) -> Self {
        Self {
            differing_index: self.differing_index.filter(|_| self.passed > 0),
            ..self.clone()
        }
    }

    /// Completes a queue from a snapshot. Its difference counts only while it has outputs that the log has passed over.
    pub(crate) fn restored(self) -> Self {
        let bytes = self.outputs().map(Output::bytes).sum();
        let passed = self.passed.min(self.queue.len());
        let differing_index = self
            .differing_index
            .filter(|&index| passed > 0 && index > accepted_through());
        Self {
            bytes,
            passed,
            differing_index,
            ..self
        }
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The last operation whose output may differ without a report. An invalid value accepts nothing.
fn accepted_through() -> u64 {
    let text = std::env::var("STATE_MACHINE_ACCEPT_OUTPUTS_THROUGH").unwrap_or_default();
    text.parse().unwrap_or(0)
}

mod as_base64 {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use bytes::Bytes;
    use serde::de::Error as _;
    use serde::{Deserialize as _, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(data: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&STANDARD.encode(data))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
        let text = String::deserialize(deserializer)?;
        STANDARD.decode(text).map(Bytes::from).map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_limit_is_kept_to_the_byte() {
        let with = |headers: Vec<(String, String)>| Output {
            headers: headers.into_iter().collect(),
            ..Output::new("", "x")
        };
        let header = |name: &str, value: &str| with(vec![(name.to_owned(), value.to_owned())]);
        let many = |count: u8| with((0..count).map(|name| (name.to_string(), String::new())).collect());
        let tag = |tag: &str| Output::new("", "x").with_tags([tag]);
        let tags = |count: u8| Output::new("", "x").with_tags((0..count).map(|tag| tag.to_string()));
        let filled = |bytes: usize| Output::new("", vec![0_u8; bytes]).with_tags(["a", "b"]);
        for (valid, invalid) in [
            (tags(32), tags(33)),
            (tag(&"t".repeat(128)), tag(&"t".repeat(129))),
            (tag(" "), tag("")),
            (tag("a;b"), tag("a,b")),
            (tag("\u{a0}"), tag("\u{9f}")),
            (filled((1 << 20) - 3), filled((1 << 20) - 2)),
            (header("tags", "a"), header("$tags", "a")),
            (
                Output::new("s".repeat(256), "x"),
                Output::new("s".repeat(257), "x"),
            ),
            (Output::new("a$", "x"), Output::new("$a", "x")),
            (Output::new("\u{a0}", "x"), Output::new("\u{9f}", "x")),
            (Output::new("", "x"), Output::new("a", "")),
            (
                Output::new("", vec![0_u8; 1 << 20]),
                Output::new("a", vec![0_u8; 1 << 20]),
            ),
            (many(16), many(17)),
            (header("a", &"v".repeat(4095)), header("a", &"v".repeat(4096))),
            (header("a-1", ""), header("A", "")),
            (header("a", " "), header("a", "\n")),
        ] {
            assert_eq!(valid.check(), Ok(()));
            assert!(matches!(invalid.check(), Err(EmitError::Invalid(_))));
        }
    }

    #[test]
    fn output_of_the_log_removes_its_counterpart() {
        let cases: serde_json::Value = serde_json::from_str(include_str!("../../../upgrades.json")).unwrap();
        for case in cases["outputs"].as_array().unwrap() {
            let listed = |name: &str| -> Vec<Output> {
                let texts = case[name].as_array().unwrap().iter();
                let pairs = texts.map(|text| text.as_str().unwrap().split_once('=').unwrap());
                pairs
                    .map(|(subject, data)| Output::new(subject, data.to_owned()))
                    .collect()
            };
            let mut outputs = StateMachineOutbox::default();
            for output in listed("emitted") {
                outputs.push(output, String::new()).unwrap();
            }
            for (index, Output { subject, data, .. }) in (1..).zip(listed("logged")) {
                outputs.remove(&AppliedOperation {
                    index,
                    subject,
                    ..AppliedOperation::new(data, 0)
                });
            }
            assert_eq!(
                outputs.outputs().cloned().collect::<Vec<_>>(),
                listed("left"),
                "{case}"
            );
            assert_eq!(outputs.differing_index.unwrap_or(0), case["differing"], "{case}");
        }
    }

    #[test]
    fn passed_outputs_survive_a_snapshot() {
        let mut outputs = StateMachineOutbox::default();
        let mut saved = String::new();
        for index in (1..).take(SEARCHED_MAX + 1) {
            outputs.push(Output::new("added", "x"), String::new()).unwrap();
            outputs.push(Output::new("", "old"), String::new()).unwrap();
            outputs.remove(&AppliedOperation {
                index,
                ..AppliedOperation::new("old", 0)
            });
            saved = serde_json::to_string(&outputs.saved()).unwrap();
            outputs = serde_json::from_str::<StateMachineOutbox>(&saved)
                .unwrap()
                .restored();
        }
        assert!(outputs.outputs().all(|output| output.subject == "added"));
        assert!(saved.ends_with(r#""passed":257,"differing_index":1}"#));
        assert_eq!(
            StateMachineOutbox { passed: 0, ..outputs }
                .restored()
                .differing_index,
            None
        );
    }

    #[test]
    fn tags_survive_a_snapshot_and_are_compared() {
        let mut outputs = StateMachineOutbox::default();
        let output = Output::new("", "x").with_tags(["b", "a"]);
        outputs.push(output, String::new()).unwrap();
        let saved = serde_json::to_string(&outputs.saved()).unwrap();
        assert_eq!(
            saved,
            r#"{"appended":0,"queue":[{"subject":"","tags":["a","b"],"data":"eA=="}]}"#
        );
        for (tags, differing) in [(&["a", "b"][..], None), (&["a"], Some(7))] {
            let mut outputs = serde_json::from_str::<StateMachineOutbox>(&saved)
                .unwrap()
                .restored();
            outputs.remove(&AppliedOperation {
                index: 7,
                tags: tags.iter().map(|&tag| tag.to_owned()).collect(),
                ..AppliedOperation::new("x", 0)
            });
            assert_eq!(outputs.differing_index(), differing);
        }
    }

    #[test]
    fn unchecked_output_never_gets_other_tags_than_it_has() {
        let plain = Output::new("", "x");
        let mut forged = plain.clone();
        forged.headers.insert("$tags".to_owned(), "a".to_owned());
        for (output, expected) in [
            (plain.clone().with_tags(["b", "a"]), Some("a,b")),
            (plain.clone().with_tags(["a,b"]), Some("")),
            (forged, Some("")),
            (plain, None),
        ] {
            let headers = output.into_message(String::new()).headers;
            assert_eq!(headers.get("$tags").map(String::as_str), expected);
        }
    }

    #[test]
    fn output_that_is_too_long_is_sent_empty() {
        let sent = |bytes: usize| {
            Output::new("", vec![0_u8; bytes])
                .into_message(String::new())
                .data
                .len()
        };
        assert_eq!((sent(1 << 20), sent(9 << 20)), (1 << 20, 0));
    }

    #[test]
    fn full_queue_refuses_outputs_also_after_a_restore() {
        let mut outputs = StateMachineOutbox::default();
        let large = Output::new("", vec![0_u8; 1 << 20]);
        for _ in 0..64 {
            outputs.push(large.clone(), String::new()).unwrap();
        }
        let mut outputs = StateMachineOutbox { bytes: 0, ..outputs }.restored();
        assert_eq!(
            outputs.push(Output::new("", "x"), String::new()),
            Err(EmitError::QueueFull)
        );
        outputs.remove(&AppliedOperation::default());
        assert_eq!((outputs.push(large, String::new()), outputs.last()), (Ok(()), 65));
    }
}
