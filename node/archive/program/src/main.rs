//! The program `raftctl-archive`: raftctl with archives in S3, whose client takes long to compile. `raftctl archive` starts it for S3.

mod address;
mod bucket;
mod checked;
mod client;
mod container;
mod credentials;
mod failure;
mod settings;

use std::{process::ExitCode, sync::Arc};

fn main() -> ExitCode {
    raftctl::main_with(|location, endpoint| {
        let bucket = bucket::Bucket::open(location, endpoint)?;
        Ok(Arc::new(bucket))
    })
}
