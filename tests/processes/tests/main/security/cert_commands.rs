//! `raftctl cert init`, `add`, `issue` and `renew`: their files, and a cluster that follows the commands that they print.

use processes::binaries;
use processes::cluster::LinuxNamespaceHost;
use processes::http;
use processes::network::{self, LinuxNamespaceNetwork};
use processes::process::{self, FinishedProcess, TestProcess};
use processes::wait::eventually;
use raftlog_tls::ca::{CertificateAuthority, CertificatePurpose, PemCertAndKey, VALIDITY};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::net::Ipv4Addr;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, SystemTime};
use tempfile::TempDir;

/// The exit code of raftctl after a rejection.
const REJECTED: i32 = 3;

/// The home directory of a user, with a shell that finds the programs.
struct UserHome {
    directory: TempDir,
    /// Runs a command on the user's host.
    launcher: Vec<String>,
}

impl UserHome {
    fn new() -> Self {
        Self::on(Vec::new())
    }

    fn on(launcher: Vec<String>) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        Self { directory, launcher }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
    }

    /// The program and the arguments that run a line of the shell. With this umask, a file is private only if its creator asks for it.
    fn shell(&self, line: &str) -> (PathBuf, Vec<String>) {
        let raftctl = binaries::path("raftctl");
        let programs = raftctl.parent().expect("a directory").display();
        let home = self.directory.path().display();
        let script = format!("export HOME='{home}' PATH='{programs}':$PATH; cd; umask 0; {line}");
        let mut words = self.launcher.clone();
        words.extend(["sh".to_owned(), "-c".to_owned(), script]);
        (words.remove(0).into(), words)
    }

    async fn run(&self, line: &str) -> FinishedProcess {
        let (program, arguments) = self.shell(line);
        let finished = process::run(&program, &arguments, b"").await;
        let said = finished.text() + &finished.stderr.concat();
        assert!(!said.contains("PRIVATE KEY"), "{line} prints a key");
        finished
    }

    async fn json(&self, line: &str) -> Value {
        let finished = self.run(&format!("{line} -o json")).await;
        serde_json::from_slice(&finished.expect(0, &[]).stdout).expect("JSON")
    }

    fn start(&self, line: &str) -> TestProcess {
        let (program, arguments) = self.shell(&format!("exec {}", line.trim_end_matches('&')));
        TestProcess::spawn_with(line, &program, &arguments, &[], Stdio::null())
    }

    /// Waits until a command ends with this code, and has these words in its output.
    async fn wait_for(&self, line: &str, code: i32, words: &str) {
        eventually(line, async || {
            let finished = self.run(line).await;
            let said = finished.text() + &finished.stderr.concat();
            (finished.code == code && said.contains(words))
                .then_some(())
                .ok_or(said)
        })
        .await;
    }

    /// The mode and the contents of everything in the directory.
    fn tree(&self) -> BTreeMap<String, (u32, Vec<u8>)> {
        let mut tree = BTreeMap::new();
        let mut directories = vec![self.path("")];
        while let Some(directory) = directories.pop() {
            for entry in fs::read_dir(directory).expect("a directory") {
                let path = entry.expect("an entry").path();
                let data = path.symlink_metadata().expect("metadata");
                let name = path.strip_prefix(self.directory.path()).expect("a path below");
                let state = (
                    data.permissions().mode() & 0o777,
                    fs::read(&path).unwrap_or_default(),
                );
                tree.insert(name.display().to_string(), state);
                directories.extend(data.is_dir().then_some(path));
            }
        }
        tree
    }

    /// Checks that a command fails with these words, and changes nothing.
    async fn refuses(&self, line: &str, code: i32, words: &[&str]) {
        let before = self.tree();
        self.run(line).await.expect(code, words);
        assert_eq!(self.tree(), before, "{line} has changed files");
    }

    /// Replaces a certificate by one that was created at that time, by the CA in these files.
    fn issue_at(&self, ca: &str, file: &str, host: &str, time: SystemTime) {
        let ca = CertificateAuthority::open(PemCertAndKey {
            certificate: self.read(&format!("{ca}.crt")),
            key: self.read(&format!("{ca}.key")),
        });
        let names = [host, "localhost", "127.0.0.1", "::1"].map(str::to_owned);
        let pair = ca.and_then(|ca| ca.issue(host, &names, CertificatePurpose::Member, time));
        self.write_pair(file, &pair.expect("a certificate"));
    }

    fn write_pair(&self, file: &str, pair: &PemCertAndKey) {
        for (end, text) in [("crt", &pair.certificate), ("key", &pair.key)] {
            fs::write(self.path(&format!("{file}.{end}")), text).expect("a file");
        }
    }
}

