//! The web UI of `raftctl ui`, by requests and in a browser.

use processes::browser::{BrowserViewport, HeadlessBrowser};
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::process::TestProcess;
use processes::wait::eventually;
use serde_json::{Value, json};
use std::path::Path;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// Sends a request with these headers, and returns the headers and the body of the response.
async fn http_get(address: &str, path: &str, headers: &str) -> Result<(String, String), String> {
    let request = format!("GET {path} HTTP/1.1\r\n{headers}\r\nConnection: close\r\n\r\n");
    let exchange = async {
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(request.as_bytes()).await?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await?;
        std::io::Result::Ok(response)
    };
    let response = exchange.await.map_err(|error| error.to_string())?;
    let (head, body) = response.split_once("\r\n\r\n").ok_or("no end of the headers")?;
    Ok((head.to_lowercase(), body.to_owned()))
}

pub(crate) async fn state(address: &str) -> Result<Value, String> {
    let (_, body) = http_get(address, "/cluster", &format!("Host: {address}")).await?;
    serde_json::from_str(&body).map_err(|error| format!("{error}: {body}"))
}

/// Waits until a process prints the address of a page, and returns its HOST:PORT.
pub(crate) async fn address_of_page(process: &mut TestProcess) -> String {
    let has_address = |line: &str| line.contains("http://") && line.contains("/ shows the cluster");
    let line = process
        .wait_for_line_after(0, "the address of the page", has_address)
        .await;
    let (_, address) = line.split_once("http://").expect("an address");
    address.split('/').next().expect("a host").to_owned()
}

#[test_support::test]
async fn page_shows_the_election_after_the_death_of_a_leader() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    let mut ui = cluster.start_raftctl("ui", &["ui", "--port", "0"]);
    let address = address_of_page(&mut ui).await;

    let (head, page) = http_get(&address, "/", &format!("Host: {address}"))
        .await
        .expect("an answer");
    assert!(
        head.contains("content-security-policy: default-src 'none'"),
        "{head}"
    );
    assert!(page.starts_with("<!doctype html>"), "{page}");
    for headers in [
        "Host: example.org".to_owned(),
        format!("Host: {address}\r\nOrigin: http://example.org"),
    ] {
        let (head, body) = http_get(&address, "/cluster", &headers).await.expect("an answer");
        assert!(head.starts_with("http/1.1 403 "), "{headers}: {head}");
        assert!(!body.contains("members"), "{headers}: {body}");
    }

    let script = "<script>alert(1)</script>";
    cluster.raftctl(&["submit", script]).await.expect(0, &[]);
    let before = eventually("the operation on the page", async || {
        let state = state(&address).await?;
        let is_shown = state["operations"][0]["text"] == script && state["findings"] == Value::Array(vec![]);
        is_shown.then_some(()).ok_or_else(|| state.to_string())?;
        Ok(state)
    })
    .await;

    let leader = cluster.leader().await;
    assert_eq!(before["leader"], leader);
    cluster.node(leader).kill().await;
    eventually("the new leader on the page", async || {
        let state = state(&address).await?;
        let is_elected = state["leader"].is_u64()
            && state["leader"] != leader
            && state["term"].as_u64() > before["term"].as_u64()
            && state["findings"][0]["problem"] == "not-running";
        is_elected.then_some(()).ok_or_else(|| state.to_string())
    })
    .await;
}

#[test_support::test]
async fn page_lists_operations_that_wait_for_their_execution() {
    let cluster = crate::situations::with_backlog(1, 1_000).await;
    let arguments = [
        "ui",
        "--port",
        "0",
        "--endpoints",
        &cluster.address(1).to_string(),
    ];
    let mut ui = TestProcess::spawn("ui", processes::binaries::path("raftctl"), &arguments);
    let address = address_of_page(&mut ui).await;
    eventually("the last operation on the page", async || {
        let state = state(&address).await?;
        (state["operations"][0]["index"] == 1_000)
            .then_some(())
            .ok_or_else(|| state.to_string())
    })
    .await;
}

