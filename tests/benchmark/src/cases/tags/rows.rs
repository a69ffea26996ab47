//! The systems and the rows of the table.

use clap::ValueEnum;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum TagStoreSystem {
    /// Three members of this build
    Raftlog,
    /// PostgreSQL with two standbys; needs Debian's package postgresql
    Postgres,
    /// One member of this build
    RaftlogSingle,
    /// The one server of `umadb`, which has to be on PATH: pip install umadb
    Umadb,
}

impl TagStoreSystem {
    pub(super) fn is_own(self) -> bool {
        matches!(self, Self::Raftlog | Self::RaftlogSingle)
    }

    pub(super) fn members(self) -> u16 {
        match self {
            Self::Raftlog | Self::Postgres => 3,
            Self::RaftlogSingle | Self::Umadb => 1,
        }
    }

    /// The load generator's `--client`.
    pub(super) fn client(self) -> &'static str {
        match self {
            Self::Raftlog | Self::RaftlogSingle => "raftlog-tags",
            Self::Postgres => "postgres-tags",
            Self::Umadb => "umadb",
        }
    }
}

/// The rows are measured in this order, so that those that are compared follow each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum TagBenchRow {
    /// The time to read a tag with 10 events, with a single caller
    OneTagRead,
    /// The same for a subject
    OneSubjectLoad,
    /// Reads of such tags, with all callers
    TagReads,
    /// The same for subjects
    SubjectLoads,
    /// Commands on a subject
    SubjectCommands,
    /// Commands over two tags; the only row of the other systems
    TagCommands,
    /// Appends with a subject and four tags
    TaggedAppends,
    /// Appends with only a subject
    UntaggedAppends,
    /// The disk space of a tag, and the memory of a member with and without tags; fills two more stores, once
    Disk,
}

impl TagBenchRow {
    /// Each row with tags, and its counterpart without.
    pub(super) const PAIRS: [(Self, Self); 4] = [
        (Self::TagCommands, Self::SubjectCommands),
        (Self::OneTagRead, Self::OneSubjectLoad),
        (Self::TagReads, Self::SubjectLoads),
        (Self::TaggedAppends, Self::UntaggedAppends),
    ];

    /// `None` for the row that measures no calls.
    pub(super) fn calls(self) -> Option<MeasuredCalls> {
        let (workload, figure) = match self {
            Self::OneTagRead => ("tag-reads", CallFigure::OneRead),
            Self::OneSubjectLoad => ("subject-loads", CallFigure::OneRead),
            Self::TagReads => ("tag-reads", CallFigure::Reads),
            Self::SubjectLoads => ("subject-loads", CallFigure::Reads),
            Self::SubjectCommands => ("subject-commands", CallFigure::Commands),
            Self::TagCommands => ("tag-commands", CallFigure::Commands),
            Self::TaggedAppends => ("tagged-appends", CallFigure::Appends),
            Self::UntaggedAppends => ("untagged-appends", CallFigure::Appends),
            Self::Disk => return None,
        };
        Some(MeasuredCalls { workload, figure })
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct MeasuredCalls {
    /// The load generator's `--workload`.
    pub(super) workload: &'static str,
    pub(super) figure: CallFigure,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CallFigure {
    OneRead,
    Reads,
    Commands,
    Appends,
}

impl CallFigure {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::OneRead => "µs for one read",
            Self::Reads => "reads/s",
            Self::Commands => "commands/s",
            Self::Appends => "appends/s",
        }
    }
}
