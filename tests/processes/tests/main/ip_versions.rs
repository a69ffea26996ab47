//! Hosts with only one version of IP: network namespaces whose loopback interface lacks the address of the other.

use processes::binaries;
use processes::namespace::LinuxNamespace;
use processes::process::{self, FinishedProcess, TestProcess};
use std::path::Path;
use test_support::requirements;

const TOOLS: [&str; 3] = ["unshare", "nsenter", "ip"];

struct SingleStackHost(LinuxNamespace);

impl SingleStackHost {
    /// A host without this address. Skips the test if that is impossible.
    fn without(address: &str) -> Self {
        requirements::root("create network namespaces");
        for tool in TOOLS {
            requirements::binary(tool);
        }
        let made = LinuxNamespace::network().and_then(|namespace| {
            namespace.run(&["ip", "link", "set", "lo", "up"], "")?;
            namespace.run(&["ip", "address", "delete", address, "dev", "lo"], "")?;
            Ok(Self(namespace))
        });
        made.unwrap_or_else(|why| requirements::skip(&why))
    }

    /// `nsenter`, and its arguments to run a command with these flags.
    fn command(&self, program: &'static str, flags: &str) -> (String, Vec<String>) {
        let mut command = self.0.launcher();
        command.push(binaries::path(program).display().to_string());
        command.extend(flags.split(' ').map(str::to_owned));
        (command.remove(0), command)
    }

    fn start(&self, program: &'static str, flags: &str) -> TestProcess {
        let (launcher, arguments) = self.command(program, flags);
        TestProcess::spawn(program, Path::new(&launcher), &arguments)
    }

    async fn raftctl(&self, flags: &str) -> FinishedProcess {
        let (launcher, arguments) = self.command("raftctl", flags);
        process::run(Path::new(&launcher), &arguments, b"").await
    }
}

#[test_support::test]
async fn programs_work_with_their_defaults_where_one_version_of_ip_is_missing() {
    for (missing, own) in [("127.0.0.1/8", "[::1]"), ("::1/128", "127.0.0.1")] {
        let machine = SingleStackHost::without(missing);
        let directory = tempfile::tempdir().expect("cannot make a temporary directory");
        let directory = directory.path().display();
        let _replicator = machine.start(
            "raft-replicator",
            &format!("--id 1 --data-dir {directory}/q4node1"),
        );
        let flags = format!("--id 1 --peer 1={own}:5001 --data-dir {directory}/node1");
        let _node = machine.start("raft-node", &flags);
        machine
            .raftctl("submit --wait-for executed --timeout 60s hello")
            .await
            .expect(0, &[]);
        machine.raftctl("watch").await.expect(0, &["hello"]);
        // Three nodes, three replicators and a client.
        machine
            .raftctl("demo --nodes 3 --base-port 5101 --operations 2 --interval 100ms --no-heartbeats")
            .await
            .expect(0, &["node3"]);
    }
}
