//! The executors of committed operations.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::bounds;
use super::duration::{DurationText, default_range};
use super::request_fields::with_request_fields;
use super::state_machine::StateMachineSpec;

/// The executor of committed operations: exactly one.
// The API server stores no defaults of its fields, see `manifest`: rules may not rely on them, and descriptions have to name them.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[x_kube(validation = Rule::new(
    "[has(self.log), has(self.none), has(self.http), has(self.exec), has(self.stateMachine)].filter(given, given).size() == 1"
).message(
    "replicator.executor must name exactly one executor: keep one of log, http, exec and stateMachine, or none: {}, and remove the \
     others (in a merge patch by null); for the default, leave executor out"
))]
#[serde(rename_all = "camelCase")]
// `schemars(with)` keeps the fields from being nullable.
pub struct ExecutorSpec {
    /// Prints each operation, with all its data, to the replicator's log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "StdoutExecutorSpec")]
    pub log: Option<StdoutExecutorSpec>,
    /// Counts each operation as executed, and prints nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "NoopExecutorSpec")]
    pub none: Option<NoopExecutorSpec>,
    /// Sends each operation to an HTTP endpoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "HttpExecutorSpec")]
    pub http: Option<HttpExecutorSpec>,
    /// Runs a command in the replicator's container.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "SubprocessExecutorSpec")]
    pub exec: Option<SubprocessExecutorSpec>,
    /// Applies each operation to a state machine in a container of your own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "StateMachineSpec")]
    pub state_machine: Option<StateMachineSpec>,
}

/// Prints each operation to the replicator's log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StdoutExecutorSpec {}

/// Counts each operation as executed, and prints none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NoopExecutorSpec {}

with_request_fields! {
    /// Sends operations to an endpoint, by default in order and each by a POST request of its own: the body is the operation, and the header
    /// Idempotency-Key consists of cluster ID and index. A 2xx response completes the operation.
    #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
    #[serde(rename_all = "camelCase")]
    pub struct HttpExecutorSpec {
        /// The endpoint, such as `http://receiver.shop.svc:8080/operations`.
        #[schemars(length(min = 8, max = 2_048))]
        #[x_kube(validation = Rule::new(URL).message(
            "replicator.executor.http.url must be http://HOST[:PORT][/PATH] or https://..., without user, password and fragment: write \
             for example http://receiver.shop.svc:8080/operations"
        ))]
        pub url: String,
        /// How long one attempt may take; 30s by default.
        #[serde(default = "attempt_timeout")]
        #[x_kube(validation = Rule::new(ATTEMPT_TIMEOUT).message(
            "replicator.executor.http.timeout must lie between 10ms and 60m"
        ))]
        pub timeout: DurationText,
        /// How failed attempts are retried.
        #[serde(default)]
        pub retry: ExecutorRetrySpec,
    }

    descriptions {
        /// A Secret in the RaftCluster's namespace with additional headers: its key `headers` has a line NAME: VALUE for each. Changes take
        /// effect without a restart.
        headers_secret_name,
        /// A Secret in the RaftCluster's namespace with a token, which is sent as Authorization: Bearer, in its key `token`. Changes take
        /// effect without a restart.
        token_secret_name,
        /// A ConfigMap in the RaftCluster's namespace with the CAs to trust for an https:// URL, in its key `ca.crt`. By
        /// default, public CAs are trusted. Changes take effect without a restart.
        ca_config_map_name,
        /// A Secret in the RaftCluster's namespace with a line `whsec_...` for each signing secret, in its key `secret`. Requests are then
        /// signed as Standard Webhooks specifies. Changes take effect without a restart.
        signing_secret_name,
        /// The number of attempts at a time; 1 by default. The operations of a subject are still delivered in order, one attempt after another.
        parallel,
        /// The most operations in a request, which is then a batch of `CloudEvents` in JSON. Nothing waits for a batch to fill.
        batch,
    }
}

/// The format of the header Idempotency-Key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
#[allow(missing_docs)]
pub enum IdempotencyKeyFormatSpec {
    Plain,
    Quoted,
}

/// Runs a command for each operation, or one command for all. The replicator's image has to contain it: set image.replicator to an
/// image of your own with raft-replicator and the command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[x_kube(validation = Rule::new("!has(self.batch) || (has(self.mode) && self.mode == 'Lines')").message(
    "replicator.executor.exec.batch needs mode Lines, as the command otherwise gets one operation: set mode, or remove batch"
))]
#[serde(rename_all = "camelCase")]
pub struct SubprocessExecutorSpec {
    /// The executable and its arguments. No shell interprets them.
    #[schemars(length(min = 1, max = 64), inner(length(max = bounds::ARGUMENT_MAX)))]
    #[x_kube(
        validation = Rule::new("self.size() == 0 || self[0] != ''").message(
            "replicator.executor.exec.command must begin with an executable: write for example ['/usr/bin/python3', '/apply.py']"
        ),
        validation = Rule::new(FITS_INTO_A_VARIABLE).message(
            "replicator.executor.exec.command has more than 128 KiB, which Linux does not pass to a process: put a longer script into a \
             file of the image or of spec.volumes"
        )
    )]
    pub command: Vec<String>,
    /// Operation, the default, runs the command for each operation, which it reads from stdin. Lines runs it once, and writes a line to
    /// its stdin for each operation.
    #[serde(default)]
    pub mode: SubprocessInputModeSpec,
    /// The number of attempts at a time; 1 by default. The operations of a subject are still delivered in order, one attempt after another.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "i32", range(min = 1, max = 1_024))]
    pub parallel: Option<i32>,
    /// With mode Lines: the most lines that the command has not answered yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "i32", range(min = 1, max = 10_000))]
    pub batch: Option<i32>,
    /// How long one attempt may take; 30s by default.
    #[serde(default = "attempt_timeout")]
    #[x_kube(validation = Rule::new(ATTEMPT_TIMEOUT).message(
        "replicator.executor.exec.timeout must lie between 10ms and 60m"
    ))]
    pub timeout: DurationText,
    /// How failed attempts are retried.
    #[serde(default)]
    pub retry: ExecutorRetrySpec,
}