/// The commands of each step of a report.
fn steps(report: &Value) -> Vec<Vec<String>> {
    let steps = report["next"].as_array().expect("steps").iter();
    steps
        .map(|step| serde_json::from_value(step["commands"].clone()).expect("commands"))
        .collect()
}

#[test_support::test]
async fn init_writes_private_files_and_keeps_the_keys_of_the_cas_from_hosts() {
    let home = UserHome::new();
    let line = "raftctl cert init Node1.Example node1.example:5001 10.0.0.2:7000,10.0.0.2:7001 FD00::3 --folder 'my certs/a'";
    let report = home.json(line).await;
    assert_eq!(
        report["peers"],
        "1=node1.example:5001,2=10.0.0.2:7000,3=10.0.0.2:7001,4=[fd00::3]:5001"
    );
    let commands = steps(&report).concat().join("\n");
    for part in [
        "scp -rp 'my certs/a/fd00::3' '[fd00::3]:raftlog-tls'",
        "--listen '[::]:7000'",
    ] {
        assert!(commands.contains(part), "{commands}");
    }
    let tree = home.tree();
    let ca_keys = ["peer", "client"].map(|ca| home.read(&format!("my certs/a/{ca}-ca.key")));
    for host in ["node1.example", "10.0.0.2", "fd00::3"] {
        let directory = format!("my certs/a/{host}/");
        let files = tree.keys().filter_map(|path| path.strip_prefix(&directory));
        let files: Vec<&str> = files.collect();
        assert_eq!(
            files,
            [
                "access.yaml",
                "client-ca.crt",
                "member.crt",
                "member.key",
                "peer-ca.crt"
            ]
        );
        assert!(
            files
                .iter()
                .all(|file| !ca_keys.contains(&home.read(&format!("{directory}{file}"))))
        );
    }
    for (path, (mode, contents)) in tree.iter().filter(|(path, _)| path.starts_with("my certs")) {
        let expected = match String::from_utf8_lossy(contents) {
            text if text.is_empty() => 0o700,
            text if text.contains("PRIVATE KEY") => 0o600,
            _ => 0o644,
        };
        assert_eq!(*mode, expected, "{path}");
    }
    let saved: Value = serde_json::from_str(&home.read(".config/raftctl/config.json")).expect("JSON");
    let key = saved["contexts"]["cluster"]["tls"]["key"].as_str().map(Path::new);
    assert!(
        key.is_some_and(|key| key.is_absolute() && key.is_file()),
        "{saved}"
    );
}

#[test_support::test]
async fn a_refused_or_failed_command_changes_nothing() {
    let home = UserHome::new();
    for host in ["../x", "admin.crt", "'*.example'", "0.0.0.0", "b:0"] {
        home.refuses(&format!("raftctl cert init a {host}"), 2, &["IP address"])
            .await;
    }
    home.refuses("raftctl cert add a", 1, &["raftctl cert init"])
        .await;
    home.refuses("raftctl cert renew", 1, &["raftctl cert init"])
        .await;
    // The context is written last.
    fs::write(home.path("file"), "x").expect("a file");
    let unwritable = "RAFTCTL_CONFIG=file/config.json raftctl cert init a --folder new/certs";
    home.refuses(unwritable, 1, &["RAFTCTL_CONFIG"]).await;
    symlink("nowhere", home.path("taken")).expect("a link");
    home.refuses("raftctl cert init a taken", 1, &["taken exists"])
        .await;

    home.run("raftctl cert init a").await.expect(0, &[]);
    for (line, code, words) in [
        ("init b", 1, "raftctl cert add"),
        (
            "init b --folder other --context cluster",
            1,
            "is saved as cluster",
        ),
        ("add b A", 1, "a exists"),
        ("renew a b", 1, "\"b\""),
        ("renew ../a", 1, "no certificate"),
        ("issue app --group applications", 1, "app.crt exists"),
        ("issue b --member --group applications", 2, "--group"),
    ] {
        home.refuses(&format!("raftctl cert {line}"), code, &[words])
            .await;
    }
    fs::write(home.path("access.yaml"), "rule: []").expect("a file");
    home.refuses("raftctl cert add b", 1, &["access.yaml", "invalid"])
        .await;
}

