//! Variables, flags and files of the replicator that configure execution.

use std::time::Duration;

use serde_json::{Value, json};

use super::container::{escape_variables, flag_bytes, variable};
use super::pod_defaults::ReplicatorDefaults;
use super::state_machine;
use crate::crd::duration::DurationText;
use crate::crd::executor::{ExecutorRetrySpec, ExecutorSpec, HttpExecutorSpec, IdempotencyKeyFormatSpec};
use crate::crd::replicator::{ExecutingReplicatorsSpec, HistoryRetentionSpec, ReplicatorSpec};

/// The volume with the files of the executor http, and its mount path.
const HTTP_VOLUME: &str = "http-executor";
const HTTP_DIRECTORY: &str = "/etc/raftlog/http-executor";
/// With an archive, replicators keep operations for at least this time, so that the archive misses none after an outage of a day.
const DAY: Duration = Duration::from_hours(24);
const EXECUTOR_VARIABLE: &str = "REPLICATOR_EXECUTOR";
/// Keys of Secrets and ConfigMaps, and names of their files.
const HEADERS: &str = "headers";
const TOKEN: &str = "token";
const SIGNING_SECRET: &str = "secret";
const CA: &str = "ca.crt";

/// Settings with default values are omitted, except those of the executor. Pods without such settings then do not change with a new
/// version of the operator.
///
/// With an archive, replicators hold operations for an outage of a day, within the limit in bytes.
pub(super) fn environment(
    spec: &ReplicatorSpec,
    has_archive: bool,
    defaults: ReplicatorDefaults,
) -> Vec<Value> {
    let executor = spec.executor();
    let mut environment = executor_variables(&executor, defaults);
    let needs_placement = executor.http.is_some() && defaults == ReplicatorDefaults::Current;
    if needs_placement || spec.execute_on != ExecutingReplicatorsSpec::default() {
        environment.push(variable("REPLICATOR_EXECUTE_ON", spec.execute_on.name()));
    }
    let mut retention = spec.retention.clone();
    if has_archive {
        retention.operations = None;
        retention.age = retention.age.map(|age| match age.parse() {
            Ok(given) if given < DAY => "24h".into(),
            _ => age,
        });
    }
    if defaults == ReplicatorDefaults::Current {
        retention.age = retention
            .age
            .map(|age| crate::crd::slips::age_for_flag(age.as_str()).as_str().into());
    }
    environment.extend(history_variables(&retention));
    environment
}

/// Variables of one executor only: the replicator rejects those of others.
fn executor_variables(executor: &ExecutorSpec, defaults: ReplicatorDefaults) -> Vec<Value> {
    let kind = |name| variable(EXECUTOR_VARIABLE, name);
    if let Some(machine) = &executor.state_machine {
        return vec![
            kind("state-machine"),
            variable("REPLICATOR_STATE_MACHINE", &state_machine::url(machine)),
        ];
    }
    if let Some(exec) = &executor.exec {
        let command = Value::from(exec.command.clone()).to_string();
        let mut environment = vec![
            kind("exec"),
            variable("REPLICATOR_EXEC_COMMAND", &escape_variables(&command)),
            variable("REPLICATOR_EXEC_MODE", exec.mode.name()),
        ];
        environment.extend(attempt_variables(&exec.timeout, &exec.retry));
        return environment;
    }
    if let Some(http) = &executor.http {
        let mut environment = vec![
            kind("http"),
            variable("REPLICATOR_HTTP_URL", &escape_variables(&http.url)),
        ];
        environment.extend(attempt_variables(&http.timeout, &http.retry));
        return environment;
    }
    if executor.none.is_some() {
        return vec![kind("none")];
    }
    if executor.log.is_some() || defaults == ReplicatorDefaults::Released {
        return vec![kind("log")];
    }
    Vec::new()
}

/// The `working` template, for pods that return to it from the `failed` one. A replicator that has run with an executor may refuse to
/// start without one, so it gets `none`. The revision stays, so that no other pod restarts.
pub fn template_after_failure(working: &Value, failed: &Value) -> Value {
    const VARIABLES: &str = "/spec/containers/1/env";
    let names_executor = |template: &Value| {
        let variables = template.pointer(VARIABLES).and_then(Value::as_array);
        variables.is_some_and(|all| all.iter().any(|variable| variable["name"] == EXECUTOR_VARIABLE))
    };
    let mut template = working.clone();
    if names_executor(failed)
        && !names_executor(working)
        && let Some(variables) = template.pointer_mut(VARIABLES).and_then(Value::as_array_mut)
    {
        variables.push(variable(EXECUTOR_VARIABLE, "none"));
    }
    template
}

