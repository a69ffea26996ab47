//! The pages of `raftctl ui` for a cluster with TLS and rules, and while that cluster or the server of the pages does not respond.

use std::time::SystemTime;

use processes::browser::HeadlessBrowser;
use processes::certificates::TestCertificates;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::process::TestProcess;
use rustix::process::Signal;
use serde_json::json;

use crate::console::{DESKTOP, FAILURES, address_of_page, wait_until};
use crate::console_consumer::{confirm, expect_shown};
use crate::console_events::{HELPERS, enter, expect_texts, run, type_prefix};

const RULES: &str = "
peers: require
clients: require
rules:
  - {who: {commonName: ops}, may: [admin]}
  - {who: {commonName: viewer}, may: [read]}
  - {who: {commonName: acme}, may: [read, consume], prefixes: [acme/]}
";

/// Records each text of the page, because a busy host could miss one that is shown for a few seconds.
const RECORD: &str = "
    window.hasShown = (text) => shownTexts.some((shown) => shown.includes(text));
    window.shownTexts = [];
    new MutationObserver(() => shownTexts.push(document.body?.innerText ?? '')).observe(document, {childList: true, subtree: true});";

struct ClosedClusterFixture {
    browser: HeadlessBrowser,
    cluster: TestCluster,
    certificates: TestCertificates,
}

impl ClosedClusterFixture {
    /// The command line of a client with this name.
    fn arguments(&self, name: &str, line: &str) -> Vec<String> {
        let _ = self.certificates.client(name, SystemTime::now());
        let files = [
            ("cacert", "peer-ca.crt".to_owned()),
            ("cert", format!("client-{name}.crt")),
            ("key", format!("client-{name}.key")),
        ];
        let flags = files.map(|(flag, file)| format!("--{flag}={}", self.certificates.path(&file).display()));
        let words = line.split(' ').chain(flags.iter().map(String::as_str));
        self.cluster.with_addresses(&words.collect::<Vec<_>>())
    }

    async fn run_as(&self, name: &str, line: &str) {
        let raftctl = processes::binaries::path("raftctl");
        let finished = processes::process::run(raftctl, &self.arguments(name, line), b"").await;
        finished.expect(0, &[]);
    }

    async fn serve_as(&self, name: &str) -> (TestProcess, String) {
        let arguments = self.arguments(name, "ui --port=0 --allow-actions");
        let mut ui = TestProcess::spawn(name, processes::binaries::path("raftctl"), &arguments);
        let address = address_of_page(&mut ui).await;
        (ui, address)
    }

    /// Opens a page, and waits until an expression is true in it.
    async fn open(&mut self, address: &str, path: &str, expected: &str) {
        assert_eq!(
            self.browser.evaluate("window.failures ?? []").await,
            Ok(json!([]))
        );
        run(&mut self.browser, "window.isOld = true").await;
        self.browser.open(&format!("http://{address}{path}"), "").await;
        wait_until(&mut self.browser, path, &format!("!window.isOld && {expected}")).await;
    }

    async fn expect_limits_of_clients(&mut self) {
        let (_ui, address) = self.serve_as("stranger").await;
        for (path, expected) in [
            (
                "/",
                "/Node . leads/.test(leader.textContent) && shows('may: [read]') && shows('not checked')",
            ),
            (
                "/events",
                "state.textContent === 'Forbidden' && shows('may not list')",
            ),
            ("/consumer?name=mail", "health.textContent === 'Forbidden'"),
        ] {
            self.open(&address, path, &format!("{expected} && !hasShown('s3cret')"))
                .await;
        }

        let (_ui, address) = self.serve_as("acme").await;
        self.open(
            &address,
            "/",
            "shows('only some subjects') && !hasShown('s3cret')",
        )
        .await;
        self.open(&address, "/events", "state.textContent === 'Forbidden'")
            .await;
        type_prefix(&mut self.browser, "acme/").await;
        expect_texts(&mut self.browser, "#subjects bdi", "acme/1|acme/2").await;
        enter(&mut self.browser, "#subjects a").await;
        let is_own = "texts('pre') === 'placed' && shows('submitted by') && shows('No consumer that') && !hasShown('s3cret')";
        wait_until(&mut self.browser, "the client's own events", is_own).await;

        let (_ui, address) = self.serve_as("viewer").await;
        self.open(&address, "/consumer?name=mail", "shows('Pause consumer')")
            .await;
        enter(&mut self.browser, "#pause").await;
        confirm(&mut self.browser, "Pause mail?", "Nothing has changed").await;
    }

