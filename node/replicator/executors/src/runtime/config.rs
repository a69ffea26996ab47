//! The configuration of the executor, checked and made from its flags.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, bail};
use raftlog_delivery::{ATTEMPT_TIMEOUT, CommandLine, HttpDeliveryFlags, SecretUrl};
use raftlog_model::ids::NodeNumber;
use raftlog_net::address;

use crate::config::{ExecutionConfig, ExecutorPlacement};
use crate::runtime::flags::{ExecutorFlags, SubprocessInputMode};
use crate::scheduler::{self, ExecutorRetryPolicy, OnFailure};
use crate::snapshot_header::ExecutorKind;

/// Port of the state machine on this host, unless an address is given.
const STATE_MACHINE_PORT: u16 = 7001;
const WAIT_FIRST: Duration = Duration::from_millis(100);
const WAIT_LONGEST: Duration = Duration::from_secs(30);
const DEAD_LETTERS_BYTES_MAX: u64 = 16 << 20;

/// The executor and its settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExecutorConfig {
    /// No executor was chosen. It prints operations without a subject or tag, and only the sizes of the others.
    Default,
    /// Prints operations.
    Log,
    /// Does nothing with operations.
    None,
    /// Posts operations to a URL.
    Http {
        /// The value of `--http-url`.
        url: Box<SecretUrl>,
        /// The other flags for requests.
        http: Box<HttpDeliveryFlags>,
        /// Attempts and retries.
        delivery: DeliveryExecutorConfig,
    },
    /// Runs a command.
    Exec {
        /// How it receives operations.
        mode: SubprocessInputMode,
        /// The command.
        command: CommandLine,
        /// Attempts and retries.
        delivery: DeliveryExecutorConfig,
    },
    /// Applies operations to a user's application.
    StateMachine {
        /// Its address.
        url: String,
    },
}

/// How an endpoint or command is called for each operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeliveryExecutorConfig {
    pub(super) attempt_timeout: Duration,
    pub(super) schedule: scheduler::DeliverySchedulerConfig,
    pub(super) dead_letters_bytes_max: u64,
}

impl ExecutorConfig {
    /// The kind that the core knows.
    pub fn kind(&self) -> ExecutorKind {
        match self {
            Self::Default | Self::Log => ExecutorKind::Log,
            Self::None => ExecutorKind::None,
            Self::Http { .. } => ExecutorKind::Http,
            Self::Exec { .. } => ExecutorKind::Exec,
            Self::StateMachine { .. } => ExecutorKind::StateMachine,
        }
    }

    /// The settings of the scheduler, for the executors that have one.
    pub(super) fn schedule(&self) -> Option<&scheduler::DeliverySchedulerConfig> {
        match self {
            Self::Default | Self::Log | Self::None | Self::StateMachine { .. } => None,
            Self::Http { delivery, .. } | Self::Exec { delivery, .. } => Some(&delivery.schedule),
        }
    }

    /// Which replicators execute, given the value of `--execute-on`. The error is one line.
    pub fn placement(&self, execute_on: Option<ExecutorPlacement>) -> anyhow::Result<ExecutorPlacement> {
        match (self, execute_on) {
            (Self::StateMachine { .. }, Some(ExecutorPlacement::Leader)) => bail!(
                "--execute-on leader cannot be combined with --executor state-machine, because every state machine has to apply \
                 all operations: omit --execute-on, or give --execute-on every-node"
            ),
            (Self::Http { url, .. }, None) if !url.is_loopback() => bail!(
                "--executor http needs --execute-on, because --http-url is not on this host: give --execute-on leader to post each \
                 operation once for the cluster, or --execute-on every-node to post it once from each member"
            ),
            _ => Ok(execute_on.unwrap_or(ExecutorPlacement::EveryNode)),
        }
    }

    /// The settings of the core for this executor.
    pub fn execution(&self, node: NodeNumber, execute_on: ExecutorPlacement) -> ExecutionConfig {
        let mut config = ExecutionConfig {
            executor: self.kind(),
            execute_on,
            parks: self
                .schedule()
                .is_some_and(scheduler::DeliverySchedulerConfig::parks),
            ..ExecutionConfig::new(node)
        };
        if let Some(schedule) = self.schedule().filter(|schedule| !schedule.is_serial()) {
            config.feed_window(schedule.window, schedule.window_bytes);
        }
        config
    }

    /// Whether operations that fail permanently are skipped.
    pub(super) fn skips(&self) -> bool {
        self.schedule()
            .is_some_and(|schedule| schedule.policy.on_failure == OnFailure::Skip)
    }

