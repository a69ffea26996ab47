"""One call of `consume`.

It has at most one pull and one request with acknowledgements in flight, and each takes all that is due. A lease takes a
slot until its acknowledgement is in a request, so a worker that cannot acknowledge stops pulling.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import math
import threading
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any

from . import _consumers
from ._clock import Moment
from ._cluster import Cluster
from ._errors import Error
from ._handlers import Handlers, HandlerTypeError, Lease, ParkError, PostponeError, RetryAfterError
from ._logger import LimitedLog
from ._loop import Loop, Result, is_running, resolve, sleep, wait_any
from ._pace import EXTENSIONS_PER_TIMEOUT, Pace
from ._pulls import PULL_WAIT, Pulls, worker_name
from ._retry import DELAY_MAX
from ._shared import Shared
from ._turns import Turns
from ._types import Duration, one_line, to_seconds
from .v1 import consumers_pb2 as pb

Stop = threading.Event | asyncio.Event

# The maximum number of leases in a pull, and of operations in a lease.
COUNT_MAX = 1024
# The interval at which a worker checks its timeouts and its `stop`.
TICK = 0.1
# The interval at which a busy worker asks who leads. Otherwise a follower would forward its calls for ever.
LEADER_INTERVAL = 5.0
# At a stop, the time for the last acknowledgements.
LAST_ACKS_WAIT = 5.0
# The default time for running handlers after the stop.
DRAIN = 10.0
# While a lease has waited this long to begin, the worker pulls no more. They would all begin at once, despite
# `max_rate`.
WAIT_MAX_FOR_PULL = 0.1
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
    _pulls: Pulls
    _woken: asyncio.Future[None]

    def __init__(
        self,
        shared: Shared,
        declaration: pb.DeclareConsumerRequest,
        handlers: Handlers,
        concurrency: int,
        lease_operations: int,
        stop: Stop | None,
        drain: Duration,
    ) -> None:
        if not (1 <= concurrency <= COUNT_MAX and 1 <= lease_operations <= COUNT_MAX):
            raise ValueError(f"concurrency and lease_operations are 1 to {COUNT_MAX}")
        if not to_seconds(drain) >= 0:
            raise ValueError("drain is a number of seconds or a timedelta, and at least 0")
        declaration.worker = worker_name()
        self._shared = shared
        self._declaration = declaration
        self._name = _consumers.declared_name(declaration)
        self._handlers = handlers
        self._concurrency = concurrency
        self._stop = stop
        self._drain = to_seconds(drain)
        self._pace = Pace(lease_operations)
        self._turns = Turns(self._report)
        self._outages = LimitedLog(shared.logger)
        self._failed_handlers = LimitedLog(shared.logger)
        self._lost_leases = LimitedLog(shared.logger)
        # By subject. If the lease of a handler is lost, the next waits, so that handlers of a subject never overlap.
        self._running: dict[str, Lease] = {}
        self._waiting: dict[str, Lease] = {}
        # Their acknowledgements are not in a request yet. A lost lease gets here only when its handler has returned:
        # until its token is answered, the cluster keeps the queue from this worker.
        self._ended: list[Lease] = []
        # Each runs while its request is in flight.
        self._pulling: asyncio.Future[None] | None = None
        self._closing: asyncio.Future[None] | None = None
        self._acknowledging: asyncio.Future[None] | None = None
        # Resolved when no acknowledgement is due or in flight.
        self._reported: asyncio.Future[None] | None = None
        self._attempt_timeout = math.inf
        self._is_declared = False
        self._stopped_at: float | None = None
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
        self._pulls = Pulls(self._cluster, self._declaration)
        cancelled = None
        try:
            while self._step():
                self._woken = loop.create_future()
                is_timed = self._running or self._stopped_at is not None or self._stop is not None
                try:
                    await wait_any(loop, [self._woken], TICK if is_timed else PULL_WAIT)
                except asyncio.CancelledError as error:
                    if cancelled:
                        raise
                    cancelled = error
                    self._begin_stop()
        finally:
            self._cancel_handlers()
            self._waiting.clear()
            for request in filter(None, [self._pulling, self._closing, self._acknowledging]):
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
        now = Moment.now()
        if self._cluster.connections.is_closed:
            self._failure = self._failure or Error("cannot consume: the client is closed")
        if self._is_stopping():
            self._begin_stop()
        self._check_times(now.monotonic)
        self._send_requests(now)
        if self._stopped_at is None or self._running:
            return True
        if self._acknowledging is None:
            return is_running(self._closing)
        if now.monotonic - self._active < LAST_ACKS_WAIT:
            return True
        self._shared.logger.warning(
            "the last acknowledgements for %s got no answer, so their operations may come again", self._name
        )
        return False

    def _check_times(self, now: float) -> None:
        if self._failure:
            self._cancel_handlers()
        elif self._stopped_at is not None and now >= self._stopped_at + self._drain:
            self._end_drain()
        for lease in (*self._running.values(), *self._waiting.values()):
            # Other workers may be idle, and the wait must not count as an attempt that hangs.
            patience = min(lease.timeout, self._attempt_timeout) / EXTENSIONS_PER_TIMEOUT
            # The wall clock is left out here, because a step of it must not cancel a handler.
            if not lease.is_unconfirmed and now - lease.renewed.monotonic >= lease.age_max:
                self._lose(lease)
            elif lease.waits_since is not None and now - lease.waits_since >= patience:
                lease.cancel()

    def _send_requests(self, now: Moment) -> None:
        if self._acknowledging is None:
            leases = (*self._running.values(), *self._waiting.values())
            extending = [lease for lease in leases if self._is_extended(lease, now)]
            if self._ended or extending:
                self._acknowledging = self._spawn(self._acknowledge(self._ended, extending, now))
                self._ended = []
            elif self._reported is not None:
                resolve(self._reported, None)
        free = self._concurrency - len(self._running) - len(self._waiting) - len(self._ended)
        if self._pulling is None and free > 0 and self._stopped_at is None and not self._is_backed_up(now.monotonic):
            self._pulling = self._spawn(self._pull(free) if self._is_declared else self._declare())

    def _is_backed_up(self, now: float) -> bool:
        return any(lease.waited(now) >= WAIT_MAX_FOR_PULL for lease in self._running.values())

    def _is_extended(self, lease: Lease, now: Moment) -> bool:
        is_given_back = lease.waits_since is not None and lease.cancelled.is_set()
        return not lease.is_lost and not is_given_back and (lease.is_unconfirmed or lease.needs_extension(now))

    async def _report(self, timeout: float) -> None:
        self._reported = self._loop.create_future()
        resolve(self._woken, None)
        await wait_any(self._loop, [self._reported], timeout)

    def _is_stopping(self) -> bool:
        """Any thread may ask."""
        is_asked = self._stop is not None and self._stop.is_set()
        return is_asked or self._stopped_at is not None or self._failure is not None

    def _begin_stop(self) -> None:
        if self._stopped_at is not None:
            return
        self._stopped_at = self._active = self._loop.time()
        self._ended.extend(self._waiting.values())
        self._waiting.clear()
        if self._pulls.close() and is_running(self._pulling):
            self._closing = self._spawn(self._close_pulls())

    def _end_drain(self) -> None:
        if any(lease.began is not None and not lease.cancelled.is_set() for lease in self._running.values()):
            self._shared.logger.warning(
                "the stop cancels handlers of consumer %s, so their operations may come again: "
                "raise drain to let them finish",
                self._name,
            )
        self._cancel_handlers()

    def _cancel_handlers(self) -> None:
        for lease in self._running.values():
            lease.cancel()

    def _wake(self) -> None:
        self._active = self._loop.time()
        resolve(self._woken, None)

    def _spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Future[None]:
        def answered(request: asyncio.Future[Any]) -> None:
            if request is self._pulling:
                self._pulling = None
            elif request is self._acknowledging:
                self._acknowledging = None
            # The end of `asyncio.run` cancels all tasks, also that of `run`.
            error = None if request.cancelled() else request.exception()
            self._failure = self._failure or error
            self._wake()

        task = self._loop.create_task(work)
        task.add_done_callback(answered)
        return task

    async def _declare(self) -> None:
        consumer = await self._outlast_outages(functools.partial(_consumers.declare, self._cluster, self._declaration))
        self._attempt_timeout = consumer.settings.attempt_timeout_milliseconds / 1000 or math.inf
        self._is_declared = True

    async def _pull(self, leases: int) -> None:
        if self._loop.time() >= self._next_look:
            self._next_look = self._loop.time() + LEADER_INTERVAL
            self._cluster.look_for_leader()
        self._take(*await self._outlast_outages(functools.partial(self._pulls.pull, leases, self._pace.operations)))

    async def _close_pulls(self) -> None:
        # Without an answer, the leases that may be on their way expire.
        with contextlib.suppress(Error):
            self._take(*await self._pulls.closing_pull())

    def _take(self, pulled: pb.PullResponse, sent: Moment) -> None:
        for leased in pulled.leases:
            lease = Lease(leased, pulled.lease_timeout_milliseconds / 1000, sent, self._is_stopping)
            # A queue has one lease at a time.
            if earlier := self._running.get(lease.subject):
                self._lose(earlier)
            if earlier := self._waiting.pop(lease.subject, None):
                self._ended.append(earlier)
            if self._stopped_at is not None:
                self._ended.append(lease)
            else:
                self._waiting[lease.subject] = lease
                self._start_if_ready(lease.subject)

    def _start_if_ready(self, subject: str) -> None:
        lease = self._waiting.get(subject)
        if lease is None or lease.is_unconfirmed or subject in self._running:
            return
        self._handlers.start(self._loop, self._turns, lease, functools.partial(self._end, lease))
        self._running[subject] = self._waiting.pop(subject)

    def _end(self, lease: Lease) -> None:
        lease.ack.done_through = lease.done_through
        self._ended.append(lease)
        del self._running[lease.subject]
        self._wake()
        if isinstance(lease.error, HandlerTypeError):
            self._failure = self._failure or lease.error
        elif lease.error is not None and not isinstance(lease.error, PostponeError):
            self._log_failure(lease)
        elif lease.error is None and lease.began is not None:
            self._pace.ended(lease.done, lease.left, self._loop.time() - lease.began)
        self._start_if_ready(lease.subject)

    def _log_failure(self, lease: Lease) -> None:
        is_chosen = isinstance(lease.error, ParkError | RetryAfterError)
        message = "a handler of consumer %s has failed at %r: %s"
        text = one_line(lease.ack.error)
        self._failed_handlers.warn(message, self._name, lease.subject, text, error=None if is_chosen else lease.error)

    def _lose(self, lease: Lease) -> None:
        if not lease.is_lost:
            lease.is_lost = True
            lease.cancel()
            message = "a lease of consumer %s is lost at %r, so its operations may come again"
            self._lost_leases.warn(message, self._name, lease.subject)

    async def _acknowledge(self, ended: list[Lease], extending: list[Lease], now: Moment) -> None:
        request = pb.AcknowledgeRequest(name=self._name, acks=[lease.ack for lease in ended])
        for lease in extending:
            request.acks.add(token=lease.token, action=pb.LEASE_ACTION_EXTEND, done_through=lease.done_through)
        call = functools.partial(_consumers.call, self._cluster, request, pb.AcknowledgeResponse)
        response = await self._outlast_outages(call)
        lost = set(response.lost)
        for lease in ended:
            # Nothing is repeated for a lease without a handler.
            if lease.began is not None and lease.token in lost:
                self._lose(lease)
        for lease in extending:
            lease.renewed = now
            lease.is_unconfirmed = False
            if lease.token in lost:
                self._lose(lease)
            self._start_if_ready(lease.subject)

    async def _outlast_outages(self, call: Callable[[float], Awaitable[Result]]) -> Result:
        """Repeats a call, which takes its timeout, until the cluster answers or refuses it."""
        while True:
            try:
                return await call(self._shared.limit(None))
            except Error as error:
                # At the start, an address that is not of a node is wrong. Later it may be a proxy during an outage.
                # A start that is gone is wrong too. Later the operations may appear again, or the consumer be reset.
                is_wrong = (not error.reason or error.reason == "OUT_OF_RANGE") and not self._is_declared
                if error.reason in FINAL_REASONS or is_wrong or self._cluster.connections.is_closed:
                    raise
                self._outages.warn("the worker of consumer %s tries again: %s", self._name, error)
            await sleep(self._loop, DELAY_MAX)
