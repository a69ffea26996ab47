//! Tests of the schema's validation rules, which the API server applies. Every rule is violated once.

use serde_json::{Value, json};

use super::expiry::{ExpiryRuleSpec, parse_rules};
use super::validator::CrdValidator;
use super::{RaftCluster, RaftClusterStatus};
use crate::resources::tests::cluster;

/// The rejection of a new RaftCluster with exactly these fields.
fn rejection_of_spec(validator: &CrdValidator, spec: &str) -> String {
    let spec: Value = serde_saphyr::from_str(spec).unwrap();
    validator.rejection(&json!({"metadata": {"name": "demo"}, "spec": spec}), None)
}

#[test]
fn valid_specs_are_accepted() {
    let validator = CrdValidator::of::<RaftCluster>();
    let long = "x".repeat(131_000);
    for spec in [
        "{}",
        "replicas: 1",
        "replicas: 9",
        "storage: {size: 32Mi}",
        "storage: {size: 1Gi, maxSize: 1024Mi}",
        "raft: {electionTimeout: {min: 300ms, max: 600ms}, heartbeatInterval: 100ms, snapshot: {everyBytes: 4Mi}}",
        "storage: {size: 999999999999999Ti}",
        "storage: {replaceLostAfter: 5m}",
        "replicator: {}",
        "replicator: {executor: {log: {}}}",
        "replicator: {executor: {none: {}}, executeOn: leader}",
        "replicator: {executor: {http: {url: 'http://a'}}}",
        "replicator: {executor: {http: {url: 'https://a-b.c:8443/d/?e=f&g=$h', timeout: 1h, retry: {maxAttempts: 1, onFailure: Skip}}}}",
        "replicator: {executor: {http: {url: 'http://[fd00::1]:80/'}}, executeOn: leader}",
        "replicator: {executor: {http: {url: 'https://a', idempotencyKey: Quoted, contentType: 'text/plain; charset=utf-8', \
         headersSecretName: a, tokenSecretName: b, caConfigMapName: c}}}",
        "replicator: {executor: {http: {url: 'http://a', retry: {backoff: {min: 1s, max: 1s}, onFailure: Skip}}}}",
        "replicator: {executor: {exec: {command: [/a, '', b], mode: Lines}}, executeOn: leader}",
        "replicator: {executor: {stateMachine: {image: kv}}, executeOn: everyNode}",
        "replicator: {executor: {stateMachine: {image: kv, port: 7001, env: [{name: A}], livenessProbe: {exec: {command: [/kv]}}}}}",
        // An application may open more than the port for its replicator, also at the same number, or leave its check to something else.
        "replicator: {executor: {stateMachine: {image: kv, port: 7001, livenessProbe: {httpGet: {port: 7001}}}}}",
        "replicator: {executor: {stateMachine: {image: kv, startupProbe: {grpc: {port: 7001}}, livenessProbe: {tcpSocket: {port: '1'}}}}}",
        "replicator: {executor: {stateMachine: {image: kv, livenessProbe: {httpGet: {port: 10248, host: 127.0.0.1}}}}}",
        "replicator: {executeOn: leader, retention: {operations: 1, age: 24h, bytes: 1Gi}}",
        "replicator: {retention: {all: true}}\narchive: {url: 's3://backups'}\nbootstrap: {archive: {url: 's3://backups'}}",
        "replicator: {retention: {all: false, age: 24h}}\nenv: [{name: RAFT_FEATURE_LEVEL_DELAY, value: 24h}]",
        "podLabels: {team: blue, example.com/raftlog.io: a}\npodAnnotations: {raftlog.iota/a: b}",
        "service: {annotations: {lb: internal}}",
        "runAsUser: Assigned",
        "allowErasure: false",
        "allowErasure: true\nreplicator: {retention: {all: true}, executor: {none: {}}}",
        "allowErasure: true\nexpire: [{prefix: jobs/, after: 7d}]",
        "allowErasure: true\nreplicator: {retention: {}, executor: {log: {}}}",
        "expire: [{prefix: jobs/, after: 7d}]\nreplicator: {executor: {stateMachine: {image: kv}}}",
        "allowErasure: false\nexpire: []\nreplicator: {retention: {all: false}, executor: {exec: {command: [a]}}}",
        "archive: {url: 's3://backups', eraseAfter: 0s}\nbootstrap: {archive: {url: 's3://backups', ignoreErasures: [7]}}",
        &format!("podAnnotations: {{a: {long}, b: {long}}}"),
        &format!("replicator: {{executor: {{exec: {{command: [/bin/sh, -c, {long}]}}}}}}"),
        "runAsUser: 1000680000\nenv: [{name: HTTPS_PROXY, value: 'http://proxy:3128'}, {name: REPLICATOR_DEAD_LETTERS_MAX, value: '5'}]",
        "volumes: [{name: ca, mountPath: /etc/ca, configMap: {name: ca}}, {name: scratch, mountPath: /var/scratch, emptyDir: {}}]",
        "tls: {}\naccess: {}",
        "access: {anonymous: [], rules: [{who: {serviceAccount: shop/*}, may: [read]}], \
         prefixRules: [{who: {serviceAccount: bank/*}, may: [read], prefixes: [a/]}]}",
        "httpApi: {enabled: true, hosts: [a.example], corsOrigins: ['https://a.example', 'http://localhost:3000', 'http://[::1]:81']}",
        "replicator: {executor: {http: {url: 'http://a', parallel: 64, batch: 100, retry: {onFailure: Park, parkAfter: 2, parkedMax: 2Mi}}}}",
        "replicator: {executor: {exec: {command: [/a], mode: Lines, parallel: 2, batch: 100}}}",
        "console: {enabled: true, hosts: [raft.example.org, localhost]}",
        "archive: {url: 's3://backups/raft/', endpoint: '', secretName: key, flushInterval: 60s, snapshotEvery: 24h, keep: 30d}",
        "bootstrap: {archive: {url: '', endpoint: '', secretName: '', clusterId: '', targetIndex: 0, targetTime: ''}}",
        "bootstrap: {archive: {url: 's3://backups', clusterId: '', targetIndex: 0, targetTime: '2026-01-31T12:00:00Z'}}",
        "bootstrap: {archive: {url: 's3://backups/..a/.b', targetTime: '2026-01-31T12:00:00.5+02:00'}}",
        "bootstrap: {archive: {url: 's3://backups', erase: {subjects: [customers/42]}}}",
        "bootstrap: {archive: {url: 's3://backups', erase: {subjects: [], indexes: [7]}}}",
        "archive: {url: 's3://backups', snapshotEvery: 8784h}",
        "archive: {url: 'gs://my_backups/raft'}\nbootstrap: {archive: {url: 'az://backups/raft'}}",
        "archive: {url: 'az://backups'}\nbootstrap: {archive: {url: 'gs://backups'}}",
        "tls: {peers: false, clients: Require, secretName: mine, clientCA: {configMapName: ca}, \
         names: [raft.example.com, '*.example.com', 10.0.0.7, 'fd00::1']}",
        "access: {anonymous: [], rules: [{who: {serviceAccount: shop/checkout}, may: [submit, read]}, {who: {uri: 'spiffe://a/b'}, may: [admin]}]}",
        "access: {anonymous: [], prefixRules: [{who: {commonName: a}, may: [submit, read, consume], prefixes: [a/]}]}",
        "tls: {clients: Require}\naccess: {prefixRules: [{who: {commonName: a}, may: [read], prefixes: [a/]}]}",
        // Names that the operator uses itself stay available.
        "env: [{name: RAFT_TLS_CERT, value: a}]\nvolumes: [{name: raftlog-tls, mountPath: /a, emptyDir: {}}]",
    ] {
        assert_eq!(rejection_of_spec(&validator, spec), "", "{spec}");
    }
}

