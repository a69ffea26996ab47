//! The outputs of the first instance. The test appends them to the log as a leader would, and compares other instances with them.

use anyhow::{anyhow, bail, ensure};
use raftlog_model::attributes::{SubmitterIdentity, TAGS_HEADER, TagSet};
use raftlog_proto::v1::{AppliedOperation, StateMachineOutput};

use super::instance::StateMachineInstance;
use crate::terminal::text::quote;

/// Whether the operation is an output.
pub(super) fn is_output(operation: &AppliedOperation) -> bool {
    operation.submitter == SubmitterIdentity::state_machine().as_str()
}

/// The outputs in a state's queue have the numbers above `appended`, through `last`.
#[derive(Clone, Copy, Default)]
pub(super) struct StateMachineOutboxRange {
    pub(super) appended: u64,
    pub(super) last: u64,
}

#[derive(Default)]
pub(super) struct ConformanceBaselineOutputs {
    /// All of them, from number 1 on.
    emitted: Vec<StateMachineOutput>,
    /// The number of those that the log has.
    appended: usize,
}

impl ConformanceBaselineOutputs {
    pub(super) fn queue(&self) -> StateMachineOutboxRange {
        StateMachineOutboxRange {
            appended: self.appended as u64,
            last: self.emitted.len() as u64,
        }
    }

    /// The operation for the next output, if more than `kept` wait.
    pub(super) fn append(&mut self, kept: usize) -> Option<AppliedOperation> {
        let waiting = self.emitted.get(self.appended..)?;
        let mut output = waiting.first().filter(|_| waiting.len() > kept)?.clone();
        self.appended += 1;
        let tags = output.headers.remove(TAGS_HEADER);
        let tags = tags.map_or_default(|text| TagSet::parse(&text).expect("the output was checked"));
        Some(AppliedOperation {
            data: output.data,
            subject: output.subject,
            headers: output.headers,
            tags: tags.tags().to_vec(),
            submitter: SubmitterIdentity::state_machine().as_str().to_owned(),
            ..AppliedOperation::default()
        })
    }

    /// Fetches and checks what the first instance has emitted since the last call.
    pub(super) async fn take_new(&mut self, instance: &StateMachineInstance<'_>) -> anyhow::Result<()> {
        let before = self.queue().last;
        let last = instance.last_output;
        ensure!(
            last >= before,
            "its last_output goes back from {before} to {last}"
        );
        for (number, output) in (before + 1..).zip(fetch(instance, before).await?) {
            raftlog_model::outputs::check(&output.subject, &output.headers, &output.data)
                .map_err(|why| anyhow!("output {number} is invalid: {why}"))?;
            self.emitted.push(output);
        }
        Ok(())
    }

    /// Checks that the first instance has removed the output that was appended last, and not the next.
    pub(super) async fn check_removal(&self, instance: &StateMachineInstance<'_>) -> anyhow::Result<()> {
        let number = self.queue().appended;
        let kept = instance.outputs(number.saturating_sub(1)).await?;
        ensure!(kept.is_empty(), "its queue still has output {number}");
        if let Some(expected) = self.emitted.get(self.appended) {
            let next = instance.outputs(number).await?;
            ensure!(
                next.first() == Some(expected),
                "the head of its queue is not output {}",
                number + 1
            );
        }
        Ok(())
    }

    /// Compares the queue of an instance with what the first instance had at the same position. Each output is compared once on a stream.
    pub(super) async fn compare(
        &self,
        instance: &mut StateMachineInstance<'_>,
        expected: StateMachineOutboxRange,
    ) -> anyhow::Result<()> {
        let StateMachineOutboxRange { appended, last } = expected;
        let reported = instance.last_output;
        ensure!(
            reported == last,
            "its last_output is {reported} instead of {last}"
        );
        let after = std::mem::replace(&mut instance.compared_outputs, last).max(appended);
        let expected = self.emitted.iter().skip(usize::try_from(after)?);
        for ((number, found), expected) in (after + 1..).zip(fetch(instance, after).await?).zip(expected) {
            if found != *expected {
                bail!(
                    "output {number} is {} instead of {}",
                    describe(&found),
                    describe(expected)
                );
            }
        }
        Ok(())
    }
}

/// The outputs from the number after `after` through the last that the instance has reported.
async fn fetch(instance: &StateMachineInstance<'_>, after: u64) -> anyhow::Result<Vec<StateMachineOutput>> {
    let mut outputs = Vec::new();
    let mut through = after;
    let last = instance.last_output;
    while through < last {
        let more = instance.outputs(through).await?;
        ensure!(
            !more.is_empty(),
            "its last_output is {last}, but its queue does not have output {}",
            through + 1
        );
        through += more.len() as u64;
        ensure!(
            through <= last,
            "its last_output is {last}, but its queue has output {through}"
        );
        outputs.extend(more);
    }
    Ok(outputs)
}

fn describe(output: &StateMachineOutput) -> String {
    let mut text = format!("{} for {}", quote(&output.data), quote(output.subject.as_bytes()));
    for (name, value) in &output.headers {
        text += &if name == TAGS_HEADER {
            format!(" with the tags {}", quote(value.as_bytes()))
        } else {
            format!(" with {}", quote(format!("{name}={value}").as_bytes()))
        };
    }
    text
}
