//! The owner of a consumer, as text.
//!
//! An owner is the submitter of the client that created the consumer, such as `cn:billing`. Certificates may share that name. If the access
//! rules know the client by further names, the owner has those too: `certificate:cn:workload,uri:spiffe://shop/billing`. A certificate needs
//! all of them, and may have more. So the owner keeps its consumer when rules are added, and when its pods have different DNS names.

use std::collections::BTreeSet;

use raftlog_proto::v1::ConsumerCaller;

/// The prefix of an owner that has several names. No submitter begins like this.
const MULTI_NAME_PREFIX: &str = "certificate:";
const SEPARATOR: &str = ",";

/// The owner of a consumer that the caller creates.
pub(crate) fn of(caller: &ConsumerCaller) -> String {
    let names = caller.names_in_rules.iter().chain([&caller.name]);
    let names: BTreeSet<String> = names.map(|name| escape(name)).collect();
    if names.len() == 1 {
        return caller.name.clone();
    }
    format!("{MULTI_NAME_PREFIX}{}", Vec::from_iter(names).join(SEPARATOR))
}

/// Whether the caller is that owner.
pub(crate) fn is(caller: &ConsumerCaller, owner: &str) -> bool {
    let has = |wanted: &str| caller.certificate_names.iter().any(|name| escape(name) == wanted);
    match owner.strip_prefix(MULTI_NAME_PREFIX) {
        Some(names) => names.split(SEPARATOR).all(has),
        // An administrator may name a client as its rule does.
        None => caller.name == owner || caller.names_in_rules.iter().any(|name| name == owner),
    }
}

fn escape(name: &str) -> String {
    name.replace('%', "%25").replace(SEPARATOR, "%2C")
}
