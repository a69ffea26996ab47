//! JSON orders of about 350 bytes with random IDs. They compress like real events, unlike repeated bytes.

use raftlog_client::NewOperation;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

/// The events of each order, in their order.
pub const EVENT_TYPES: [&str; 5] = ["placed", "paid", "packed", "shipped", "delivered"];
/// The events of this many orders are interleaved, so those of one order are too far apart to be compressed or read together.
pub const OPEN_ORDERS: u64 = 1_000;
/// The number of events after which all open orders are complete.
pub const ROUND_EVENTS: u64 = OPEN_ORDERS * EVENT_TYPES.len() as u64;

const CITIES: [&str; 8] = [
    "Berlin", "Lisbon", "Warsaw", "Dublin", "Vienna", "Madrid", "Helsinki", "Lyon",
];

/// An event of an order.
#[derive(Debug)]
pub struct SampleOrderEvent {
    /// The number of its order.
    pub order: u64,
    /// One line of JSON.
    pub data: String,
}

impl SampleOrderEvent {
    /// The event with this number, from 0 on. It is the same in every run.
    pub fn new(number: u64) -> Self {
        let order = number / ROUND_EVENTS * OPEN_ORDERS + number % OPEN_ORDERS;
        let step = usize::try_from(number % ROUND_EVENTS / OPEN_ORDERS).expect("there are five");
        let random = &mut ChaCha8Rng::seed_from_u64(number);
        let data = format!(
            concat!(
                r#"{{"event_id":"{}","type":"order.{}","order":{},"customer_id":"{}","items":[{},{}],"currency":"EUR","#,
                r#""shipping":{{"city":"{}","postcode":"{}"}},"created_at":{}}}"#
            ),
            uuid(random),
            EVENT_TYPES[step],
            order,
            uuid(random),
            item(random),
            item(random),
            CITIES[random.random_range(0..CITIES.len())],
            random.random_range(10_000..100_000),
            1_790_000_000_000 + number * 333 + random.random_range(0..333),
        );
        Self { order, data }
    }

    /// The subject of its order.
    pub fn subject(&self) -> String {
        format!("orders/{}", self.order)
    }

    /// The operation to append.
    pub fn into_operation(self) -> NewOperation {
        let subject = self.subject();
        NewOperation::new(self.data).subject(subject)
    }
}

fn uuid(random: &mut ChaCha8Rng) -> String {
    let mut digits = format!("{:032x}", random.random::<u128>());
    for at in [8, 13, 18, 23] {
        digits.insert(at, '-');
    }
    digits
}

fn item(random: &mut ChaCha8Rng) -> String {
    let sku = random.random_range(10_000..100_000);
    let quantity = random.random_range(1..6);
    let price = random.random_range(100..20_000);
    format!(r#"{{"sku":"SKU-{sku}","quantity":{quantity},"price_cents":{price}}}"#)
}
