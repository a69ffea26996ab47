//! `member`: lists and changes the members of the cluster.

mod cluster;
mod configuration;
mod list;
mod selector;

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use raftlog_client::{Client, Endpoint, Error};
use raftlog_health::member::promotion_obstacle;
use raftlog_proto::reason;
use raftlog_proto::v1::{self, MembershipChange, NodeStatus, membership_change::Change};

use crate::{
    cluster::listening,
    settings::{
        common::{CommandContext, node_address},
        flags::duration,
    },
    terminal::{failure::CliError, output::BufferedStdout, text},
};
use cluster::{leader_status, member_status, status_of};
use configuration::{MembershipChangeView, configuration_of};
use selector::MemberSelector;

/// Interval between requests to the leader while a new member catches up.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// After this time, a command reports that it waits for the new member.
const REPORT_AFTER: Duration = Duration::from_secs(2);
/// Time for a new node to listen, if it was started just before the command.
const START_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, Subcommand)]
pub(crate) enum MemberCommand {
    /// List all members and their progress, as the leader sees them
    List {
        /// Time limit for finding the leader
        #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = duration)]
        timeout: Duration,
    },
    /// Add a node as a learner
    ///
    /// A learner receives the log but does not vote. Use `promote` to make it a voter.
    Add {
        /// Client address of the new node, which must run with an empty data directory
        #[arg(value_name = "HOST:PORT", value_parser = node_address)]
        node: Endpoint,
        #[command(flatten)]
        change: MemberChangeFlags,
    },
    /// Promote a learner to a voter
    ///
    /// Waits until the learner has caught up and is ready, and refuses one whose executor or cap differs from those of the voters,
    /// unless --force is given.
    Promote {
        /// Node number, or member ID of 16 hex digits
        #[arg(value_name = "MEMBER")]
        member: MemberSelector,
        #[command(flatten)]
        change: MemberChangeFlags,
    },
    /// Remove a member
    Remove {
        /// Node number, or member ID of 16 hex digits
        #[arg(value_name = "MEMBER")]
        member: MemberSelector,
        #[command(flatten)]
        change: MemberChangeFlags,
    },
    /// Replace a voter with a new node
    ///
    /// Adds the new node as a learner, waits until it has caught up and is ready, and then exchanges the two in one step.
    Replace {
        /// Node number or member ID of the voter to replace
        #[arg(value_name = "MEMBER")]
        member: MemberSelector,
        /// Client address of the new node [default: that of the replaced voter, for a node that lost its disk]
        #[arg(value_name = "HOST:PORT", value_parser = node_address)]
        with: Option<Endpoint>,
        #[command(flatten)]
        change: MemberChangeFlags,
    },
}

impl MemberCommand {
    pub(crate) fn timeout(&self) -> Duration {
        match self {
            Self::List { timeout } => *timeout,
            Self::Add { change, .. }
            | Self::Promote { change, .. }
            | Self::Remove { change, .. }
            | Self::Replace { change, .. } => change.timeout,
        }
    }
}

/// Flags of all commands that change the membership.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct MemberChangeFlags {
    /// Change nothing, and print the members and the quorum before and after the change
    #[arg(long)]
    dry_run: bool,
    /// Change the membership even if a promoted learner has not caught up, is not ready or has another executor or cap than the voters,
    /// or no majority of the new voters answers
    #[arg(long)]
    force: bool,
    /// Time limit
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = duration)]
    timeout: Duration,
}