/// A rule for a command. The replicator gets it in a variable, as JSON with two quotes and a comma for each argument.
const FITS_INTO_A_VARIABLE: &str = "self.map(argument, bytes(argument).size() + 3).sum() <= 131046";

/// A rule for the URL of an endpoint.
pub(super) const URL: &str = r"self.matches('^https?://[a-zA-Z0-9._:\\[\\]-]+([/?][^\\s#]*)?$')";

pub(super) const ATTEMPT_TIMEOUT: &str =
    "duration(self) >= duration('10ms') && duration(self) <= duration('1h')";

pub(super) fn attempt_timeout() -> DurationText {
    "30s".into()
}

/// How a command receives operations.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
#[allow(missing_docs)]
pub enum SubprocessInputModeSpec {
    #[default]
    Operation,
    Lines,
}

impl SubprocessInputModeSpec {
    /// The value of the replicator's flag.
    pub fn name(self) -> &'static str {
        match self {
            Self::Operation => "operation",
            Self::Lines => "lines",
        }
    }
}

/// How failed attempts are retried. Later operations of the same subject wait meanwhile.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[x_kube(validation = Rule::new(
    "!(has(self.parkAfter) || has(self.parkedMax)) || (has(self.onFailure) && self.onFailure == 'Park')"
).message(
    "retry.parkAfter and retry.parkedMax need retry.onFailure Park: set that, or remove them"
))]
#[serde(rename_all = "camelCase")]
pub struct ExecutorRetrySpec {
    /// The maximum number of attempts; then onFailure applies. Without it, attempts are unlimited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_000_000))]
    pub max_attempts: Option<i32>,
    /// The pause between two attempts.
    #[serde(default)]
    pub backoff: ExecutorBackoffSpec,
    /// The handling of an operation after maxAttempts failures, or after a final rejection (exit code 65, or a 4xx status except 401, 403,
    /// 404, 407, 408, 409, 421, 425, 429, and 413 with Retry-After). Stop, the default, ends execution until `raftctl executor resume`
    /// or a restart of the replicator. Skip records the operation next to the replicator's data and continues with the next operation. Park
    /// keeps it, with the later operations of its subject, for `raftctl parked retry`, and continues with other subjects.
    #[serde(default)]
    pub on_failure: ExecutorFailurePolicySpec,
    /// With Park: the number of failed attempts after which an operation is parked if another subject succeeds; 5 by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "i32", range(min = 1, max = 1_000_000))]
    pub park_after: Option<i32>,
    /// With Park: the size of all parked operations at which execution waits; 256Mi by default. Each pod's volume needs room for them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String", length(max = 8))]
    #[x_kube(validation = Rule::new("self.matches('^[1-9][0-9]{0,5}(Mi|Gi)$') && self != '1Mi'").message(
        "retry.parkedMax must be a whole number of Mi or Gi, and at least 2Mi: write 1536Mi instead of 1.5Gi"
    ))]
    pub parked_max: Option<String>,
}

/// The pause between two attempts. It starts at min, and doubles with each failure up to max.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[x_kube(validation = Rule::new(
    "duration(has(self.min) ? self.min : '100ms') <= duration(has(self.max) ? self.max : '30s') \
     && (!has(self.max) || duration(self.max) <= duration('1h'))"
).message(
    "retry.backoff.min may not be above max, nor max above 60m: lower min or raise max"
))]
#[serde(rename_all = "camelCase")]
pub struct ExecutorBackoffSpec {
    /// The first pause; 100ms by default.
    #[serde(default = "ExecutorBackoffSpec::min")]
    pub min: DurationText,
    /// The longest pause; 30s by default.
    #[serde(default = "ExecutorBackoffSpec::max")]
    pub max: DurationText,
}

default_range!(ExecutorBackoffSpec, "100ms", "30s");

/// The handling of an operation that cannot be executed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
#[allow(missing_docs)]
pub enum ExecutorFailurePolicySpec {
    #[default]
    Stop,
    Skip,
    Park,
}

impl ExecutorFailurePolicySpec {
    /// The value of the replicator's flag.
    pub fn name(self) -> &'static str {
        match self {
            Self::Stop => "stop",
            Self::Skip => "skip",
            Self::Park => "park",
        }
    }
}
