"""The state that the calls of a client share: settings, and for each loop and process connections and a session."""

from __future__ import annotations

import logging
import math
import os
from collections.abc import Iterable

from . import _append, _process, _volume
from ._batches import Sender, Submission
from ._clock import monotonic
from ._cluster import Cluster, parse_addresses
from ._credentials import Credentials, Files
from ._logger import Logger
from ._loop import Loop
from ._traces import Traces
from ._types import Duration, NewOperation, to_seconds

DEFAULT_TIMEOUT = 15.0
# gRPC cannot express an unlimited time.
TIMEOUT_MAX = 365 * 86_400.0


class Shared:
    """Any thread may use it. It has no lock, which a fork or a finalizer could find taken."""

    def __init__(
        self,
        addresses: str | Iterable[str],
        credentials: Credentials | None,
        timeout: Duration,
        logger: Logger | None,
        *,
        traces: bool,
    ) -> None:
        self.traces = Traces() if traces else None
        self.logger = logger or logging.getLogger("raftlog")
        self._addresses, schemes = parse_addresses(addresses)
        volume = None if "http://" in schemes else _volume.find(credentials)
        if volume:
            credentials = _volume.credentials(volume, credentials)
        has_tls = credentials is not None or "https://" in schemes
        self._files = Files(credentials or Credentials(), self.logger, volume) if has_tls else None
        self._timeout = timeout
        self._is_closed = False
        self._senders: dict[tuple[int, Loop, object], Sender] = {}

    def limit(self, timeout: Duration | None) -> float:
        seconds = to_seconds(self._timeout if timeout is None else timeout)
        if math.isnan(seconds):
            raise ValueError("the timeout is not a number: give it in seconds, or as a timedelta")
        return min(seconds, TIMEOUT_MAX)

    def submission(
        self,
        operations: Iterable[NewOperation],
        conditions: _append.Conditions,
        idempotency_key: str | None,
        *,
        wait: bool,
        timeout: Duration | None,
    ) -> Submission:
        """Checks an append and starts its time. It must run in the caller's thread or task, whose context it takes."""
        message, size = _append.prepare(operations, conditions, idempotency_key)
        submission = Submission(message, size, wait, monotonic() + self.limit(timeout))
        if self.traces:
            self.traces.attach(submission)
        return submission

    def sender(self, loop: Loop, owner: object = None) -> Sender:
        """The sender of the current loop. One with an `owner` has connections of its own, until `release`."""
        key = (os.getpid(), loop, owner)
        sender = self._senders.get(key)
        if sender is None:
            for ended in [other for other in list(self._senders) if other[1].is_closed()]:
                self._senders.pop(ended, None)
            sender = self._senders[key] = Sender(Cluster(loop, self._addresses, self._files))
        if self._is_closed:
            sender.cluster.connections.close()
        return sender

    async def release(self, loop: Loop, owner: object) -> None:
        """Closes the connections of an owner. Nothing else ends a call of plain gRPC, such as a pull that waits."""
        connections = self._senders.pop((os.getpid(), loop, owner)).cluster.connections
        connections.close()
        await connections.wait_closed()

    def close(self) -> None:
        """Closes the connections on their loops, and does not wait for that."""
        self._is_closed = True
        for sender in list(self._senders.values()):
            sender.cluster.connections.post(sender.cluster.connections.close)
        _process.close_orphans_soon()

    async def close_and_wait(self, loop: Loop) -> None:
        """Also waits for the connections of the current loop."""
        self.close()
        if (os.getpid(), loop, None) in self._senders:
            await self.sender(loop).cluster.connections.wait_closed()
            await _process.drain()