#[test_support::test]
async fn a_second_cluster_leaves_the_saved_one_in_use() {
    let home = UserHome::new();
    let first = home.run("raftctl cert init a --folder first").await;
    first.expect(0, &["saved cluster, which is in use", "raftctl health --wait"]);
    let second = home.run("raftctl cert init b --folder second").await;
    second.expect(
        0,
        &[
            "cluster stays in use",
            "raftctl --context cluster-2 health --wait",
        ],
    );
    let added = home.run("raftctl cert add c --folder second").await;
    added.expect(0, &["raftctl --context cluster-2 member add c:5001"]);
    let again = home
        .run("rm -r second; raftctl cert init d --folder second")
        .await;
    again.expect(0, &["replaces the previous cluster-2"]);
    home.run("raftctl cert init e --folder third --context shop")
        .await
        .expect(0, &["saved shop"]);
    let saved = home.json("raftctl context list").await;
    let saved = saved.as_array().expect("a list").iter();
    let saved: Vec<String> = saved
        .map(|it| format!("{} {}", it["endpoints"][0], it["in_use"]))
        .collect();
    assert_eq!(
        saved,
        [
            r#""https://a:5001" true"#,
            r#""https://d:5001" false"#,
            r#""https://e:5001" false"#
        ]
    );
}

#[test_support::test]
async fn renewal_keeps_keys_rules_and_previous_certificates_and_includes_a_ca_in_its_last_year() {
    let home = UserHome::new();
    home.run("raftctl cert init a b").await.expect(0, &[]);
    let foreign = "raftctl cert ca --folder x; raftctl cert issue planted --group administrators --folder x; mv x/planted.crt .";
    home.run(foreign).await.expect(0, &[]);
    home.refuses("raftctl cert renew a planted", 1, &["no CA in the folder"])
        .await;
    fs::write(home.path("b/access.yaml"), "rules: []").expect("a file");
    let before = home.tree();
    let renewed = home.run("raftctl cert renew").await;
    renewed.expect(0, &["skipped planted.crt", "b/access.yaml differs"]);
    let after = home.tree();
    let changed: Vec<&String> = before
        .keys()
        .filter(|path| before[*path] != after[*path])
        .collect();
    assert_eq!(changed, ["a/member.crt", "admin.crt", "app.crt", "b/member.crt"]);
    assert!(
        changed
            .iter()
            .all(|path| after[&format!("{path}.1")] == before[*path])
    );
    home.run("raftctl cert renew A/ a")
        .await
        .expect(0, &["a/member.crt.2"]);
    assert!(!home.path("a/member.crt.3").exists());

    let old = CertificateAuthority::create("old", SystemTime::now() - VALIDITY + Duration::from_hours(24));
    home.write_pair("peer-ca", old.expect("a CA").pair());
    home.run("raftctl cert add c")
        .await
        .expect(0, &["b/access.yaml differs"]);
    let previous = home.read("peer-ca.crt");
    home.run("raftctl cert renew")
        .await
        .expect(0, &["Give peer-ca.crt to all"]);
    assert_ne!(home.read("peer-ca.crt"), previous);
    assert_eq!(home.read("c/peer-ca.crt"), home.read("peer-ca.crt"));
    assert_eq!(home.read("a/peer-ca.crt").as_bytes(), before["a/peer-ca.crt"].1);
}

/// An administrator, and the hosts of a cluster.
struct HostsByHand {
    /// These end before their directories are removed.
    servers: Vec<TestProcess>,
    admin: UserHome,
    hosts: Vec<(String, UserHome)>,
}

