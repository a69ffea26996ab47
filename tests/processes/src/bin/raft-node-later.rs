//! A later version of `raft-node` for tests: it supports one more feature level.

use raftlog_model::feature::FeatureLevelRange;

fn main() -> std::process::ExitCode {
    raftlog_server::main_of_version(FeatureLevelRange::REHEARSAL, std::env::args_os())
}
