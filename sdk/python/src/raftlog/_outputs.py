"""The outputs of a state machine in memory."""

from __future__ import annotations

import base64
import logging
import os
import re
from collections import deque
from collections.abc import Mapping
from itertools import chain
from typing import Any

from ._filters import TAG_BYTES_MAX, TAG_RULE, TAGS_HEADER, TAGS_MAX, Tags, join_tags
from ._machine import EmitError, Output
from ._types import Operation, to_bytes

logger = logging.getLogger("raftlog")

OPERATION_BYTES_MAX = 1 << 20
SUBJECT_BYTES_MAX = 256
HEADERS_MAX = 16
HEADERS_BYTES_MAX = 4 << 10
# For data, subjects, tags and headers, as in the SDKs for Rust and Go.
QUEUE_BYTES_MAX = 64 << 20
# Bounds the search for an output of the log, as in those SDKs.
SEARCHED_MAX = 256

# Control characters, and surrogates, which have no UTF-8.
NOT_TEXT = re.compile(r"[\x00-\x1f\x7f-\x9f\ud800-\udfff]")
HEADER_NAME = re.compile("[a-z0-9-]+")


class Outputs:
    """The queue of outputs that the state has not seen in the log yet."""

    def __init__(self, appended: int = 0) -> None:
        # The head of the queue has the next number.
        self._appended = appended
        self._queue: deque[Output] = deque()
        # One for each output of the queue. The snapshots of earlier versions have none.
        self._causes: deque[str] = deque()
        # The operation or timer that is being handled, in the same form as in the SDKs for Rust and Go.
        self._cause = ""
        # The number of its outputs.
        self._emitted = 0
        self._bytes = 0
        # The number of outputs at the front of the queue that the log has passed over.
        self._passed = 0
        # The first operation that was not the head of the queue.
        self.differing_index = 0

    def last(self) -> int:
        return self._appended + len(self._queue)

    def get(self, number: int) -> Output | None:
        return self._queue[number - self._appended - 1] if self._appended < number <= self.last() else None

    def cause_of(self, number: int) -> str:
        return self._causes[number - self._appended - 1] if self.get(number) else ""

    def begin_cause(self, cause: str) -> None:
        """The next outputs have this cause."""
        self._cause = cause
        self._emitted = 0

    def emit(self, subject: str, data: bytes | str, headers: Mapping[str, str] | None, tags: Tags = ()) -> None:
        self._push(subject, data, headers, tags, f"{self._cause}#{self._emitted}")
        self._emitted += 1

    def _push(self, subject: str, data: bytes | str, headers: Mapping[str, str] | None, tags: Tags, cause: str) -> None:
        try:
            output = Output(subject, to_bytes(data), dict(headers or {}), tags)
        except UnicodeEncodeError as error:
            raise EmitError("the output is invalid: its text has a surrogate") from error
        if rule := _broken_rule(output):
            raise EmitError(f"the output is invalid: {rule}")
        if self._bytes + size(output) > QUEUE_BYTES_MAX:
            raise EmitError("the queue of outputs would exceed 64 MiB: emit again once the leader has appended some")
        self._queue.append(output)
        self._causes.append(cause)
        self._bytes += size(output)

    def remove(self, operation: Operation) -> None:
        """The log has this output. It counts even if the queue is empty, so that later numbers are those of the log."""
        self._appended += 1
        logged = Output(operation.subject, operation.data, dict(operation.headers), operation.tags)
        is_head = bool(self._queue) and self._queue[0] == logged
        if not is_head and not self.differing_index and operation.index > _accepted_through():
            self.differing_index = operation.index
            logger.warning(
                "operation %d is another output than this version emits: change outputs only for new operations",
                operation.index,
            )
        if self._queue:
            at = 0 if is_head else self._counterpart(logged)
            self._bytes -= size(self._queue[at])
            self._passed = max(at, self._passed - 1)
            del self._queue[at]
            del self._causes[at]

    def _counterpart(self, logged: Output) -> int:
        """The place of another version's output. If an added output were removed instead, this one would repeat."""
        searched = range(self._passed, min(len(self._queue), self._passed + SEARCHED_MAX))
        equal = (at for at in searched if self._queue[at] == logged)
        similar = (at for at in searched if self._queue[at].subject == logged.subject)
        return next(chain(equal, similar, searched), 0)

    def to_json(self) -> dict[str, Any]:
        """The SDKs for Rust and Go write the same JSON."""
        queue = [
            {
                "subject": output.subject,
                **({"headers": dict(sorted(output.headers.items()))} if output.headers else {}),
                **({"tags": list(output.tags)} if output.tags else {}),
                "data": base64.b64encode(output.data).decode(),
                **({"cause": cause} if cause else {}),
            }
            for output, cause in zip(self._queue, self._causes, strict=True)
        ]
        passed = {"passed": self._passed} if self._passed else {}
        differing = {"differing_index": self.differing_index} if passed and self.differing_index else {}
        return {"appended": self._appended, "queue": queue, **passed, **differing}

    @classmethod
    def from_json(cls, value: Any) -> Outputs:
        """Raises `ValueError`, `KeyError` or `TypeError` for another value than that of `to_json`."""
        outputs = cls(_number(value["appended"]))
        for saved in value["queue"]:
            data = base64.b64decode(saved["data"], validate=True)
            outputs._push(
                saved["subject"], data, saved.get("headers"), saved.get("tags", ()), str(saved.get("cause", ""))
            )
        outputs._passed = min(_number(value.get("passed", 0)), len(outputs._queue))
        differing_index = _number(value.get("differing_index", 0))
        # The difference counts only while the queue has outputs that the log has passed over.
        if outputs._passed and differing_index > _accepted_through():
            outputs.differing_index = differing_index
        return outputs


