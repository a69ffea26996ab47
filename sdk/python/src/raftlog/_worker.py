"""One call of `consume`.

It has at most one pull and one request with acknowledgements in flight, and each takes all that is due. A lease takes a
slot until its acknowledgement is in a request, so a worker that cannot acknowledge stops pulling.
"""

from __future__ import annotations

import asyncio
import functools
import threading
from typing import Any

from google.protobuf.message import Message

from . import _consumers
from ._cluster import Cluster, Response
from ._errors import Error
from ._handlers import Handlers, Lease
from ._loop import Loop, resolve, sleep, wait_any
from ._retry import DELAY_MAX
from ._shared import Shared
from .v1 import consumers_pb2 as pb

Stop = threading.Event | asyncio.Event

# The maximum number of leases in a pull, and of operations in a lease.
COUNT_MAX = 1024
PULL_WAIT = 20.0
# The interval at which a worker checks its timeouts and its `stop`.
TICK = 0.1
# The interval at which a busy worker asks who leads. Otherwise a follower would forward its calls for ever.
LEADER_INTERVAL = 5.0
# At a stop, the last pull stays open this long after the last acknowledgement. Its answer may be on its way, even with
# the queues that were just released, and those leases would have to expire.
LAST_PULL_WAIT = 0.25
LAST_ACKS_WAIT = 5.0
# A lease is extended this many times within its timeout, so that one lost extension does not end it.
EXTENSIONS_PER_TIMEOUT = 3
# A handler is cancelled after this part of the timeout without an extension. The rest is its time to stop.
CANCEL_AT_PART_OF_TIMEOUT = 0.9
FINAL_REASONS = {
    "NO_SUCH_CONSUMER",
    "CONSUMER_DIFFERS",
    "TOO_MANY_CONSUMERS",
    "FORBIDDEN",
    "UNAUTHENTICATED",
    "INVALID_REQUEST",
    "FEATURE_UNAVAILABLE",
}


