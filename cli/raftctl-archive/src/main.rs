//! `raftctl-archive` is `raftctl`. Scripts, and `raftctl` of version 0.1.0, call it by this name for archives in S3.

fn main() -> std::process::ExitCode {
    raftctl::main()
}
