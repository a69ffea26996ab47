//! The rows of the table, and how each is measured.

use clap::ValueEnum;

use super::clients::GeneratorClient;

/// The rows are measured in this order. Commands make subjects longer, so loads come first, and the fastest commands last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum CommandBenchRow {
    /// Loads in the first second after the files have left the page cache
    ColdLoads,
    /// Loads of random subjects
    Loads,
    /// The time of a load, with a single caller
    OneLoad,
    /// Loads with the Go SDK of --baseline-sdks, against both builds
    BaselineSdkLoads,
    /// Loads over HTTP, from Go
    HttpLoads,
    /// Loads with the Rust SDK
    RustLoads,
    /// Loads with the Python SDK
    PythonLoads,
    /// Loads with the TypeScript SDK; needs npm ci in sdk/typescript
    TypescriptLoads,
    /// Loads with the Java SDK; needs a JDK and Maven
    JavaLoads,
    /// The time of a command, with a single caller
    OneCommand,
    /// Commands with the TypeScript SDK
    TypescriptCommands,
    /// Commands with the Java SDK
    JavaCommands,
    /// Commands with the Python SDK
    PythonCommands,
    /// Commands over HTTP, from Go
    HttpCommands,
    /// Commands with the Rust SDK
    RustCommands,
    /// Commands on random subjects: a load, and an append on the condition that the subject is unchanged
    Commands,
    /// Appends on the condition that the subject is new
    NewSubjects,
    /// The time to load all events of a long subject
    LongLoad,
    /// Loads in a cluster with ten times the subjects
    ManyLoads,
    /// Commands in that cluster
    ManyCommands,
}

/// The subjects with which a cluster is filled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SubjectScale {
    Normal,
    Tenfold,
}

/// The result that a row takes from its load generator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RowStatistic {
    /// Calls per second, of all callers.
    Rate,
    /// The median time of a single caller's calls, in µs.
    Latency,
}

impl CommandBenchRow {
    pub(super) fn figure(self) -> &'static str {
        match self {
            Self::Loads | Self::ManyLoads => "loads/s",
            Self::ColdLoads => "loads/s from cold files",
            Self::OneLoad => "µs for one load",
            Self::BaselineSdkLoads => "loads/s with the baseline's SDK",
            Self::HttpLoads => "loads/s over HTTP",
            Self::RustLoads => "loads/s from Rust",
            Self::PythonLoads => "loads/s from Python",
            Self::TypescriptLoads => "loads/s from TypeScript",
            Self::JavaLoads => "loads/s from Java",
            Self::OneCommand => "µs for one command",
            Self::TypescriptCommands => "commands/s from TypeScript",
            Self::JavaCommands => "commands/s from Java",
            Self::PythonCommands => "commands/s from Python",
            Self::HttpCommands => "commands/s over HTTP",
            Self::RustCommands => "commands/s from Rust",
            Self::Commands | Self::ManyCommands => "commands/s",
            Self::NewSubjects => "new subjects/s",
            Self::LongLoad => "µs to load the long subject",
        }
    }

    /// The load generator's `--workload`.
    pub(super) fn workload(self) -> &'static str {
        match self {
            Self::ColdLoads
            | Self::Loads
            | Self::OneLoad
            | Self::BaselineSdkLoads
            | Self::HttpLoads
            | Self::RustLoads
            | Self::PythonLoads
            | Self::TypescriptLoads
            | Self::JavaLoads
            | Self::ManyLoads => "loads",
            Self::OneCommand
            | Self::TypescriptCommands
            | Self::JavaCommands
            | Self::PythonCommands
            | Self::HttpCommands
            | Self::RustCommands
            | Self::Commands
            | Self::ManyCommands => "commands",
            Self::NewSubjects => "new-subjects",
            Self::LongLoad => "long-load",
        }
    }

    /// The client of a row that the peers do not have. Other rows use the Go client of each system.
    pub(super) fn special_client(self) -> Option<GeneratorClient> {
        match self {
            Self::BaselineSdkLoads => Some(GeneratorClient::Go("raftlog")),
            Self::HttpLoads | Self::HttpCommands => Some(GeneratorClient::Go("raftlog-http")),
            Self::RustLoads | Self::RustCommands => Some(GeneratorClient::Rust),
            Self::PythonLoads | Self::PythonCommands => Some(GeneratorClient::Python),
            Self::TypescriptLoads | Self::TypescriptCommands => Some(GeneratorClient::Typescript),
            Self::JavaLoads | Self::JavaCommands => Some(GeneratorClient::Java),
            _ => None,
        }
    }

    pub(super) fn scale(self) -> SubjectScale {
        match self {
            Self::ManyLoads | Self::ManyCommands => SubjectScale::Tenfold,
            _ => SubjectScale::Normal,
        }
    }

    pub(super) fn statistic(self) -> RowStatistic {
        match self {
            Self::OneLoad | Self::OneCommand | Self::LongLoad => RowStatistic::Latency,
            _ => RowStatistic::Rate,
        }
    }
}
