//! The page of a consumer in `raftctl ui`, in a browser.

use processes::browser::HeadlessBrowser;
use processes::cluster::{TestCluster, TestClusterConfig};
use serde_json::json;

use crate::console::{
    DESKTOP, FAILURES, PHONE, address_of_page, expect_width_to_fit, save_screenshot, wait_until,
};
use crate::console_events::{HELPERS, enter, expect_texts, run, type_prefix};
use crate::consumers::{ConsumerHttpClient, append_all};
use crate::raftctl_consumers::park;

const MARKUP: &str = "<img src=x onerror=failures.push('markup')>";

async fn expect_shown(browser: &mut HeadlessBrowser, text: &str) {
    wait_until(browser, text, &format!("shows({})", json!(text))).await;
}

async fn confirm(browser: &mut HeadlessBrowser, question: &str, outcome: &str) {
    expect_texts(browser, "dialog[open] h2", question).await;
    enter(browser, "#proceed").await;
    expect_shown(browser, outcome).await;
}

/// Postpones `orders/1`, and parks `orders/2` to `orders/150`. Their numbers are their indexes.
async fn stuck_consumer(cluster: &TestCluster) -> ConsumerHttpClient {
    let billing = ConsumerHttpClient::at(cluster, 1, "billing");
    let billing = billing
        .create(json!({"start": "first", "prefixes": ["orders/"], "max_leases": 200}))
        .await;
    append_all(&billing.http, (1..=150).map(|number| format!("orders/{number}"))).await;
    let lease = billing.lease("").await;
    let postponement = json!({"action": "postpone", "delay": "2h", "error": "waits for the bank"});
    assert!(billing.end(&lease, postponement).await);
    park(cluster, "billing", 1, "card 4242 was declined").await;
    park(cluster, "billing", 1, "card 1881 was declined").await;
    park(cluster, "billing", 147, "HTTP 503 from the payment service").await;
    billing
}

async fn expect_pages_and_filters(browser: &mut HeadlessBrowser) {
    expect_texts(
        browser,
        "#errors a",
        "147HTTP 503 from the payment service|2card … was declined|1waits for the bank",
    )
    .await;
    for text in [
        "100 queues, the oldest first",
        "Max leases\n200",
        "Pool of queues",
        "1 postponement",
        "next attempt",
        "highest 150",
    ] {
        expect_shown(browser, text).await;
    }
    save_screenshot(browser, "console-consumer.png", false).await;
    enter(browser, "#next").await;
    wait_until(
        browser,
        "the second page",
        "queues.rows.length === 50 && texts('.subject').startsWith('orders/101|')",
    )
    .await;
    enter(browser, "#states [href$=postponed]").await;
    expect_texts(browser, ".subject", "orders/1").await;
    enter(browser, "#states [href$=parked]").await;
    expect_texts(browser, "#errors strong", "147|2").await;
    // A link that gets the focus during a refresh keeps it. The next request for the status follows the end of that refresh.
    let focus_during_refresh = "{
        const plainFetch = window.fetch;
        let isAnswered = false;
        window.fetch = async (path, options) => {
            if (isAnswered) Object.assign(window, { fetch: plainFetch, isRefreshed: true });
            const isCount = String(path).includes('/consumer/errors');
            if (isCount) document.querySelector('#errors [href*=declined]').focus();
            const response = await plainFetch(path, options);
            isAnswered ||= isCount;
            return response;
        };
        window.isRefreshed = false;
    }";
    run(browser, focus_during_refresh).await;
    wait_until(browser, "a refresh", "isRefreshed").await;
    browser.press("Enter", 13).await;
    expect_texts(browser, ".subject", "orders/2|orders/3").await;
}

