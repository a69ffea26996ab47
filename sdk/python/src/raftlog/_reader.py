"""Reads and watches, which continue at any member after a failure."""

from __future__ import annotations

import asyncio
import dataclasses
from collections import deque
from collections.abc import Callable
from datetime import datetime

from ._channel import Stream
from ._clock import monotonic
from ._cluster import Cluster
from ._connections import Connection
from ._errors import Error, ExpiredError, NoLongerHeldError, OtherPastError, TimedOutError, number
from ._filters import Filter, TagFilter, Texts
from ._loads import can_batch
from ._loop import resolve, sleep, wait_any
from ._retry import TIMED_OUT, Attempts, Failure, Kind
from ._types import Batch, History, Operation, to_micros, to_operation
from .v1.operation_log_pb2 import ReadRequest, ReadResponse, WatchRequest, WatchResponse

# A watch gets a message every 5 seconds, also while nothing happens. The limit doubles each time that it is
# reached before operations arrive, as a long message on a slow link looks like silence.
SILENCE_MAX = 20.0
# A watch that breaks after this time, without a reason, may only have been idle for too long for a proxy.
IDLE_MIN = 1.0
# With a short timeout, this part of it takes the place of IDLE_MIN, so that a watch can count as idle in time.
IDLE_TIMEOUT_DIVISOR = 2
# A member gets this part of the timeout to begin its answer, so that the rest is left for another member.
SILENCE_DIVISOR = 2


def read_request(
    subjects: Texts,
    prefixes: Texts,
    tags: TagFilter,
    from_index: int,
    since: datetime | None,
    until: datetime | None,
    to_index: int | None,
    limit: int | None,
    last: int | None,
    stale: bool,
    skip_expired: bool,
    expired_through: int | None,
    expiry_checksum: int,
) -> ReadRequest:
    if any(value is not None and value < 1 for value in (to_index, limit, last)) or (limit and last):
        raise ValueError("to_index, limit and last must be at least 1, and limit and last exclude each other")
    selected = Filter.of(subjects, prefixes, tags)
    return ReadRequest(
        subjects=selected.subjects,
        subject_prefixes=selected.prefixes,
        tags=selected.alternatives,
        from_index=from_index,
        since_micros=to_micros(since) if since else 0,
        until_micros=to_micros(until) if until else None,
        to_index=to_index or 0,
        limit=limit or 0,
        last=last or 0,
        allow_stale=stale,
        skip_expired=skip_expired,
        expired_through=expired_through,
        expiry_checksum=expiry_checksum,
    )


def watch_request(
    subjects: Texts,
    prefixes: Texts,
    tags: TagFilter,
    from_index: int | None,
    since: datetime | None,
    until: datetime | None,
    resume_token: str | None,
    follow: bool,
    stale: bool,
    skip_expired: bool,
    expired_through: int | None,
    expiry_checksum: int,
) -> WatchRequest:
    if (from_index is not None or since) and resume_token:
        raise ValueError("give either from_index or resume_token, and since only without resume_token")
    if until and follow:
        raise ValueError("a watch with until needs follow=False")
    selected = Filter.of(subjects, prefixes, tags)
    return WatchRequest(
        subjects=selected.subjects,
        subject_prefixes=selected.prefixes,
        tags=selected.alternatives,
        from_index=from_index or 0,
        since_micros=to_micros(since) if since else 0,
        until_micros=to_micros(until) if until else None,
        resume_token=resume_token or "",
        until_current=not follow,
        keep_alive=follow,
        allow_stale=stale,
        skip_expired=skip_expired,
        expired_through=expired_through,
        expiry_checksum=expiry_checksum,
    )


def _ignored_argument(request: ReadRequest | WatchRequest, message: ReadResponse | WatchResponse) -> str | None:
    """An older server drops the fields that it does not know, and so sends too much."""
    if request.tags and not all(operation.tags for operation in message.operations):
        return "tags"
    if request.HasField("until_micros") and any(it.time_micros >= request.until_micros for it in message.operations):
        return "until"
    return None


