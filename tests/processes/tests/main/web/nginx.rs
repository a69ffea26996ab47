//! nginx with the configuration of the guide.

use super::example;
use processes::http;
use processes::process::TestProcess;
use processes::wait::eventually;
use std::fs;
use tempfile::TempDir;
use test_support::requirements;

/// With this configuration, nginx writes nothing outside its directory, and is a single process.
const OUTER_CONFIG: &str = "
    daemon off; master_process off; pid nginx.pid; error_log stderr;
    events {}
    http {
        access_log off;
        client_body_temp_path body; proxy_temp_path proxy;
        fastcgi_temp_path fastcgi; scgi_temp_path scgi; uwsgi_temp_path uwsgi;
        EXAMPLE
    }";

/// A proxy that also serves an empty page.
pub(super) struct NginxProxy {
    process: Option<TestProcess>,
    directory: TempDir,
    port: u16,
}

impl NginxProxy {
    /// Starts it in front of three nodes, or skips the test.
    pub(super) async fn start(port: u16, nodes: [u16; 3]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut example = example("nginx", "upstream").replace(":3000;", &format!(":{port};"));
        for (usual, node) in (5001..).zip(nodes) {
            example = example.replace(&format!(":{usual} "), &format!(":{node} "));
        }
        let configuration = OUTER_CONFIG.replace("EXAMPLE", &example.replace("/srv/www", "."));
        fs::write(directory.path().join("nginx.conf"), configuration).unwrap();
        fs::write(
            directory.path().join("index.html"),
            "<!doctype html><title>page</title><body>",
        )
        .unwrap();
        let mut nginx = Self {
            process: None,
            directory,
            port,
        };
        nginx.start_again().await;
        nginx
    }

    pub(super) async fn start_again(&mut self) {
        let prefix = self.directory.path().to_str().unwrap();
        let arguments = ["-p", prefix, "-c", "nginx.conf", "-e", "stderr"];
        let process = TestProcess::spawn("nginx", &requirements::binary("nginx"), &arguments);
        let process = self.process.insert(process);
        eventually("nginx to listen", async || {
            assert!(process.is_running(), "nginx ended");
            http::get(self.port, "/").await
        })
        .await;
    }

    pub(super) async fn kill(&mut self) {
        self.process.take().expect("it runs").kill().await;
    }

    /// Whether it has failed to reach any node for a request.
    pub(super) fn has_found_no_node(&self, nodes: [u16; 3]) -> bool {
        let errors = self.process.as_ref().map_or_default(TestProcess::stderr);
        let has_failed = |node| {
            errors
                .iter()
                .any(|line| line.contains(&format!("127.0.0.1:{node}/")))
        };
        nodes.into_iter().all(has_failed)
    }
}
