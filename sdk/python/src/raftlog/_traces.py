"""Carries the W3C trace context from an append to the handlers of its operations, in two of their headers."""

from __future__ import annotations

import contextlib
import importlib
from collections.abc import Iterator, Mapping

from . import _append, _consumers
from ._batches import Sender, Submission
from ._cluster import Cluster
from ._connections import Connection
from ._errors import Error
from ._types import Appended
from .v1.operations_pb2 import GetStatusRequest, GetStatusResponse

# The second means nothing without the first.
NAMES = ("traceparent", "tracestate")
# An operation may have this many headers, below feature level 5 and from it on.
HEADER_LIMITS = (16, 32)
HEADERS_BYTES_MAX = 4 << 10
# From this level on, the cluster ignores the context when it compares a repeated idempotency key.
FEATURE_LEVEL = 5
# While that level is not known to be reached, the client asks again after this time.
LEVEL_INTERVAL = 10.0
# The question gets this part of the time of an append.
LEVEL_TIMEOUT_DIVISOR = 4


class Traces:
    """Only a client that carries traces has one, so no other needs OpenTelemetry."""

    def __init__(self) -> None:
        try:
            self._contexts = importlib.import_module("opentelemetry.context")
            w3c = importlib.import_module("opentelemetry.trace.propagation.tracecontext")
        except ImportError as error:
            raise ImportError("traces=True needs OpenTelemetry: install opentelemetry-api") from error
        self._propagator = w3c.TraceContextTextMapPropagator()
        self._has_level = False
        self._ask_at = 0.0

    def current(self) -> Mapping[str, str]:
        """The context of the calling thread or task, as headers."""
        headers: dict[str, str] = {}
        self._propagator.inject(headers)
        return headers

    @contextlib.contextmanager
    def scope(self, headers: Mapping[str, str]) -> Iterator[None]:
        # An operation without a context must not continue the trace in which the worker was started.
        token = self._contexts.attach(self._propagator.extract(headers, self._contexts.Context()))
        try:
            yield
        finally:
            self._contexts.detach(token)

    async def append(self, sender: Sender, submission: Submission, context: Mapping[str, str]) -> Appended:
        """Runs on the loop, with the context that `current` has given to the caller."""
        if context and await self._may_store(sender.cluster, submission):
            _store(context, submission)
        return await _append.append(sender, submission)

    async def _may_store(self, cluster: Cluster, submission: Submission) -> bool:
        """An older cluster would refuse a key that is repeated from another span."""
        if not submission.message.idempotency_key:
            return True
        now = cluster.loop.time()
        if not self._has_level and now >= self._ask_at:
            if await _feature_level(cluster, (submission.deadline - now) / LEVEL_TIMEOUT_DIVISOR) >= FEATURE_LEVEL:
                self._has_level = True
            self._ask_at = cluster.loop.time() + LEVEL_INTERVAL
        return self._has_level


async def _feature_level(cluster: Cluster, timeout: float) -> int:
    """Returns 0 without an answer."""

    async def attempt(connection: Connection, remaining: float) -> GetStatusResponse:
        return await cluster.call(connection, "GetStatus", GetStatusRequest(), GetStatusResponse, remaining)

    try:
        return (await _consumers.repeat(cluster, "GetStatus", timeout, attempt)).status.feature_level
    except Error:
        return 0


def _store(context: Mapping[str, str], submission: Submission) -> None:
    """Adds as much of the context as fits to each operation that has none of its own."""
    targets = [it.headers for it in submission.message.operations if not any(name in it.headers for name in NAMES)]
    for name in NAMES:
        value = context.get(name, "")
        size = len(name) + len(value)
        targets = [headers for headers in targets if _has_room(headers, size)]
        total = submission.size + len(targets) * (size + _append.HEADER_BYTES)
        if not (value and value.isascii() and value.isprintable()) or total > _append.BYTES_MAX:
            return
        submission.size = total
        for headers in targets:
            headers[name] = value


def _has_room(headers: Mapping[str, str], size: int) -> bool:
    used = sum(len(name.encode()) + len(value.encode()) for name, value in headers.items())
    return len(headers) not in HEADER_LIMITS and used + size <= HEADERS_BYTES_MAX
