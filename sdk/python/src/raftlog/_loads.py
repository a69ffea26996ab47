"""Carries loads, which are linearizable reads of tags or of exact subjects, in `ReadMany`.

A lone load is sent at once. Those that arrive during a call share the next: in one that was already sent, they could
miss an append. Time limits, retries and the choice of the member stay with each caller.
"""

from __future__ import annotations

import asyncio
import functools
import math
import sys
from typing import NamedTuple

from google.protobuf.message import DecodeError
from grpc import StatusCode

from ._channel import CANCELLED, Channel, Metadata, Status
from ._loop import Loop, Timer, resolve
from ._retry import TRANSIENT, reason_of
from .v1.operation_log_pb2 import ReadManyRequest, ReadManyResponse, ReadOutcome, ReadRequest, ReadResponse

READ_MANY = "/raftlog.v1.OperationLog/ReadMany"
# A batch is full with this many loads or bytes.
BATCH_LOADS_MAX = 256
BATCH_BYTES_MAX = 32 << 10
# A longer request could make a shared call fail as a whole.
LOAD_BYTES_MAX = 20 << 10
# A batch waits at most this long, so that a slow call or a long round trip delays it only a little.
BATCH_WAIT_MAX = 0.01
# An error without a reason that comes sooner may be from a proxy that has no route for the call.
PROMPT_REJECTION_MAX = 1.0
# A connection that lacks the call is tried again after this time: its proxy may have got a route for it.
RETRY_INTERVAL = 60.0
CODES = {code.value[0]: code for code in StatusCode}

LoadOutcome = ReadResponse | Status | None
"""With None, the load has to use `Read`."""


def can_batch(read: ReadRequest) -> bool:
    """Leaves out the reads that may succeed without a leader, because a shared call waits for the leader."""
    is_load = read.tags or (read.subjects and not read.subject_prefixes)
    if not is_load or read.since_micros or read.HasField("until_micros") or read.to_index or read.allow_stale:
        return False
    return read.ByteSize() <= LOAD_BYTES_MAX and not _is_traced()


def _is_traced() -> bool:
    """Whether OpenTelemetry records the gRPC calls of this caller. A shared call can be in only one trace."""
    trace = sys.modules.get("opentelemetry.trace")
    if trace is None or "opentelemetry.instrumentation.grpc" not in sys.modules:
        return False
    return bool(trace.get_current_span().is_recording())


class _PendingLoad(NamedTuple):
    read: ReadRequest
    timeout: float
    outcome: asyncio.Future[LoadOutcome]


class LoadBatcher:
    """Combines the loads of one connection."""

    def __init__(self, loop: Loop, channel: Channel, metadata: Metadata) -> None:
        self._loop = loop
        self._channel = channel
        self._metadata = metadata
        self._waiting: list[_PendingLoad] = []
        self._waiting_bytes = 0
        self._timer: Timer | None = None
        self._calls = 0
        self._unsupported_until = 0.0
        # Since when calls fail in a way that may mean the lack of the call.
        self._suspect_since = math.inf

    def add(self, read: ReadRequest, timeout: float) -> asyncio.Future[LoadOutcome]:
        """The call lasts as long as its most patient caller, so each caller limits its own wait, and then cancels."""
        outcome: asyncio.Future[LoadOutcome] = self._loop.create_future()
        if self._loop.time() < self._unsupported_until:
            outcome.set_result(None)
            return outcome
        self._waiting.append(_PendingLoad(read, timeout, outcome))
        self._waiting_bytes += read.ByteSize()
        if not self._calls or len(self._waiting) >= BATCH_LOADS_MAX or self._waiting_bytes >= BATCH_BYTES_MAX:
            self._send()
        elif self._timer is None:
            self._timer = self._loop.call_later(BATCH_WAIT_MAX, self._send)
        return outcome

    def _send(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        batch = [load for load in self._waiting if not load.outcome.done()]
        self._waiting.clear()
        self._waiting_bytes = 0
        if not batch:
            return
        try:
            request = ReadManyRequest(reads=[load.read for load in batch]).SerializeToString()
            call = self._channel.call(READ_MANY, request, self._metadata, max(load.timeout for load in batch))
        except Exception:
            # If the cause lasts, such as the lack of threads, `Read` reports it to each caller.
            for load in batch:
                resolve(load.outcome, None)
            return
        self._calls += 1
        call.add_done_callback(functools.partial(self._finish, batch, self._loop.time()))

    def _finish(self, batch: list[_PendingLoad], began: float, call: asyncio.Future[bytes | Status]) -> None:
        self._calls -= 1
        response = CANCELLED if call.cancelled() or call.exception() else call.result()
        outcomes = _outcomes(response, len(batch), self._loop.time() - began)
        if len(outcomes) == len(batch):
            self._suspect_since = math.inf
        elif isinstance(response, Status) and response.code in TRANSIENT and began < self._suspect_since:
            # A reset of the connection looks like a missing route. Only the route fails the next call too.
            self._suspect_since = min(self._suspect_since, self._loop.time())
            outcomes = [None] * len(batch)
        else:
            self._unsupported_until = self._loop.time() + RETRY_INTERVAL
            batch += self._waiting
            outcomes = [None] * len(batch)
        for load, outcome in zip(batch, outcomes, strict=True):
            resolve(load.outcome, outcome)
        self._send()


def _outcomes(response: bytes | Status, count: int, took: float) -> list[LoadOutcome]:
    """Empty if the server lacks the call."""
    if isinstance(response, Status):
        return [response] * count if _would_fail_read_too(response, took) else []
    try:
        return [_outcome(outcome) for outcome in ReadManyResponse.FromString(response).outcomes]
    except DecodeError:
        return []


def _outcome(outcome: ReadOutcome) -> LoadOutcome:
    if outcome.code:
        code = CODES.get(outcome.code, StatusCode.UNKNOWN)
        return Status(code, outcome.message or code.name, outcome.details)
    return outcome.response if outcome.HasField("response") and not outcome.needs_stream else None


def _would_fail_read_too(status: Status, took: float) -> bool:
    """Tells the failure of a member from the lack of the call, for which a proxy may respond with any status."""
    if status.code in (StatusCode.CANCELLED, StatusCode.DEADLINE_EXCEEDED):
        return True
    return status.code in TRANSIENT and (bool(reason_of(status)) or took >= PROMPT_REJECTION_MAX)
