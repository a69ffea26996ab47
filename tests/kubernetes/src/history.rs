//! Compares the acknowledgements of clients with the log of a cluster.

use std::collections::BTreeMap;

/// An acknowledgement that a client printed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WriterAck {
    /// The number of the client. Several clients submit the same operations, each in its own session.
    pub client: u32,
    /// The operation: `operation-N`.
    pub operation: String,
    /// The index in the acknowledgement.
    pub index: u64,
    /// The node that led.
    pub leader: u32,
    /// When the client printed it, in milliseconds since the Unix epoch.
    pub at_ms: i64,
}

/// Returns the differences between the operations of a replicator, given with their indexes, and the acknowledgements.
/// Each of `clients` clients submits every operation once.
pub fn violations(clients: u32, acknowledged: &[WriterAck], held: &[(u64, String)]) -> Vec<String> {
    let mut at: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
    for (index, operation) in held {
        at.entry(operation).or_default().push(*index);
    }
    let dense = held
        .iter()
        .zip(1..)
        .find(|((index, _), expected)| index != expected);
    let gap = dense.map(|((index, _), expected)| format!("index {expected} is missing: {index} comes next"));
    // Operations without an acknowledgement may be in the log or not.
    let clients = usize::try_from(clients).unwrap_or(usize::MAX);
    let repeated = at
        .iter()
        .filter(|(operation, indexes)| operation.starts_with("operation-") && indexes.len() > clients)
        .map(|(operation, indexes)| {
            format!("{operation} occurs more often than it was submitted, at {indexes:?}")
        });
    let lost = acknowledged.iter().filter_map(|one| {
        let indexes = at.get(one.operation.as_str()).map_or(&[][..], Vec::as_slice);
        (!indexes.contains(&one.index)).then(|| {
            format!(
                "{} was acknowledged at {} and is at {indexes:?}",
                one.operation, one.index
            )
        })
    });
    let mut told: BTreeMap<u64, u32> = BTreeMap::new();
    let shared = acknowledged.iter().filter_map(|one| {
        let before = told.insert(one.index, one.client)?;
        Some(format!(
            "clients {before} and {} both have an acknowledgement for index {}",
            one.client, one.index
        ))
    });
    gap.into_iter()
        .chain(repeated)
        .chain(lost)
        .chain(shared)
        .collect()
}

/// Returns the longest time in milliseconds between two consecutive acknowledgements, to any client, of which the later
/// came after `since`.
pub fn longest_gap_ms(acknowledged: &[WriterAck], since: i64) -> i64 {
    let mut times: Vec<i64> = acknowledged.iter().map(|one| one.at_ms).collect();
    times.sort_unstable();
    let pairs = times.iter().zip(times.iter().skip(1));
    let gaps = pairs.filter(|(_, later)| **later >= since);
    gaps.map(|(earlier, later)| later.saturating_sub(*earlier))
        .max()
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acknowledgement(operation: &str, index: u64, at_ms: i64) -> WriterAck {
        WriterAck {
            client: 0,
            operation: operation.to_owned(),
            index,
            leader: 1,
            at_ms,
        }
    }

    fn held(operations: &[&str]) -> Vec<(u64, String)> {
        (1..)
            .zip(operations.iter().map(|text| (*text).to_owned()))
            .collect()
    }

    #[test]
    fn lost_moved_and_repeated_operations_are_found() {
        let clients = [
            acknowledgement("operation-1", 1, 0),
            acknowledgement("operation-2", 2, 5),
        ];
        assert!(violations(1, &clients, &held(&["operation-1", "operation-2", "operation-3"])).is_empty());
        for (operations, expected) in [
            (&["operation-1"][..], "operation-2 was acknowledged at 2"),
            (
                &["operation-2", "operation-1"],
                "operation-1 was acknowledged at 1",
            ),
            (
                &["operation-1", "operation-2", "operation-1"],
                "operation-1 occurs more often than it was submitted",
            ),
        ] {
            let found = violations(1, &clients, &held(operations)).join("; ");
            assert!(found.contains(expected), "{found}");
        }
        let mut gap = held(&["operation-1", "operation-2", "x"]);
        gap.remove(1);
        assert!(
            violations(1, &clients[..1], &gap)
                .join("")
                .contains("index 2 is missing")
        );
    }

    #[test]
    fn several_clients_may_submit_the_same_operation() {
        let other = |operation: &str, index| WriterAck {
            client: 1,
            ..acknowledgement(operation, index, 0)
        };
        let clients = [
            acknowledgement("operation-1", 1, 0),
            other("operation-1", 2),
            acknowledgement("operation-2", 3, 0),
        ];
        let fine = ["operation-1", "operation-1", "operation-2", "operation-2"];
        assert!(
            violations(2, &clients, &held(&fine)).is_empty(),
            "the last operation is not acknowledged yet"
        );
        let found = violations(
            2,
            &clients,
            &held(&["operation-1", "operation-1", "operation-2", "operation-1"]),
        );
        assert_eq!(found.len(), 1, "{found:?}");
        let both = [acknowledgement("operation-1", 1, 0), other("operation-1", 1)];
        assert!(
            violations(2, &both, &held(&["operation-1"]))
                .join("")
                .contains("both have an acknowledgement for index 1")
        );
    }

    #[test]
    fn the_longest_gap_is_between_two_acknowledgements() {
        let clients = [
            acknowledgement("a", 1, 0),
            acknowledgement("b", 2, 500),
            acknowledgement("c", 3, 510),
            acknowledgement("d", 4, 530),
        ];
        assert_eq!(longest_gap_ms(&clients, 0), 500);
        assert_eq!(longest_gap_ms(&clients, 501), 20);
        assert_eq!(longest_gap_ms(&clients, 531), 0);
    }
}