pub(crate) async fn run(common: &CommandContext, command: MemberCommand) -> Result<(), CliError> {
    match command {
        MemberCommand::List { timeout } => {
            let status = leader_status(&common.client_with_timeout(timeout)?, timeout).await?;
            list::print(common, &status)
        }
        MemberCommand::Add { node, change } => {
            let update = MembershipChangeRunner::begin(common, change).await?;
            let new = update.new_member(&node).await?;
            update.apply(vec![Change::AddLearner(new)]).await
        }
        MemberCommand::Promote { member, change } => {
            let mut update = MembershipChangeRunner::begin(common, change).await?;
            let learner = member.find(update.members(), |member| !member.voter)?.clone();
            if !learner.voter && !change.force && !change.dry_run {
                match update.wait_for_learner(&learner).await? {
                    LearnerPromotionReadiness::Ready(leader) => update.status = *leader,
                    // The leader rejects the promotion.
                    LearnerPromotionReadiness::Behind => {}
                    LearnerPromotionReadiness::NotReady(why) => {
                        return Err(CliError::rejected(format!(
                            "{why}; it stays a learner: run this command again once it is ready, or add --force"
                        )));
                    }
                }
            }
            update.apply(vec![Change::Promote(learner.member_id)]).await
        }
        MemberCommand::Remove { member, change } => {
            let update = MembershipChangeRunner::begin(common, change).await?;
            let id = member.find(update.members(), |_| true)?.member_id;
            update.apply(vec![Change::Remove(id)]).await
        }
        MemberCommand::Replace { member, with, change } => {
            let update = MembershipChangeRunner::begin(common, change).await?;
            update.replace(&member, with).await
        }
    }
}

/// Rejects a node that does not support the feature level of the cluster, as it could never follow the leader.
fn check_levels(level: u32, address: &Endpoint, node: &NodeStatus) -> Result<(), CliError> {
    let min = node.feature_level_min;
    let max = node.feature_level_max;
    if (min..=max).contains(&level) {
        return Ok(());
    }
    Err(CliError::rejected(format!(
        "node {} at {address} supports feature level {}, and the cluster is at {level}: upgrade the node to a version that \
             supports level {level}",
        node.node,
        text::levels(min, max)
    )))
}

/// Whether a learner can become a voter.
enum LearnerPromotionReadiness {
    /// It can, according to this status of the leader.
    Ready(Box<NodeStatus>),
    /// It lacks entries of the leader's log.
    Behind,
    /// It has the log, but is not ready for this reason.
    NotReady(String),
}

/// A command that changes the membership.
struct MembershipChangeRunner<'a> {
    common: &'a CommandContext,
    arguments: MemberChangeFlags,
    client: Client,
    /// The status of the leader when the command started.
    status: NodeStatus,
    deadline: Instant,
}

impl<'a> MembershipChangeRunner<'a> {
    async fn begin(common: &'a CommandContext, arguments: MemberChangeFlags) -> Result<Self, CliError> {
        let client = common.client_with_timeout(arguments.timeout)?;
        let deadline = Instant::now() + arguments.timeout;
        let status = leader_status(&client, arguments.timeout).await?;
        Ok(Self {
            common,
            arguments,
            client,
            status,
            deadline,
        })
    }

    fn members(&self) -> &[v1::Member] {
        self.status
            .configuration
            .as_ref()
            .map_or(&[], |configuration| &configuration.members)
    }

    /// The member that a node would become; fails if it cannot join.
    async fn new_member(&self, address: &Endpoint) -> Result<v1::Member, CliError> {
        let nothing_changed = "nothing was changed; give the client address of a running node";
        listening::wait_for(address, START_TIMEOUT).await;
        let status = status_of(&self.client, address).await;
        let status = status.map_err(|failure| failure.with_note(nothing_changed))?;
        if status.cluster_id != 0 && status.cluster_id != self.status.cluster_id {
            return Err(CliError::failed(format!(
                "node {} at {address} belongs to another cluster, {:016x}: if you can lose its copy of that cluster's operations, start it \
                 with an empty data directory",
                status.node, status.cluster_id
            )));
        }
        check_levels(self.status.feature_level, address, &status)?;
        let is_predecessor = |member: &&v1::Member| {
            !member.voter && member.node == status.node && member.member_id != status.member_id
        };
        if let Some(learner) = self.members().iter().find(is_predecessor) {
            return Err(CliError::failed(self.number_in_use(learner, address).await));
        }
        Ok(v1::Member {
            member_id: status.member_id,
            node: status.node,
            peer_address: status.peer_address,
            client_address: status.client_address,
            voter: false,
        })
    }

