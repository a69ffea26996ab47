//! What a call does, and the error that its caller gets when the attempts have failed.

use std::time::Duration;

use raftlog_proto::reason;

use crate::{
    cause::Cause,
    endpoint::Endpoint,
    error::Error,
    retry::{CallAttemptFailure, FailedCallOutcome},
};

/// With these rejections, the server's message says what to do.
const EXPLAINED_REASONS: [&str; 7] = [
    reason::UNAUTHENTICATED,
    reason::FORBIDDEN,
    reason::NOT_APPLICABLE,
    reason::NO_SUCH_CONSUMER,
    reason::CONSUMER_DIFFERS,
    reason::TOO_MANY_CONSUMERS,
    reason::OUT_OF_RANGE,
];

#[derive(Clone, Debug)]
pub(crate) struct FailedCallAttempt {
    pub(crate) failure: CallAttemptFailure,
    pub(crate) cause: Cause,
    pub(crate) reason: String,
    pub(crate) message: String,
}

impl FailedCallAttempt {
    /// The call timed out during the attempt.
    pub(crate) fn timed_out() -> Self {
        Self {
            failure: CallAttemptFailure::TimedOut,
            cause: Cause::TimedOut,
            reason: String::new(),
            message: "no answer in time".to_owned(),
        }
    }
}

/// The properties of a call that determine retries and error messages.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClientCallSpec {
    /// Verb phrase for error messages that start with "cannot".
    pub(crate) action: &'static str,
    pub(crate) timeout: Duration,
    pub(crate) writes: RpcMutationTarget,
    /// Whether an attempt with an unknown outcome may be retried.
    pub(crate) repeatable: bool,
}

/// The part of the cluster that a call changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RpcMutationTarget {
    Nothing,
    Log,
    Membership,
    Execution,
    Consumer,
    Erasure,
    FeatureLevel,
    History,
}

impl RpcMutationTarget {
    /// Ends the message of an error that changed nothing.
    fn unchanged(self) -> &'static str {
        match self {
            Self::Nothing => "",
            Self::Log => "; nothing was appended",
            Self::Erasure => "; nothing was erased",
            Self::Membership | Self::Execution | Self::Consumer | Self::FeatureLevel | Self::History => {
                "; nothing was changed"
            }
        }
    }
}

impl ClientCallSpec {
    /// The error of a call that ended with `verdict` after the failed attempt `last`.
    pub(crate) fn error_for(
        &self,
        verdict: FailedCallOutcome,
        target: &Endpoint,
        last: FailedCallAttempt,
    ) -> Error {
        let FailedCallAttempt {
            cause,
            reason,
            message,
            ..
        } = last;
        let action = self.action;
        let seconds = self.timeout.as_secs_f64();
        let unchanged = self.writes.unchanged();
        let separator = if unchanged.is_empty() { ";" } else { "," };
        match verdict {
            FailedCallOutcome::Invalid => {
                Error::Invalid(format!("cannot {action}: {target}: {message}{unchanged}"))
            }
            FailedCallOutcome::Refused if EXPLAINED_REASONS.contains(&reason.as_str()) => Error::Refused {
                message: format!("cannot {action}: {target}: {message}{unchanged}"),
                reason,
            },
            FailedCallOutcome::Refused => Error::Refused {
                message: format!(
                    "cannot {action}: {target}: {message}{unchanged}{separator} {}",
                    remedy(&reason)
                ),
                reason,
            },
            FailedCallOutcome::TimedOut if reason == reason::BACKPRESSURE => Error::Refused {
                message: format!(
                    "cannot {action}: still refused after {seconds} s; last {target}: {message}{unchanged}{separator} {}",
                    remedy(&reason)
                ),
                reason,
            },
            FailedCallOutcome::TimedOut
                if [reason::NOT_EXECUTED, reason::NO_REPLICATOR, reason::NO_SNAPSHOT]
                    .contains(&reason.as_str()) =>
            {
                Error::Failed(format!(
                    "cannot {action}: no answer within {seconds} s; last {target}: {message}; see `raftctl status`"
                ))
            }
            FailedCallOutcome::TimedOut if reason.is_empty() && self.writes == RpcMutationTarget::Nothing => {
                Error::NoLeader(format!(
                    "cannot {action}: no node answered within {seconds} s; last {target}: {message}; see `raftctl status`"
                ))
            }
            FailedCallOutcome::TimedOut => Error::NoLeader(format!(
                "cannot {action}: no leader was reachable within {seconds} s; last {target}: {message}{unchanged}{separator} \
                 see `raftctl status`"
            )),
            FailedCallOutcome::NoNode => {
                let is = if cause == Cause::NotANode { " is" } else { ":" };
                Error::NoLeader(format!("cannot {action}: {target}{is} {message}{unchanged}"))
            }
            FailedCallOutcome::Unknown => self.unknown(target, &message, reason),
        }
    }

