//! A replicated key-value store, as an example to copy: a state machine on the Raft Log Replicator that keeps
//! its values in a `redb` file.
//!
//! It listens at `STATE_MACHINE_LISTEN`, and stores its data in the directory `STATE_MACHINE_DATA_DIR`.
//! [`command`] describes the operations and queries.

mod command;
mod encoding;
mod store;

use std::env;
use std::process::ExitCode;

use state_machine::{Listen, serve};
use store::Store;

const USAGE: &str = "\
A replicated key-value store: the state machine of a raft-replicator with --executor state-machine.

Usage: key-value

Environment:
  STATE_MACHINE_LISTEN    IP:PORT or unix:///PATH, where the replicator calls it [default: 127.0.0.1:7001]
  STATE_MACHINE_DATA_DIR  The directory of its data [default: ./data/key-value]";

fn main() -> ExitCode {
    // Other arguments are ignored, as in the first release.
    if env::args_os().any(|argument| argument == "--help" || argument == "-h") {
        println!("{USAGE}");
        return ExitCode::SUCCESS;
    }
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("key-value: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run() -> Result<(), Box<dyn std::error::Error>> {
    let variable = |name: &str, default: &str| env::var(name).unwrap_or_else(|_| default.to_owned());
    let listen: Listen = variable("STATE_MACHINE_LISTEN", "127.0.0.1:7001").parse()?;
    let directory = variable("STATE_MACHINE_DATA_DIR", "./data/key-value");
    let store =
        Store::open(directory.as_ref()).map_err(|error| format!("cannot open {directory}: {error}"))?;
    Ok(serve(&listen, store)?)
}
