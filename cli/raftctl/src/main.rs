//! The binary `raftctl`.

fn main() -> std::process::ExitCode {
    raftctl::main()
}