/// The settings that are flags. A new setting belongs here: a replicator that does not know a flag refuses to start, and the rollout stops.
/// It would ignore a variable.
pub(super) fn arguments(spec: &ReplicatorSpec) -> Vec<String> {
    let executor = spec.executor();
    let mut flags = Vec::new();
    if let Some(exec) = &executor.exec {
        flags.extend(delivery_flags(exec.parallel, exec.batch, &exec.retry));
    } else if let Some(http) = &executor.http {
        flags.extend(request_flags(http));
        flags.extend(delivery_flags(http.parallel, http.batch, &http.retry));
    }
    let mut arguments = to_arguments(flags);
    if executor
        .state_machine
        .as_ref()
        .is_some_and(|machine| machine.replay == Some(true))
    {
        arguments.push("--replay".into());
    }
    arguments
}

/// The arguments for the flags that have a value.
pub(super) fn to_arguments(flags: impl IntoIterator<Item = OptionalCliFlag>) -> Vec<String> {
    flags
        .into_iter()
        .filter_map(|(flag, value)| Some(format!("--{flag}={}", value?)))
        .collect()
}

/// The name of a flag, and its value if the spec has one.
pub(super) type OptionalCliFlag = (&'static str, Option<String>);

fn delivery_flags(
    parallel: Option<i32>,
    batch: Option<i32>,
    retry: &ExecutorRetrySpec,
) -> [OptionalCliFlag; 4] {
    let number = |number: Option<i32>| number.map(|number| number.to_string());
    [
        ("parallel", number(parallel)),
        ("batch", number(batch)),
        ("park-after", number(retry.park_after)),
        ("parked-max", retry.parked_max.as_deref().map(flag_bytes)),
    ]
}

pub(super) fn request_flags(http: &HttpExecutorSpec) -> [OptionalCliFlag; 6] {
    let file = |name: &Option<String>, file: &str| name.as_ref().map(|_| format!("{HTTP_DIRECTORY}/{file}"));
    [
        (
            "http-idempotency-key",
            (http.idempotency_key == Some(IdempotencyKeyFormatSpec::Quoted)).then(|| "quoted".to_owned()),
        ),
        (
            "http-content-type",
            http.content_type.as_deref().map(escape_variables),
        ),
        ("http-headers", file(&http.headers_secret_name, HEADERS)),
        ("http-token-file", file(&http.token_secret_name, TOKEN)),
        ("http-ca", file(&http.ca_config_map_name, CA)),
        (
            "http-signing-secret-file",
            file(&http.signing_secret_name, SIGNING_SECRET),
        ),
    ]
}

/// The volume with the files of the executor http, and its mount in the replicator's container, if the spec has any. The pod starts
/// without the files too: its node needs no executor to vote.
pub(super) fn files(spec: &ReplicatorSpec) -> Option<(Value, Value)> {
    request_files(&spec.executor().http?)
}

/// The volume with the files that [`request_flags`] name, and its mount.
pub(super) fn request_files(http: &HttpExecutorSpec) -> Option<(Value, Value)> {
    let source = |kind: &str, name: &Option<String>, key: &str| {
        let name = name.as_ref()?;
        Some(json!({kind: {"name": name, "optional": true, "items": [{"key": key, "path": key}]}}))
    };
    let sources: Vec<Value> = [
        source("secret", &http.headers_secret_name, HEADERS),
        source("secret", &http.token_secret_name, TOKEN),
        source("secret", &http.signing_secret_name, SIGNING_SECRET),
        source("configMap", &http.ca_config_map_name, CA),
    ]
    .into_iter()
    .flatten()
    .collect();
    (!sources.is_empty()).then(|| {
        (
            json!({"name": HTTP_VOLUME, "projected": {"sources": sources}}),
            json!({"name": HTTP_VOLUME, "mountPath": HTTP_DIRECTORY, "readOnly": true}),
        )
    })
}

/// The objects with these files and their keys, for messages.
pub(super) fn request_sources(http: &HttpExecutorSpec) -> Vec<String> {
    [
        ("Secret", &http.headers_secret_name, HEADERS),
        ("Secret", &http.token_secret_name, TOKEN),
        ("Secret", &http.signing_secret_name, SIGNING_SECRET),
        ("ConfigMap", &http.ca_config_map_name, CA),
    ]
    .into_iter()
    .filter_map(|(kind, name, key)| Some(format!("{kind} {} with the key {key}", name.as_ref()?)))
    .collect()
}

fn attempt_variables(timeout: &DurationText, retry: &ExecutorRetrySpec) -> Vec<Value> {
    let backoff = format!("{}..{}", retry.backoff.min, retry.backoff.max);
    let mut environment = vec![
        variable("REPLICATOR_ATTEMPT_TIMEOUT", timeout.as_str()),
        variable("REPLICATOR_RETRY_BACKOFF", &backoff),
        variable("REPLICATOR_ON_FAILURE", retry.on_failure.name()),
    ];
    if let Some(attempts) = retry.max_attempts {
        environment.push(variable("REPLICATOR_ATTEMPTS_MAX", &attempts.to_string()));
    }
    environment
}

fn history_variables(history: &HistoryRetentionSpec) -> Vec<Value> {
    let operations = history.operations.map(|operations| operations.to_string());
    let age = history.age.as_ref().map(|age| age.as_str().to_owned());
    let bytes = history.bytes.as_deref().map(flag_bytes);
    [
        ("REPLICATOR_RETAIN_OPERATIONS", operations),
        ("REPLICATOR_RETAIN_AGE", age),
        ("REPLICATOR_RETAIN_BYTES", bytes),
    ]
    .into_iter()
    .filter_map(|(name, value)| Some(variable(name, &value?)))
    .collect()
}

#[cfg(test)]
mod tests {
    use super::super::tests::cluster;
    use super::*;

    fn variables(spec: &str) -> Vec<(String, String)> {
        let spec = cluster(spec).spec;
        let environment = environment(
            &spec.replicator,
            spec.archive.is_some(),
            ReplicatorDefaults::Current,
        );
        let text = |variable: &Value, field: &str| variable[field].as_str().unwrap().to_owned();
        environment
            .iter()
            .map(|variable| (text(variable, "name"), text(variable, "value")))
            .collect()
    }

    #[test]
    fn each_executor_has_its_own_variables_only() {
        for (spec, expected) in [
            ("replicas: 3", &[][..]),
            (
                "replicator: {executor: {none: {}}}",
                &[("REPLICATOR_EXECUTOR", "none")],
            ),
            (
                "archive: {url: 's3://backups'}\nreplicator: {retention: {operations: 5, age: 1h, bytes: 1Gi}}",
                &[
                    ("REPLICATOR_RETAIN_AGE", "24h"),
                    ("REPLICATOR_RETAIN_BYTES", "1GiB"),
                ],
            ),
            (
                "replicator: {executor: {log: {}}, executeOn: everyNode, retention: {}}",
                &[("REPLICATOR_EXECUTOR", "log")],
            ),
            (
                "replicator: {executor: {http: {url: 'https://a.b/c?d=$(E)'}}, executeOn: leader}",
                &[
                    ("REPLICATOR_EXECUTOR", "http"),
                    ("REPLICATOR_HTTP_URL", "https://a.b/c?d=$$(E)"),
                    ("REPLICATOR_ATTEMPT_TIMEOUT", "30s"),
                    ("REPLICATOR_RETRY_BACKOFF", "100ms..30s"),
                    ("REPLICATOR_ON_FAILURE", "stop"),
                    ("REPLICATOR_EXECUTE_ON", "leader"),
                ],
            ),
            (
                "replicator: {executor: {http: {url: 'http://a', timeout: 1500ms, retry: {maxAttempts: 7, backoff: {min: 1s, max: \
                 2m}, onFailure: Skip}}}}",
                &[
                    ("REPLICATOR_EXECUTOR", "http"),
                    ("REPLICATOR_HTTP_URL", "http://a"),
                    ("REPLICATOR_ATTEMPT_TIMEOUT", "1500ms"),
                    ("REPLICATOR_RETRY_BACKOFF", "1s..2m"),
                    ("REPLICATOR_ON_FAILURE", "skip"),
                    ("REPLICATOR_ATTEMPTS_MAX", "7"),
                    ("REPLICATOR_EXECUTE_ON", "every-node"),
                ],
            ),
            (
                "replicator: {executor: {exec: {command: [/bin/sh, '-c', 'echo \"$A\"'], mode: Lines, retry: {onFailure: Skip}}}}",
                &[
                    ("REPLICATOR_EXECUTOR", "exec"),
                    ("REPLICATOR_EXEC_COMMAND", r#"["/bin/sh","-c","echo \"$$A\""]"#),
                    ("REPLICATOR_EXEC_MODE", "lines"),
                    ("REPLICATOR_ATTEMPT_TIMEOUT", "30s"),
                    ("REPLICATOR_RETRY_BACKOFF", "100ms..30s"),
                    ("REPLICATOR_ON_FAILURE", "skip"),
                ],
            ),
            (
                "replicator: {executor: {stateMachine: {image: kv}}}",
                &[
                    ("REPLICATOR_EXECUTOR", "state-machine"),
                    (
                        "REPLICATOR_STATE_MACHINE",
                        "unix:///run/raftlog/state-machine.sock",
                    ),
                ],
            ),
            (
                "replicator: {executor: {stateMachine: {image: kv, port: 7001}}, retention: {operations: 5, age: 24h, bytes: 64Mi}}",
                &[
                    ("REPLICATOR_EXECUTOR", "state-machine"),
                    ("REPLICATOR_STATE_MACHINE", "http://127.0.0.1:7001"),
                    ("REPLICATOR_RETAIN_OPERATIONS", "5"),
                    ("REPLICATOR_RETAIN_AGE", "24h"),
                    ("REPLICATOR_RETAIN_BYTES", "64MiB"),
                ],
            ),
        ] {
            let expected: Vec<(String, String)> = expected
                .iter()
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
                .collect();
            assert_eq!(variables(spec), expected, "{spec}");
        }
    }

    #[test]
    fn settings_of_requests_are_flags_and_their_files_are_mounted() {
        for (spec, flags, sources) in [
            ("replicas: 3", &[][..], json!(null)),
            (
                "replicator: {executor: {http: {url: 'http://a'}}}",
                &[],
                json!(null),
            ),
            (
                "replicator: {executor: {http: {url: 'http://a', idempotencyKey: Quoted, contentType: 'a/b; c=$(D)'}}}",
                &[
                    "--http-idempotency-key=quoted",
                    "--http-content-type=a/b; c=$$(D)",
                ],
                json!(null),
            ),
            (
                "replicator: {executor: {http: {url: 'http://a', signingSecretName: s, parallel: 8, batch: 9}}}",
                &[
                    "--http-signing-secret-file=/etc/raftlog/http-executor/secret",
                    "--parallel=8",
                    "--batch=9",
                ],
                json!([{"secret": {"name": "s", "optional": true, "items": [{"key": "secret", "path": "secret"}]}}]),
            ),
            (
                "replicator: {executor: {exec: {command: [/a], parallel: 2, retry: {onFailure: Park, parkAfter: 3, parkedMax: 1Gi}}}}",
                &["--parallel=2", "--park-after=3", "--parked-max=1GiB"],
                json!(null),
            ),
            (
                "replicator: {executor: {http: {url: 'https://a', headersSecretName: h, tokenSecretName: t, caConfigMapName: c}}}",
                &[
                    "--http-headers=/etc/raftlog/http-executor/headers",
                    "--http-token-file=/etc/raftlog/http-executor/token",
                    "--http-ca=/etc/raftlog/http-executor/ca.crt",
                ],
                json!([
                    {"secret": {"name": "h", "optional": true, "items": [{"key": "headers", "path": "headers"}]}},
                    {"secret": {"name": "t", "optional": true, "items": [{"key": "token", "path": "token"}]}},
                    {"configMap": {"name": "c", "optional": true, "items": [{"key": "ca.crt", "path": "ca.crt"}]}},
                ]),
            ),
        ] {
            let replicator = cluster(spec).spec.replicator;
            assert_eq!(arguments(&replicator), flags, "{spec}");
            let (volume, mount) = files(&replicator).unwrap_or_default();
            assert_eq!(volume["projected"]["sources"], sources, "{spec}");
            assert_eq!(mount["name"], volume["name"], "{spec}");
        }
    }
}