def size(output: Output) -> int:
    """The bytes of data, subject, tags and headers."""
    tags = ",".join(output.tags)
    return len(output.data) + len(output.subject.encode()) + len(tags.encode()) + _header_bytes(output.headers or {})


def sendable(output: Output) -> Output:
    """The output with its tags among its headers, as gRPC carries it.

    An invalid output stays invalid, but can be sent. Otherwise it would hold up all later outputs.
    """
    headers = output.headers or {}
    try:
        if size(output) > OPERATION_BYTES_MAX or TAGS_HEADER in headers:
            return Output("", b"")
        tags = join_tags(output.tags)
    except ValueError:
        return Output("\0", b"")
    return Output(output.subject, output.data, {**headers, TAGS_HEADER: tags}) if tags else output


def _number(value: object) -> int:
    if type(value) is not int or not 0 <= value < 2**63:
        raise ValueError("the number of outputs is invalid")
    return value


def _accepted_through() -> int:
    """The last operation whose output may differ without a report. An invalid value accepts nothing."""
    text = os.environ.get("STATE_MACHINE_ACCEPT_OUTPUTS_THROUGH", "")
    return int(text) if text.isdecimal() else 0


def _header_bytes(headers: Mapping[str, str]) -> int:
    return sum(len(name.encode()) + len(value.encode()) for name, value in headers.items())


def _broken_rule(output: Output) -> str | None:
    subject = output.subject
    headers = output.headers or {}
    if NOT_TEXT.search(subject) or len(subject.encode()) > SUBJECT_BYTES_MAX or subject.startswith("$"):
        return "a subject has at most 256 bytes and no control characters, and does not begin with '$'"
    if not all(HEADER_NAME.fullmatch(name) and not NOT_TEXT.search(value) for name, value in headers.items()):
        return "the name of a header consists of a-z, 0-9 and '-', and its value has no control characters"
    if len(headers) > HEADERS_MAX or _header_bytes(headers) > HEADERS_BYTES_MAX:
        return "an operation has at most 16 headers, with at most 4 KiB of names and values"
    if any(NOT_TEXT.search(tag) or "," in tag or not 1 <= len(tag.encode()) <= TAG_BYTES_MAX for tag in output.tags):
        return TAG_RULE
    if len(output.tags) > TAGS_MAX:
        return f"an operation has at most {TAGS_MAX} tags"
    if not output.data or size(output) > OPERATION_BYTES_MAX:
        return "an operation has at least 1 byte of data, and at most 1 MiB with its subject, tags and headers"
    return None
