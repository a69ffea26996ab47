"""Reads and watches, which continue at any member after a failure."""

from __future__ import annotations

import asyncio
import dataclasses
import time
from collections import deque
from collections.abc import Callable, Iterable
from typing import Any

import grpc

from ._cluster import CLOSED, Closed, Cluster, Connection, within
from ._errors import Error, NoLongerHeldError, OtherPastError, number
from ._retry import TIMED_OUT, Attempts, Failure, Kind, failure_of
from ._types import Operation, to_operation
from .v1.operation_log_pb2 import ReadRequest, ReadResponse, WatchRequest, WatchResponse

# A watch gets a message every 5 seconds, also while nothing happens.
SILENCE_MAX = 20.0
# A watch that breaks after this time, without a reason, may only have been idle for too long for a proxy.
IDLE_MIN = 1.0


def filters(subjects: str | Iterable[str] | None, prefixes: str | Iterable[str] | None) -> tuple[list[str], list[str]]:
    exact, beginnings = ([given] if isinstance(given, str) else list(given or ()) for given in (subjects, prefixes))
    if "" in exact + beginnings or (not exact + beginnings and (subjects is not None or prefixes is not None)):
        raise ValueError("a filter is empty: leave out subjects and prefixes to get all operations")
    return exact, beginnings


class Reader:
    """The position of a read or a watch. Its request always says what remains to be read."""

    def __init__(self, cluster: Cluster, request: ReadRequest | WatchRequest, timeout: float) -> None:
        self._cluster = cluster
        self._request = request
        self._timeout = timeout
        self._follows = isinstance(request, WatchRequest) and not request.until_current
        self._has_filter = bool(request.subjects or request.subject_prefixes)
        self._is_selective = self._has_filter or (isinstance(request, ReadRequest) and request.limit + request.last > 0)
        self._has_limit = isinstance(request, ReadRequest) and request.limit > 0
        # The token after the received operations, and after those that were taken.
        self._token = self._taken_token = request.resume_token if isinstance(request, WatchRequest) else ""
        # Unknown after a token, until an operation arrives.
        self._next = 0 if self._token else max(request.from_index, 1)
        self._received: deque[Operation] = deque()
        self._stream: tuple[Connection, grpc.aio.UnaryStreamCall[Any, ReadResponse | WatchResponse]] | None = None
        self._release: Callable[[], None] = lambda: None
        # All of the last operations have arrived. Only the end of their stream is of interest.
        self._has_last = False
        self._is_closed = False
        self.has_ended = False
        self.searched_through = 0

    @property
    def resume_token(self) -> str | None:
        return (self._taken_token if self._received else self._token) or None

    def take(self) -> Operation | None:
        """The next operation that has arrived."""
        return self._received.popleft() if self._received and not self._is_closed else None

    def close(self) -> None:
        self._is_closed = self.has_ended = True
        self._disconnect()

    async def receive(self) -> None:
        """Waits until operations have arrived, or the end. It can be called again after it was cancelled."""
        search = None
        while not self._received and not self.has_ended:
            search = search or _Search(self._cluster.count, self._timeout)
            began = time.monotonic()
            try:
                await self._step(search.deadline - began)
                search = None
            except Failure as failure:
                # Time in which a watch has waited for operations does not count.
                has_waited = time.monotonic() - began >= min(IDLE_MIN, self._timeout / 2)
                if self._follows and has_waited and failure.kind is not Kind.UNSENT:
                    search = _Search(self._cluster.count, self._timeout)
                await asyncio.sleep(search.delay_after(failure) if search else 0)

    async def _step(self, remaining: float) -> None:
        """Takes a message, on a new stream if there is none."""
        is_new = self._stream is None
        if self._stream is None:
            if self._has_last:
                self._end()
                return
            connection = await self._cluster.connect(remaining)
            if self._is_closed:
                return
            self._stream = connection, self._open(connection)
        connection, call = self._stream
        # If this member hangs, a read has time left for another.
        silence_max = SILENCE_MAX if self._follows else min(remaining, self._timeout / 2)
        try:
            message = await within(silence_max, call.read())
            if self._is_closed:
                return
            self._accept(connection.address, message, is_new)
            return
        except grpc.aio.AioRpcError as error:
            failure = failure_of(connection.address, error)
        except asyncio.TimeoutError:
            failure = Failure(Kind.RETRY, connection.address, "no answer in time")
        except Failure as error:
            failure = error
        except Closed:
            if self._is_closed:
                return
            failure = Failure(Kind.REFUSED, connection.address, CLOSED)
        except asyncio.CancelledError:
            self._disconnect()
            raise
        self._disconnect()
        raise self._cluster.failed(connection, failure)

    def _open(self, connection: Connection) -> grpc.aio.UnaryStreamCall[Any, ReadResponse | WatchResponse]:
        request, is_watch = self._request, isinstance(self._request, WatchRequest)
        request.from_index = 0 if self._token else self._next
        if isinstance(request, WatchRequest):
            request.resume_token = self._token
        method, response = ("Watch", WatchResponse) if is_watch else ("Read", ReadResponse)
        start: grpc.aio.UnaryStreamMultiCallable[bytes, ReadResponse | WatchResponse] = connection.channel.unary_stream(
            f"/raftlog.v1.OperationLog/{method}", None, response.FromString
        )
        call = start(request.SerializeToString(), metadata=connection.metadata)
        self._release = self._cluster.use(connection)
        return call

    def _disconnect(self) -> None:
        if self._stream is not None:
            self._stream[1].cancel()
            self._stream = None
            self._release()

    def _accept(self, address: str, message: object, is_first: bool) -> None:
        is_message = isinstance(message, ReadResponse | WatchResponse)
        if not is_message and (self._follows or message is not grpc.aio.EOF):
            raise Failure(Kind.RETRY, address, "it ended the stream")
        if not isinstance(message, ReadResponse | WatchResponse):
            if is_first and self._is_selective:
                raise _too_old(address)
            self._end()
            return
        if self._is_selective and not message.HasField("searched_through"):
            raise _too_old(address)
        token = message.resume_token if isinstance(message, WatchResponse) else ""
        if self._token and message.operations and not token:
            # Version 0.1.0 may ignore the token, and start at index 1.
            if self._next == 0:
                raise _too_old(address)
            self._token = ""
            raise Failure(Kind.RETRY, address, "it does not support resume tokens")
        following = self._next
        for operation in message.operations:
            if following and (operation.index < following if self._is_selective else operation.index != following):
                text = f"it sent operation {operation.index} instead of {following}: do not use its answers"
                raise Failure(Kind.REFUSED, address, text)
            following = operation.index + 1
        self._received.extend(map(to_operation, message.operations))
        self._taken_token, self._token = self._token, token or self._token
        self._next = following
        self._advance(message)

    def _advance(self, message: ReadResponse | WatchResponse) -> None:
        """Leaves out of the request what a message has covered."""
        request, count = self._request, len(message.operations)
        if count:
            self.searched_through = max(self.searched_through, self._next - 1)
        if isinstance(request, ReadRequest) and count and (request.limit or request.last):
            remaining = (request.limit or request.last) - count
            if remaining <= 0 and self._has_limit:
                # Further matches may follow, which were not sent.
                self._end()
                return
            # Once the first of the last operations is known, the others follow it.
            request.limit, request.last = max(remaining, 0), 0
            self._has_last = remaining <= 0
        self.searched_through = max(self.searched_through, message.searched_through)
        # The last operations of a range can precede what was searched.
        if self._has_filter and message.searched_through and not (isinstance(request, ReadRequest) and request.last):
            self._next = max(self._next, message.searched_through + 1)
        if isinstance(request, ReadRequest) and 0 < request.to_index < self._next:
            self._end()

    def _end(self) -> None:
        self.has_ended = True
        self._disconnect()