class Worker:
    _loop: Loop
    _cluster: Cluster
    _woken: asyncio.Future[None]

    def __init__(
        self,
        shared: Shared,
        declaration: pb.DeclareConsumerRequest,
        handlers: Handlers,
        concurrency: int,
        lease_operations: int,
        stop: Stop | None,
    ) -> None:
        if not (1 <= concurrency <= COUNT_MAX and 1 <= lease_operations <= COUNT_MAX):
            raise ValueError(f"concurrency and lease_operations are 1 to {COUNT_MAX}")
        self._shared = shared
        self._declaration = declaration
        self._name = declaration.name
        self._handlers = handlers
        self._concurrency = concurrency
        self._lease_operations = lease_operations
        self._stop = stop
        # By subject. If the lease of a handler is lost, the next waits, so that handlers of a subject never overlap.
        self._running: dict[str, Lease] = {}
        self._waiting: dict[str, Lease] = {}
        self._ended: list[pb.Acknowledgement] = []
        self._lease_timeout = 0.0
        self._pulling: asyncio.Future[None] | None = None
        self._acknowledging: asyncio.Future[None] | None = None
        self._is_declared = self._is_stopping = False
        self._failure: BaseException | None = None
        # When the stop came, a handler ended, or an answer arrived, whichever was last.
        self._active = self._next_look = 0.0
        # Any thread may wait for this. It is clear during `run`.
        self.is_idle = threading.Event()
        self.is_idle.set()

    async def run(self, loop: Loop) -> None:
        """The first cancellation is a stop, and the second ends the call at once."""
        self.is_idle.clear()
        self._loop = loop
        self._cluster = self._shared.sender(loop, self).cluster
        cancelled = None
        try:
            while self._step():
                self._woken = loop.create_future()
                is_timed = self._running or self._is_stopping or self._stop is not None
                try:
                    await wait_any(loop, [self._woken], TICK if is_timed else PULL_WAIT)
                except asyncio.CancelledError as error:
                    if cancelled:
                        raise
                    cancelled = error
                    self._begin_stop()
        finally:
            self._begin_stop()
            for request in filter(None, [self._pulling, self._acknowledging]):
                request.cancel()
            self._handlers.close()
            try:
                await self._shared.release(loop, self)
            finally:
                self.is_idle.set()
        if failure := cancelled or self._failure:
            raise failure

    def _step(self) -> bool:
        """Does all that is due. Returns whether the worker goes on."""
        now = self._loop.time()
        if self._cluster.connections.is_closed:
            self._failure = self._failure or Error("cannot consume: the client is closed")
        if self._failure or (self._stop is not None and self._stop.is_set()):
            self._begin_stop()
        extending = []
        for lease in (*self._running.values(), *self._waiting.values()):
            age = -1.0 if lease.renewed is None else now - lease.renewed
            if age >= CANCEL_AT_PART_OF_TIMEOUT * self._lease_timeout:
                # Another worker may get its operations soon.
                lease.lose()
            elif age >= self._lease_timeout / EXTENSIONS_PER_TIMEOUT:
                extending.append(lease)
        if self._acknowledging is None and (self._ended or extending):
            acks, self._ended = self._ended, []
            self._acknowledging = self._watch(self._loop.create_task(self._acknowledge(acks, extending, now)))
        free = self._concurrency - len(self._running) - len(self._waiting) - len(self._ended)
        if self._pulling is None and free > 0 and not self._is_stopping:
            work = self._pull(free) if self._is_declared else self._declare()
            self._pulling = self._watch(self._loop.create_task(work))
        if not self._is_stopping or self._running:
            return True
        if self._acknowledging is None:
            return self._pulling is not None and now - self._active < LAST_PULL_WAIT
        if now - self._active < LAST_ACKS_WAIT:
            return True
        self._shared.logger.warning(
            "the last acknowledgements for %s got no answer, so their operations may come again", self._name
        )
        return False

    def _begin_stop(self) -> None:
        if not self._is_stopping:
            self._is_stopping = True
            self._active = self._loop.time()
            for lease in (*self._running.values(), *self._waiting.values()):
                lease.cancel()

    def _wake(self) -> None:
        self._active = self._loop.time()
        resolve(self._woken, None)

    def _watch(self, request: asyncio.Future[None]) -> asyncio.Future[None]:
        def answered(_: asyncio.Future[Any]) -> None:
            if request is self._pulling:
                self._pulling = None
            else:
                self._acknowledging = None
            # The end of `asyncio.run` cancels all tasks, also that of `run`.
            error = None if request.cancelled() else request.exception()
            self._failure = self._failure or error
            self._wake()

        request.add_done_callback(answered)
        return request

    async def _declare(self) -> None:
        await self._call(self._declaration, pb.DeclareConsumerResponse)
        self._is_declared = True

    async def _pull(self, leases: int) -> None:
        if self._loop.time() >= self._next_look:
            self._next_look = self._loop.time() + LEADER_INTERVAL
            self._cluster.look_for_leader()
        request = pb.PullRequest(
            name=self._name,
            leases=leases,
            max_operations=self._lease_operations,
            wait_milliseconds=round(PULL_WAIT * 1000),
        )
        pulled = await self._call(request, pb.PullResponse, PULL_WAIT)
        self._lease_timeout = pulled.lease_timeout_milliseconds / 1000
        for leased in pulled.leases:
            lease = Lease(self._name, leased, self._loop.time(), self._shared.logger)
            if self._is_stopping:
                self._ended.append(lease.ack)
            elif earlier := self._running.get(lease.subject):
                # A queue has one lease at a time.
                earlier.lose()
                self._waiting[lease.subject] = lease
            else:
                self._start(lease)

    def _start(self, lease: Lease) -> None:
        self._handlers.start(self._loop, lease, functools.partial(self._end, lease))
        self._running[lease.subject] = lease

    def _end(self, lease: Lease) -> None:
        lease.ack.done_through = lease.done_through
        self._ended.append(lease.ack)
        self._failure = self._failure or lease.mistake
        del self._running[lease.subject]
        self._wake()
        if following := self._waiting.pop(lease.subject, None):
            self._start(following)

    async def _acknowledge(self, acks: list[pb.Acknowledgement], extending: list[Lease], now: float) -> None:
        request = pb.AcknowledgeRequest(name=self._name, acks=acks)
        for lease in extending:
            request.acks.add(token=lease.token, action=pb.LEASE_ACTION_EXTEND, done_through=lease.done_through)
        lost = set((await self._call(request, pb.AcknowledgeResponse)).lost)
        for lease in extending:
            if lease.token in lost:
                lease.lose()
            elif lease.renewed is not None:
                lease.renewed = now

    async def _call(self, request: Message, response: type[Response], wait: float = 0.0) -> Response:
        """Repeats a call until the cluster answers or refuses it. The cluster may hold it for `wait` seconds."""
        while True:
            try:
                return await _consumers.call(self._cluster, request, response, wait + self._shared.limit(None))
            except Error as error:
                # At the start, an address that is not of a node is wrong. Later it may be a proxy during an outage.
                # A start that is gone is wrong too. Later the operations may appear again, or the consumer be reset.
                is_wrong = (not error.reason or error.reason == "OUT_OF_RANGE") and not self._is_declared
                if error.reason in FINAL_REASONS or is_wrong or self._cluster.connections.is_closed:
                    raise
                self._shared.logger.warning("the worker of consumer %s tries again: %s", self._name, error)
            await sleep(self._loop, DELAY_MAX)
