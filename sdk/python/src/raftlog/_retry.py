"""Classifies failed attempts, and decides when to try again."""

from __future__ import annotations

import enum
import random
from collections.abc import Mapping
from dataclasses import dataclass, field

from google.protobuf.message import DecodeError
from grpc import StatusCode

from . import _status_pb2
from ._channel import Status
from ._types import one_line

TIMED_OUT = "TIMED_OUT"
FIRST_DELAY = 0.02
DELAY_MAX = 0.4
# A planned change of leader takes a moment, in which deliveries pause. So for about two seconds, the delay of a call
# about consumers does not grow.
PROMPT_DELAY = 0.05
PROMPT_RETRIES_MAX = 60
PROMPT_REASONS = {"NO_LEADER", "NO_REPLICATOR"}


class Kind(enum.Enum):
    UNSENT = enum.auto()
    """There was no connection."""
    NOT_A_NODE = enum.auto()
    """The server does not know the call, or is not trusted. Another may do."""
    RETRY = enum.auto()
    """Nothing was appended, and a retry may succeed."""
    REFUSED = enum.auto()
    """Nothing was appended, and a retry does not help."""
    REPEAT = enum.auto()
    """The outcome is unknown, and a retry under the same sequence can tell it."""
    UNKNOWN = enum.auto()
    """The outcome is unknown, and a retry does not help."""


KINDS = {
    **dict.fromkeys(["NO_LEADER", "NOT_APPENDED", "BACKPRESSURE"], Kind.RETRY),
    **dict.fromkeys(
        [
            "DISK_FULL",
            "INVALID_OPERATION",
            "INVALID_QUERY",
            "SESSION_EXPIRED",
            "SEQUENCE_REUSED",
            "FEATURE_UNAVAILABLE",
            "NOT_APPLICABLE",
            "CONDITION_FAILED",
            "CONDITION_TOO_OLD",
            "IDEMPOTENCY_KEY_REUSED",
            "UNAUTHENTICATED",
            "FORBIDDEN",
            "NO_SUCH_CONSUMER",
            "CONSUMER_DIFFERS",
            "TOO_MANY_CONSUMERS",
        ],
        Kind.REFUSED,
    ),
    **dict.fromkeys(["LEADERSHIP_LOST", "FORWARD_BROKEN", "NOT_EXECUTED"], Kind.REPEAT),
    **dict.fromkeys(["SEQUENCE_FORGOTTEN", "RESULT_TOO_LONG"], Kind.UNKNOWN),
}
DENIALS = {StatusCode.UNAUTHENTICATED: "UNAUTHENTICATED", StatusCode.PERMISSION_DENIED: "FORBIDDEN"}
TRANSIENT = {
    StatusCode.UNAVAILABLE,
    StatusCode.ABORTED,
    StatusCode.CANCELLED,
    StatusCode.DEADLINE_EXCEEDED,
    StatusCode.RESOURCE_EXHAUSTED,
    StatusCode.INTERNAL,
    StatusCode.UNKNOWN,
}


@dataclass(eq=False)
class Failure(Exception):
    """A failed attempt. It never leaves the package."""

    kind: Kind
    address: str
    message: str
    reason: str = ""
    metadata: Mapping[str, str] = field(default_factory=dict)
    first_index: int = 0
    """Where the operations are committed all the same; 0 if unknown."""
    is_denied_by_proxy: bool = False
    """The reason comes from the code of a denial, because the answer has none of the cluster."""

    def __str__(self) -> str:
        reason = f" [{one_line(self.reason)}]" if self.reason and self.reason not in self.message else ""
        return f"{self.address}: {one_line(self.message)}{reason}"

    @property
    def is_expired(self) -> bool:
        return self.reason == "OUT_OF_RANGE" and "expired_through" in self.metadata

    @property
    def may_have_appended(self) -> bool:
        return self.kind in (Kind.REPEAT, Kind.UNKNOWN)


def failure_of(address: str, status: Status) -> Failure:
    code = status.code
    info = _error_info(status.details)
    # A proxy gives no reason.
    reason = info.reason or DENIALS.get(code, "")
    if code == StatusCode.OUT_OF_RANGE and not reason:
        # The server's gRPC library rejects a request that is too long.
        reason = "INVALID_REQUEST"
    if reason in KINDS:
        kind = KINDS[reason]
    elif code in DENIALS:
        kind = Kind.REFUSED
    elif code == StatusCode.UNIMPLEMENTED and not reason:
        kind = Kind.NOT_A_NODE
    else:
        kind = Kind.REPEAT if code in TRANSIENT else Kind.UNKNOWN
    is_denied_by_proxy = code in DENIALS and not info.reason
    return Failure(kind, address, status.message, reason, dict(info.metadata), is_denied_by_proxy=is_denied_by_proxy)


def reason_of(status: Status) -> str:
    """Empty unless the error is from a cluster."""
    return _error_info(status.details).reason


def unexpected(kind: Kind, address: str, error: BaseException) -> Failure:
    """For an exception that is no failure of the cluster, such as the lack of threads or of memory."""
    return Failure(kind, address, f"the client has failed with {type(error).__name__}: {error}")


def _error_info(encoded: bytes) -> _status_pb2.ErrorInfo:
    """The details of the error; empty if it has none from a cluster."""
    try:
        for detail in _status_pb2.Status.FromString(encoded).details:
            if detail.type_url.endswith("/google.rpc.ErrorInfo"):
                info = _status_pb2.ErrorInfo.FromString(detail.value)
                if info.domain == "raftlog.io":
                    return info
    except DecodeError:
        pass
    return _status_pb2.ErrorInfo()


class Attempts:
    """The failed attempts of a call that can use any of several addresses."""

    def __init__(self, addresses: int, prompt_retries: int = 0) -> None:
        self._prompt_retries = prompt_retries
        self._addresses = addresses
        self._unreached = 0
        self._not_nodes = 0
        self._delay = FIRST_DELAY

    def delay_after(self, failure: Failure) -> float | None:
        """The seconds until the next attempt; None if there is none."""
        self._not_nodes = self._not_nodes + 1 if failure.kind is Kind.NOT_A_NODE else 0
        if failure.kind in (Kind.REFUSED, Kind.UNKNOWN) or self._not_nodes >= self._addresses:
            return None
        if failure.kind in (Kind.UNSENT, Kind.NOT_A_NODE):
            self._unreached += 1
            if self._unreached % self._addresses:
                return 0
        if self._prompt_retries and failure.reason in PROMPT_REASONS:
            self._prompt_retries -= 1
            delay = PROMPT_DELAY
        else:
            delay = self._delay
            self._delay = min(2 * self._delay, DELAY_MAX)
        return JITTER.uniform(delay / 2, delay)


# The application may have seeded the generator of the module, and forks would share the state of any other.
JITTER = random.SystemRandom()
