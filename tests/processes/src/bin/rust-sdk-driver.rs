//! `rust-sdk-driver ADDRESS[,ADDRESS...]`: the driver of the Rust SDK as a process, for scenarios that need an environment of their own.

use std::process::ExitCode;

#[tokio::main]
async fn main() -> ExitCode {
    let addresses = std::env::args().nth(1).unwrap_or_default();
    match processes::drivers::serve_rust_driver(&addresses).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}
