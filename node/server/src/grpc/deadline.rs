//! The deadline of a call, from its gRPC metadata.

use std::time::Duration;

use tokio::time::Instant;
use tonic::codegen::http::HeaderMap;
use tonic::metadata::MetadataMap;

/// Maximum time between the response and the caller's deadline, so that the response still arrives.
const MARGIN_MAX: Duration = Duration::from_millis(20);

/// The further margin for an operation that is committed and not executed yet. Without the response, the caller would not know that the
/// operation is committed.
const EXECUTION_MARGIN_MAX: Duration = Duration::from_millis(200);

/// A margin takes at most a tenth of the caller's time, so that a short timeout leaves time for the work itself.
const MARGIN_DIVISOR: u32 = 10;

/// The part of the time for a call, as returned by [`of`], in which the operation has to be executed.
pub(crate) fn for_execution(timeout: Duration) -> Duration {
    timeout.saturating_sub(EXECUTION_MARGIN_MAX.min(timeout / MARGIN_DIVISOR))
}

/// The time for this call: the caller's `grpc-timeout` minus a margin for sending the response; `None` if the caller sets none.
pub(crate) fn of(metadata: &MetadataMap) -> Option<Duration> {
    let timeout = client_timeout(metadata.as_ref())?;
    Some(timeout.saturating_sub(MARGIN_MAX.min(timeout / MARGIN_DIVISOR)))
}

/// The output of `future`, or `None` once the deadline has passed.
pub(crate) async fn until<T>(deadline: Option<Instant>, future: impl Future<Output = T>) -> Option<T> {
    match deadline {
        None => Some(future.await),
        Some(deadline) => tokio::time::timeout_at(deadline, future).await.ok(),
    }
}

/// The caller's `grpc-timeout`.
pub(crate) fn client_timeout(headers: &HeaderMap) -> Option<Duration> {
    parse(headers.get("grpc-timeout")?.to_str().ok()?)
}

/// `TimeoutValue TimeoutUnit` of the gRPC protocol: at most 8 digits and one of H, M, S, m, u, n.
fn parse(text: &str) -> Option<Duration> {
    let (value, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let digits = !value.is_empty() && value.len() <= 8 && value.bytes().all(|byte| byte.is_ascii_digit());
    if !digits {
        return None;
    }
    let value: u64 = value.parse().ok()?;
    Some(match unit {
        "H" => Duration::from_hours(value),
        "M" => Duration::from_mins(value),
        "S" => Duration::from_secs(value),
        "m" => Duration::from_millis(value),
        "u" => Duration::from_micros(value),
        "n" => Duration::from_nanos(value),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grpc_timeouts_are_parsed() {
        for (text, expected) in [
            ("100m", Some(Duration::from_millis(100))),
            ("5S", Some(Duration::from_secs(5))),
            ("2M", Some(Duration::from_mins(2))),
            ("1H", Some(Duration::from_hours(1))),
            ("7u", Some(Duration::from_micros(7))),
            ("7n", Some(Duration::from_nanos(7))),
            ("99999999H", Some(Duration::from_hours(99_999_999))),
            ("", None),
            ("S", None),
            ("5", None),
            ("5x", None),
            ("-5S", None),
            ("123456789S", None),
            ("5é", None),
        ] {
            assert_eq!(parse(text), expected, "{text}");
        }
    }

    #[test]
    fn calls_end_before_the_deadline_of_the_caller() {
        let mut metadata = MetadataMap::new();
        assert_eq!(of(&metadata), None);
        metadata.insert("grpc-timeout", "1S".parse().unwrap());
        assert_eq!(of(&metadata), Some(Duration::from_millis(980)));
        metadata.insert("grpc-timeout", "100m".parse().unwrap());
        assert_eq!(of(&metadata), Some(Duration::from_millis(90)));
    }
}
