//! `expiry status`: shows for each rule what has expired, what comes next, and what holds it back.

use std::time::Duration;

use clap::Subcommand;
use raftlog_client::{Options, Selection};
use raftlog_health::{ClusterHealth, words};
use raftlog_proto::schedule::SCHEDULE_PREFIX;
use raftlog_proto::v1::{PrefixExpiry, PrefixExpiryState};
use serde::Serialize;

use crate::{
    cluster::{cluster_status, replicators, status_collector::ClusterStatusCollector},
    settings::{common::CommandContext, flags::duration},
    terminal::{
        failure::CliError,
        output::{BufferedStdout, table},
        text,
    },
};

#[derive(Clone, Debug, Subcommand)]
pub(crate) enum ExpiryCommand {
    /// Show what has expired, what comes next, what holds it back, and the bytes freed
    ///
    /// The rules and figures are those of the leader. The subject that holds a rule back appears only if you may read it. Exits with 1 if
    /// the leader cannot apply its rules, and with 3 without a leader.
    Status {
        /// Time limit for the answer of each node and replicator
        #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = duration)]
        timeout: Duration,
    },
}

#[derive(Serialize)]
struct ExpiryStatusReport {
    /// The values of the leader's `--expire`.
    configured_rules: Vec<String>,
    /// Why the leader applies no rule now.
    obstacle: Option<String>,
    rules: Vec<ExpiryRuleView>,
}

#[derive(Serialize)]
struct ExpiryRuleView {
    prefix: String,
    /// `None` for a retired prefix.
    rule: Option<String>,
    state: &'static str,
    expired_through: u64,
    expired_operations: u64,
    /// The operations that the second age has taken from consumers.
    unfinished_operations: u64,
    freed_bytes: u64,
    next_time: Option<String>,
    next_operations: Option<u64>,
    held_back_by: Option<ExpiryHoldView>,
}

#[derive(Serialize)]
struct ExpiryHoldView {
    consumer: String,
    index: u64,
    /// `None` if the operation could not be read.
    subject: Option<String>,
    held_milliseconds: u64,
}

pub(crate) async fn run(common: &CommandContext, command: &ExpiryCommand) -> Result<(), CliError> {
    let ExpiryCommand::Status { timeout } = *command;
    let nodes = ClusterStatusCollector::new(common, timeout)?.nodes().await;
    let health = ClusterHealth::new(&nodes);
    let leader = health.leader_status().ok_or_else(|| {
        let no_leader = "no leader answered, and only its rules apply: see `raftctl explain`";
        CliError::rejected(cluster_status::refusal(&nodes).unwrap_or_else(|| no_leader.to_owned()))
    })?;
    let status = leader.expiry.clone().unwrap_or_default();
    let mut report = ExpiryStatusReport {
        configured_rules: status.configured_rules,
        obstacle: status.obstacle.map(|obstacle| obstacle.message),
        rules: status.prefixes.into_iter().map(ExpiryRuleView::of).collect(),
    };
    for hold in report
        .rules
        .iter_mut()
        .filter_map(|rule| rule.held_back_by.as_mut())
    {
        hold.subject = Box::pin(subject_at(common, hold.index, timeout)).await;
    }
    BufferedStdout::stdout().result(common.output, &report, || report.render(), || report.raw())?;
    match report.obstacle {
        None => Ok(()),
        Some(obstacle) => Err(CliError::failed(format!("nothing expires now: {obstacle}"))),
    }
}

async fn subject_at(common: &CommandContext, index: u64, timeout: Duration) -> Option<String> {
    // A rejected call would be a line in the audit log.
    if common.lacks_read {
        return None;
    }
    let options = Options {
        timeout,
        ..Options::default()
    };
    let replicators = replicators::find_any(common, timeout).await.ok()?;
    let log = common.log_of(replicators, options).ok()?;
    let selection = Selection::new().from_index(index).to_index(index).limit(1);
    let mut history = log.read_selected(selection).collect().await.ok()?;
    history.operations.pop().map(|operation| operation.subject)
}

