"""Carries the W3C trace context from an append to the handlers of its operations, in two of their headers."""

from __future__ import annotations

import contextlib
import importlib
from collections.abc import Iterator, Mapping

from . import _append
from ._batches import Submission
from ._filters import TAGS_HEADER

# The second means nothing without the first.
NAMES = ("traceparent", "tracestate")
HEADERS_MAX = 32
HEADERS_BYTES_MAX = 4 << 10


class Traces:
    """Only a client that carries traces has one, so no other needs OpenTelemetry."""

    def __init__(self) -> None:
        try:
            self._contexts = importlib.import_module("opentelemetry.context")
            w3c = importlib.import_module("opentelemetry.trace.propagation.tracecontext")
        except ImportError as error:
            raise ImportError("traces=True needs OpenTelemetry: install opentelemetry-api") from error
        self._propagator = w3c.TraceContextTextMapPropagator()

    def attach(self, submission: Submission) -> None:
        """Stores the context of the calling thread or task."""
        context: dict[str, str] = {}
        self._propagator.inject(context)
        if context:
            _store(context, submission)

    @contextlib.contextmanager
    def scope(self, headers: Mapping[str, str]) -> Iterator[None]:
        # An operation without a context must not continue the trace in which the worker was started.
        token = self._contexts.attach(self._propagator.extract(headers, self._contexts.Context()))
        try:
            yield
        finally:
            self._contexts.detach(token)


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
    used = [len(name.encode()) + len(value.encode()) for name, value in headers.items() if name != TAGS_HEADER]
    return len(used) < HEADERS_MAX and sum(used) + size <= HEADERS_BYTES_MAX
