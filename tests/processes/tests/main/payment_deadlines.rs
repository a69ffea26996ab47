//! Payments race with the schedules that cancel their orders, while leaders are killed. No worker runs.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::wait::{WAIT_TIMEOUT, eventually};
use raftlog_client::{Append, AppendError, Client, LoggedOperation, NewOperation, Options, Selection};
use tokio::task::JoinSet;

/// The leader is killed in the middle of each wave.
const WAVES: u32 = 4;
const ORDERS_PER_WAVE: u32 = 250;
const FIRST_DEADLINE: Duration = Duration::from_millis(300);
const DEADLINE_INTERVAL: Duration = Duration::from_millis(2);
/// A payment is sent up to this long before or after its deadline. Either outcome is right, however long anything takes.
const AIM: Duration = Duration::from_millis(100);
const SCHEDULE: &str = "unpaid";

struct DeadlineTestOrder {
    subject: String,
    deadline: SystemTime,
    placed: u64,
    is_paid: bool,
}

impl DeadlineTestOrder {
    async fn place(client: &Client, subject: String, deadline: SystemTime) -> Self {
        let event = |data: &'static str| NewOperation::new(data).subject(subject.clone());
        let append = Append::new([event("placed")]).set_schedule(SCHEDULE, deadline, event("cancelled"));
        let appended = client.append(append).await.expect("an order can be placed");
        Self {
            subject,
            deadline,
            placed: appended.first_index,
            is_paid: false,
        }
    }

    async fn pay(&mut self, client: &Client) {
        let append = Append::new([NewOperation::new("paid").subject(self.subject.clone())])
            .cancel_schedule(&self.subject, SCHEDULE)
            .unchanged_since(self.subject.clone(), self.placed);
        self.is_paid = match client.append(append).await {
            Ok(_) => true,
            Err(AppendError::ConditionFailed { .. }) => false,
            Err(error) => panic!("the payment of {} has no outcome: {error}", self.subject),
        };
    }

    fn check(&self, events: &[LoggedOperation]) {
        let [placed, end] = events else {
            panic!("{} has {events:?}", self.subject);
        };
        assert_eq!(placed.index, self.placed);
        assert_eq!(
            end.data,
            if self.is_paid { "paid" } else { "cancelled" },
            "{end:?}"
        );
        let time = UNIX_EPOCH + Duration::from_micros(end.time_micros);
        assert!(
            self.is_paid || time >= self.deadline,
            "{end:?} is before {:?}",
            self.deadline
        );
    }
}

async fn place_and_pay(client: Client, subject: String, deadline: SystemTime) -> DeadlineTestOrder {
    let mut order = DeadlineTestOrder::place(&client, subject, deadline).await;
    let payment_time = deadline - AIM + (AIM * 2).mul_f64(rand::random());
    tokio::time::sleep(payment_time.duration_since(SystemTime::now()).unwrap_or_default()).await;
    order.pay(&client).await;
    order
}

/// Kills the leader's node, and in every second wave its replicator too.
async fn restart_leader(cluster: &mut TestCluster, wave: u32) {
    let leader = cluster.leader().await;
    cluster.node(leader).kill().await;
    if wave.is_multiple_of(2) {
        cluster.replicator(leader).kill().await;
        cluster.replicator(leader).start();
    }
    cluster.node(leader).start();
    cluster.wait_until_ready().await;
}

#[test_support::test]
async fn each_order_ends_either_paid_or_cancelled_through_kills_of_the_leader() {
    let config = TestClusterConfig::quick().of(3);
    let mut cluster = TestCluster::start(config).await;
    let client = cluster.client(Options {
        timeout: WAIT_TIMEOUT,
        ..Options::default()
    });
    let tomorrow = SystemTime::now() + Duration::from_hours(24);
    let mut punctual = DeadlineTestOrder::place(&client, "orders/punctual".to_owned(), tomorrow).await;

    let mut orders = Vec::new();
    for wave in 0..WAVES {
        let first = SystemTime::now() + FIRST_DEADLINE;
        let mut payments = JoinSet::new();
        for number in 0..ORDERS_PER_WAVE {
            let deadline = first + DEADLINE_INTERVAL * number;
            payments.spawn(place_and_pay(
                client.clone(),
                format!("orders/{wave}-{number}"),
                deadline,
            ));
        }
        for _ in 0..ORDERS_PER_WAVE / 3 {
            orders.push(payments.join_next().await.unwrap().unwrap());
        }
        restart_leader(&mut cluster, wave).await;
        orders.extend(payments.join_all().await);
    }
    punctual.pay(&client).await;
    assert!(punctual.is_paid);

    // Schedules fire in order, so no other is still to come once this one has fired.
    let latest = orders.iter().map(|order| order.deadline).max().unwrap();
    let unpaid = DeadlineTestOrder::place(&client, "orders/unpaid".to_owned(), latest).await;
    let read = async |selection: Selection| {
        let history = client.log().read_selected(selection).collect().await;
        history
            .map(|history| history.operations)
            .map_err(|error| error.to_string())
    };
    eventually("the cancellation of the unpaid order", async || {
        let events = read(Selection::new().subject("orders/unpaid")).await?;
        (events.len() > 1)
            .then_some(())
            .ok_or_else(|| format!("{events:?}"))
    })
    .await;
    let mut events: BTreeMap<String, Vec<LoggedOperation>> = BTreeMap::new();
    for event in read(Selection::new().prefix("orders/")).await.unwrap() {
        events.entry(event.subject.clone()).or_default().push(event);
    }
    for order in orders.iter().chain([&punctual, &unpaid]) {
        order.check(&events[&order.subject]);
    }
    let paid = orders.iter().filter(|order| order.is_paid).count();
    println!(
        "{paid} racing orders were paid, and {} were cancelled",
        orders.len() - paid
    );
}