    /// The error is one line with the flag and a valid value.
    pub fn from_flags(mut flags: ExecutorFlags) -> anyhow::Result<Self> {
        reject_flags_without_effect(&flags)?;
        Ok(match flags.kind() {
            ExecutorKind::Log if flags.executor.is_none() => Self::Default,
            ExecutorKind::Log => Self::Log,
            ExecutorKind::None => Self::None,
            ExecutorKind::StateMachine => Self::StateMachine {
                url: flags.state_machine.map_or_else(local_state_machine, |url| url.0),
            },
            ExecutorKind::Http => Self::Http {
                delivery: delivery_config(&flags)?,
                url: flags
                    .http
                    .http_url
                    .take()
                    .map(Box::new)
                    .context("--executor http needs a URL to post operations to: give --http-url URL")?,
                http: Box::new(flags.http),
            },
            ExecutorKind::Exec => Self::Exec {
                delivery: delivery_config(&flags)?,
                mode: flags.exec_mode.unwrap_or_default(),
                // The command line has precedence over the environment.
                command: CommandLine::new(flags.command).or(flags.exec_command).context(
                    "--executor exec needs a command: give it after --, or as --exec-command JSON",
                )?,
            },
        })
    }
}

fn delivery_config(flags: &ExecutorFlags) -> anyhow::Result<DeliveryExecutorConfig> {
    let on_failure = flags.on_failure.unwrap_or_default();
    if flags.dead_letters_max.is_some() && on_failure != OnFailure::Skip {
        bail!("--dead-letters-max has no effect without --on-failure skip: give both or neither");
    }
    for (given, flag) in [
        (flags.park_after.is_some(), "--park-after"),
        (flags.parked_max.is_some(), "--parked-max"),
    ] {
        if given && on_failure != OnFailure::Park {
            bail!("{flag} has no effect without --on-failure park: give both or neither");
        }
    }
    if flags.batch.is_some()
        && flags.kind() == ExecutorKind::Exec
        && flags.exec_mode != Some(SubprocessInputMode::Lines)
    {
        bail!("--batch has no effect with --exec-mode operation: leave it out, or give --exec-mode lines");
    }
    let (wait_first, wait_longest) = flags.retry_backoff.map_or((WAIT_FIRST, WAIT_LONGEST), |backoff| {
        (backoff.first, backoff.longest)
    });
    let defaults = scheduler::DeliverySchedulerConfig::new(ExecutorRetryPolicy {
        wait_first,
        wait_longest,
        attempts_max: flags.attempts_max,
        on_failure,
    });
    Ok(DeliveryExecutorConfig {
        attempt_timeout: flags.attempt_timeout.unwrap_or(ATTEMPT_TIMEOUT),
        schedule: scheduler::DeliverySchedulerConfig {
            parallel: flags.parallel.map_or(defaults.parallel, usize::from),
            batch: flags.batch.map(usize::from),
            park_after: flags.park_after.unwrap_or(defaults.park_after),
            parked_bytes_max: flags.parked_max.unwrap_or(defaults.parked_bytes_max),
            ..defaults
        },
        dead_letters_bytes_max: flags.dead_letters_max.unwrap_or(DEAD_LETTERS_BYTES_MAX),
    })
}

/// Rejects flags that have no effect with the chosen executor, as they are mistakes.
fn reject_flags_without_effect(flags: &ExecutorFlags) -> anyhow::Result<()> {
    const DELIVERY_EXECUTORS: &[ExecutorKind] = &[ExecutorKind::Http, ExecutorKind::Exec];
    let http = flags.http.first_given();
    for (given, flag, executors) in [
        (
            flags.state_machine.is_some(),
            "--state-machine",
            &[ExecutorKind::StateMachine][..],
        ),
        (http.is_some(), http.unwrap_or_default(), &[ExecutorKind::Http]),
        (flags.exec_mode.is_some(), "--exec-mode", &[ExecutorKind::Exec]),
        (
            flags.exec_command.is_some(),
            "--exec-command",
            &[ExecutorKind::Exec],
        ),
        (
            !flags.command.is_empty(),
            "a command after --",
            &[ExecutorKind::Exec],
        ),
        (
            flags.attempt_timeout.is_some(),
            "--attempt-timeout",
            DELIVERY_EXECUTORS,
        ),
        (
            flags.retry_backoff.is_some(),
            "--retry-backoff",
            DELIVERY_EXECUTORS,
        ),
        (flags.attempts_max.is_some(), "--attempts-max", DELIVERY_EXECUTORS),
        (flags.on_failure.is_some(), "--on-failure", DELIVERY_EXECUTORS),
        (
            flags.dead_letters_max.is_some(),
            "--dead-letters-max",
            DELIVERY_EXECUTORS,
        ),
        (flags.parallel.is_some(), "--parallel", DELIVERY_EXECUTORS),
        (flags.batch.is_some(), "--batch", DELIVERY_EXECUTORS),
        (flags.park_after.is_some(), "--park-after", DELIVERY_EXECUTORS),
        (flags.parked_max.is_some(), "--parked-max", DELIVERY_EXECUTORS),
    ] {
        if given && !executors.contains(&flags.kind()) {
            let names: Vec<_> = executors.iter().map(ExecutorKind::to_string).collect();
            bail!(
                "{flag} has no effect with --executor {}: leave it out, or give --executor {}",
                flags.kind(),
                names.join(" or ")
            );
        }
    }
    Ok(())
}

