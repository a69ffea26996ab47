//! The calls that only managed runs have: the owner changes delays, pauses, redelivers, and queries subjects.

use raftlog_consumer_model::calls::Request;
use raftlog_consumer_model::stored::StoredConsumer;
use raftlog_consumers::ConsumerCore;
use raftlog_proto::v1;
use raftlog_proto::v1::consumer_start::At;
use rand::RngExt as _;

use super::clients::{SimConsumerCall, settings_of};
use super::{ConsumerSimWorld, limits};

pub(super) const DELAYS_MILLISECONDS: [u64; 4] = [0, 300, 2_000, 10_000];

/// The kind of a run of the consumer core without a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ConsumerSimScenario {
    /// Workers get as much work as they can take, and operations have no time.
    Plain,
    /// The owner also makes the calls of this module, and versions of the service may have a delay.
    Managed,
    /// Like `Plain`, with [limits and postponements](super::limits).
    Limited,
}

/// Returns at most one call for each consumer.
pub(super) fn turn(core: &ConsumerCore, world: &mut ConsumerSimWorld) -> Vec<SimConsumerCall> {
    let names: Vec<_> = world.clients.names().collect();
    let errands = names.into_iter().filter_map(|name| {
        let request = next_request(name.to_owned(), &core.uncommitted(name)?, world)?;
        Some(SimConsumerCall {
            name,
            request,
            leases: Vec::new(),
            sender: None,
        })
    });
    errands.collect()
}

fn next_request(name: String, stored: &StoredConsumer, world: &mut ConsumerSimWorld) -> Option<Request> {
    let clients = &mut world.clients;
    if clients.scenario == ConsumerSimScenario::Limited {
        return limits::next_request(name, stored, clients);
    }
    if stored.settings.is_paused() && (clients.is_fault_free || clients.goes_wrong(20)) {
        return Some(Request::Resume(v1::ResumeConsumerRequest { name }));
    }
    if clients.is_fault_free {
        return None;
    }
    Some(match clients.random.random_range(0..100) {
        0 => Request::Pause(v1::PauseConsumerRequest { name }),
        1..3 => {
            let settings = v1::ConsumerSettings {
                delay_milliseconds: Some(clients.one_of(&DELAYS_MILLISECONDS)),
                ..settings_of(stored.settings.to_wire().order(), At::First(true))
            };
            Request::Declare(v1::DeclareConsumerRequest {
                name,
                settings: Some(settings),
                update: true,
                worker: String::new(),
                ..Default::default()
            })
        }
        3..10 => {
            let index = any_operation(stored, world)?;
            Request::Redeliver(v1::RedeliverRequest {
                name,
                subject: world.log.of(index).to_string(),
                from_index: world
                    .clients
                    .one_of(&[index, index, index + 1, index - 1, index / 2]),
            })
        }
        10..20 => {
            let index = any_operation(stored, world)?;
            let subject = Some(world.log.of(index).to_string());
            Request::List(v1::ListConsumersRequest { subject })
        }
        20..25 => Request::Get(v1::GetConsumerRequest { name }),
        _ => return None,
    })
}

/// Prefers the next operations of open queues, which may be leased or have failed. Returns `None` if the log is empty.
fn any_operation(stored: &StoredConsumer, world: &mut ConsumerSimWorld) -> Option<u64> {
    let open: Vec<_> = stored.rows.values().map(|row| row.next.0).collect();
    if !open.is_empty() && world.clients.random.random_ratio(2, 3) {
        return Some(world.clients.one_of(&open));
    }
    let last = world.log.last().0;
    (last > 0).then(|| world.clients.random.random_range(1..=last))
}
