//! The program `raftctl`.

fn main() -> std::process::ExitCode {
    raftctl::main()
}
