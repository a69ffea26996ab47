//! The memory of finished clients, as the operating system sees it. This test has a process of its own.

mod resident;

use raftlog_application::session::{RESPONSES_PER_SESSION_MAX, SessionTable};
use raftlog_model::ids::{LogIndex, OperationIndex};
use raftlog_model::submission::ClientSessionSequence;

use resident::resident_bytes;

/// Number of clients that submit at the same time. The next clients follow when they have finished.
const AT_ONCE: u64 = 8;
const FINISHED: u64 = 2_000;
/// Limit for each client. A map of the same responses takes 34 KiB.
const BYTES_MAX: usize = 3 << 10;

#[test]
fn finished_clients_take_little_memory() {
    let before = resident_bytes();
    let mut sessions = SessionTable::default();
    let mut index = OperationIndex(0);
    for first in (0..FINISHED).step_by(usize::try_from(AT_ONCE).unwrap()) {
        let clients: Vec<_> = (first..first + AT_ONCE)
            .map(|client| format!("job-{client}").into())
            .collect();
        for sequence in 1..=RESPONSES_PER_SESSION_MAX as u64 {
            for client_id in &clients {
                index += 1;
                let stamp = ClientSessionSequence {
                    client_id: std::sync::Arc::clone(client_id),
                    sequence,
                    acknowledged_through: 0,
                };
                sessions.append(&stamp, LogIndex(index.0), index);
            }
        }
    }
    let finished = usize::try_from(FINISHED).unwrap();
    let resident = resident_bytes() - before;
    let reported = sessions.bytes();
    println!(
        "each finished client takes {} bytes, and {} are reported",
        resident / finished,
        reported / finished
    );
    assert_eq!(sessions.len(), finished);
    assert!(
        resident <= finished * BYTES_MAX,
        "{} bytes each",
        resident / finished
    );
    assert!(
        (reported / 2..reported * 2).contains(&resident),
        "{resident} bytes are resident, and {reported} are reported"
    );
}