    /// Why the node at `address` cannot join, given that it has the number of a learner.
    async fn number_in_use(&self, learner: &v1::Member, address: &Endpoint) -> String {
        let v1::Member {
            node,
            member_id,
            client_address,
            ..
        } = learner;
        let found = match Endpoint::parse(client_address) {
            Ok(own) => status_of(&self.client, &own).await.ok(),
            Err(_) => None,
        };
        let answers_leader = self
            .status
            .progress
            .iter()
            .any(|member| member.member_id == *member_id && member.caught_up)
            && !self
                .status
                .unreachable
                .iter()
                .any(|member| member.member_id == *member_id);
        let remove = format!("run `raftctl member remove {member_id:016x}` first");
        match found.map(|status| status.member_id == *member_id) {
            Some(false) => {
                format!("node {node} at {address} has lost the data of learner {member_id:016x}: {remove}")
            }
            None if !answers_leader => format!(
                "node {node} at {address} has the --id of learner {member_id:016x} at {client_address}, which does not answer: start the \
                 new node with another --id, or, if it replaces that learner, {remove}"
            ),
            Some(true) | None => format!(
                "node {node} at {address} has the --id of learner {member_id:016x}, which runs at {client_address}: start the new node with \
                 another --id and an empty data directory"
            ),
        }
    }

    /// Makes the changes in one step, and prints the configuration before and after.
    async fn apply(self, changes: Vec<Change>) -> Result<(), CliError> {
        let before = configuration_of(&self.status);
        let request = self.request(before.version, changes);
        let after = self.change(request).await?;
        self.print(&before, &after)
    }