@dataclasses.dataclass(frozen=True)
class _OpenStream:
    connection: Connection
    stream: Stream
    release: Callable[[], None]

    def close(self) -> None:
        self.stream.cancel()
        self.release()


class Reader:
    """The position of a read or a watch. Its request always says what remains to be read."""

    def __init__(self, request: ReadRequest | WatchRequest, timeout: float) -> None:
        # That of the last call of `receive`.
        self._cluster: Cluster | None = None
        self._request = request
        self.timeout = timeout
        self._silence_max = SILENCE_MAX
        self._follows = isinstance(request, WatchRequest) and not request.until_current
        self._has_filter = bool(request.subjects or request.subject_prefixes or request.tags)
        self._is_selective = self._has_filter or (isinstance(request, ReadRequest) and request.limit + request.last > 0)
        self._has_limit = isinstance(request, ReadRequest) and request.limit > 0
        # The request of a load, until its first attempt on a connection. Everything after that uses a stream.
        self._new_load = request if isinstance(request, ReadRequest) and can_batch(request) else None
        # The token after the received operations.
        self._token = request.resume_token if isinstance(request, WatchRequest) else ""
        # The token after the operations that were taken.
        self.resume_token = self._token or None
        # Unknown after a token, until an operation arrives.
        self._next = 0 if self._token else max(request.from_index, 1)
        # Each with the value of `resume_token` once it is taken, if that changes.
        self._received: deque[tuple[Operation, str | None]] = deque()
        # A message without operations has moved `resume_token` since the caller last looked.
        self._has_progress = False
        self._stream: _OpenStream | None = None
        # Done when the call of `receive` that is in progress has ended.
        self._receiving: asyncio.Future[None] | None = None
        # All of the last operations have arrived. Only the end of their stream is of interest.
        self._has_last = False
        self._is_closed = False
        self._has_ended = False
        self.searched_through = 0

    @property
    def is_exhausted(self) -> bool:
        return self._is_closed or (self._has_ended and not self._received)

    @property
    def expired_through(self) -> int:
        return self._request.expired_through

    @property
    def expiry_checksum(self) -> int:
        return self._request.expiry_checksum

    def take(self) -> Operation | None:
        """The next operation that has arrived."""
        self._has_progress = False
        if self._is_closed or not self._received:
            return None
        operation, token = self._received.popleft()
        self.resume_token = token or self.resume_token
        return operation

    def take_batch(self) -> Batch | None:
        """All operations that have arrived, or the progress without any."""
        has_progress = self._has_progress
        operations = list(iter(self.take, None))
        if not operations and not has_progress:
            return None
        return Batch(operations, self.resume_token, self.searched_through, self.expired_through, self.expiry_checksum)

    def close(self) -> None:
        """Any thread may call this, also in a finalizer."""
        self._is_closed = self._has_ended = True
        if self._cluster is not None:
            self._cluster.connections.post(self.disconnect)

    async def collect(self, cluster: Cluster) -> History:
        """Receives all operations."""
        operations: list[Operation] = []
        try:
            while not self._has_ended:
                await self.receive(cluster)
                operations.extend(iter(self.take, None))
        finally:
            self.disconnect()
        return History(operations, self.searched_through, self.expired_through, self.expiry_checksum)

    async def receive(self, cluster: Cluster) -> None:
        """Waits for operations, progress or the end. It can be called again after it was cancelled.

        On another loop or in a fork, it continues with a new stream.
        """
        if cluster is not self._cluster:
            if self._cluster is not None and self._stream is not None:
                self._cluster.connections.post(self._stream.close)
            self._cluster = cluster
            self._stream = None
            self._receiving = None
        while self._receiving is not None and not self._receiving.done():
            await wait_any(cluster.loop, [self._receiving], SILENCE_MAX)
        self._receiving = receiving = cluster.loop.create_future()
        try:
            await self._search(cluster)
        finally:
            resolve(receiving, None)

    async def _search(self, cluster: Cluster) -> None:
        search = None
        while not self._received and not self._has_progress and not self._has_ended:
            search = search or Search(cluster, self.timeout)
            began = monotonic()
            try:
                await self._step(cluster, search.deadline)
                search = None
            except Failure as failure:
                if self._is_closed:
                    return
                waited = monotonic() - began
                if waited >= self._silence_max:
                    self._silence_max = min(2 * self._silence_max, max(self.timeout, SILENCE_MAX))
                # Time in which a watch has waited for operations does not count.
                idle_min = min(IDLE_MIN, self.timeout / IDLE_TIMEOUT_DIVISOR)
                if self._follows and waited >= idle_min and failure.kind is not Kind.UNSENT:
                    search = Search(cluster, self.timeout)
                await sleep(cluster.loop, search.delay_after(failure) if search else 0)

    async def _step(self, cluster: Cluster, deadline: float) -> None:
        """Takes a message, on a new stream if there is none."""
        if self._new_load is not None:
            await self._load(cluster, self._new_load, deadline)
            if self._has_ended:
                return
        if self._stream is None:
            if self._has_last:
                self._end()
                return
            connection = await cluster.connect(deadline - monotonic())
            if self._is_closed:
                return
            self._stream = _OpenStream(connection, self._open(connection), cluster.connections.use(connection))
        connection = self._stream.connection
        stream = self._stream.stream
        remaining = deadline - monotonic()
        # If this member hangs, a read has time left for another.
        read_silence_max = min(remaining, self.timeout / SILENCE_DIVISOR)
        limits = (self._silence_max, None) if self._follows else (read_silence_max, remaining)
        try:
            message: ReadResponse | WatchResponse | None
            if isinstance(self._request, WatchRequest):
                message = await cluster.receive(connection, stream, WatchResponse, *limits)
            else:
                message = await cluster.receive(connection, stream, ReadResponse, *limits)
            if not self._is_closed:
                self._accept(connection.address, message)
        except Failure as failure:
            self.disconnect()
            raise failure if self._is_closed else cluster.failed(connection, failure) from None
        except BaseException:
            self.disconnect()
            raise

    async def _load(self, cluster: Cluster, read: ReadRequest, deadline: float) -> None:
        """Ends the read, unless it needs a stream."""
        connection = await cluster.connect(deadline - monotonic())
        self._new_load = None
        try:
            response = await cluster.load(connection, read, min(deadline - monotonic(), self.timeout / SILENCE_DIVISOR))
            if response is not None:
                self._accept(connection.address, response)
                self._end()
        except Failure as failure:
            raise cluster.failed(connection, failure) from None

    def _open(self, connection: Connection) -> Stream:
        request = self._request
        request.from_index = 0 if self._token else self._next
        if isinstance(request, WatchRequest):
            request.resume_token = self._token
        method = f"/raftlog.v1.OperationLog/{'Watch' if isinstance(request, WatchRequest) else 'Read'}"
        return connection.channel.stream(method, request.SerializeToString(), connection.metadata)

    def disconnect(self) -> None:
        stream, self._stream = self._stream, None
        if stream is not None:
            stream.close()

    def _accept(self, address: str, message: ReadResponse | WatchResponse | None) -> None:
        if message is None:
            if self._follows:
                raise Failure(Kind.RETRY, address, "it ended the stream")
            self._end()
            return
        if ignored := _ignored_argument(self._request, message):
            text = f"the server is too old for {ignored}: upgrade it"
            raise Failure(Kind.REFUSED, address, text, "FEATURE_UNAVAILABLE")
        if self._request.since_micros:
            self._next = max(self._next, message.since_index)
            self._request.since_micros = 0
        token = message.resume_token if isinstance(message, WatchResponse) else ""
        # The next stream sends this even if it is 0, so that it passes over nothing that expires meanwhile.
        self._request.expired_through = max(self.expired_through, message.expired_through)
        self._request.expiry_checksum = max(self.expiry_checksum, message.expiry_checksum)
        following = self._next
        for operation in message.operations:
            may_follow_gap = self._is_selective or operation.index - 1 <= self.expired_through
            if following and (operation.index < following if may_follow_gap else operation.index != following):
                text = f"it sent operation {operation.index} instead of {following}: do not use its answers"
                raise Failure(Kind.REFUSED, address, text)
            following = operation.index + 1
        operations = [to_operation(logged, logged.resume_token or None) for logged in message.operations]
        if operations:
            # With a filter, the token of the message may lie beyond its last operation. Retention reaches it later.
            tokens = [*(operation.resume_token for operation in operations[:-1]), token]
            self._received.extend(zip(operations, tokens, strict=True))
        elif token:
            self._has_progress = token != self.resume_token
            self.resume_token = token
        self._token = token or self._token
        self._next = following
        self._advance(message)

    def _advance(self, message: ReadResponse | WatchResponse) -> None:
        """Leaves out of the request what a message has covered."""
        request = self._request
        count = len(message.operations)
        if count:
            self._silence_max = SILENCE_MAX
            self.searched_through = max(self.searched_through, self._next - 1)
        if isinstance(request, ReadRequest) and count and (request.limit or request.last):
            remaining = (request.limit or request.last) - count
            if remaining <= 0 and self._has_limit:
                # Further matches may follow, which were not sent.
                self._end()
                return
            # Once the first of the last operations is known, the others follow it.
            request.limit = max(remaining, 0)
            request.last = 0
            self._has_last = remaining <= 0
        self.searched_through = max(self.searched_through, message.searched_through)
        # The last operations of a range can precede what was searched.
        if self._has_filter and message.searched_through and not (isinstance(request, ReadRequest) and request.last):
            self._next = max(self._next, message.searched_through + 1)
        if isinstance(request, ReadRequest) and 0 < request.to_index < self._next:
            self._end()

    def _end(self) -> None:
        self._has_ended = True
        self.disconnect()


