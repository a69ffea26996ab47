"""A call of query, and its retries."""

from __future__ import annotations

from ._cluster import Cluster
from ._errors import Error, TimedOutError
from ._loop import sleep
from ._retry import TIMED_OUT, Attempts, Failure
from ._types import QueryAnswer, to_bytes
from .v1.operations_pb2 import QueryRequest, QueryResponse

BYTES_MAX = 64 << 10
# A member gets only a part of the remaining time, as it may wait for a replicator that is stuck.
ATTEMPTS = 3
ATTEMPT_MIN = 1.0


def prepare(query: bytes | str, stale: bool) -> QueryRequest:
    request = QueryRequest(query=to_bytes(query), allow_stale=stale)
    if len(request.query) > BYTES_MAX:
        message = f"cannot query: it has {len(request.query)} bytes, and at most {BYTES_MAX} are allowed"
        raise Error(message, "INVALID_QUERY")
    return request


async def query(cluster: Cluster, request: QueryRequest, deadline: float) -> QueryAnswer:
    attempts = Attempts(cluster.count)
    best = None
    while True:
        try:
            response = await _attempt(cluster, request, deadline)
            return QueryAnswer(response.result, response.index)
        except Failure as failure:
            delay = attempts.delay_after(failure)
            if delay is None:
                raise Error(f"cannot query: {failure}", failure.reason, failure.metadata) from None
            best = failure if failure.reason or best is None or not best.reason else best
        if cluster.loop.time() + delay >= deadline:
            raise TimedOutError(f"cannot query in time; last {best}; see `raftctl explain`", TIMED_OUT)
        await sleep(cluster.loop, delay)


async def _attempt(cluster: Cluster, request: QueryRequest, deadline: float) -> QueryResponse:
    connection = await cluster.connect(deadline - cluster.loop.time())
    remaining = deadline - cluster.loop.time()
    limit = min(remaining, max(remaining / ATTEMPTS, ATTEMPT_MIN))
    return await cluster.call(connection, "Query", request, QueryResponse, limit)
