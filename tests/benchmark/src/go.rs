//! Runs the load generator in `tests/benchmark/go`, which calls each system through its own Go client.

use std::{ffi::OsString, path::PathBuf};

use anyhow::{Context as _, Error, Result, ensure};
use serde::Deserialize;
use test_support::requirements::find_on_path;
use tokio::{process::Command, sync::OnceCell};

use crate::{
    figures::{P50, P99, RATE, Sample},
    server::{Port, Servers, flag, flush_disks},
};

/// A run of the load generator.
pub(crate) struct Load {
    /// The value of `--client`.
    pub(crate) client: &'static str,
    /// The members that the client knows.
    pub(crate) members: Vec<u16>,
    /// Its other flags.
    pub(crate) flags: Vec<OsString>,
}

#[derive(Debug, Deserialize)]
struct Output {
    operations_per_second: f64,
    p50_milliseconds: Option<f64>,
    p99_milliseconds: Option<f64>,
}

impl Load {
    /// Runs on all threads.
    pub(crate) async fn once(&self, servers: &mut Servers) -> Result<Sample> {
        Ok(self.run(servers, None).await?.sample())
    }

    /// Runs on one thread and then on all threads, and returns the faster. A client that batches gains from one thread, and a client that
    /// is short of CPU time from several.
    pub(crate) async fn fastest(&self, servers: &mut Servers) -> Result<Sample> {
        let one = self.run(servers, Some("1")).await?;
        let all = self.run(servers, None).await?;
        let is_one_faster = one.operations_per_second > all.operations_per_second;
        Ok(if is_one_faster { one } else { all }.sample())
    }

    async fn run(&self, servers: &mut Servers, threads: Option<&str>) -> Result<Output> {
        let address = |&member: &u16| servers.address(Port::Clients, member);
        let addresses: Vec<String> = self.members.iter().map(address).collect();
        let mut command = Command::new(binary().await?);
        command
            .args([
                flag("client", self.client),
                flag("addresses", addresses.join(",")),
            ])
            .args(&self.flags)
            .envs(threads.map(|threads| ("GOMAXPROCS", threads)))
            .kill_on_drop(true);
        flush_disks().await;
        let output = command
            .output()
            .await
            .context("cannot run the Go load generator")?;
        servers.check()?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        let why = stderr.lines().last().unwrap_or_default();
        ensure!(output.status.success(), "the Go client failed: {why}");
        Ok(serde_json::from_slice(&output.stdout)?)
    }
}

impl Output {
    fn sample(self) -> Sample {
        let mut sample = vec![(RATE, self.operations_per_second)];
        sample.extend(self.p50_milliseconds.map(|value| (P50, value)));
        sample.extend(self.p99_milliseconds.map(|value| (P99, value)));
        sample
    }
}

/// Builds the load generator at its first use, next to this binary.
async fn binary() -> Result<&'static PathBuf> {
    static BUILT: OnceCell<PathBuf> = OnceCell::const_new();
    let build = async || {
        find_on_path("go").context("go is not on PATH: install Go, or choose other --cases")?;
        let binary = std::env::current_exe()?.with_file_name("benchmark-go-load");
        processes::go::build("tests/benchmark/go", "./load", &binary).map_err(Error::msg)?;
        Ok(binary)
    };
    BUILT.get_or_try_init(build).await
}