#[test]
fn invalid_specs_are_refused_with_advice() {
    let validator = CrdValidator::of::<RaftCluster>();
    let long = "é".repeat(66_000);
    for (spec, part) in [
        ("replicas: 4", "replicas must be odd (1, 3, 5, 7 or 9)"),
        (
            "raft: {heartbeatInterval: 1500ms}",
            "shorten it or raise the minimum",
        ),
        ("raft: {heartbeatInterval: 5ms}", "at least 10ms"),
        (
            "httpApi: {corsOrigins: ['https://a.example:65536']}",
            "as browsers send them",
        ),
        (
            "httpApi: {hosts: ['*.example']}",
            "without scheme, port and wildcard",
        ),
        (
            "httpApi: {corsOrigins: ['https://a.example/']}",
            "as browsers send them",
        ),
        (
            "httpApi: {corsOrigins: ['https://a.example:443']}",
            "as browsers send them",
        ),
        (
            "replicator: {executor: {exec: {command: [/a], batch: 2}}}",
            "needs mode Lines",
        ),
        (
            "replicator: {executor: {http: {url: 'http://a', retry: {parkAfter: 2}}}}",
            "need retry.onFailure Park",
        ),
        (
            "replicator: {executor: {http: {url: 'http://a', retry: {onFailure: Park, parkedMax: 1Mi}}}}",
            "at least 2Mi",
        ),
        (
            "raft: {electionTimeout: {min: 3s, max: 3s}}",
            "lower min or raise max",
        ),
        (
            "raft: {electionTimeout: {min: 3s, max: 61m}}",
            "between 20ms and 60m",
        ),
        ("storage: {size: 2Gi, maxSize: 2G}", "raise maxSize"),
        ("storage: {size: 1Gi, maxSize: 1.5Gi}", "maxSize must be a whole"),
        ("storage: {size: 1Mi}", "at least 32Mi"),
        ("archive: {url: 'file:///a'}", "archive.url must be s3://"),
        ("archive: {url: 'az://my.backups'}", "az://CONTAINER/PREFIX"),
        ("archive: {url: 's3://bbb/../x'}", "no path segment . or .."),
        (
            "bootstrap: {archive: {url: 's3://bbb/.'}}",
            "no path segment . or ..",
        ),
        (
            "archive: {url: 's3://backups', snapshotEvery: 9000h}",
            "at most 8784h",
        ),
        (
            "archive: {url: 's3://backups', flushInterval: 9000h}",
            "at most 8784h",
        ),
        ("bootstrap: {archive: {erase: {indexes: [7]}}}", "needs the url"),
        (
            "bootstrap: {archive: {url: 's3://backups', erase: {subjects: []}}}",
            "would erase nothing",
        ),
        ("archive: {url: 's3://backups', keep: 1y}", "such as 30d"),
        (
            "bootstrap: {archive: {url: 's3://backups', targetIndex: 1, targetTime: '2026-01-31T12:00:00Z'}}",
            "remove the other",
        ),
        (
            "console: {hosts: ['https://a.example']}",
            "without scheme and port",
        ),
        ("storage: {size: 1.5Gi}", "write 1536Mi instead of 1.5Gi"),
        ("storage: {size: 1Pi}", "1024Ti instead of 1Pi"),
        ("storage: {size: much}", "must be a whole number of bytes"),
        ("storage: {replaceLostAfter: 299s}", "at least 5m"),
        ("raft: {snapshot: {everyBytes: 1Mi}}", "at least 4Mi"),
        (
            "raft: {snapshot: {everyBytes: 1.5Gi}}",
            "write 1536Mi instead of 1.5Gi",
        ),
        ("replicator: {executor: {}}", "must name exactly one executor"),
        ("replicator: {executor: {log: {}, none: {}}}", "or none: {}"),
        (
            "replicator: {executor: {log: {}, http: {url: 'http://a'}}}",
            "keep one of log, http, exec and stateMachine",
        ),
        (
            "replicator: {executor: {exec: {command: [a]}, stateMachine: {image: kv}}}",
            "remove the others (in a merge patch by null)",
        ),
        (
            "replicator: {executor: {stateMachine: {image: kv}}, executeOn: leader}",
            "write everyNode, or leave it out",
        ),
        (
            "replicator: {executor: {http: {url: 'ftp://a'}}}",
            "http://HOST[:PORT][/PATH]",
        ),
        (
            "replicator: {executor: {http: {url: 'http:///a'}}}",
            "http://HOST[:PORT][/PATH]",
        ),
        (
            "replicator: {executor: {http: {url: 'http://u:p@a/'}}}",
            "without user",
        ),
        (
            "replicator: {executor: {http: {url: 'http://a/#b'}}}",
            "and fragment",
        ),
        (
            "replicator: {executor: {http: {url: 'http://a/b c'}}}",
            "write for example",
        ),
        (
            "replicator: {executor: {http: {url: 'http://a', timeout: 5ms}}}",
            "between 10ms and 60m",
        ),
        (
            "replicator: {executor: {exec: {command: [a], timeout: 2h}}}",
            "between 10ms and 60m",
        ),
        (
            "replicator: {executor: {http: {url: 'http://a', retry: {backoff: {min: 1m}}}}}",
            "lower min or raise max",
        ),
        (
            "replicator: {executor: {exec: {command: [a], retry: {backoff: {max: 2h}}}}}",
            "nor max above 60m",
        ),
        (
            "replicator: {executor: {exec: {command: ['', b]}}}",
            "must begin with an executable",
        ),
        (
            "replicator: {executor: {stateMachine: {image: kv, port: 6001}}}",
            "write for example 7001",
        ),
        (
            "replicator: {executor: {stateMachine: {image: kv, env: [{name: STATE_MACHINE_LISTEN, value: x}]}}}",
            "which the operator sets: remove",
        ),
        (
            "replicator: {executor: {stateMachine: {image: kv, livenessProbe: {periodSeconds: 5}}}}",
            "livenessProbe must have exactly one of",
        ),
        (
            "replicator: {executor: {stateMachine: {image: kv, startupProbe: {exec: {command: [a]}, grpc: {port: 1}}}}}",
            "startupProbe must have exactly one of",
        ),
        ("env: [{name: RUST_LOG, value: debug}]", "log.level for RUST_LOG"),
        ("env: [{name: REPLICATOR_HTTP_CA, value: /ca}]", "use the field"),
        ("runAsUser: 0", "as root is not allowed"),
        ("runAsUser: 2147483648", "from 1 to 2147483647"),
        ("runAsUser: nobody", "or Assigned"),
        (
            "volumes: [{name: ca, mountPath: /etc/ca}]",
            "exactly one of configMap, emptyDir, persistentVolumeClaim and secret",
        ),
        (
            "volumes: [{name: data, mountPath: /etc/ca, emptyDir: {}}]",
            "may not be data, http-executor, run or tmp",
        ),
        (
            "volumes: [{name: ca, mountPath: etc/ca, emptyDir: {}}]",
            "must be an absolute path",
        ),
        (
            "volumes: [{name: ca, mountPath: /var/lib/raftlog/node, emptyDir: {}}]",
            "choose another directory",
        ),
        (
            "volumes: [{name: http-executor, mountPath: /ca, emptyDir: {}}]",
            "choose another name",
        ),
        (
            "volumes: [{name: ca, mountPath: /run/, emptyDir: {}}]",
            "a final '/'",
        ),
        (
            "volumes: [{name: ca, mountPath: /etc/../run, emptyDir: {}}]",
            "without ':', '.', '..'",
        ),
        (
            "volumes: [{name: ca, mountPath: /var/lib, emptyDir: {}}]",
            "choose another directory",
        ),
        (
            "volumes: [{name: ca, mountPath: /etc/raftlog/http-executor, emptyDir: {}}]",
            "choose another directory",
        ),
        (
            "volumes: [{name: a, mountPath: /a, emptyDir: {}}, {name: b, mountPath: /a, emptyDir: {}}]",
            "must have different mountPaths",
        ),
        ("replicator: {retention: {age: 10ms}}", "at least 1s"),
        (
            "replicator: {retention: {all: true, age: 1h}}",
            "remove operations, age and bytes",
        ),
        ("replicator: {retention: {all: true, bytes: 1Gi}}", "with a limit"),
        (
            "replicator: {retention: {all: true, operations: 1}}",
            "with a limit",
        ),
        (
            "replicator: {retention: {bytes: 1.5Gi}}",
            "write 1536Mi instead of 1.5Gi",
        ),
        (
            &format!("replicator: {{executor: {{exec: {{command: [/bin/sh, -c, {long}]}}}}}}"),
            "put a longer script into a file",
        ),
        (
            &format!("podAnnotations: {{a: {long}, b: {long}, c: {long}, d: {long}}}"),
            "podAnnotations have more than 256 KiB",
        ),
        (
            &format!("service: {{annotations: {{a: {long}, b: {long}, c: {long}, d: {long}}}}}"),
            "service.annotations have more than 256 KiB",
        ),
        ("tls: {names: ['raft.example.com:5001']}", "without a port"),
        (
            "tls: {names: ['https://raft']}",
            "write for example raft.example.com",
        ),
        (
            "access: {rules: [{who: {commonName: a}, may: [read], keys: [orders/]}]}",
            "keys in access.rules are not supported yet",
        ),
        (
            "access: {rules: [{who: {commonName: a}, may: [read], prefixes: [a/]}]}",
            "move a rule with prefixes to access.prefixRules",
        ),
        (
            "access: {prefixRules: [{who: {commonName: a}, may: [read], prefixes: [a/]}]}",
            "set access.anonymous",
        ),
        (
            "access: {rules: [{who: {}, may: [read]}]}",
            "must have exactly one of",
        ),
        (
            "access: {rules: [{who: {commonName: a, dnsName: b}, may: [read]}]}",
            "write a rule for each",
        ),
        (
            "access: {rules: [{who: {serviceAccount: shop/check*}, may: [read]}]}",
            "or NAMESPACE/*",
        ),
        (
            "access: {rules: [{who: {serviceAccount: '*/*'}, may: [read]}]}",
            "or NAMESPACE/*",
        ),
        (
            "access: {rules: [{who: {serviceAccount: checkout}, may: [read]}]}",
            "write for example shop/checkout",
        ),
        (
            "podLabels: {raftlog.io/role: leader}",
            "podLabels may not begin with raftlog.io/",
        ),
        (
            "podAnnotations: {raftlog.io/revision: x}",
            "podAnnotations may not begin with raftlog.io/",
        ),
        (
            "service: {annotations: {raftlog.io/applied: x}}",
            "service.annotations may not begin with raftlog.io/",
        ),
        (
            "serviceAccount: {annotations: {raftlog.io/applied: x}}",
            "serviceAccount.annotations may not begin with raftlog.io/",
        ),
        (
            &format!("serviceAccount: {{annotations: {{a: {long}, b: {long}, c: {long}, d: {long}}}}}"),
            "serviceAccount.annotations have more than 256 KiB",
        ),
    ] {
        let rejection = rejection_of_spec(&validator, spec);
        assert!(rejection.contains(part), "{spec}: {rejection}");
    }
}

