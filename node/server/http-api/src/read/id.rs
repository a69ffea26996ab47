//! The `id` of an event is a resume token, by which any replicator can tell whether its log is the same. Where there is none, as in an
//! empty log, it is the index after which the stream goes on.
//!
//! A response may begin with a read, whose operations have no tokens, so this file builds them. A token is `1.`, and then the cluster, the
//! index and the running hash, with 16 hex digits each. The tokens of a client that is limited to prefixes begin with `2.`, and have the
//! time instead of the hash. The tokens of a watch with a filter may end with 14 more characters, which name that filter.
//!
//! A stream that has yet to pass over expired operations adds its `expired_through` and `expiry_checksum`, each after a `~`, because a
//! browser reconnects with only the ID.

use raftlog_proto::v1::LoggedOperation;

use super::expiry::HttpReportedExpiry;
use crate::parameters;

const WITH_HASH: &str = "1.";
const WITH_TIME: &str = "2.";
const EXPIRY_SEPARATOR: char = '~';
const DIGITS: usize = 16;
const INDEX_AT: usize = WITH_HASH.len() + DIGITS;
/// The index is followed by the hash or the time.
const TOKEN_BYTES: usize = INDEX_AT + 2 * DIGITS;
const FILTER_BYTES: usize = 14;

/// The position in the log after which a response continues.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SseResumePosition {
    /// The client wants no operation up to this index.
    pub(super) after: u64,
    /// The resume token of that operation, or empty.
    pub(super) token: String,
    /// The expired operations that the stream may pass over.
    pub(super) expiry: HttpReportedExpiry,
}

impl SseResumePosition {
    pub(super) fn after(after: u64) -> Self {
        let token = String::new();
        Self {
            after,
            token,
            expiry: HttpReportedExpiry::default(),
        }
    }

    /// The ID that resumes here.
    pub(super) fn id(&self) -> String {
        with_expiry(of_idle(&self.token, self.after), self.after, self.expiry)
    }

    /// Parses an ID. Of a token, only the index is read here, and the replicator checks the rest. It must have no control characters,
    /// because a response may repeat it.
    pub(super) fn parse(id: &str) -> Option<Self> {
        let (id, expiry) = id.split_once(EXPIRY_SEPARATOR).unwrap_or((id, "0"));
        let (through, checksum) = expiry.split_once(EXPIRY_SEPARATOR).unwrap_or((expiry, "0"));
        let is_printable = id.bytes().all(|byte| byte.is_ascii_graphic());
        let of_token = index_of(id).filter(|_| is_printable).map(|after| Self {
            token: id.to_owned(),
            ..Self::after(after)
        });
        Some(Self {
            expiry: HttpReportedExpiry {
                through: parameters::number(through)?,
                checksum: parameters::number(checksum)?,
            },
            ..of_token.or_else(|| parameters::number(id).map(Self::after))?
        })
    }
}

fn index_of(token: &str) -> Option<u64> {
    let is_known = (token.starts_with(WITH_HASH) || token.starts_with(WITH_TIME))
        && [TOKEN_BYTES, TOKEN_BYTES + FILTER_BYTES].contains(&token.len());
    let digits = token.get(INDEX_AT..INDEX_AT + DIGITS).filter(|_| is_known)?;
    u64::from_str_radix(digits, 16).ok()
}

/// The part of a token that names its filter, or an empty text.
fn filter_of(token: &str) -> &str {
    token.get(TOKEN_BYTES..).unwrap_or_default()
}

/// The ID of an operation in a message with this token.
pub(super) fn of_operation(token: &str, operation: &LoggedOperation) -> String {
    let proof = if token.starts_with(WITH_TIME) {
        operation.time_micros
    } else {
        operation.running_hash
    };
    match index_of(token).and_then(|_| token.get(..INDEX_AT)) {
        Some(cluster) => format!(
            "{cluster}{:016x}{proof:016x}{}",
            operation.index,
            filter_of(token)
        ),
        None => operation.index.to_string(),
    }
}

/// The ID of a stream that has passed the index `after`, and gets a message with this token.
pub(super) fn of_idle(token: &str, after: u64) -> String {
    match (token.get(WITH_TIME.len()..INDEX_AT), filter_of(token)) {
        _ if is_at(token, after) => token.to_owned(),
        // An index would continue with any filter. The time 0 is not checked.
        (Some(cluster), filter) if after > 0 && !filter.is_empty() => {
            format!("{WITH_TIME}{cluster}{after:016x}{:016x}{filter}", 0)
        }
        _ => after.to_string(),
    }
}

/// Whether the token is that of this index.
pub(super) fn is_at(token: &str, after: u64) -> bool {
    index_of(token) == Some(after)
}

/// Completes the ID of a stream that has passed the index `after`.
pub(super) fn with_expiry(id: String, after: u64, expiry: HttpReportedExpiry) -> String {
    let HttpReportedExpiry { through, checksum } = expiry;
    if after < through {
        format!("{id}{EXPIRY_SEPARATOR}{through}{EXPIRY_SEPARATOR}{checksum}")
    } else {
        id
    }
}

/// Whether the token is that of a later index.
pub(super) fn is_ahead(token: &str, after: u64) -> bool {
    index_of(token).is_some_and(|index| index > after)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: &str = "1.00000000000000aa000000000000001000000000000000ff";

    #[test]
    fn every_id_resumes_where_its_stream_is() {
        let operation = LoggedOperation {
            index: 15,
            running_hash: 0xee,
            time_micros: 0xdd,
            ..Default::default()
        };
        let id = of_operation(TOKEN, &operation);
        assert_eq!(id, "1.00000000000000aa000000000000000f00000000000000ee");
        let with_time = of_operation(&TOKEN.replace("1.", "2."), &operation);
        assert_eq!(with_time, "2.00000000000000aa000000000000000f00000000000000dd");
        assert_eq!(of_idle(TOKEN, 16), TOKEN);
        let filtered = format!("{TOKEN}1filter_filter");
        for id in [of_operation(&filtered, &operation), of_idle(&filtered, 15)] {
            assert!(id.ends_with("1filter_filter") && is_at(&id, 15), "{id}");
        }
        let expiry = HttpReportedExpiry {
            through: 30,
            checksum: 50,
        };
        for (id, after) in [
            (id, 15),
            (with_time, 15),
            (of_operation("2.later", &operation), 15),
            (of_idle(TOKEN, 20), 20),
            (of_idle("", 0), 0),
            (with_expiry(TOKEN.to_owned(), 16, expiry), 16),
        ] {
            assert_eq!(SseResumePosition::parse(&id).unwrap().after, after, "{id}");
            assert_eq!(SseResumePosition::parse(&id).unwrap().id(), id);
        }
        for id in [
            "",
            "x",
            "-1",
            "7~",
            "7~8~9~1",
            &TOKEN[..49],
            &TOKEN.replace("ff", "\n\n"),
            &format!("1.{}", "é".repeat(24)),
        ] {
            assert_eq!(SseResumePosition::parse(id), None, "{id}");
        }
    }
}