    fn signal_nodes(&mut self, signal: Signal) {
        for node in self.cluster.numbers() {
            self.cluster.node(node).process().signal(signal);
        }
    }

    /// No page goes on as if it were live. That of the consumer says so long before its call fails.
    async fn expect_frozen_members(&mut self, address: &str) {
        for (path, healthy, frozen) in [
            (
                "/consumer?name=mail",
                "shows('● Live')",
                "hasShown('overdue') && !shows('● Live')",
            ),
            ("/events", "shows('● Live')", "!shows('● Live')"),
            (
                "/",
                "/Node . leads/.test(leader.textContent)",
                "leader.textContent === 'No leader answers' && !hasShown('term 0')",
            ),
        ] {
            self.open(address, path, healthy).await;
            self.signal_nodes(Signal::STOP);
            wait_until(&mut self.browser, "frozen members", frozen).await;
            self.signal_nodes(Signal::CONT);
            wait_until(&mut self.browser, "their return", healthy).await;
        }
    }
}

#[test_support::test(Browser)]
async fn browser_shows_a_closed_cluster_within_the_rules_and_only_while_it_responds() {
    let mut browser = HeadlessBrowser::start().await;
    browser.show_on(DESKTOP).await;
    browser
        .open("about:blank", &format!("{FAILURES}{HELPERS}{RECORD}"))
        .await;
    let directory = tempfile::tempdir().unwrap();
    let certificates = TestCertificates::create(directory.path());
    certificates.write("access.yaml", RULES);
    let mut options = TestClusterConfig::quick().of(1);
    for flags in [&mut options.node_flags, &mut options.replicator_flags] {
        flags.extend(certificates.flags());
        flags.push(format!("--access={}", certificates.path("access.yaml").display()));
    }
    let cluster = TestCluster::start(options).await;
    let mut fixture = ClosedClusterFixture {
        browser,
        cluster,
        certificates,
    };
    for line in [
        "submit --subject other/1 s3cret",
        "submit --subject acme/1 placed",
        "schedule set --subject acme/2 --name end --after 1h ended",
        "consumer add mail --start new --prefix other/",
    ] {
        fixture.run_as("ops", line).await;
    }
    fixture.expect_limits_of_clients().await;

    let (mut ui, address) = fixture.serve_as("ops").await;
    fixture
        .open(&address, "/consumer?name=mail", "shows('Redeliver')")
        .await;
    run(
        &mut fixture.browser,
        "redeliver.click(); subject.value = 'other/1'; from.value = 1",
    )
    .await;
    confirm(
        &mut fixture.browser,
        "Redeliver 1 queue?",
        "Redelivering 1 queue.",
    )
    .await;
    fixture.expect_frozen_members(&address).await;

    fixture.run_as("ops", "consumer delete mail").await;
    let browser = &mut fixture.browser;
    let is_unknown = "leader.textContent === 'Leader not known' && health.className === 'bad' && !shows('Nothing is wrong') \
                      && !shows('(leader)') && !document.querySelector('#nodes .leader') && !document.title.includes('leads')";
    wait_until(
        browser,
        "a healthy cluster",
        "shows('Nothing is wrong') && shows('s3cret')",
    )
    .await;
    ui.signal(Signal::STOP);
    wait_until(
        browser,
        "a frozen server",
        &format!("{is_unknown} && hasShown('overdue')"),
    )
    .await;
    ui.signal(Signal::CONT);
    expect_shown(browser, "Nothing is wrong").await;
    ui.kill().await;
    wait_until(
        browser,
        "an ended server",
        &format!("{is_unknown} && shows('Disconnected')"),
    )
    .await;
    assert_eq!(browser.evaluate("failures").await, Ok(json!([])));
}