#[test]
fn invalid_settings_of_erasure_are_refused_with_advice() {
    let validator = CrdValidator::of::<RaftCluster>();
    for (spec, part) in [
        (
            "expire: [{prefix: jobs/, after: 7d}]\nreplicator: {retention: {age: 1h}}",
            "expire cannot be combined with a cap",
        ),
        (
            "expire: [{prefix: jobs/, after: 7d}]\nreplicator: {retention: {operations: 9}}",
            "remove replicator.retention",
        ),
        (
            "allowErasure: true\nreplicator: {retention: {bytes: 1Gi}}",
            "allowErasure cannot be combined with a cap",
        ),
        (
            "allowErasure: true\nreplicator: {retention: {all: false}, executor: {none: {}}}",
            "with a cap",
        ),
        (
            "allowErasure: true\nreplicator: {executor: {http: {url: 'http://a'}}}",
            "replicator.executor to none",
        ),
        (
            "allowErasure: true\nreplicator: {executor: {exec: {command: [a]}}}",
            "replicator.executor to none",
        ),
        (
            "allowErasure: true\nreplicator: {executor: {stateMachine: {image: kv}}}",
            "replicator.executor to none",
        ),
        ("archive: {url: 's3://backups', eraseAfter: 1w}", "such as 7d"),
        ("bootstrap: {archive: {ignoreErasures: [7]}}", "needs the url"),
        ("bootstrap: {archive: {ignoreExpiry: true}}", "needs the url"),
    ] {
        let rejection = rejection_of_spec(&validator, spec);
        assert!(rejection.contains(part), "{spec}: {rejection}");
    }
}

