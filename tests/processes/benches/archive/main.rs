//! Measures archives, with a real S3 server on this host.
//!
//! `cargo bench --profile dist -p processes --bench archive -- writers`, or `-- restore`

mod restore;
mod writers;

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use processes::cluster::Cluster;
use processes::s3::S3;
use test_support::requirements;

const URL: &str = "s3://backups/archive";

/// Measures archives.
#[derive(Debug, Parser)]
struct Arguments {
    #[command(subcommand)]
    measurement: Option<Measurement>,
    /// Passed by Cargo
    #[arg(long, hide = true, global = true)]
    bench: bool,
}

#[derive(Debug, Subcommand)]
enum Measurement {
    /// The throughput of writers with and without an archiver (default)
    Writers(writers::Arguments),
    /// Rate and memory of a large restore, compared with a plain copy
    Restore(restore::Arguments),
}

#[tokio::main]
async fn main() -> ExitCode {
    let judged = match Arguments::parse().measurement {
        None => writers::measure(&writers::Arguments::parse_from(["writers"])).await,
        Some(Measurement::Writers(arguments)) => writers::measure(&arguments).await,
        Some(Measurement::Restore(arguments)) => restore::measure(&arguments).await,
    };
    if let Err(why) = judged {
        eprintln!("{why}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

async fn start_s3(cluster: &Cluster) -> Result<S3, String> {
    requirements::find_on_path("versitygw")
        .ok_or("versitygw is not on PATH: see docs/internals/testing.md")?;
    Ok(S3::start(cluster, &cluster.directory().join("s3"), &[]).await)
}

/// The archive at [`URL`], without the server.
fn directory_url(s3: &S3) -> String {
    format!("file://{}/archive", s3.bucket().display())
}
