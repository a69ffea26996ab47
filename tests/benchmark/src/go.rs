//! Runs the load generator in `tests/benchmark/go`, which calls each system through its own Go client.

use std::{
    ffi::OsString,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Error, Result};
use processes::binaries::workspace;
use serde::Deserialize;
use test_support::requirements::find_on_path;
use tokio::sync::OnceCell;

use crate::{
    results::{BenchSample, P50, P99, RATE},
    server::{BenchServers, PortPurpose, flag, flush_disks},
    statistics::ratio,
    tool,
};

const MODULE: &str = "tests/benchmark/go";

/// A run of the load generator.
pub(crate) struct GoLoadGenerator {
    /// The value of `--client`.
    pub(crate) client: &'static str,
    /// The members that the client knows.
    pub(crate) members: Vec<u16>,
    /// Its other flags.
    pub(crate) flags: Vec<OsString>,
}

/// The threads of the load generator. A client that batches gains from one, and a client that is short of CPU time from several.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LoadGeneratorThreads {
    One,
    All,
}

/// The result of a run.
#[derive(Debug, Deserialize)]
pub(crate) struct LoadGeneratorReport {
    /// The number of acknowledged writes, including those of the warm-up.
    #[serde(default)]
    pub(crate) written: u64,
    pub(crate) operations_per_second: Option<f64>,
    pub(crate) p50_milliseconds: Option<f64>,
    p99_milliseconds: Option<f64>,
    first_milliseconds: Option<f64>,
    operations_per_second_after_first: Option<f64>,
    delay_milliseconds: Option<f64>,
    downloaded_per_handled: Option<f64>,
    pub(crate) attempts_per_command: Option<f64>,
}

impl GoLoadGenerator {
    /// Runs on all threads.
    pub(crate) async fn once(&self, servers: &mut BenchServers) -> Result<BenchSample> {
        Ok(self.run(servers, LoadGeneratorThreads::All).await?.sample())
    }

    pub(crate) async fn run(
        &self,
        servers: &mut BenchServers,
        threads: LoadGeneratorThreads,
    ) -> Result<LoadGeneratorReport> {
        let mut command = Command::new(binary().await?);
        command
            .arg(flag("client", self.client))
            .args(&self.flags)
            .envs((threads == LoadGeneratorThreads::One).then_some(("GOMAXPROCS", "1")));
        LoadGeneratorReport::collect(command, servers, &self.members).await
    }
}

impl LoadGeneratorReport {
    /// Runs a load generator with the addresses of these members.
    pub(crate) async fn collect(
        mut generator: Command,
        servers: &mut BenchServers,
        members: &[u16],
    ) -> Result<Self> {
        let address = |&member: &u16| servers.address(PortPurpose::Clients, member);
        let addresses: Vec<String> = members.iter().map(address).collect();
        generator.arg(flag("addresses", addresses.join(",")));
        flush_disks().await;
        let output = tool::run(generator).await;
        servers.check()?;
        Ok(serde_json::from_slice(&output?)?)
    }

    pub(crate) fn sample(self) -> BenchSample {
        let commits = self.delay_milliseconds.zip(self.p50_milliseconds);
        let figures = [
            (RATE, self.operations_per_second),
            (P50, self.p50_milliseconds),
            (P99, self.p99_milliseconds),
            ("ms to the first operation", self.first_milliseconds),
            (
                "operations/s after the first",
                self.operations_per_second_after_first,
            ),
            ("bytes downloaded per byte handled", self.downloaded_per_handled),
            ("p50 from commit to worker in ms", self.delay_milliseconds),
            (
                "the same / p50 of a commit",
                commits.and_then(|(delay, commit)| ratio(delay, commit)),
            ),
        ];
        figures
            .into_iter()
            .filter_map(|(figure, value)| Some((figure, value?)))
            .collect()
    }
}

/// Builds the load generator at its first use, next to this binary.
pub(crate) async fn binary() -> Result<&'static PathBuf> {
    static BUILT: OnceCell<PathBuf> = OnceCell::const_new();
    let build = async || {
        find_on_path("go").context("go is not on PATH: install Go, or choose other --cases")?;
        let binary = std::env::current_exe()?.with_file_name("benchmark-go-load");
        processes::go::build(MODULE, "./load", &binary).map_err(Error::msg)?;
        Ok(binary)
    };
    BUILT.get_or_try_init(build).await
}

/// Builds the load generator with the Go SDK in the directory `sdk`. Copies of `go.mod` and `go.sum` are left next to the binary.
pub(crate) async fn build_with_sdk(sdk: &Path, binary: &Path) -> Result<()> {
    find_on_path("go").context("go is not on PATH: install Go")?;
    for extension in ["mod", "sum"] {
        let original = workspace().join(MODULE).join(format!("go.{extension}"));
        fs::copy(original, binary.with_extension(extension))?;
    }
    let modfile = flag("modfile", binary.with_extension("mod").display());
    let mut edit = processes::go::command(MODULE);
    edit.args(["mod", "edit"]).arg(&modfile);
    edit.arg(flag(
        "replace",
        format_args!("raftlog.io/sdk/go={}", sdk.display()),
    ));
    tool::run(edit).await?;
    let mut build = processes::go::command(MODULE);
    build.args(["build", "-mod=mod", "-tags=any_sdk"]).arg(&modfile);
    build.arg("-o").arg(binary).arg("./load");
    tool::run(build).await.map(drop)
}
