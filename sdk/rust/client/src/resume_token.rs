//! Resume tokens for the operations of replicators before version 0.3, which send a token only for each message.
//!
//! Their tokens are `1.`, and then the cluster, the index and the running hash, with 16 hex digits each. Later versions send a token for
//! each operation, so their format does not matter here.

use raftlog_proto::v1::WatchResponse;

const VERSION: &str = "1.";
const DIGITS: usize = 16;
/// The numbers in a token: the cluster, the index and the running hash.
const NUMBERS: usize = 3;

/// Gives a token to each operation that has none. With an unknown format, only the last can have one: that of the message.
pub(crate) fn complete(message: &mut WatchResponse) {
    let token = &message.resume_token;
    let is_known = token.starts_with(VERSION) && token.len() == VERSION.len() + NUMBERS * DIGITS;
    let cluster = token.get(..VERSION.len() + DIGITS).filter(|_| is_known);
    let last = message.operations.last().map(|last| last.index);
    let lacking = message
        .operations
        .iter_mut()
        .filter(|it| it.resume_token.is_empty());
    for operation in lacking {
        if let Some(cluster) = cluster {
            operation.resume_token =
                format!("{cluster}{:016x}{:016x}", operation.index, operation.running_hash);
        } else if Some(operation.index) == last {
            operation.resume_token.clone_from(token);
        }
    }
}

#[cfg(test)]
mod tests {
    use raftlog_proto::v1::LoggedOperation;

    use super::*;

    #[test]
    fn no_token_passes_a_later_operation() {
        let released = "1.00000000000000c1000000000000002000000000000000ff";
        let derived = [
            "1.00000000000000c1000000000000000700000000000000ab",
            "1.00000000000000c1000000000000001a00000000000000ab",
        ];
        for (of_message, sent, expected) in [
            (released, ["", ""], derived),
            (released, ["a", "b"], ["a", "b"]),
            ("other", ["", ""], ["", "other"]),
            ("", ["", ""], ["", ""]),
        ] {
            let operations = [7, 26]
                .into_iter()
                .zip(sent)
                .map(|(index, token)| LoggedOperation {
                    index,
                    running_hash: 0xab,
                    resume_token: token.to_owned(),
                    ..Default::default()
                });
            let mut message = WatchResponse {
                operations: operations.collect(),
                resume_token: of_message.to_owned(),
                ..Default::default()
            };
            complete(&mut message);
            let tokens: Vec<_> = message.operations.iter().map(|it| &it.resume_token).collect();
            assert_eq!(tokens, expected);
        }
    }
}
