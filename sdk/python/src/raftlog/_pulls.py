"""The name of a worker, and its pulls.

Every attempt has a new number, and says which was last answered. So the cluster releases the leases of answers that
never arrived, which would otherwise have to expire.
"""

from __future__ import annotations

import re
import secrets
import socket

from . import _consumers
from ._clock import Moment
from ._cluster import Cluster
from ._connections import Connection
from ._pace import Transfer
from ._retry import Failure
from .v1 import consumers_pb2 as pb

# Many gateways end a request after 15 seconds.
PULL_WAIT = 10.0
# A stop waits no longer for the closing pull, as during an outage.
CLOSING_PULL_TIMEOUT = 2.0
# Towards the limit of an answer, the cluster counts at least this much more for each operation.
OPERATION_BYTES = 256
# Together they fill the 64 bytes of a name.
HOST_BYTES_MAX = 47
RANDOM_BYTES = 8

# An answer, and when its attempt was sent.
Pulled = tuple[pb.PullResponse, Moment]


def worker_name() -> str:
    host = re.sub("[^!-~]", "_", socket.gethostname() or "worker")
    return f"{host[:HOST_BYTES_MAX]}-{secrets.token_hex(RANDOM_BYTES)}"


class Pulls:
    def __init__(self, cluster: Cluster, declaration: pb.DeclareConsumerRequest) -> None:
        self._cluster = cluster
        self._declaration = declaration
        self._transfer = Transfer()
        self._number = self._last_answered = 0
        self._is_closed = False

    def _next(self, wait: float) -> pb.PullRequest:
        self._number += 1
        settings = self._declaration.settings
        return pb.PullRequest(
            name=_consumers.declared_name(self._declaration),
            worker=self._declaration.worker,
            filter=settings.filter if settings.HasField("filter") else None,
            delay_milliseconds=settings.delay_milliseconds if settings.HasField("delay_milliseconds") else None,
            number=self._number,
            last_answered=self._last_answered,
            wait_milliseconds=round(wait * 1000),
        )

    async def _send(self, connection: Connection, request: pb.PullRequest, limit: float) -> pb.PullResponse:
        return await self._cluster.call(connection, "Pull", request, pb.PullResponse, limit, service="Consumers")

    async def pull(self, leases: int, operations: int, timeout: float) -> Pulled:
        """The wait adds to the timeout. After `close`, it makes no further attempt."""
        began = self._cluster.loop.time()

        async def attempt(connection: Connection, remaining: float) -> Pulled:
            sent = Moment.now()
            if self._is_closed:
                return pb.PullResponse(), sent
            # A repeated pull waits only for the rest of its time. So it ends in time, also if a gateway cuts it.
            wait = max(PULL_WAIT - (sent.monotonic - began), 0)
            request = self._next(wait)
            request.leases = leases
            request.max_operations = operations
            request.max_bytes = self._transfer.bytes
            try:
                answer = await self._send(connection, request, remaining)
            except Failure as failure:
                if not failure.reason:
                    self._transfer.unanswered(self._cluster.loop.time() - sent.monotonic, wait)
                raise
            self._last_answered = request.number
            took = self._cluster.loop.time() - sent.monotonic
            size = answer.ByteSize() + OPERATION_BYTES * sum(len(lease.operations) for lease in answer.leases)
            self._transfer.answered(size, took, answer.lease_timeout_milliseconds / 1000)
            return answer, sent

        return await _consumers.repeat(self._cluster, "Pull", PULL_WAIT + self._transfer.slack + timeout, attempt)

    def close(self) -> bool:
        """Returns whether the closing pull is needed, because an attempt has no answer yet."""
        self._is_closed = True
        return self._last_answered < self._number

    async def closing_pull(self) -> Pulled:
        """Ends the pull that waits, and releases the leases of an answer on its way. It may get one lease itself."""

        async def attempt(connection: Connection, remaining: float) -> Pulled:
            return await self._send(connection, self._next(0), remaining), Moment.now()

        return await _consumers.repeat(self._cluster, "Pull", CLOSING_PULL_TIMEOUT, attempt)