class Search:
    """The failures since the last progress."""

    def __init__(self, cluster: Cluster, timeout: float) -> None:
        self.deadline = monotonic() + timeout
        self._attempts = Attempts(cluster.count)
        # These may still hold what another member has dropped.
        self._candidates = set(cluster.addresses)
        self._held_from = 0
        self._telling: Failure | None = None

    def delay_after(self, failure: Failure) -> float:
        """The seconds until the next attempt. Raises the final error if there is none."""
        reason = failure.reason
        if reason in ("OTHER_PAST", "WRONG_CLUSTER"):
            raise OtherPastError(f"cannot continue: {failure}", reason) from None
        if failure.is_expired:
            raise ExpiredError(f"cannot read: {failure}", reason, failure.metadata) from None
        held_from = number(failure.metadata, "first_index") if reason == "OUT_OF_RANGE" else 0
        if held_from or failure.kind is Kind.NOT_A_NODE:
            self._candidates.discard(failure.address)
        if held_from:
            self._held_from = min(held_from, self._held_from or held_from)
            failure = dataclasses.replace(failure, kind=Kind.UNSENT)
        if self._held_from and not self._candidates:
            raise self._no_longer_held() from None
        if failure.kind is Kind.UNKNOWN and reason not in ("INVALID_REQUEST", "OUT_OF_RANGE"):
            failure = dataclasses.replace(failure, kind=Kind.RETRY)
        delay = self._attempts.delay_after(failure)
        if delay is None:
            raise Error(f"cannot read: {failure}", reason, failure.metadata) from None
        if reason or self._telling is None or not self._telling.reason:
            self._telling = failure
        if monotonic() + delay >= self.deadline:
            if self._held_from:
                raise self._no_longer_held() from None
            raise TimedOutError(
                f"cannot read in time; last {self._telling}; see `raftctl explain`", TIMED_OUT
            ) from None
        return delay

    def _no_longer_held(self) -> NoLongerHeldError:
        if self._candidates:
            why = (
                f"{', '.join(sorted(self._candidates))} did not answer and may still hold the operations, so try again "
                f"when all members are back; the others have dropped those before index {self._held_from}"
            )
        else:
            why = (
                f"the operations before index {self._held_from} were dropped; start there, and run the replicators "
                "without a --retain flag to keep everything"
            )
        return NoLongerHeldError(f"cannot read: {why}", "OUT_OF_RANGE", {"first_index": str(self._held_from)})
