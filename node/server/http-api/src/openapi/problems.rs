//! The error responses that operations share.

pub(super) struct OpenApiErrorResponse {
    pub(super) status: u16,
    pub(super) name: &'static str,
    pub(super) description: &'static str,
}

const fn problem(status: u16, name: &'static str, description: &'static str) -> OpenApiErrorResponse {
    OpenApiErrorResponse {
        status,
        name,
        description,
    }
}

pub(super) const OF_EVERY_REQUEST: &[OpenApiErrorResponse] = &[INVALID, UNAUTHENTICATED, FORBIDDEN, BUSY];
pub(super) const OF_EVERY_BODY: &[OpenApiErrorResponse] = &[BODY_TOO_SLOW, TOO_LARGE, ENCODED];

const INVALID: OpenApiErrorResponse = problem(400, "Invalid", "The request is invalid.");
const UNAUTHENTICATED: OpenApiErrorResponse = problem(
    401,
    "Unauthenticated",
    "The client has to show an identity, or its identity is not accepted.",
);
const FORBIDDEN: OpenApiErrorResponse = problem(
    403,
    "Forbidden",
    "The client lacks the permission, or the origin or the host name is not listed.",
);
pub(super) const NOT_COMMITTED: OpenApiErrorResponse =
    problem(404, "NotCommitted", "The operation is not committed yet.");
pub(super) const NO_SUCH_CONSUMER: OpenApiErrorResponse =
    problem(404, "NoSuchConsumer", "No consumer has this name.");
pub(super) const NO_SUCH_ERASURE: OpenApiErrorResponse =
    problem(404, "NoSuchErasure", "OUT_OF_RANGE: no erasure has this index.");
const BODY_TOO_SLOW: OpenApiErrorResponse =
    problem(408, "BodyTooSlow", "The body did not arrive within 30 seconds.");
pub(super) const CONSUMER_CONFLICT: OpenApiErrorResponse = problem(
    409,
    "ConsumerConflict",
    "CONSUMER_DIFFERS: it has another order, filter, tags or group_depth. Or TOO_MANY_CONSUMERS.",
);
pub(super) const TOO_MANY_QUEUES: OpenApiErrorResponse = problem(
    409,
    "TooManyQueues",
    "NOT_APPLICABLE: the consumer has no room for another open queue.",
);
pub(super) const CANNOT_SCHEDULE: OpenApiErrorResponse = problem(
    409,
    "CannotSchedule",
    "NOT_APPLICABLE: a schedule cannot be set, because a voter has a cap on its history.",
);
pub(super) const CANNOT_ERASE: OpenApiErrorResponse = problem(
    409,
    "CannotErase",
    "NOT_APPLICABLE: a member lacks --allow-erasure, has a cap on its history, or has another \
     executor than the default, none or log.",
);
pub(super) const GONE: OpenApiErrorResponse = problem(
    410,
    "Gone",
    "The history does not reach back far enough, and begins at first_index; or operations have \
     expired, up to expired_through; or Last-Event-ID belongs to another log.",
);
pub(super) const CONDITION_FAILED: OpenApiErrorResponse = problem(
    412,
    "ConditionFailed",
    "A condition failed: it selects the operation at index.",
);
const TOO_LARGE: OpenApiErrorResponse = problem(413, "TooLarge", "The request is too large.");
const ENCODED: OpenApiErrorResponse = problem(415, "Encoded", "The body has a Content-Encoding.");
pub(super) const KEY_REUSED: OpenApiErrorResponse = problem(
    422,
    "KeyReused",
    "The Idempotency-Key was used for other operations, at index.",
);
const BUSY: OpenApiErrorResponse = problem(
    429,
    "Busy",
    "The node has too many requests or connections. Nothing was appended.",
);
/// The HTTP library responds by itself, so there is no problem document.
pub(super) const HEAD_TOO_LONG: OpenApiErrorResponse = problem(
    431,
    "HeadTooLong",
    "The URL and headers exceed 32 KiB, or 16 KiB in HTTP/2: use fewer subjects, prefixes or tags. There is no body.",
);
pub(super) const UNAVAILABLE: OpenApiErrorResponse = problem(
    503,
    "Unavailable",
    "The node cannot respond now. Nothing was appended.",
);
pub(super) const OUTCOME_UNKNOWN: OpenApiErrorResponse = problem(
    504,
    "OutcomeUnknown",
    "The outcome is unknown. Repeat the request with the same Idempotency-Key.",
);
pub(super) const OUTCOMES_UNKNOWN: OpenApiErrorResponse = problem(
    504,
    "OutcomesUnknown",
    "The outcomes are unknown. Repeat the request with the same session and sequences, or the same keys.",
);
pub(super) const CHANGE_UNKNOWN: OpenApiErrorResponse = problem(
    504,
    "ChangeUnknown",
    "The outcome is unknown. Repeat the request.",
);