impl ExpiryStatusReport {
    fn render(&self) -> String {
        if !self.rules.is_empty() {
            let titles = ["RULE", "STATE", "EXPIRED", "THROUGH", "FREED", "NEXT"];
            let mut paragraphs = vec![table(
                &titles,
                self.rules.iter().map(ExpiryRuleView::row).collect(),
            )];
            paragraphs.extend(self.rules.iter().flat_map(ExpiryRuleView::notes));
            return paragraphs.join("\n\n");
        }
        if self.configured_rules.is_empty() {
            return "Nothing expires: the leader has no --expire (spec.expire on Kubernetes).".to_owned();
        }
        let rules = self
            .configured_rules
            .iter()
            .map(|rule| text::printable(rule.as_bytes()));
        format!(
            "The leader has not examined its rules yet: {}.",
            rules.collect::<Vec<_>>().join(", ")
        )
    }

    /// The cutoff of each prefix.
    fn raw(&self) -> String {
        let line = |rule: &ExpiryRuleView| format!("{} {}\n", rule.prefix, rule.expired_through);
        self.rules.iter().map(line).collect()
    }
}

impl ExpiryRuleView {
    fn of(expiry: PrefixExpiry) -> Self {
        Self {
            state: match expiry.state() {
                PrefixExpiryState::Unspecified => "unknown",
                PrefixExpiryState::Announced => "announced",
                PrefixExpiryState::Waiting => "waiting",
                PrefixExpiryState::Active => "active",
                PrefixExpiryState::Retired => "retired",
                PrefixExpiryState::TooManyPrefixes => "too-many-prefixes",
            },
            prefix: expiry.prefix,
            rule: Some(expiry.rule).filter(|rule| !rule.is_empty()),
            expired_through: expiry.expired_through,
            expired_operations: expiry.expired_operations,
            unfinished_operations: expiry.unfinished_operations,
            freed_bytes: expiry.freed_bytes,
            next_time: words::rfc3339(expiry.next_time_micros),
            next_operations: expiry.next_operations,
            held_back_by: expiry.hold.map(|hold| ExpiryHoldView {
                consumer: hold.consumer,
                index: hold.index,
                subject: None,
                held_milliseconds: hold.held_milliseconds,
            }),
        }
    }

    fn row(&self) -> Vec<String> {
        let next = match (&self.next_time, self.next_operations) {
            _ if self.held_back_by.is_some() => "held back".to_owned(),
            (Some(time), Some(count)) => format!("{} at {time}", text::count(count, "operation")),
            (Some(time), None) => format!("at {time}"),
            (None, _) => "-".to_owned(),
        };
        vec![
            text::printable(self.rule.as_ref().unwrap_or(&self.prefix).as_bytes()),
            self.state.to_owned(),
            self.expired_operations.to_string(),
            self.expired_through.to_string(),
            words::bytes(self.freed_bytes),
            next,
        ]
    }

    fn notes(&self) -> Vec<String> {
        let prefix = text::quote(self.prefix.as_bytes());
        let mut notes = Vec::new();
        if let Some(hold) = &self.held_back_by {
            let subject = hold
                .subject
                .as_ref()
                .map(|it| format!(" of subject {}", text::quote(it.as_bytes())));
            let name = text::printable(hold.consumer.as_bytes());
            let (holder, next) = if !name.is_empty() {
                (
                    format!("Consumer {name}"),
                    format!("see `raftctl consumer show {name}`"),
                )
            } else if self.prefix.starts_with(SCHEDULE_PREFIX) {
                let next = "the data of later schedules stay readable meanwhile, so cancel it, and set it under a prefix of its own";
                ("A pending schedule".to_owned(), next.to_owned())
            } else {
                ("The executor".to_owned(), "see `raftctl parked list`".to_owned())
            };
            notes.push(format!(
                "{holder} has held {prefix} back for {}, at operation {}{}.\n  Next: {next}.",
                words::time(hold.held_milliseconds),
                hold.index,
                subject.unwrap_or_default(),
            ));
        }
        if self.unfinished_operations > 0 {
            notes.push(format!(
                "The second age of {prefix} has removed {} that a consumer had not finished, counted once for each such consumer.",
                text::count(self.unfinished_operations, "operation")
            ));
        }
        notes
    }
}

#[cfg(test)]
mod tests {
    use raftlog_proto::v1::ExpiryHold;

    use super::*;

    #[test]
    fn rule_that_is_held_back_promises_no_time() {
        let next = |hold: Option<ExpiryHold>| {
            let view = ExpiryRuleView::of(PrefixExpiry {
                next_time_micros: 1_800_000_000_000_000,
                next_operations: Some(1),
                hold,
                ..Default::default()
            });
            view.row().pop().unwrap()
        };
        assert!(next(None).starts_with("1 operation at 2027-"));
        assert_eq!(next(Some(ExpiryHold::default())), "held back");
    }
}