#[test]
fn names_are_valid_for_services_and_do_not_collide() {
    let validator = CrdValidator::of::<RaftCluster>();
    for (name, part) in [
        ("demo", ""),
        ("a-2", ""),
        ("2demo", "must start with a letter"),
        ("de.mo", "lower case letters, digits and '-' only"),
        ("demo-", "lower case letters, digits and '-' only"),
        ("demo-leader", "may not end in -leader"),
        ("demo-peers", "may not end in -leader"),
        ("demo-client", "may not end in -leader"),
        (
            "a2345678901234567890123456789012345678901",
            "more than 40 characters",
        ),
    ] {
        let mut cluster = cluster("replicas: 1");
        cluster.metadata.name = Some(name.into());
        let rejection = validator.rejection(&cluster, None);
        assert!(
            rejection.contains(part) && rejection.is_empty() == part.is_empty(),
            "{name}: {rejection}"
        );
    }
}

#[test]
fn size_cannot_shrink_below_the_volumes_and_storage_class_can_change() {
    let validator = CrdValidator::of::<RaftCluster>();
    for (before, after, volumes, part) in [
        ("storage: {size: 1Gi}", "storage: {size: 2Gi}", None, ""),
        ("storage: {size: 1Gi}", "storage: {size: 1024Mi}", None, ""),
        (
            "storage: {size: 1Gi}",
            "storage: {size: 1023Mi}",
            None,
            "may not shrink",
        ),
        ("storage: {size: 2Gi}", "storage: {size: 1Gi}", Some("1Gi"), ""),
        (
            "storage: {size: 2Gi}",
            "storage: {size: 1Gi}",
            Some("2Gi"),
            "may not shrink",
        ),
        (
            "storage: {size: 1Gi}",
            "storage: {size: 1.5Gi}",
            None,
            "whole number",
        ),
        ("{}", "storage: {storageClassName: fast}", None, ""),
        (
            "storage: {storageClassName: slow}",
            "storage: {storageClassName: fast}",
            None,
            "",
        ),
    ] {
        let mut after_change = cluster(after);
        after_change.status = volumes.map(|size| RaftClusterStatus {
            volume_size: Some(size.to_owned()),
            ..RaftClusterStatus::default()
        });
        let rejection = validator.rejection(&after_change, Some(&cluster(before)));
        assert!(
            rejection.contains(part) && rejection.is_empty() == part.is_empty(),
            "{before} to {after}: {rejection}"
        );
    }
}