fn local_state_machine() -> String {
    format!(
        "http://{}",
        SocketAddr::new(address::loopback(), STATE_MACHINE_PORT)
    )
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct TestExecutorArgs {
        #[command(flatten)]
        flags: ExecutorFlags,
    }

    fn config(line: &str) -> Result<ExecutorConfig, String> {
        let words = ["program"]
            .into_iter()
            .chain(line.split(' '))
            .filter(|word| !word.is_empty());
        let line = TestExecutorArgs::try_parse_from(words).map_err(|error| error.to_string())?;
        ExecutorConfig::from_flags(line.flags).map_err(|error| error.to_string())
    }

    #[test]
    fn defaults_are_as_documented() {
        assert_eq!(config(""), Ok(ExecutorConfig::Default));
        assert_eq!(config("--executor log"), Ok(ExecutorConfig::Log));
        assert_eq!(config("--executor none"), Ok(ExecutorConfig::None));
        assert_eq!(
            config("--executor state-machine"),
            Ok(ExecutorConfig::StateMachine {
                url: "http://127.0.0.1:7001".to_owned()
            })
        );
        let delivery = DeliveryExecutorConfig {
            attempt_timeout: Duration::from_secs(30),
            schedule: scheduler::DeliverySchedulerConfig::new(ExecutorRetryPolicy {
                wait_first: Duration::from_millis(100),
                wait_longest: Duration::from_secs(30),
                attempts_max: None,
                on_failure: OnFailure::Stop,
            }),
            dead_letters_bytes_max: 16 << 20,
        };
        assert!(delivery.schedule.is_serial());
        assert_eq!(
            config("--executor http --http-url https://h/p"),
            Ok(ExecutorConfig::Http {
                url: Box::new("https://h/p".parse().unwrap()),
                http: Box::default(),
                delivery
            })
        );
        let command = CommandLine::new(["do".into(), "--it".into()]).unwrap();
        let mode = SubprocessInputMode::Operation;
        let expected = ExecutorConfig::Exec {
            mode,
            command,
            delivery,
        };
        assert_eq!(config("--executor exec -- do --it").as_ref(), Ok(&expected));
        assert_eq!(
            config(r#"--executor exec --exec-command ["do","--it"]"#).as_ref(),
            Ok(&expected)
        );
        // A command after `--` has precedence.
        assert_eq!(
            config(r#"--executor exec --exec-command ["other"] -- do --it"#).as_ref(),
            Ok(&expected)
        );
    }

    #[test]
    fn a_url_beyond_loopback_needs_a_placement() {
        for (host, is_local) in [
            ("127.0.0.1:80", true),
            ("127.8.0.1", true),
            ("LocalHost", true),
            ("[::1]:80", true),
            ("[::ffff:127.0.0.1]", true),
            ("localhost.example.com", false),
            ("localhost@example.com", false),
            ("192.0.2.1", false),
            ("[2001:db8::1]", false),
        ] {
            let config = config(&format!("--executor http --http-url http://{host}/")).unwrap();
            assert_eq!(config.placement(None).is_ok(), is_local, "{host}");
            assert!(config.placement(Some(ExecutorPlacement::EveryNode)).is_ok());
        }
    }

    #[test]
    fn flags_replace_the_defaults() {
        let line = "--executor exec --exec-mode lines --attempt-timeout 2s --retry-backoff 1s..1m --attempts-max 4 --on-failure skip \
                    --dead-letters-max 4MiB -- do";
        let Ok(ExecutorConfig::Exec { mode, delivery, .. }) = config(line) else {
            panic!("{line}")
        };
        assert_eq!(mode, SubprocessInputMode::Lines);
        let policy = ExecutorRetryPolicy {
            wait_first: Duration::from_secs(1),
            wait_longest: Duration::from_mins(1),
            attempts_max: Some(4),
            on_failure: OnFailure::Skip,
        };
        assert_eq!(
            (delivery.attempt_timeout, delivery.schedule.policy),
            (Duration::from_secs(2), policy)
        );
        assert_eq!(delivery.dead_letters_bytes_max, 4 << 20);
        // Without a limit of attempts, only permanent failures are skipped.
        assert!(config("--executor http --http-url http://h --on-failure skip").is_ok());
        let line = "--executor http --http-url http://h --parallel 64 --batch 100 --on-failure park --park-after 2 --parked-max 1MiB";
        let schedule = *config(line).unwrap().schedule().unwrap();
        assert!(schedule.parks());
        assert_eq!((schedule.parallel, schedule.batch), (64, Some(100)));
        assert_eq!((schedule.park_after, schedule.parked_bytes_max), (2, 1 << 20));
    }

    #[test]
    fn an_error_names_the_flag_to_change() {
        for (line, named) in [
            ("--executor http", "--http-url"),
            ("--executor exec", "--exec-command"),
            ("--executor exec --exec-command [] ", "--exec-command"),
            ("--executor exec --exec-command do", "--exec-command"),
            (r#"--executor exec --exec-command [""]"#, "--exec-command"),
            ("--executor log --http-url http://h", "--executor http"),
            ("--executor none --http-url http://h", "--executor http"),
            ("--executor none --on-failure park", "--executor http or exec"),
            ("--http-url http://h", "--executor http"),
            ("--http-idempotency-key quoted", "--executor http"),
            ("--http-content-type text/plain", "--executor http"),
            ("--http-proxy http://p", "--executor http"),
            (
                "--executor http --http-url http://h --http-proxy socks5://p",
                "--http-proxy",
            ),
            ("--http-headers f", "--executor http"),
            ("--http-signing-secret-file f", "--executor http"),
            ("--http-token-file f", "--executor http"),
            ("--executor exec --http-ca f -- do", "--executor http"),
            (
                "--executor http --http-url http://h --http-idempotency-key frob",
                "--http-idempotency-key",
            ),
            ("--state-machine unix:///s", "--executor state-machine"),
            (
                "--executor http --http-url http://h --exec-mode lines",
                "--exec-mode",
            ),
            ("--executor http --http-url http://h -- do", "--executor exec"),
            ("--executor exec --http-url http://h -- do", "--executor http"),
            (
                "--executor state-machine --attempts-max 3",
                "--executor http or exec",
            ),
            ("--attempt-timeout 1s", "--executor http or exec"),
            ("--parallel 2", "--executor http or exec"),
            ("--batch 2", "--executor http or exec"),
            ("--executor exec --parallel 0 -- do", "--parallel"),
            ("--executor exec --parallel 1025 -- do", "--parallel"),
            ("--executor exec --batch 2 -- do", "--exec-mode lines"),
            ("--executor exec --exec-mode lines --batch 0 -- do", "--batch"),
            ("--executor exec --park-after 2 -- do", "--on-failure park"),
            ("--executor exec --parked-max 1GiB -- do", "--on-failure park"),
            (
                "--executor exec --on-failure park --parked-max 0 -- do",
                "--parked-max",
            ),
            ("--on-failure stop", "--executor http or exec"),
            ("--retry-backoff 1s..2s", "--executor http or exec"),
            ("--dead-letters-max 16MiB", "--executor http or exec"),
            (
                "--executor exec --dead-letters-max 16MiB -- do",
                "--on-failure skip",
            ),
            ("--executor exec --on-failure frob -- do", "--on-failure"),
            ("--executor exec --exec-mode frob -- do", "--exec-mode"),
            ("--executor exec --attempts-max 0 -- do", "--attempts-max"),
            ("--executor exec --attempt-timeout 0s -- do", "--attempt-timeout"),
            ("--executor exec --attempt-timeout 25h -- do", "--attempt-timeout"),
            ("--executor exec --retry-backoff 1s -- do", "--retry-backoff"),
            ("--executor exec --retry-backoff 2s..1s -- do", "--retry-backoff"),
            ("--executor exec --retry-backoff 0s..1s -- do", "--retry-backoff"),
            ("--executor exec --retry-backoff 1s..2h -- do", "--retry-backoff"),
            (
                "--executor exec --on-failure skip --dead-letters-max 1MiB -- do",
                "--dead-letters-max",
            ),
            (
                "--executor exec --on-failure skip --dead-letters-max 16MB -- do",
                "--dead-letters-max",
            ),
        ] {
            let why = config(line).unwrap_err();
            assert!(why.contains(named), "{line}: {why}");
        }
    }
}