impl HostsByHand {
    /// Runs the printed `scp` commands, as copies into the hosts' homes.
    async fn copy(&self, commands: &[String]) {
        for command in commands {
            let (from, to) = command
                .strip_prefix("scp ")
                .and_then(|rest| rest.rsplit_once(' '))
                .expect("scp");
            let (address, path) = to.split_once(':').expect("HOST:PATH");
            let (_, home) = self
                .hosts
                .iter()
                .find(|(host, _)| host == address)
                .expect("a host");
            let copied = self
                .admin
                .run(&format!("cp {from} '{}'", home.path(path).display()))
                .await;
            copied.expect(0, &[]);
        }
    }

    /// Copies a file of the administrator to every host that has its directory. `HOST` in its name stands for the host.
    fn distribute(&self, file: &str) {
        let has_directory = |(_, home): &&(String, UserHome)| home.path("raftlog-tls").exists();
        for (address, home) in self.hosts.iter().filter(has_directory) {
            let from = self.admin.path(&file.replace("HOST", address));
            let to = home.path("raftlog-tls").join(from.file_name().expect("a name"));
            fs::copy(from, to).expect("a copy");
        }
    }

    /// The beginning of a command of a client.
    fn client(&self, name: &str) -> String {
        let host = &self.hosts[0].0;
        format!("raftctl --endpoints {host} --cacert peer-ca.crt --cert {name}.crt --key {name}.key")
    }

    async fn found(&mut self) {
        let founders: Vec<&str> = self.hosts[..3].iter().map(|(host, _)| host.as_str()).collect();
        let report = self
            .admin
            .json(&format!("raftctl cert init {}", founders.join(" ")))
            .await;
        let steps = steps(&report);
        self.copy(&steps[0]).await;
        for ((_, home), commands) in self.hosts.iter().zip(&steps[1..4]) {
            self.servers
                .extend(commands.iter().map(|command| home.start(command)));
        }
        for command in steps[4..].concat() {
            self.admin.run(&command).await.expect(0, &[]);
        }
        for (line, words) in [
            ("submit --subject a second", ""),
            ("watch", "hello"),
            ("watch --subject a", "second"),
            ("consumer add audit --start first", "audit"),
            ("consumer list", "audit"),
            ("status", "leader"),
            ("verify", ""),
            ("explain", ""),
        ] {
            self.admin
                .run(&format!("cd /; raftctl {line}"))
                .await
                .expect(0, &[words]);
        }
    }

    async fn refuse_strangers(&self) {
        let host = &self.hosts[0].0;
        let others = "raftctl cert init a --folder other";
        self.admin.run(others).await.expect(0, &[]);
        for (client, words) in [
            (format!("raftctl --endpoints {host}"), "TLS"),
            (
                format!("raftctl --endpoints {host} --cacert peer-ca.crt"),
                "certificate",
            ),
            (self.client("other/admin"), "no CA that this server trusts"),
        ] {
            for line in ["submit x".to_owned(), format!("watch --replicators {host}")] {
                let refused = self.admin.run(&format!("{client} {line}")).await;
                assert_ne!(refused.code, 0, "{client} {line}");
                refused.expect(refused.code, &[words]);
                assert!(!refused.text().contains("hello"));
            }
        }
        let refused = self
            .admin
            .run(&format!("{} member remove 3", self.client("app")))
            .await;
        refused.expect(REJECTED, &["{who: {commonName: app}, may: [admin]}"]);
    }

    async fn issue_and_revoke(&self) {
        let admin = &self.admin;
        let [app, shop, guest] = ["app", "shop", "guest"].map(|name| self.client(name));
        let issued = admin.run("raftctl cert issue shop --group applications").await;
        assert!(!issued.expect(0, &[]).text().contains("rule"), "{issued:?}");
        admin
            .run("raftctl cert issue guest")
            .await
            .expect(0, &["no rule for guest"]);
        admin
            .run(&format!("{guest} submit x"))
            .await
            .expect(REJECTED, &["commonName: guest"]);
        admin
            .run(&format!("{shop} submit from-shop"))
            .await
            .expect(0, &[]);
        admin
            .run("raftctl watch -o json")
            .await
            .expect(0, &["cn:app", "cn:shop"]);
        admin
            .run(&format!("{shop} consumer add orders --start new"))
            .await
            .expect(0, &[]);
        admin
            .run(&format!("{app} consumer pause orders"))
            .await
            .expect(REJECTED, &[]);
        admin
            .run(&format!("{shop} consumer pause orders"))
            .await
            .expect(0, &[]);

        let mut watch = admin.start(&format!("{shop} watch --follow"));
        watch
            .wait_for_line_after(0, "an event", |line| line.contains("from-shop"))
            .await;
        let rules = admin
            .read("access.yaml")
            .replace("revoked: []", "revoked: [{commonName: shop}]");
        fs::write(admin.path("access.yaml"), rules).expect("a file");
        self.distribute("access.yaml");
        assert!(!watch.wait().await.success());
        assert!(
            watch.stderr().concat().contains("is revoked"),
            "{:?}",
            watch.stderr()
        );
        admin
            .wait_for(&format!("{shop} submit x"), REJECTED, "is revoked")
            .await;
        admin.run(&format!("{app} submit x")).await.expect(0, &[]);
        let again = admin
            .run("raftctl cert issue shop --group applications --force")
            .await;
        again.expect(0, &["revokes shop"]);
    }

