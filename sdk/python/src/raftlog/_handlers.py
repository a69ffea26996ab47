"""The arguments and errors of a consumer's handler, and the ways to run it: in a task, or on a thread."""

from __future__ import annotations

import asyncio
import functools
import inspect
import math
import threading
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field, replace
from typing import Protocol

from ._clock import Moment, monotonic
from ._loop import Loop, post
from ._pace import EXTENSIONS_PER_TIMEOUT, LEASE_USE_MAX
from ._plain_channel import Worker as Thread
from ._traces import Traces
from ._turns import Turns
from ._types import Duration, Operation, to_operation, to_seconds
from .v1 import consumers_pb2 as pb

# A handler is cancelled after this part of the timeout without an extension. The rest is its time to stop.
CANCEL_AT_PART_OF_TIMEOUT = 0.9
# The cluster refuses a whole request for one longer delay, and keeps no more of an error.
DELAY_MAX = 3600.0
POSTPONEMENT_MAX = 24 * 3600.0
ERROR_BYTES_MAX = 1024
NOT_BLOCKING = "the handler of a Client cannot be async: use an AsyncClient"
NOT_A_GENERATOR = "the handler makes a generator, whose code would never run: remove its yield"


@dataclass(frozen=True, slots=True)
class Delivery:
    """An operation for a handler."""

    operation: Operation
    attempt: int
    """1, and one more for each failure. An operation can also come again as attempt 1, as after a change of leader."""
    cancelled: threading.Event = field(default_factory=threading.Event, compare=False, repr=False)
    """Set when the lease is lost, or `drain` has passed after the stop.

    The operation then comes again, also if the handler returns, unless it calls `mark_done`. In a pickled copy, as in a
    process pool, the event stays as it was when the copy was made, and `mark_done` has no effect.
    """
    postponements: int = 0
    """The number of times that this operation was postponed. `max_attempts` does not count them."""
    _mark: Callable[[], None] | None = field(default=None, compare=False, repr=False)

    def mark_done(self) -> None:
        """Says that the work is done, so that it is not repeated if the handler is cancelled, before or after this."""
        if self._mark is not None:
            self._mark()

    @property
    def id(self) -> str:
        """The key for deduplication. It is the same in every attempt, and after a restore."""
        return self.operation.id

    def __reduce__(self) -> tuple[object, ...]:
        return _unpickle_delivery, (self.operation, self.attempt, self.cancelled.is_set(), self.postponements)

    def __copy__(self) -> Delivery:
        """Shares `cancelled` and `mark_done`, unlike a pickled copy."""
        return replace(self)


def _unpickle_delivery(operation: Operation, attempt: int, is_cancelled: bool, postponements: int = 0) -> Delivery:
    delivery = Delivery(operation, attempt, postponements=postponements)
    if is_cancelled:
        delivery.cancelled.set()
    return delivery


class PicklableError(Exception):
    """Python unpickles an exception by calling its class with `args`, which fails if that takes other arguments."""

    def __reduce__(self) -> tuple[object, ...]:
        return _unpickle_error, (type(self), self.args), self.__dict__


def _unpickle_error(kind: type[PicklableError], args: tuple[object, ...]) -> PicklableError:
    return kind.__new__(kind, *args)


class ParkError(PicklableError):
    """A handler raises this if another attempt cannot help. The queue waits for `retry_queues` or `drop_operations`."""


class RetryAfterError(PicklableError):
    """A handler raises this to get its operation again after `delay`, at most an hour, not the backoff."""

    def __init__(self, delay: Duration, message: str) -> None:
        super().__init__(message)
        self.delay_milliseconds = _milliseconds_up_to(DELAY_MAX, delay)


class PostponeError(PicklableError):
    """A handler raises this to get its operation again after `delay`, at most 24 hours. It counts no attempt."""

    def __init__(self, delay: Duration, message: str = "") -> None:
        super().__init__(message)
        seconds = to_seconds(delay)
        if not isinstance(seconds, int | float) or math.isnan(seconds):
            raise ValueError("the delay of a postponement is a number of seconds or a timedelta")
        self.postpone_milliseconds = _milliseconds_up_to(POSTPONEMENT_MAX, delay)


def _milliseconds_up_to(limit: float, delay: Duration) -> int:
    return round(min(max(0.0, to_seconds(delay)), limit) * 1000)


class HandlerTypeError(TypeError):
    """The worker cannot run this kind of handler. Another attempt would not help, so the worker ends."""


