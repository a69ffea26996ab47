//! Checks whether anything listens at an address, and reports commands that wait for a cluster.

use std::{future::Future, time::Duration};

use raftlog_client::{Endpoint, Options};
use tokio::{
    net::TcpStream,
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::{
    args::{Command, Common, LeaderCommand, MemberCommand, SnapshotCommand},
    health, program,
};

/// Time limit for a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// Interval between connection attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// A command that ends sooner reports nothing but its result.
const REPORT_AFTER: Duration = Duration::from_millis(300);
/// Commands with a shorter time limit report nothing but their error.
const LIMIT_MIN: Duration = Duration::from_secs(3);

/// Waits until a server accepts connections at `endpoint`, or until the time limit.
pub(crate) async fn wait_for(endpoint: &Endpoint, limit: Duration) {
    let accepted = async {
        while !accepts(endpoint).await {
            sleep(RETRY_INTERVAL).await;
        }
    };
    let _ = timeout(limit, accepted).await;
}

async fn accepts(endpoint: &Endpoint) -> bool {
    let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(endpoint.as_str())).await;
    matches!(connected, Ok(Ok(_)))
}

async fn any_accepts(endpoints: &[Endpoint]) -> bool {
    let mut attempts = JoinSet::new();
    for endpoint in endpoints {
        let endpoint = endpoint.clone();
        attempts.spawn(async move { accepts(&endpoint).await });
    }
    while let Some(attempt) = attempts.join_next().await {
        if attempt.unwrap_or(false) {
            return true;
        }
    }
    false
}

/// The endpoints that a command tries to reach, and for how long.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Wait {
    endpoints: Vec<Endpoint>,
    /// `None` if it tries until it is stopped.
    limit: Option<Duration>,
}

impl Wait {
    /// Returns `None` for commands that use no cluster, or that fail soon without a cluster.
    pub(crate) fn of(common: &Common, command: &Command) -> Option<Self> {
        let mut endpoints = &common.endpoints;
        let limit = match command {
            // The nodes of a demo start at the same time as its client.
            Command::Client(_) if program::is_part_of_demo() => return None,
            Command::Client(_) => None,
            Command::Submit(submit) => Some(submit.timeout),
            Command::Query(query) => Some(query.timeout),
            Command::Health(health) if health.wait => Some(health.timeout.unwrap_or(health::WAIT_TIMEOUT)),
            Command::Watch(watch) => {
                endpoints = common.replicators.as_ref().unwrap_or(endpoints);
                Some(watch.timeout)
            }
            Command::Get(get) => {
                endpoints = common.replicators.as_ref().unwrap_or(endpoints);
                Some(get.timeout)
            }
            Command::Leader(LeaderCommand::Transfer { timeout, .. })
            | Command::Member(MemberCommand::List { timeout })
            | Command::Snapshot(SnapshotCommand::Save { timeout, .. }) => Some(*timeout),
            Command::Member(
                MemberCommand::Add { change, .. }
                | MemberCommand::Promote { change, .. }
                | MemberCommand::Remove { change, .. }
                | MemberCommand::Replace { change, .. },
            ) => Some(change.timeout),
            Command::Bench(_) => Some(Options::default().timeout),
            Command::Demo(_)
            | Command::Status(_)
            | Command::Health(_)
            | Command::Verify(_)
            | Command::Snapshot(_)
            | Command::Archive(_)
            | Command::Context(_)
            | Command::Cert(_)
            | Command::Completions { .. }
            | Command::Version => return None,
        };
        let is_short = limit.is_some_and(|limit| limit < LIMIT_MIN);
        (!is_short).then(|| Self {
            endpoints: endpoints.to_vec(),
            limit,
        })
    }

    fn describe(&self) -> String {
        let endpoints: Vec<&str> = self.endpoints.iter().map(Endpoint::as_str).collect();
        let limit = self
            .limit
            .map_or_else(String::new, |limit| format!(" for {} s", limit.as_secs()));
        format!(
            "nothing listens at {} yet: trying{limit}; `raftctl demo` starts a cluster on this machine",
            endpoints.join(", ")
        )
    }
}

/// Runs a command, and reports in a line on stderr if it waits because nothing listens at its endpoints.
pub(crate) async fn report<T>(wait: Option<Wait>, command: impl Future<Output = T>) -> T {
    let Some(wait) = wait else {
        return command.await;
    };
    let is_waiting = async {
        sleep(REPORT_AFTER).await;
        !any_accepts(&wait.endpoints).await
    };
    tokio::pin!(command);
    tokio::select! {
        biased;
        result = &mut command => return result,
        is_waiting = is_waiting => if is_waiting {
            eprintln!("raftctl: {}", wait.describe());
        }
    }
    command.await
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::{args::Arguments, context};

    #[test]
    fn commands_that_try_for_long_report_their_endpoints() {
        let wait = |line: &str| {
            let Arguments { common, command } = Arguments::try_parse_from(line.split(' ')).unwrap();
            let common = Common {
                replicators: common.replicators,
                ..context::this_machine(common.output).unwrap()
            };
            Wait::of(&common, &command)
        };
        for (line, expected) in [
            ("raftctl submit x", Some("127.0.0.1:5005 yet: trying for 15 s;")),
            ("raftctl watch", Some("127.0.0.1:5005 yet: trying for 15 s;")),
            (
                "raftctl watch --replicators a",
                Some("a:6001 yet: trying for 15 s;"),
            ),
            ("raftctl health --wait", Some("trying for 60 s;")),
            ("raftctl member promote 6", Some("trying for 60 s;")),
            ("raftctl client", Some("127.0.0.1:5005 yet: trying;")),
            ("raftctl submit --timeout 1s x", None),
            ("raftctl health", None),
            ("raftctl status", None),
        ] {
            let description = wait(line).map(|wait| wait.describe());
            assert_eq!(description.is_some(), expected.is_some(), "{line}");
            let description = description.unwrap_or_default();
            assert!(
                description.contains(expected.unwrap_or_default()),
                "{line}: {description}"
            );
        }
    }
}