    fn unknown(&self, target: &Endpoint, message: &str, reason: String) -> Error {
        let action = self.action;
        let advice = match self.writes {
            RpcMutationTarget::Nothing => {
                return Error::Failed(format!(
                    "cannot {action}: {target}: {message}; see `raftctl status`"
                ));
            }
            RpcMutationTarget::Log if reason == reason::NOT_EXECUTED => {
                return Error::Unknown {
                    message: format!(
                        "no result of the operation: {target}: {message}; do not submit it again"
                    ),
                    reason,
                };
            }
            RpcMutationTarget::Log => "; it may have been appended, check the log before you submit it again",
            RpcMutationTarget::Membership => "; it may have been changed, see `raftctl member list`",
            RpcMutationTarget::FeatureLevel => "; it may have been raised, see `raftctl feature-level`",
            RpcMutationTarget::History => "; it may have taken effect, see `raftctl status`",
            RpcMutationTarget::Erasure => {
                "; see `raftctl erase status`, or repeat the command, which is safe"
            }
            RpcMutationTarget::Consumer => "; it may have taken effect, see `raftctl consumer list`",
            // The node has given the same advice.
            RpcMutationTarget::Execution if message.contains("raftctl parked list") => "",
            RpcMutationTarget::Execution => {
                "; it may have taken effect, see `raftctl parked list` and `raftctl status`"
            }
        };
        Error::Unknown {
            message: format!("cannot {action}: outcome unknown; last {target}: {message}{advice}"),
            reason,
        }
    }
}

fn remedy(reason: &str) -> &'static str {
    match reason {
        reason::DISK_FULL => "free space on the leader's volume and submit again",
        reason::SESSION_EXPIRED => {
            "open a new session and submit again, but first look for it in the log if an earlier attempt had an unknown outcome"
        }
        reason::SEQUENCE_REUSED => "if it is not a retry, submit it with a new sequence",
        // The advice is not to lower the rate, because an executor that fails or is missing causes this at any rate.
        reason::BACKPRESSURE => {
            "if this lasts, `raftctl explain` shows whether an executor holds the cluster up"
        }
        reason::CONFIGURATION_CHANGED | reason::NOT_CAUGHT_UP | reason::WOULD_LOSE_QUORUM => {
            "see `raftctl member list`"
        }
        reason::FEATURE_UNAVAILABLE => "see `raftctl feature-level`",
        reason::CONDITION_TOO_OLD => "see `raftctl status` for where the history begins",
        _ => "submit again later",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_of_the_node_is_not_repeated() {
        let call = ClientCallSpec {
            action: "skip the operation",
            timeout: Duration::from_secs(1),
            writes: RpcMutationTarget::Execution,
            repeatable: false,
        };
        let node = Endpoint::parse("node:5001").unwrap();
        for message in [
            "no answer in time",
            "it may still take effect; see 'raftctl parked list' and 'raftctl status'",
        ] {
            let error = call.unknown(&node, message, String::new()).to_string();
            assert_eq!(error.matches("raftctl parked list").count(), 1, "{error}");
        }
    }
}