def _check_handler(handler: object) -> None:
    if not callable(handler):
        raise HandlerTypeError(f"the handler must be a function, not {type(handler).__name__}")
    # `types.coroutine` makes the generators of a function awaitable.
    is_awaitable = inspect.isfunction(handler) and handler.__code__.co_flags & inspect.CO_ITERABLE_COROUTINE
    if inspect.isasyncgenfunction(handler) or (inspect.isgeneratorfunction(handler) and not is_awaitable):
        raise HandlerTypeError(NOT_A_GENERATOR)


def _check_result(result: object) -> None:
    """A lambda or a decorator hides the kind of a function until it is called."""
    if inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise HandlerTypeError(NOT_A_GENERATOR)


class Lease:
    """Its handler calls `next`, `succeed` and `fail`, and sets `waits_since` and `job`. The rest is the worker's."""

    def __init__(self, leased: pb.Lease, timeout: float, sent: Moment, is_stopping: Callable[[], bool]) -> None:
        self._leased = leased
        self._is_stopping = is_stopping
        self.subject = leased.subject
        self.token = leased.token
        self.timeout = timeout
        # The earliest time at which its timeout can last have begun: when the pull or the extension was sent.
        self.renewed = sent
        # The pull may only have waited. But the link may also be slow, or the process was suspended with the answer in
        # its socket. So the handler waits for an extension.
        self.is_unconfirmed = self.needs_extension(Moment.now())
        self.is_lost = False
        # When its first operation began, and when its next began to wait for a turn of the loop.
        self.began: float | None = None
        self.waits_since: float | None = None
        # The numbers of its operations.
        self.done = 0
        self.left = len(leased.operations)
        self.done_through = 0
        # The number of operations up to the one whose handler has called `mark_done`.
        self._marked = 0
        self.ack = pb.Acknowledgement(token=leased.token, action=pb.LEASE_ACTION_RELEASE)
        self.error: BaseException | None = None
        self.cancelled = threading.Event()
        self.task: asyncio.Future[None] | None = None
        # The future of an executor that the handler has returned, and when.
        self.job: tuple[Future[object], float] | None = None

    def needs_extension(self, now: Moment) -> bool:
        return now.since(self.renewed) >= self.timeout / EXTENSIONS_PER_TIMEOUT

    @property
    def age_max(self) -> float:
        """The age at which another worker may soon get its operations."""
        return CANCEL_AT_PART_OF_TIMEOUT * self.timeout

    def cancel(self) -> None:
        if self.task is not None and not self.cancelled.is_set():
            self.task.cancel()
        self.cancelled.set()

    def waited(self, now: float) -> float:
        """For how long its next operation has waited for a turn of the loop, or for a thread of an executor."""
        if self.job is not None and not (self.job[0].running() or self.job[0].done()):
            return now - self.job[1]
        return 0.0 if self.waits_since is None else now - self.waits_since

    def is_used_up(self) -> bool:
        return not self.left or (self.began is not None and monotonic() - self.began >= LEASE_USE_MAX)

    def next(self) -> Delivery | None:
        """The operation that may begin now."""
        now = Moment.now()
        # The process may have been suspended, and the worker may not have looked at the time since.
        if self.is_used_up() or now.since(self.renewed) >= self.age_max:
            return None
        if self.cancelled.is_set() or self._is_stopping():
            return None
        if self.began is None:
            self.began = now.monotonic
        attempt = 1 if self.done else self._leased.attempt
        postponements = 0 if self.done else self._leased.postponements
        mark = functools.partial(self._mark, self.done + 1)
        return Delivery(to_operation(self._leased.operations[self.done]), attempt, self.cancelled, postponements, mark)

    def _mark(self, count: int) -> None:
        self._marked = max(self._marked, count)

    def succeed(self) -> None:
        """Takes a handler that has returned. It may have obeyed its cancellation that way."""
        if self.cancelled.is_set() and self._marked <= self.done:
            return
        self.done_through = self._leased.operations[self.done].index
        self.done += 1
        self.left -= 1
        if not self.left:
            self.ack.action = pb.LEASE_ACTION_ACK

    def fail(self, error: BaseException) -> None:
        if isinstance(error, HandlerTypeError):
            self.error = error
            return
        is_chosen = isinstance(error, ParkError | RetryAfterError | PostponeError)
        # During the drain, a handler may give up because the application has cancelled what it waits for.
        is_cancelled = self.cancelled.is_set() or (isinstance(error, asyncio.CancelledError) and self._is_stopping())
        if is_cancelled and not is_chosen:
            if self._marked > self.done:
                self.succeed()
            return
        self.error = error
        self.ack.action = pb.LEASE_ACTION_PARK if isinstance(error, ParkError) else pb.LEASE_ACTION_NACK
        if isinstance(error, PostponeError):
            self.ack.postpone_milliseconds = error.postpone_milliseconds
        if isinstance(error, RetryAfterError):
            self.ack.delay_milliseconds = error.delay_milliseconds
        text = str(error) if is_chosen else f"{type(error).__name__}: {error}"
        self.ack.error = text.encode(errors="replace")[:ERROR_BYTES_MAX].decode(errors="ignore")