async fn expect_actions(browser: &mut HeadlessBrowser, cluster: &TestCluster, billing: &ConsumerHttpClient) {
    // A queue that fails in the same way while the dialog is open was not shown, and stays.
    run(browser, "all.click(); drop.click()").await;
    append_all(&billing.http, [format!("orders/{MARKUP}")]).await;
    park(cluster, "billing", 1, "card 7 was declined").await;
    expect_texts(browser, "#affected li", "orders/2 #2|orders/3 #3").await;
    confirm(browser, "Drop the next event of 2 queues?", "Dropped 2 events.").await;
    expect_texts(browser, ".subject", &format!("orders/{MARKUP}")).await;

    enter(browser, "#any-error").await;
    type_prefix(browser, "orders/15").await;
    expect_texts(browser, ".subject", "orders/15|orders/150").await;
    // The dialog begins at Cancel.
    run(browser, "all.click(); drop.click()").await;
    browser.press("Enter", 13).await;
    enter(browser, "#retry").await;
    confirm(browser, "Retry 2 queues?", "Retried 2 queues.").await;
    billing.wait_for(json!({"parked": 146, "ready": 2})).await;
    // The lists follow by themselves.
    park(cluster, "billing", 2, MARKUP).await;
    expect_texts(
        browser,
        "#errors a, .error",
        &format!("2{MARKUP}|{MARKUP}|{MARKUP}"),
    )
    .await;

    run(
        browser,
        "redeliver.click(); subject.value = 'users/2'; from.value = 2",
    )
    .await;
    confirm(browser, "Redeliver 1 queue?", "Nothing has changed").await;
    run(browser, "subject.value = 'orders/2'").await;
    confirm(browser, "Redeliver 1 queue?", "Redelivering 1 queue.").await;
    assert_eq!(billing.consume(1).await, [2]);

    enter(browser, "#pause").await;
    confirm(browser, "Pause billing?", "Paused the consumer.").await;
    expect_shown(browser, "Resume consumer").await;
    billing.wait_for(json!({"paused": true})).await;
    enter(browser, "#resume").await;
    confirm(browser, "Resume billing?", "Pause consumer").await;
}

#[test_support::test(Browser)]
async fn browser_shows_the_queues_of_a_consumer_and_acts_on_those_that_were_shown() {
    let mut browser = HeadlessBrowser::start().await;
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let billing = stuck_consumer(&cluster).await;
    let mut ui = cluster.start_raftctl("ui", &["ui", "--port=0", "--name=shop", "--allow-actions"]);
    let address = address_of_page(&mut ui).await;
    browser.show_on(DESKTOP).await;
    browser
        .open(&format!("http://{address}/"), &format!("{FAILURES}{HELPERS}"))
        .await;
    let is_above = "shows('146 more parked queues') && consumers.offsetTop < cluster.offsetTop";
    wait_until(&mut browser, "the consumer above the members", is_above).await;
    enter(&mut browser, "#consumers a").await;

    expect_pages_and_filters(&mut browser).await;
    expect_actions(&mut browser, &cluster, &billing).await;
    for (method, target) in [
        ("DropOperations", ", indexes 2 3"),
        (
            "RetryQueues",
            r#", 2 queues of subjects "orders/15" "orders/150""#,
        ),
        ("Redeliver", r#", subject "orders/2" from index 2"#),
        ("PauseConsumer", ""),
        ("ResumeConsumer", ""),
    ] {
        let audited = format!("Audit: {method} of billing");
        cluster
            .node(1)
            .process()
            .wait_for_line_after(0, &audited, |line| {
                line.contains(&audited) && line.contains(target)
            })
            .await;
    }
    browser.show_on(PHONE).await;
    expect_width_to_fit(&mut browser).await;
    assert_eq!(browser.evaluate("failures").await, Ok(json!([])));

    let mut read_only = cluster.start_raftctl("read-only", &["ui", "--port=0"]);
    let address = address_of_page(&mut read_only).await;
    browser
        .open(&format!("http://{address}/consumer?name=billing"), "")
        .await;
    let has_no_actions =
        "shows('Read-only') && shows('orders/4') && !shows('Retry…') && !shows('Pause consumer')";
    wait_until(&mut browser, "a page without actions", has_no_actions).await;
}
