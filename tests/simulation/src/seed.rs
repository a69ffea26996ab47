//! Runs one seed: first the scheduler of deliveries, then the cluster.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::cluster::{Cluster, Outcome};
use crate::delivery::run_delivery;
use crate::options::Options;
use crate::verdict::Violation;

/// Runs a seed, and prints its events if `prints_story`. A panic is a violation, as the cores assert their own invariants.
pub fn run_seed(options: &Options, prints_story: bool) -> Result<Outcome, Violation> {
    let cluster = Cluster::new(options.clone());
    let cluster = if prints_story {
        cluster.printing_story()
    } else {
        cluster
    };
    let run = || run_delivery(options.seed, options.planted, prints_story).map(|()| cluster.run());
    catch_unwind(AssertUnwindSafe(run)).map_err(|panic| Violation {
        invariant: "no panic",
        what: panic_message(&*panic),
    })?
}

fn panic_message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied())
        .unwrap_or("panic without a message")
        .to_owned()
}