/// Collects everything that goes wrong in the page.
pub(crate) const FAILURES: &str = "
    window.failures = [];
    for (const kind of ['error', 'unhandledrejection', 'securitypolicyviolation']) {
        addEventListener(kind, (event) => failures.push(`${kind}: ${event.message ?? event.reason ?? event.violatedDirective}`));
    }";

pub(crate) const DESKTOP: BrowserViewport = BrowserViewport {
    width: 1440,
    height: 900,
    is_dark: false,
    has_reduced_motion: false,
};
pub(crate) const PHONE: BrowserViewport = BrowserViewport {
    width: 390,
    height: 844,
    is_dark: true,
    has_reduced_motion: true,
};

/// Saves a picture for the documentation, if `RAFT_TEST_PICTURES` points to a directory for it.
pub(crate) async fn save_screenshot(browser: &mut HeadlessBrowser, name: &str, is_whole: bool) {
    if let Some(directory) = std::env::var_os("RAFT_TEST_PICTURES") {
        browser
            .save_screenshot(&Path::new(&directory).join(name), is_whole)
            .await;
    }
}

/// Records in the page which steps are explained, and whether a message moves. A busy host could miss both if it only looked at times.
const RECORD: &str = "(() => {
    window.steps = [];
    window.moved = false;
    new MutationObserver(() => steps.push(step.textContent)).observe(step, {childList: true, characterData: true, subtree: true});
    new MutationObserver((changes) => {
        for (const {target} of changes) {
            target.dataset.start ??= target.getAttribute('cx');
            moved ||= Math.abs(target.getAttribute('cx') - target.dataset.start) > 40;
        }
    }).observe(messages, {attributes: true, attributeFilter: ['cx'], subtree: true});
})()";

/// Waits until a JavaScript expression is true in the page.
pub(crate) async fn wait_until(browser: &mut HeadlessBrowser, what: &str, expression: &str) {
    let browser = tokio::sync::Mutex::new(browser);
    eventually(what, async || {
        let mut browser = browser.lock().await;
        if browser.evaluate(expression).await? == true {
            return Ok(());
        }
        let text = browser.evaluate("document.body.innerText").await?;
        Err(format!("{expression} is not true: {text}"))
    })
    .await;
}

/// Gives a second copy of the page's history a cluster that was fast, and has committed nothing for ten seconds.
async fn expect_no_rate_after_a_stop(browser: &mut HeadlessBrowser) {
    let script = "import('/history.js?copy').then(({remember, rate}) => {
        for (let second = 0; second <= 20; second++) {
            remember({at: 1000 * second, members: [{error: null, committed: 20000 * Math.min(second, 10)}]});
        }
        window.rateAfterStop = rate();
    })";
    browser.evaluate(script).await.expect("a script");
    wait_until(browser, "the rate 0", "window.rateAfterStop === 0").await;
}

const OPERATIONS_FIT: &str =
    "operations.children.length === 8 && operations.getBoundingClientRect().bottom <= innerHeight";

/// The name, the figures and the operations are visible without scrolling.
async fn expect_overview(browser: &mut HeadlessBrowser) {
    wait_until(
        browser,
        "the name",
        "document.querySelector('h1').textContent.startsWith('orders')",
    )
    .await;
    for title in ["Commit latency", "Executions per second"] {
        let has_value = format!(
            "[...charts.children].some((chart) => chart.textContent.includes('{title}') \
             && parseFloat(chart.querySelector('strong').textContent) > 0)"
        );
        wait_until(browser, title, &has_value).await;
    }
    wait_until(browser, "the operations on the screen", OPERATIONS_FIT).await;
}

/// The text as all pages show it.
fn marked(text: &str) -> String {
    text.replace('\u{202e}', "U+202E").replace('\u{2069}', "U+2069")
}

