//! Finds the CloudEvent in an operation that `POST /v1/cloudevents` has appended, so that a consumer can pass it on.

use crate::endpoint::DeliveryCaller;
use crate::operation::{DeliveryHeaders, OperationToDeliver};

/// Every event has these attributes, so an operation with these headers is an event.
const REQUIRED: [&str; 4] = ["specversion", "id", "source", "type"];
/// A delivery sets these names itself, or receivers would not take them for an extension.
const RESERVED: [&str; 8] = [
    "subject",
    "time",
    "datacontenttype",
    "data",
    "traceparent",
    "tracestate",
    "schemaurl",
    "datacontentencoding",
];
/// The extensions that a delivery adds begin with this. A submitter must not forge them.
const OWN_PREFIX: &str = "raftlog";
/// The node stores these data for an event that has none.
const NO_DATA: &str = "null";
/// The node adds this header if an event really has those bytes as its data.
const LITERAL_NULL: &str = "literal-null";

/// The ways in which the delivery of an event differs from that of another operation.
pub(super) struct CloudEventDeliveryOverrides<'a> {
    /// Its `dataschema` and its extensions.
    pub(super) attributes: DeliveryHeaders<'a>,
    /// The event has no data, and the operation's data are only a placeholder.
    pub(super) is_empty: bool,
}

impl<'a> CloudEventDeliveryOverrides<'a> {
    /// Nothing differs for an operation that is no event, or for an executor, whose receivers get operations as they are stored.
    pub(super) fn of(caller: DeliveryCaller<'_>, operation: &OperationToDeliver<'a>) -> Self {
        let headers = &operation.fields_or_empty().headers;
        let is_event = REQUIRED.iter().all(|name| headers.get(name).is_some());
        if !is_event || matches!(caller, DeliveryCaller::Executor { .. }) {
            return Self {
                attributes: DeliveryHeaders(Vec::new()),
                is_empty: false,
            };
        }
        let attributes = headers.0.iter().filter(|(name, value)| is_forwarded(name, value));
        Self {
            attributes: DeliveryHeaders(attributes.copied().collect()),
            is_empty: operation.data == NO_DATA && headers.get(LITERAL_NULL).is_none(),
        }
    }
}

fn is_forwarded(name: &str, value: &str) -> bool {
    if name == "dataschema" {
        // Libraries reject the whole event if this attribute is empty.
        return !value.is_empty();
    }
    let is_taken = REQUIRED.contains(&name) || RESERVED.contains(&name) || name.starts_with(OWN_PREFIX);
    !is_taken && !name.contains('-')
}