    async fn add_host(&mut self) {
        let (host, home) = &self.hosts[3];
        let steps = steps(&self.admin.json(&format!("raftctl cert add {host}")).await);
        let numbered = |command: &String| command.replace(" N", " 4");
        self.copy(&steps[0]).await;
        assert_eq!(
            home.read("raftlog-tls/access.yaml"),
            self.admin.read("access.yaml")
        );
        self.servers
            .extend(steps[1].iter().map(|command| home.start(&numbered(command))));
        for command in &steps[2] {
            self.admin.wait_for(&numbered(command), 0, "").await;
        }
        self.admin.run("raftctl member list").await.expect(0, &[host]);
    }

    async fn renew(&mut self) {
        let week = Duration::from_hours(24 * 7);
        for (host, _) in &self.hosts {
            self.admin.issue_at(
                "peer-ca",
                &format!("{host}/member"),
                host,
                SystemTime::now() + week - VALIDITY,
            );
        }
        self.distribute("HOST/member.key");
        self.distribute("HOST/member.crt");
        self.wait_for_expiry(|left| left <= week).await;
        self.admin
            .run("raftctl cert renew peer-ca client-ca && raftctl cert renew")
            .await
            .expect(0, &[]);
        for file in ["HOST/member.crt", "HOST/peer-ca.crt", "HOST/client-ca.crt"] {
            self.distribute(file);
        }
        self.wait_for_expiry(|left| left > VALIDITY.saturating_sub(week))
            .await;
        assert!(self.servers.iter_mut().all(TestProcess::is_running));
        self.admin.run("raftctl health --wait").await.expect(0, &[]);
        self.admin
            .run(&format!("{} submit x", self.client("app")))
            .await
            .expect(0, &[]);
    }

    /// Waits until every server reports a time to the expiry of its certificates that meets the condition.
    async fn wait_for_expiry(&self, condition: impl Fn(Duration) -> bool) {
        for (host, _) in &self.hosts {
            for port in [8001, 9001] {
                eventually("the certificate to be in force", async || {
                    let response =
                        http::get((host.parse::<Ipv4Addr>().expect("an address"), port), "/status").await?;
                    let status: Value = serde_json::from_str(&response.body).expect("JSON");
                    let expires = status["security"]["certificate_expires"]
                        .as_u64()
                        .ok_or(status.to_string())?;
                    let expires = SystemTime::UNIX_EPOCH + Duration::from_secs(expires);
                    let left = expires.duration_since(SystemTime::now()).unwrap_or_default();
                    condition(left)
                        .then_some(())
                        .ok_or(format!("{host}:{port}: {left:?}"))
                })
                .await;
            }
        }
    }
}

#[test_support::test]
fn the_printed_commands_make_a_closed_cluster_that_changes_without_restarts() {
    // Builds the binaries before this thread leaves the host's network.
    binaries::path("raftctl");
    let network = LinuxNamespaceNetwork::make(4, 1);
    let host = |host: LinuxNamespaceHost| (host.address.to_string(), UserHome::on(host.launcher));
    network::runtime().block_on(async {
        let mut cluster = HostsByHand {
            servers: Vec::new(),
            admin: UserHome::new(),
            hosts: network.hosts().into_values().map(host).collect(),
        };
        cluster.found().await;
        cluster.refuse_strangers().await;
        cluster.issue_and_revoke().await;
        cluster.add_host().await;
        cluster.renew().await;
    });
}
