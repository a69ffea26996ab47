"""The client for asyncio, which the blocking client runs too."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping

from . import _append
from ._batches import Sender, Submission
from ._cluster import Cluster
from ._credentials import Credentials
from ._errors import Error
from ._reader import Reader, filters
from ._retry import TIMED_OUT, Attempts, Failure
from ._types import Appended, History, NewOperation, Operation, QueryAnswer, to_bytes
from .v1.operation_log_pb2 import ReadRequest, WatchRequest
from .v1.operations_pb2 import QueryRequest, QueryResponse

DEFAULT_TIMEOUT = 15.0
# gRPC cannot express an unlimited time.
TIMEOUT_MAX = 365 * 86_400.0
QUERY_BYTES_MAX = 64 << 10
# An attempt gets only a part of the remaining time, as a node may wait for a replicator that is stuck.
QUERY_ATTEMPTS = 3
QUERY_ATTEMPT_MIN = 1.0


class AsyncClient:
    """A client of a cluster, for the tasks of one event loop. Share it: concurrent appends share requests.

    `addresses` are client ports of nodes, as `HOST:PORT` or `HOST:PORT..PORT`, in a list or separated by commas. One is
    enough. The client connects with its first call, and uses TLS if it has `credentials` or an address begins with
    `https://`. `timeout` is the default time limit of a call in seconds, including its retries.
    """

    def __init__(
        self,
        addresses: str | Iterable[str],
        *,
        credentials: Credentials | None = None,
        timeout: float = DEFAULT_TIMEOUT,
    ) -> None:
        self._timeout = timeout
        self._cluster = Cluster(addresses, credentials)
        self._sender = Sender(self._cluster)

    async def __aenter__(self) -> AsyncClient:
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Closes the connections. Calls in progress fail."""
        await self._cluster.close()

    async def append(
        self,
        data: bytes | str,
        *,
        subject: str = "",
        headers: Mapping[str, str] | None = None,
        unchanged_since: int | None = None,
        idempotency_key: str | None = None,
        wait: bool = False,
        timeout: float | None = None,
    ) -> Appended:
        """Appends an operation, as `append_all` does. `unchanged_since` is a condition on its subject."""
        return await self.append_all(
            (NewOperation(data, subject, headers),),
            conditions=None if unchanged_since is None else {subject: unchanged_since},
            idempotency_key=idempotency_key,
            wait=wait,
            timeout=timeout,
        )

    async def append_all(
        self,
        operations: Iterable[NewOperation],
        *,
        conditions: Mapping[str, int] | None = None,
        idempotency_key: str | None = None,
        wait: bool = False,
        timeout: float | None = None,
    ) -> Appended:
        """Appends up to 1,024 operations atomically, and at most once however often the client has to retry.

        `conditions` has an index for each subject that must have no later operation; 0 means that the subject was never
        used. With an `idempotency_key`, it is safe to repeat the call, also in another process. With `wait`, the call
        returns once the operations are executed, and has their results.

        Raises an `AppendError`, whose type says whether the operations were appended. If the call is cancelled, that
        is unknown. Nothing is sent again after the call has ended.
        """
        message, size = _append.prepare(operations, conditions, idempotency_key)
        deadline = asyncio.get_running_loop().time() + self._limit(timeout)
        return await _append.append(self._sender, Submission(message, size, wait, deadline))

    async def read(
        self,
        subjects: str | Iterable[str] | None = None,
        *,
        prefixes: str | Iterable[str] | None = None,
        from_index: int = 1,
        to_index: int | None = None,
        limit: int | None = None,
        last: int | None = None,
        stale: bool = False,
        timeout: float | None = None,
    ) -> History:
        """Reads the operations that have one of the `subjects` or `prefixes` into memory; without either, all.

        `to_index` is inclusive. `limit` keeps only the first matches, and `last` only the last. The read includes all
        operations that were acknowledged before the call, unless `stale`. `timeout` limits the time without progress.

        Raises `NoLongerHeldError` instead of returning a part of the history.
        """
        if any(value is not None and value < 1 for value in (to_index, limit, last)) or (limit and last):
            raise ValueError("to_index, limit and last must be at least 1, and limit and last exclude each other")
        exact, beginnings = filters(subjects, prefixes)
        request = ReadRequest(
            subjects=exact,
            subject_prefixes=beginnings,
            from_index=from_index,
            to_index=to_index or 0,
            limit=limit or 0,
            last=last or 0,
            allow_stale=stale,
        )
        reader = Reader(self._cluster, request, self._limit(timeout))
        async with AsyncWatch(reader) as operations:
            return History([operation async for operation in operations], reader.searched_through)

    def watch(
        self,
        subjects: str | Iterable[str] | None = None,
        *,
        prefixes: str | Iterable[str] | None = None,
        from_index: int | None = None,
        resume_token: str | None = None,
        follow: bool = True,
        timeout: float | None = None,
    ) -> AsyncWatch:
        """Iterates over the operations that have one of the `subjects` or `prefixes`; without either, over all.

        It starts at `from_index`, after `resume_token`, or else at index 1. With `follow`, it then waits for new
        operations. After a failure it continues by itself, without gaps or repeats. `timeout` limits the time for which
        no member serves it; time without operations does not count.
        """
        if from_index is not None and resume_token:
            raise ValueError("give either from_index or resume_token")
        exact, beginnings = filters(subjects, prefixes)
        request = WatchRequest(
            subjects=exact,
            subject_prefixes=beginnings,
            from_index=from_index or 0,
            resume_token=resume_token or "",
            until_current=not follow,
            keep_alive=follow,
        )
        return AsyncWatch(Reader(self._cluster, request, self._limit(timeout)))

    async def query(self, query: bytes | str, *, stale: bool = False, timeout: float | None = None) -> QueryAnswer:
        """Queries the state machine. The answer reflects all operations acknowledged so far, unless `stale`."""
        request = QueryRequest(query=to_bytes(query), allow_stale=stale)
        if len(request.query) > QUERY_BYTES_MAX:
            message = f"cannot query: it has {len(request.query)} bytes, and at most {QUERY_BYTES_MAX} are allowed"
            raise Error(message, "INVALID_QUERY")
        now, attempts = asyncio.get_running_loop().time, Attempts(self._cluster.count)
        deadline, telling = now() + self._limit(timeout), None
        while True:
            try:
                connection = await self._cluster.connect(deadline - now())
                remaining = deadline - now()
                limit = min(remaining, max(remaining / QUERY_ATTEMPTS, QUERY_ATTEMPT_MIN))
                response = await self._cluster.call(connection, "Query", request, QueryResponse, limit)
                return QueryAnswer(response.result, response.index)
            except Failure as failure:
                delay = attempts.delay_after(failure)
                if delay is None:
                    raise Error(f"cannot query: {failure}", failure.reason, failure.metadata) from None
                telling = failure if failure.reason or telling is None or not telling.reason else telling
            if now() + delay >= deadline:
                raise Error(f"cannot query in time; last {telling}; see `raftctl explain`", TIMED_OUT)
            await asyncio.sleep(delay)

    def _limit(self, timeout: float | None) -> float:
        return min(self._timeout if timeout is None else timeout, TIMEOUT_MAX)


class AsyncWatch:
    """Operations in the order of the log. Use it with `async with`, so that its stream is closed."""

    def __init__(self, reader: Reader) -> None:
        self._reader = reader

    @property
    def resume_token(self) -> str | None:
        """Continues this watch in another process. It moves with each message, so a few operations may come again."""
        return self._reader.resume_token

    def __aiter__(self) -> AsyncWatch:
        return self

    async def __anext__(self) -> Operation:
        operation = self._reader.take()
        if operation is None:
            await self._reader.receive()
            operation = self._reader.take()
        if operation is None:
            raise StopAsyncIteration
        return operation

    async def __aenter__(self) -> AsyncWatch:
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Ends the iteration, also in another task."""
        self._reader.close()