#[test]
fn bootstrap_can_be_corrected_until_the_cluster_is_formed() {
    let validator = CrdValidator::of::<RaftCluster>();
    let target =
        |index: u32| format!("bootstrap: {{archive: {{url: 's3://backups', targetIndex: {index}}}}}");
    let wrong = target(99);
    let right = target(3);
    let erasing = |index: u32| right.replace("url:", &format!("erase: {{indexes: [{index}]}}, url:"));
    let ignoring = |index: u32| erasing(1).replace("url:", &format!("ignoreErasures: [{index}], url:"));
    for (before, after, formed_with, part) in [
        (&*wrong, &*right, None, ""),
        (&wrong, "{}", None, ""),
        ("{}", &right, None, "cannot be added"),
        (&right, &right, Some("Restored"), ""),
        (&wrong, &right, Some("Restored"), "cannot change"),
        (&wrong, "{}", Some("Restored"), "cannot change"),
        (&wrong, &right, Some("RestoreSkipped"), "cannot change"),
        (&wrong, "{}", Some("RestoreSkipped"), ""),
        (&right, &erasing(1), Some("Restored"), ""),
        (&wrong, &erasing(1), Some("Restored"), "cannot change"),
        (&erasing(1), &erasing(2), Some("Restored"), "cannot change"),
        (&erasing(1), &right, Some("Restored"), "cannot change"),
        (&erasing(2), &erasing(1), Some("NotErased"), ""),
        (&erasing(1), &ignoring(2), Some("Restored"), ""),
        (&ignoring(2), &ignoring(3), Some("Restored"), "cannot change"),
        (&ignoring(2), &erasing(1), Some("Restored"), "cannot change"),
        (&ignoring(2), &erasing(1), Some("ErasuresNotIgnored"), ""),
    ] {
        let mut old = cluster(before);
        old.status = formed_with.map(|reason| {
            let time = "2026-01-31T12:00:00Z";
            let condition =
                json!({"type": "Restored", "status": "True", "reason": reason, "message": "", "lastTransitionTime": time});
            serde_json::from_value(json!({"clusterId": "00000000000000c1", "conditions": [condition]})).unwrap()
        });
        let rejection = validator.rejection(&cluster(after), Some(&old));
        assert!(
            rejection.contains(part) && rejection.is_empty() == part.is_empty(),
            "{before} to {after}, {formed_with:?}: {rejection}"
        );
    }
}