def _too_old(address: str) -> Failure:
    return Failure(Kind.NOT_A_NODE, address, "its version cannot select operations or resume: upgrade the cluster")


class _Search:
    """The failures since the last progress."""

    def __init__(self, addresses: int, timeout: float) -> None:
        self.deadline = time.monotonic() + timeout
        self._attempts = Attempts(addresses)
        self._unasked = addresses
        self._held_from = 0
        self._telling: Failure | None = None

    def delay_after(self, failure: Failure) -> float:
        """The seconds until the next attempt. Raises the final error if there is none."""
        reason = failure.reason
        if reason in ("OTHER_PAST", "WRONG_CLUSTER"):
            raise OtherPastError(f"cannot continue: {failure}", reason) from None
        held_from = number(failure.metadata, "first_index") if reason == "OUT_OF_RANGE" else 0
        if held_from or self._held_from:
            # Other members may hold more.
            self._held_from = min(index for index in (held_from, self._held_from) if index)
            self._unasked -= 1
            if self._unasked <= 0:
                raise NoLongerHeldError(
                    f"cannot read: the operations before index {self._held_from} were dropped; start there, and run "
                    "the cluster with --retain-all to keep everything",
                    "OUT_OF_RANGE",
                    {"first_index": str(self._held_from)},
                ) from None
            return 0
        if failure.kind is Kind.UNKNOWN and reason not in ("INVALID_REQUEST", "OUT_OF_RANGE"):
            failure = dataclasses.replace(failure, kind=Kind.RETRY)
        delay = self._attempts.delay_after(failure)
        if delay is None:
            raise Error(f"cannot read: {failure}", reason, failure.metadata) from None
        if reason or self._telling is None or not self._telling.reason:
            self._telling = failure
        if time.monotonic() + delay >= self.deadline:
            raise Error(f"cannot read in time; last {self._telling}; see `raftctl explain`", TIMED_OUT) from None
        return delay