    /// Under load, a learner may fall behind again between its check and its promotion. So that is repeated until the time limit.
    async fn change(&self, request: v1::ChangeMembershipRequest) -> Result<v1::Configuration, Error> {
        loop {
            match self.client.change_membership(request.clone()).await {
                Err(Error::Refused { reason, .. })
                    if reason == reason::NOT_CAUGHT_UP
                        && !request.dry_run
                        && Instant::now() + POLL_INTERVAL < self.deadline =>
                {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                result => return result,
            }
        }
    }

    /// The request for these changes, with `--force` and `--dry-run` as the user gave them.
    fn request(&self, expected_version: u64, changes: Vec<Change>) -> v1::ChangeMembershipRequest {
        let wrapped = changes
            .into_iter()
            .map(|change| MembershipChange { change: Some(change) });
        v1::ChangeMembershipRequest {
            expected_version,
            changes: wrapped.collect(),
            force: self.arguments.force,
            dry_run: self.arguments.dry_run,
        }
    }

    fn print(&self, before: &v1::Configuration, after: &v1::Configuration) -> Result<(), CliError> {
        let change = MembershipChangeView::new(before, after, self.arguments.dry_run);
        BufferedStdout::stdout().result(
            self.common.output,
            &change,
            || change.text(),
            || change.after.version.to_string(),
        )
    }

    /// Adds the new member as a learner, waits until it has caught up, and exchanges it for the old member in one
    /// step.
    async fn replace(self, member: &MemberSelector, with: Option<Endpoint>) -> Result<(), CliError> {
        let before = configuration_of(&self.status);
        let old = member.find(self.members(), |member| member.voter)?.clone();
        let address = match with {
            Some(endpoint) => endpoint,
            None => Endpoint::parse(&old.client_address).map_err(CliError::failed)?,
        };
        let new = self.new_member(&address).await?;
        if new.member_id == old.member_id {
            return Err(CliError::failed(format!(
                "node {} at {address} is still member {:016x}: if you can lose the operations that no other member has, start it with an \
                 empty data directory, or give the address of the node that replaces it",
                old.node, old.member_id
            )));
        }
        let is_voter = |member: &&v1::Member| member.voter && member.member_id == new.member_id;
        if let Some(voter) = self.members().iter().find(is_voter) {
            return Err(CliError::failed(format!(
                "node {} at {address} is already a voter: give the address of a new node, or only remove node {}",
                voter.node, old.node
            )));
        }
        let new_id = new.member_id;
        let old_id = old.member_id;
        let add = Change::AddLearner(new.clone());
        let exchange = vec![Change::Promote(new_id), Change::Remove(old_id)];
        // The leader checks all steps before it makes the first. That check is forced, because the new member cannot have caught up yet.
        let all = std::iter::once(add.clone()).chain(exchange.clone()).collect();
        let check = v1::ChangeMembershipRequest {
            force: true,
            dry_run: true,
            ..self.request(before.version, all)
        };
        let after = self.client.change_membership(check).await?;
        if self.arguments.dry_run {
            return self.print(&before, &after);
        }
        let request = self.request(before.version, vec![add]);
        let added = self.client.change_membership(request).await?;
        if !self.arguments.force {
            let failed = |why: &str| {
                Err(CliError::failed(format!(
                    "member {new_id:016x} was added as a learner but {why}: see `raftctl member list`, then run this command again, or \
                     undo it with `raftctl member remove {new_id:016x}`"
                )))
            };
            match self.wait_for_learner(&new).await? {
                LearnerPromotionReadiness::Ready(_) => {}
                LearnerPromotionReadiness::Behind => return failed("did not catch up in time"),
                LearnerPromotionReadiness::NotReady(why) => {
                    return failed(&format!("replaces no voter, because {why}"));
                }
            }
        }
        let request = self.request(added.version, exchange);
        let after = self.change(request).await.map_err(|error| {
            let is_refused = matches!(error, Error::Refused { .. } | Error::Invalid(_));
            let failure = CliError::from(error);
            if !is_refused {
                return failure;
            }
            failure.with_note(&format!(
                "the new member stays a learner until you run this command again, or `raftctl member remove {new_id:016x}`"
            ))
        })?;
        self.print(&before, &after)
    }

    /// Waits until the learner has caught up and is ready, or until the time limit.
    async fn wait_for_learner(&self, learner: &v1::Member) -> Result<LearnerPromotionReadiness, CliError> {
        let id = learner.member_id;
        let report_at = Instant::now() + REPORT_AFTER;
        let mut is_reported = false;
        let mut state = LearnerPromotionReadiness::Behind;
        loop {
            let remaining = self.deadline.saturating_duration_since(Instant::now());
            if remaining.is_zero() {
                return Ok(state);
            }
            state = self.learner_state(learner, remaining).await?;
            let awaited = match &state {
                LearnerPromotionReadiness::Ready(_) => return Ok(state),
                LearnerPromotionReadiness::Behind => format!("until member {id:016x} has caught up"),
                LearnerPromotionReadiness::NotReady(why) => format!("while {why}"),
            };
            if !is_reported && Instant::now() >= report_at {
                eprintln!("raftctl: waiting up to {} s {awaited}", remaining.as_secs());
                is_reported = true;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// A learner that gives no status here is left to the leader's own check.
    async fn learner_state(
        &self,
        learner: &v1::Member,
        timeout: Duration,
    ) -> Result<LearnerPromotionReadiness, CliError> {
        let leader = leader_status(&self.client, timeout).await?;
        let has_caught_up = |it: &v1::MemberProgress| it.member_id == learner.member_id && it.caught_up;
        if !leader.progress.iter().any(has_caught_up) {
            return Ok(LearnerPromotionReadiness::Behind);
        }
        let status = member_status(&self.client, learner).await;
        Ok(match status.as_ref().and_then(promotion_obstacle) {
            Some(why) => LearnerPromotionReadiness::NotReady(text::printable(why.as_bytes())),
            None => LearnerPromotionReadiness::Ready(Box::new(leader)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::terminal::failure::REJECTED;

    #[test]
    fn node_without_the_feature_level_of_the_cluster_is_rejected() {
        let address = Endpoint::parse("127.0.0.1:5006").unwrap();
        let node = |min, max| NodeStatus {
            node: 6,
            feature_level_min: min,
            feature_level_max: max,
            ..NodeStatus::default()
        };
        for (cluster, min, max, accepted) in [
            (6, 1, 6, true),
            (6, 1, 7, true),
            (7, 1, 7, true),
            (7, 1, 6, false),
            (6, 7, 8, false),
        ] {
            let checked = check_levels(cluster, &address, &node(min, max));
            assert_eq!(
                checked.is_ok(),
                accepted,
                "{min} to {max} in a cluster at {cluster}"
            );
        }
        let Err(CliError::Exit { code, message }) = check_levels(7, &address, &node(1, 6)) else {
            panic!("the node was accepted")
        };
        assert_eq!(code, REJECTED);
        assert_eq!(
            message,
            "node 6 at 127.0.0.1:5006 supports feature level 1-6, and the cluster is at 7: upgrade the node to a version that \
             supports level 7"
        );
    }
}