class Handlers(Protocol):
    def start(self, loop: Loop, turns: Turns, lease: Lease, ended: Callable[[], None]) -> None:
        """Handles a lease, and then calls `ended` on the loop."""

    def close(self) -> None: ...


async def _result_of(job: Future[object]) -> object:
    """A job that has begun cannot be cancelled. Its handler has not ended until it has."""
    result = asyncio.wrap_future(job)
    try:
        return await asyncio.shield(result)
    except asyncio.CancelledError:
        job.cancel()
        return await result


async def _wait_for(future: asyncio.Future[None]) -> None:
    await future


def _scope(traces: Traces | None, delivery: Delivery) -> AbstractContextManager[None]:
    return traces.scope(delivery.operation.headers) if traces else nullcontext()


class Tasks:
    def __init__(self, handler: Callable[[Delivery], object], traces: Traces | None) -> None:
        _check_handler(handler)
        self._handler = handler
        self._traces = traces
        # A task waits for this. So it is cancelled with all tasks, as at the end of `asyncio.run`, and tells of that
        # even if a handler hides its own cancellation.
        self._sweep: asyncio.Future[None] | None = None
        self._sentinel: asyncio.Future[None] | None = None

    def start(self, loop: Loop, turns: Turns, lease: Lease, ended: Callable[[], None]) -> None:
        if self._sweep is None or self._sweep.done():
            self._sweep = loop.create_future()
            self._sentinel = loop.create_task(_wait_for(self._sweep))
        lease.task = loop.create_task(self._handle(turns, lease, self._sweep))
        lease.task.add_done_callback(lambda _: ended())

    async def _handle(self, turns: Turns, lease: Lease, sweep: asyncio.Future[None]) -> None:
        try:
            while not lease.is_used_up():
                lease.waits_since = monotonic()
                await turns.take(lease)
                lease.waits_since = None
                if not (delivery := lease.next()):
                    return
                try:
                    with _scope(self._traces, delivery):
                        await self._call(lease, delivery)
                finally:
                    if sweep.cancelled():
                        lease.cancelled.set()
                lease.succeed()
        except (Exception, asyncio.CancelledError) as error:
            lease.fail(error)

    async def _call(self, lease: Lease, delivery: Delivery) -> None:
        result = self._handler(delivery)
        if isinstance(result, Future):
            lease.job = (result, monotonic())
            result = await _result_of(result)
        if inspect.isawaitable(result):
            result = await result
        # An async function has returned the call of another without `await`.
        while inspect.iscoroutine(result) and inspect.getcoroutinestate(result) == inspect.CORO_CREATED:
            result = await result
        _check_result(result)

    def close(self) -> None:
        if self._sweep is not None:
            self._sweep.cancel()


class Threads:
    def __init__(self, handler: Callable[[Delivery], object], traces: Traces | None) -> None:
        _check_handler(handler)
        if inspect.iscoroutinefunction(handler):
            raise HandlerTypeError(NOT_BLOCKING)
        self._handler = handler
        self._traces = traces
        self._idle: list[Thread] = []
        self._is_closed = False

    def start(self, loop: Loop, turns: Turns, lease: Lease, ended: Callable[[], None]) -> None:
        thread = self._idle.pop() if self._idle else Thread()

        def job() -> None:
            try:
                while delivery := lease.next():
                    with _scope(self._traces, delivery):
                        self._call(lease, delivery)
                    lease.succeed()
            except BaseException as error:
                lease.fail(error)
            finally:
                post(loop, finish)

        def finish() -> None:
            self._idle.append(thread)
            ended()
            if self._is_closed:
                self.close()

        thread.give(job)

    def _call(self, lease: Lease, delivery: Delivery) -> None:
        result = self._handler(delivery)
        if isinstance(result, Future):
            lease.job = (result, monotonic())
            result = result.result()
        if inspect.iscoroutine(result):
            # Python would also warn that it was never awaited.
            result.close()
        if inspect.isawaitable(result):
            raise HandlerTypeError(NOT_BLOCKING)
        _check_result(result)

    def close(self) -> None:
        self._is_closed = True
        while self._idle:
            self._idle.pop().give(None)
