//! Stores the trace context of a request in its operations. A client has to ask for that, because proxies and brokers add a context to
//! every request, and stored headers take space and count towards the limits.

use axum::http::HeaderMap;
use raftlog_proto::v1::NewOperation;
use raftlog_trace::{TRACEPARENT, TRACESTATE, TraceContext};

/// Gives the request's context, if that is valid, to each operation without a `traceparent` of its own.
pub(super) fn keep(request: &HeaderMap, operations: &mut [NewOperation]) {
    let Some(context) = TraceContext::from_headers(request) else {
        return;
    };
    for NewOperation { headers, .. } in operations {
        if headers.contains_key(TRACEPARENT) {
            continue;
        }
        headers.insert(TRACEPARENT.to_owned(), context.traceparent());
        match context.tracestate() {
            // Tabs may surround the entries, but the header of an operation has no control characters.
            Some(state) => headers.insert(TRACESTATE.to_owned(), state.replace('\t', " ")),
            None => headers.remove(TRACESTATE),
        };
    }
}

/// Removes the context that operations have from the attributes of a CloudEvent.
pub(super) fn remove(operations: &mut [NewOperation]) {
    for NewOperation { headers, .. } in operations {
        headers.remove(TRACEPARENT);
        headers.remove(TRACESTATE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARENT: &str = "00-000102030405060708090a0b0c0d0e0f-00000000000000a7-01";

    fn operation(headers: &[(&str, &str)]) -> NewOperation {
        let headers = headers.iter().map(|&(name, value)| (name.into(), value.into()));
        NewOperation {
            headers: headers.collect(),
            ..NewOperation::default()
        }
    }

    #[test]
    fn only_a_valid_context_is_kept_and_it_replaces_no_other() {
        let own = operation(&[(TRACEPARENT, "own")]);
        let traced = operation(&[(TRACEPARENT, PARENT), (TRACESTATE, "a=b, c=d")]);
        for (parent, expected) in [(PARENT, traced), ("invalid", operation(&[]))] {
            let mut request = HeaderMap::new();
            request.insert(TRACEPARENT, parent.parse().unwrap());
            request.insert(TRACESTATE, "a=b,\tc=d".parse().unwrap());
            let mut operations = [operation(&[]), own.clone()];
            keep(&request, &mut operations);
            assert_eq!(operations, [expected, own.clone()]);
        }
    }
}
