//! A real S3 server on loopback: versitygw, whose buckets are directories.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use rustix::process::Signal;
use test_support::requirements;

use crate::binaries;
use crate::cluster::TestCluster;
use crate::http;
use crate::process::{self, FinishedProcess, TestProcess};
use crate::wait::eventually;

/// The binary, from the Go module `github.com/versity/versitygw`.
const PROGRAM: &str = "versitygw";
/// The bucket that exists at the start.
pub const BUCKET: &str = "backups";
/// The access key.
pub const KEY: &str = "raftlog";
/// The secret key.
pub const SECRET: &str = "a-secret-of-the-test";

/// An S3 server, which keeps its buckets when it is killed and started again.
#[derive(Debug)]
pub struct TestS3Server {
    program: PathBuf,
    directory: PathBuf,
    port: u16,
    extra_flags: Vec<String>,
    process: Option<TestProcess>,
}

impl TestS3Server {
    /// Starts a server for a cluster, with its buckets in `directory`. Skips the test if its binary is missing.
    pub async fn start(cluster: &TestCluster, directory: &Path, more: &[&str]) -> Self {
        let program = requirements::go_binary(PROGRAM);
        std::fs::create_dir_all(directory.join(BUCKET)).expect("a bucket can be created");
        let mut server = Self {
            program,
            directory: directory.to_owned(),
            port: cluster.spare_port(0),
            extra_flags: more.iter().map(|&flag| flag.to_owned()).collect(),
            process: None,
        };
        server.restart().await;
        server
    }

    /// Starts the server again, and waits until it responds.
    pub async fn restart(&mut self) {
        let address = format!("127.0.0.1:{}", self.port);
        let mut arguments = vec!["--port", &address, "--health", "/health"];
        arguments.extend(self.extra_flags.iter().map(String::as_str));
        let directory = self.directory.display().to_string();
        arguments.extend(["posix", &directory]);
        let environment = [("ROOT_ACCESS_KEY", KEY), ("ROOT_SECRET_KEY", SECRET)];
        let process = TestProcess::spawn_with("s3", &self.program, &arguments, &environment, Stdio::null());
        self.process = Some(process);
        if !self.is_secured() {
            let port = self.port;
            eventually("the S3 server to answer", async || {
                http::get(port, "/health").await.map(drop)
            })
            .await;
        }
    }

    fn is_secured(&self) -> bool {
        self.extra_flags.iter().any(|flag| flag == "--cert")
    }

    /// Sends SIGKILL, and waits for the end.
    pub async fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.kill().await;
        }
    }

    /// Sends a signal.
    pub fn signal(&mut self, signal: Signal) {
        if let Some(process) = &mut self.process {
            process.signal(signal);
        }
    }

    /// The port on 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The directory of the bucket.
    pub fn bucket(&self) -> PathBuf {
        self.directory.join(BUCKET)
    }

    /// The variables that raftctl needs. Later pairs take precedence.
    pub fn environment(&self) -> Vec<(&'static str, String)> {
        let scheme = if self.is_secured() { "https" } else { "http" };
        vec![
            ("AWS_ENDPOINT_URL", format!("{scheme}://127.0.0.1:{}", self.port)),
            ("AWS_ACCESS_KEY_ID", KEY.to_owned()),
            ("AWS_SECRET_ACCESS_KEY", SECRET.to_owned()),
        ]
    }

    /// Runs `raftctl archive` with other variables too.
    pub async fn archive_with(
        &self,
        cluster: &TestCluster,
        arguments: &[&str],
        more: &[(&'static str, &str)],
    ) -> FinishedProcess {
        let mut environment = self.environment();
        environment.extend(more.iter().map(|(name, value)| (*name, (*value).to_owned())));
        let arguments = cluster.with_addresses(&[&["archive"], arguments].concat());
        process::run_with(
            binaries::path("raftctl"),
            &arguments,
            &borrowed(&environment),
            &[],
        )
        .await
    }

    /// Runs `raftctl archive`.
    pub async fn archive(&self, cluster: &TestCluster, arguments: &[&str]) -> FinishedProcess {
        self.archive_with(cluster, arguments, &[]).await
    }

    /// Starts `raftctl archive`.
    pub fn start_archive(&self, name: &str, cluster: &TestCluster, arguments: &[&str]) -> TestProcess {
        self.start_archive_with(name, cluster, arguments, &[])
    }

    /// Starts `raftctl archive` with other variables too.
    pub fn start_archive_with(
        &self,
        name: &str,
        cluster: &TestCluster,
        arguments: &[&str],
        more: &[(&'static str, &str)],
    ) -> TestProcess {
        let arguments = cluster.with_addresses(&[&["archive"], arguments].concat());
        let environment = self.environment();
        let raftctl = binaries::path("raftctl");
        TestProcess::spawn_with(
            name,
            raftctl,
            &arguments,
            &[&borrowed(&environment), more].concat(),
            Stdio::null(),
        )
    }
}

fn borrowed<'a>(environment: &'a [(&'static str, String)]) -> Vec<(&'static str, &'a str)> {
    environment
        .iter()
        .map(|(name, value)| (*name, &value[..]))
        .collect()
}
