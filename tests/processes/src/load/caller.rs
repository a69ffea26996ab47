//! A caller of the client library, which never repeats an operation by itself.

use super::{WorkloadOutcomes, WriteWorkloadState};
use crate::history::{AckedOperation, IndeterminateOperation};
use crate::real_time::micros_since;
use bytes::Bytes;
use futures::future::join_all;
use raftlog_client::{Client, Error, Submission};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Number of calls that begin together.
const BURST: u32 = 4;

/// Submits until the load is stopped. An operation that the library reports as not appended is left out of the outcomes, so the check
/// of the history fails if it is in the log.
pub(super) async fn run(
    name: String,
    client: Client,
    mut random: ChaCha8Rng,
    shared: Arc<WriteWorkloadState>,
) -> WorkloadOutcomes {
    let mut outcomes = WorkloadOutcomes::default();
    let mut sequences = 1_u64..;
    while !shared.stop.load(Ordering::Relaxed) {
        let submitted_micros = micros_since(shared.began);
        let calls = (0..BURST).zip(&mut sequences).map(|(_, sequence)| {
            let data = Bytes::from(format!("{name}/{sequence}"));
            let cancel_after = if random.random_ratio(1, 8) {
                random.random_range(Duration::ZERO..Duration::from_millis(10))
            } else {
                client.options().timeout * 2
            };
            let call = tokio::time::timeout(cancel_after, client.submit(Submission::new(data.clone())));
            let began = shared.began;
            async move { (sequence, data, call.await, micros_since(began)) }
        });
        for (sequence, data, response, acknowledged_micros) in join_all(calls).await {
            match response {
                Ok(Ok(committed)) => outcomes.acknowledged.push(AckedOperation {
                    client: name.clone(),
                    sequence,
                    data,
                    index: committed.index,
                    submitted_micros,
                    acknowledged_micros,
                    result: None,
                }),
                Ok(Err(Error::Unknown { .. })) | Err(_) => {
                    outcomes.indeterminate.push(IndeterminateOperation {
                        data,
                        submitted_micros,
                    });
                }
                Ok(Err(_)) => {}
            }
        }
        tokio::time::sleep(random.random_range(Duration::ZERO..=shared.pause_max * BURST)).await;
    }
    outcomes
}
