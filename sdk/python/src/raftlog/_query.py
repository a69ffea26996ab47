"""A call of query, and its retries."""

from __future__ import annotations

from ._cluster import Cluster
from ._errors import Error
from ._loop import sleep
from ._retry import TIMED_OUT, Attempts, Failure, Kind
from ._types import QueryAnswer, to_bytes
from .v1.operations_pb2 import QueryRequest, QueryResponse

BYTES_MAX = 64 << 10
# A member gets only a part of the remaining time to begin its answer, as it may wait for a replicator that is stuck.
ATTEMPTS = 3
ATTEMPT_MIN = 1.0


def prepare(query: bytes | str, stale: bool) -> QueryRequest:
    request = QueryRequest(query=to_bytes(query), allow_stale=stale)
    if len(request.query) > BYTES_MAX:
        message = f"cannot query: it has {len(request.query)} bytes, and at most {BYTES_MAX} are allowed"
        raise Error(message, "INVALID_QUERY")
    return request


async def query(cluster: Cluster, request: QueryRequest, deadline: float) -> QueryAnswer:
    attempts, best = Attempts(cluster.count), None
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
            raise Error(f"cannot query in time; last {best}; see `raftctl explain`", TIMED_OUT)
        await sleep(cluster.loop, delay)


async def _attempt(cluster: Cluster, request: QueryRequest, deadline: float) -> QueryResponse:
    """Makes the call as a stream, which is the same on the wire, to see when the answer begins."""
    now = cluster.loop.time
    connection = await cluster.connect(deadline - now())
    remaining = deadline - now()
    stream = connection.channel.stream(
        "/raftlog.v1.Operations/Query", request.SerializeToString(), connection.metadata, remaining
    )
    release = cluster.connections.use(connection)
    try:
        begin = min(remaining, max(remaining / ATTEMPTS, ATTEMPT_MIN))
        response = await cluster.receive(connection, stream, QueryResponse, begin, remaining)
        if response is None:
            raise Failure(Kind.RETRY, connection.address, "it answered without a result")
        # A stream that is cancelled before its end is reset, and servers limit resets.
        await cluster.receive(connection, stream, QueryResponse, deadline - now(), None)
        return response
    except Failure as failure:
        raise cluster.failed(connection, failure) from None
    finally:
        stream.cancel()
        release()
