//! The permission that each method needs.

use crate::rules::Permission;

/// Maximum length of the name of a method.
const NAME_BYTES_MAX: usize = 64;

/// The condition for a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Needs {
    /// Every caller may call the method.
    Nothing,
    /// A client needs this permission.
    Permission(Permission),
    /// Only members of the cluster may call the method.
    Membership,
    /// Members call the method while a cluster forms. A client needs this permission.
    MembershipOr(Permission),
}

/// The services that every caller may call: health and reflection.
const PUBLIC: [&str; 3] = [
    "/grpc.health.v1.Health/",
    "/grpc.reflection.v1.ServerReflection/",
    "/grpc.reflection.v1alpha.ServerReflection/",
];

/// The condition for a gRPC method, by its path `/PACKAGE.SERVICE/METHOD`. Unknown methods need most.
pub fn needs(path: &str) -> Needs {
    use Permission::{Admin, Backup, Consume, Erase, Read, Submit};
    let method = path
        .strip_prefix("/raftlog.v1.")
        .and_then(|rest| rest.split_once('/'));
    let Some((service, method)) = method else {
        return if PUBLIC.iter().any(|service| path.starts_with(service)) {
            Needs::Nothing
        } else {
            Needs::Permission(Admin)
        };
    };
    Needs::Permission(match (service, method) {
        ("Operations", "GetStatus") => return Needs::Nothing,
        ("Raft" | "Replicator", _) => return Needs::Membership,
        ("Operations", "Query")
        | ("Cluster", "ListParked")
        | ("Consumers", "GetConsumer" | "ListConsumers" | "ListQueues")
        | ("OperationLog" | "ResultLog", _) => Read,
        ("Operations", _) => Submit,
        ("Consumers", _) => Consume,
        ("Erasures", _) => Erase,
        // Members without TLS cannot be told from clients. The others change nothing in a cluster that has formed.
        ("Cluster", "Bootstrap" | "WatchStatus") => return Needs::MembershipOr(Admin),
        ("Cluster", "TakeSnapshot" | "DownloadSnapshot" | "ExportConsumers") => Backup,
        _ => Admin,
    })
}

/// Whether a method answers with a stream, which may outlast the permission to call it.
pub(crate) fn is_stream(path: &str) -> bool {
    let methods = [
        "AppendEntries",
        "DownloadSnapshot",
        "InstallSnapshot",
        "LimitedRead",
        "LimitedReadOne",
        "LimitedWatch",
        "Read",
        "ReplicateLog",
        "SubmitStream",
        "Watch",
        "WatchStatus",
    ];
    methods.contains(&name(path))
}

/// Whether a method appends operations for as long as its stream is open.
pub(crate) fn is_submit_stream(path: &str) -> bool {
    path == "/raftlog.v1.Operations/SubmitStream"
}

/// Whether a method belongs to the service that reads operations.
pub(crate) fn is_read(path: &str) -> bool {
    path.starts_with("/raftlog.v1.OperationLog/")
}

/// Whether a method waits for operations, and answers with them. It ends as soon as its permission is removed.
pub(crate) fn is_pull(path: &str) -> bool {
    path == "/raftlog.v1.Consumers/Pull"
}

/// The name of a method without its package, for messages and log lines. A caller may name any method, with any characters.
pub(crate) fn name(path: &str) -> &str {
    let name = path.rsplit_once('/').map_or(path, |(_, name)| name);
    let is_name =
        (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_alphanumeric());
    if is_name { name } else { "an unknown method" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn methods_need_the_documented_permissions() {
        use Permission::{Admin, Backup, Consume, Read, Submit};
        for (path, expected) in [
            (
                "/raftlog.v1.Operations/SubmitClientRequest",
                Needs::Permission(Submit),
            ),
            ("/raftlog.v1.Operations/SubmitMany", Needs::Permission(Submit)),
            ("/raftlog.v1.Operations/SubmitStream", Needs::Permission(Submit)),
            ("/raftlog.v1.Operations/OpenSession", Needs::Permission(Submit)),
            ("/raftlog.v1.Operations/Append", Needs::Permission(Submit)),
            ("/raftlog.v1.Operations/Query", Needs::Permission(Read)),
            ("/raftlog.v1.Operations/GetStatus", Needs::Nothing),
            ("/raftlog.v1.OperationLog/Watch", Needs::Permission(Read)),
            ("/raftlog.v1.OperationLog/Read", Needs::Permission(Read)),
            ("/raftlog.v1.OperationLog/ListSubjects", Needs::Permission(Read)),
            ("/raftlog.v1.OperationLog/GetLogStatus", Needs::Permission(Read)),
            ("/raftlog.v1.ResultLog/GetResultHashes", Needs::Permission(Read)),
            ("/raftlog.v1.Cluster/TakeSnapshot", Needs::Permission(Backup)),
            ("/raftlog.v1.Cluster/DownloadSnapshot", Needs::Permission(Backup)),
            ("/raftlog.v1.Cluster/WatchStatus", Needs::MembershipOr(Admin)),
            ("/raftlog.v1.Cluster/ChangeMembership", Needs::Permission(Admin)),
            ("/raftlog.v1.Cluster/TransferLeadership", Needs::Permission(Admin)),
            ("/raftlog.v1.Cluster/RaiseFeatureLevel", Needs::Permission(Admin)),
            ("/raftlog.v1.Cluster/AcceptHistoryLoss", Needs::Permission(Admin)),
            ("/raftlog.v1.Cluster/ListParked", Needs::Permission(Read)),
            ("/raftlog.v1.Cluster/ControlExecution", Needs::Permission(Admin)),
            ("/raftlog.v1.Consumers/ListConsumers", Needs::Permission(Read)),
            ("/raftlog.v1.Consumers/Pull", Needs::Permission(Consume)),
            ("/raftlog.v1.Consumers/DeleteConsumer", Needs::Permission(Consume)),
            ("/raftlog.v1.Later/Anything", Needs::Permission(Admin)),
            ("/raftlog.v2.Operations/GetStatus", Needs::Permission(Admin)),
            ("/grpc.health.v1.Healthy/Check", Needs::Permission(Admin)),
            ("//raftlog.v1.Operations/SubmitMany", Needs::Permission(Admin)),
            ("/", Needs::Permission(Admin)),
            ("/raftlog.v1.Raft/AppendEntries", Needs::Membership),
            ("/raftlog.v1.Raft/ReadHistory", Needs::Membership),
            ("/raftlog.v1.Replicator/ReplicateLog", Needs::Membership),
            ("/raftlog.v1.Replicator/ReadOwnHistory", Needs::Membership),
            ("/grpc.health.v1.Health/Check", Needs::Nothing),
            (
                "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
                Needs::Nothing,
            ),
        ] {
            assert_eq!(needs(path), expected, "{path}");
        }
    }

    #[test]
    fn only_names_of_methods_reach_log_lines() {
        assert_eq!(name("/raftlog.v1.Operations/GetStatus"), "GetStatus");
        let long = format!("/a.B/{}", "x".repeat(NAME_BYTES_MAX + 1));
        for path in ["/a.B/\u{9b}31m", "/a.B/", "", "/a.B/x y", &long] {
            assert_eq!(name(path), "an unknown method", "{path:?}");
        }
    }
}
