//! The kinds of executor, which statuses and the manifests of snapshots carry as text.

use crate::v1::ExecutorStatus;

/// The executor that a replicator reports. A later version may report others, so parsing gives an `Option`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReportedExecutorKind {
    /// It prints each operation. The default executor also reports itself as this one.
    Log,
    /// It counts each operation as executed.
    None,
    /// It posts each operation to a URL.
    Http,
    /// It gives each operation to a command.
    Exec,
    /// It applies each operation to the user's application.
    StateMachine,
}

impl ReportedExecutorKind {
    const ALL: [Self; 5] = [Self::Log, Self::None, Self::Http, Self::Exec, Self::StateMachine];

    /// The name on the wire, which is also the value of `--executor`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Log => "log",
            Self::None => "none",
            Self::Http => "http",
            Self::Exec => "exec",
            Self::StateMachine => "state-machine",
        }
    }

    /// The kind with this name, if this version knows it.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }

    /// Whether operations reach no endpoint, command or state machine.
    pub fn delivers_nothing(self) -> bool {
        match self {
            Self::Log | Self::None => true,
            Self::Http | Self::Exec | Self::StateMachine => false,
        }
    }
}

impl ExecutorStatus {
    /// The kind of the executor, if this version knows it. The field `kind` is only for showing.
    pub fn known_kind(&self) -> Option<ReportedExecutorKind> {
        ReportedExecutorKind::from_name(&self.kind)
    }

    /// Whether the executor is a state machine.
    pub fn is_state_machine(&self) -> bool {
        self.known_kind() == Some(ReportedExecutorKind::StateMachine)
    }

    /// Whether the executor is `log` or `none`. One of a later version may deliver operations.
    pub fn delivers_nothing(&self) -> bool {
        self.known_kind()
            .is_some_and(ReportedExecutorKind::delivers_nothing)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_names_are_known_and_others_may_deliver() {
        for (name, kind, delivers_nothing) in [
            ("log", Some(ReportedExecutorKind::Log), true),
            ("none", Some(ReportedExecutorKind::None), true),
            ("http", Some(ReportedExecutorKind::Http), false),
            ("exec", Some(ReportedExecutorKind::Exec), false),
            ("state-machine", Some(ReportedExecutorKind::StateMachine), false),
            ("later", None, false),
            ("", None, false),
        ] {
            let executor = ExecutorStatus {
                kind: name.to_owned(),
                ..ExecutorStatus::default()
            };
            assert_eq!(executor.known_kind(), kind, "{name}");
            assert_eq!(executor.delivers_nothing(), delivers_nothing, "{name}");
        }
    }
}