#[test]
fn the_rules_of_expiry_are_valid_if_nodes_accept_them() {
    let validator = CrdValidator::of::<RaftCluster>();
    for (rules, part) in [
        (
            "{prefix: jobs/, after: 9999d}, {prefix: 'a=$(b),', after: 1d, atLatest: 24h}",
            "",
        ),
        (
            "{prefix: a/, after: 3600s, atLatest: 1h}, {prefix: b., after: 9999999s, atLatest: 99999h}",
            "",
        ),
        ("{prefix: a, after: 1d, atLatest: 1439m}", "less than its after"),
        ("{prefix: a, after: '7', atLatest: 8d}", "for example 7d"),
        ("{prefix: a, after: 0s}", "for example 7d"),
        ("{prefix: a, after: 1d, atLatest: ''}", "for example 14d"),
        ("{prefix: '', after: 1d}", "for example jobs/"),
        ("{prefix: $erase, after: 1d}", "for example jobs/"),
        (r#"{prefix: "orders/=1s\na", after: 1d}"#, "for example jobs/"),
        (
            &format!("{{prefix: {}, after: 1d}}", "ä".repeat(129)),
            "for example jobs/",
        ),
        ("{prefix: a/b, after: 1d}, {prefix: a/, after: 2d}", "overlap"),
        ("{prefix: a, after: 1d}, {prefix: a, after: 2d}", "overlap"),
    ] {
        let spec = format!("expire: [{rules}]");
        let rejection = rejection_of_spec(&validator, &spec);
        assert!(
            rejection.contains(part) && rejection.is_empty() == part.is_empty(),
            "{rules}: {rejection}"
        );
        let parsed = parse_rules(cluster(&spec).spec.expire.iter().map(ExpiryRuleSpec::text));
        assert_eq!(parsed.is_ok(), part.is_empty(), "{rules}: {parsed:?}");
    }
}

/// This validator has no optional `oldSelf`, so the tests on Kubernetes check the messages.
#[test]
fn probable_slips_are_rejected_unless_they_are_meant() {
    let validator = CrdValidator::of::<RaftCluster>();
    for (spec, slip, meant) in [
        ("expire: [{prefix: %, after: 1d}]", "job", "job-"),
        ("expire: [{prefix: a/, after: %}]", "6m", "360s"),
        ("expire: [{prefix: a/, after: 1s, atLatest: %}]", "6m", "180d"),
        ("archive: {url: 's3://backups', keep: %}", "6m", "1h"),
        ("archive: {url: 's3://backups', eraseAfter: %}", "6m", "360s"),
        ("replicator: {retention: {age: %}}", "6m", "360s"),
        (
            "expire: [{prefix: job, after: 1d}]\nenv: [{name: RAFT_FORCE_EXPIRE, value: '%'}]",
            "false",
            "true",
        ),
    ] {
        let rejection = |value| rejection_of_spec(&validator, &spec.replace('%', value));
        assert_ne!(rejection(slip), "", "{spec}");
        assert_eq!(rejection(meant), "", "{spec}");
    }
}

#[test]
fn a_stored_slip_keeps_no_other_rule_from_being_withdrawn() {
    let stored = cluster("expire: [{prefix: job, after: 6m}, {prefix: b/, after: 1d}]");
    let validator = CrdValidator::of::<RaftCluster>();
    let rejection = |spec: &str| validator.rejection(&cluster(spec), Some(&stored));
    assert!(!rejection("expire: [{prefix: job, after: 6m}]").contains("write for example"));
    assert!(rejection("expire: [{prefix: job, after: 5m}]").contains("not months"));
    assert!(rejection("expire: [{prefix: b, after: 1d}]").contains("no final separator"));
}