/// The filter finds operation 4, which is no longer among the latest and has this subject.
async fn expect_filter(browser: &mut HeadlessBrowser, subject: &str) {
    let shown = Value::from(marked(subject));
    let subject = Value::from(subject);
    let only_match = format!(
        "operations.children.length === 1 && operations.querySelector('.subject').textContent === {shown} \
         && Date.parse(operations.querySelector('time').dateTime) > 0"
    );
    for (prefix, expected) in [
        (
            "'none'".to_owned(),
            "operations.children.length === 0 && !document.getElementById('no-matches').hidden",
        ),
        (subject.to_string(), &only_match),
        ("''".to_owned(), OPERATIONS_FIT),
    ] {
        let typing = format!("filter.value = {prefix}; filter.dispatchEvent(new Event('input'))");
        browser.evaluate(&typing).await.expect("a filter");
        wait_until(browser, "the filtered operations", expected).await;
    }
}

/// Consumers appear with their parked and failing queues, whose subjects and errors stay text.
async fn expect_consumer(browser: &mut HeadlessBrowser, cluster: &TestCluster, running: u32) {
    let subject = "<img src=x onerror=failures.push('queue')>\u{202e}cba";
    let error = format!(
        "<script>failures.push('error')</script>\u{2069}\u{202e}{}",
        "x".repeat(900)
    );
    for arguments in [
        &["consumer", "add", "mailer", "--start", "new"][..],
        &[
            "consumer", "add", "billing", "--start", "first", "--prefix", "orders/",
        ],
        &["submit", "--subject", subject, "welcome"],
    ] {
        cluster.raftctl(arguments).await.expect(0, &[]);
    }
    crate::raftctl_consumers::park(cluster, "mailer", 1, &error).await;
    let is_shown = format!(
        "consumers.querySelector('.subject').textContent === {} && consumers.querySelector('.error').textContent === {} \
         && !consumers.querySelector('script, img') && /billing8 operations pending.*mailer1 operation pending/.test(consumers.textContent) \
         && findings.textContent.includes('Consumer mailer has 1 parked queue')",
        Value::from(marked(subject)),
        Value::from(marked(&error)),
    );
    wait_until(browser, "the parked queue", &is_shown).await;

    let billing = crate::consumers::ConsumerHttpClient::at(cluster, running, "billing");
    let lease = billing.lease("").await;
    let nack = json!({"action": "nack", "delay": "1h", "error": error});
    assert!(billing.end(&lease, nack).await);
    let is_shown = "/^failing at operation .*: <script>failures/.test(consumers.querySelector('.cause')?.textContent) \
                    && !consumers.querySelector('script, img')";
    wait_until(browser, "the failing queue", is_shown).await;
    expect_width_to_fit(browser).await;
}

pub(crate) async fn expect_width_to_fit(browser: &mut HeadlessBrowser) {
    let width = "document.documentElement.scrollWidth <= document.documentElement.clientWidth";
    wait_until(browser, "the page to fit the screen", width).await;
}

