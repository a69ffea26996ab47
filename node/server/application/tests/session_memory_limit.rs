//! The memory of any number of finished clients, as the operating system sees it. This test has a process of its own.

mod resident;

use std::sync::Arc;

use raftlog_application::consensus::ReplicaLog;
use raftlog_application::entry::{Payload, PlainOperation};
use raftlog_application::replicated_state::ReplicatedState;
use raftlog_application::session::{RESPONSES_PER_SESSION_MAX, SessionTable};
use raftlog_model::ids::Term;
use raftlog_model::submission::ClientSessionSequence;

use resident::resident_bytes;

/// Number of clients that submit at the same time. The next clients follow when they have finished.
const AT_ONCE: usize = 250;
const SESSIONS_MAX: usize = 1_500;

#[test]
fn finished_clients_reach_a_memory_limit() {
    let sessions = SessionTable::with_limit(SESSIONS_MAX);
    let bytes_max = sessions.bytes_max();
    let replicated_state = ReplicatedState {
        sessions,
        ..ReplicatedState::default()
    };
    let mut log = ReplicaLog::new(replicated_state, 0);
    let mut before = 0;
    for first in (0..SESSIONS_MAX + AT_ONCE).step_by(AT_ONCE) {
        let clients = first..first + AT_ONCE;
        let clients: Vec<Arc<str>> = clients.map(|client| format!("job-{client}").into()).collect();
        for sequence in 1..=RESPONSES_PER_SESSION_MAX as u64 {
            for client_id in &clients {
                let stamp = ClientSessionSequence {
                    client_id: Arc::clone(client_id),
                    sequence,
                    acknowledged_through: 0,
                };
                let operation = PlainOperation {
                    data: "x".into(),
                    session: Some(stamp),
                };
                let at = log.last().index + 1;
                let entry = log
                    .replicated_state()
                    .next_entry(at, Term(1), Payload::Operation(operation));
                log.push(entry);
            }
            log.commit_to(log.last().index);
            log.evict(log.last().index);
        }
        if first == 0 {
            before = resident_bytes();
        }
    }
    let resident = resident_bytes().saturating_sub(before);
    let reported = log.state().session_bytes();
    println!(
        "{SESSIONS_MAX} finished clients take {resident} bytes, and {reported} are reported; the limit is {bytes_max}"
    );
    assert_eq!(log.replicated_state().sessions.len(), SESSIONS_MAX);
    assert!(reported <= bytes_max, "{reported} bytes are reported");
    assert!(resident <= bytes_max * 3 / 2, "{resident} bytes are resident");
    assert!(log.state().session_responses_forgotten() > 0);
}
