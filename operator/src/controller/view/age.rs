//! The age of a timestamp in an API object.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;

/// Time since `then`; 0 if that is unknown or in the future.
pub(super) fn seconds_since(then: Option<&Time>, now: Timestamp) -> i64 {
    then.map_or(0, |then| {
        now.as_second().saturating_sub(then.0.as_second()).max(0)
    })
}