#[test_support::test(Browser)]
async fn browser_shows_operations_and_the_death_of_a_leader() {
    let mut browser = HeadlessBrowser::start().await;
    // Beside a browser on a busy host, short timeouts leave five members without a leader.
    let mut cluster = TestCluster::start(TestClusterConfig::with_default_timings().of(5)).await;
    let mut ui = cluster.start_raftctl("ui", &["ui", "--port", "0", "--name", "orders"]);
    let address = address_of_page(&mut ui).await;
    browser.show_on(DESKTOP).await;
    browser.open(&format!("http://{address}/"), FAILURES).await;
    wait_until(
        &mut browser,
        "a healthy cluster",
        "/^Node . leads/.test(leader.textContent) && health.textContent === 'Nothing is wrong'",
    )
    .await;

    // Text of users stays text, and does not change the direction or the width of the page.
    let long = "long line ".repeat(6_000);
    let texts = [
        "<script>failures.push('script')</script><img src=x onerror=failures.push('img')>",
        "\u{202e}\u{645}\u{631}\u{62d}\u{628}\u{627}",
        &long,
    ];
    for text in texts {
        cluster.raftctl(&["submit", text]).await.expect(0, &[]);
    }
    wait_until(
        &mut browser,
        "the operations",
        "operations.children.length === 3 && operations.textContent.includes('<script>failures') \
         && operations.textContent.includes('U+202E') \
         && !operations.querySelector('script, img')",
    )
    .await;
    expect_width_to_fit(&mut browser).await;

    let marked_up = "<img src=x onerror=failures.push('subject')>/?#%\u{202e}";
    cluster
        .raftctl(&["submit", "--subject", marked_up, "odd"])
        .await
        .expect(0, &[]);
    for order in 41..=44 {
        let subject = format!("orders/{order}");
        cluster
            .raftctl(&["submit", "--subject", &subject, "2 apples ordered", "paid"])
            .await
            .expect(0, &[]);
    }

    expect_overview(&mut browser).await;
    expect_filter(&mut browser, marked_up).await;

    // The first tab stop is the link to the logs, two lead to the views, and the fourth is slow motion.
    for (key, code) in [("Tab", 9), ("Tab", 9), ("Tab", 9), ("Tab", 9), ("Enter", 13)] {
        browser.press(key, code).await;
    }
    wait_until(
        &mut browser,
        "slow motion",
        "slow.getAttribute('aria-pressed') === 'true'",
    )
    .await;
    browser.evaluate(RECORD).await.expect("it can be recorded");
    cluster.raftctl(&["submit", "hello"]).await.expect(0, &[]);
    for step in [
        "to its log",
        "sends AppendEntries",
        "on disk",
        "replicators execute",
    ] {
        let is_shown = format!("steps.some((text) => text.includes('{step}'))");
        wait_until(&mut browser, step, &is_shown).await;
        if step == "sends AppendEntries" {
            wait_until(&mut browser, "a moving message", "moved").await;
            save_screenshot(&mut browser, "console.png", false).await;
        }
    }

    for number in [2, 4] {
        let find = format!("index.value = {number}; document.getElementById('find').requestSubmit()");
        browser.evaluate(&find).await.expect("an operation");
        let is_marked =
            r"details.textContent.includes('U+202E') && !document.body.innerText.includes('\u202e')";
        wait_until(&mut browser, "a marked character", is_marked).await;
        browser.press("Escape", 27).await;
        wait_until(&mut browser, "the end of the details", "!details.open").await;
    }
    browser
        .evaluate("index.value = 3; document.getElementById('find').requestSubmit()")
        .await
        .expect("an operation");
    let is_complete = format!(
        "details.open && content.textContent.length === {} && explanation.textContent.includes('executed on')",
        long.len()
    );
    wait_until(&mut browser, "the details of an operation", &is_complete).await;
    browser.press("Escape", 27).await;
    wait_until(&mut browser, "the end of the details", "!details.open").await;

    let killed = cluster.leader().await;
    cluster.node(killed).kill().await;
    let is_elected = format!(
        "/^Node [^{killed}] leads/.test(leader.textContent) && findings.textContent.includes('not running') \
         && /Node [^{killed}] leads term/.test(events.textContent) && !!document.querySelector('#nodes .away')"
    );
    wait_until(&mut browser, "the new leader", &is_elected).await;
    wait_until(&mut browser, "operations below a problem", OPERATIONS_FIT).await;
    browser.show_on(PHONE).await;
    expect_width_to_fit(&mut browser).await;
    wait_until(
        &mut browser,
        "no animation",
        "document.getAnimations().length === 0",
    )
    .await;
    save_screenshot(&mut browser, "console-phone.png", false).await;
    expect_consumer(&mut browser, &cluster, cluster.others(&[killed])[0]).await;
    expect_no_rate_after_a_stop(&mut browser).await;
    let failures = browser.evaluate("failures").await;
    assert_eq!(failures, Ok(Value::Array(vec![])));
}
