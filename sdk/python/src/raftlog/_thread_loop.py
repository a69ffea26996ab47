"""The event loop of the blocking clients, on a thread of its own.

Callers only post to it and wait. So a signal, a finalizer or an exception in a caller never finds the state of a client
half changed, or a lock taken. A loop of asyncio would not do: under gevent this thread is a greenlet, and all other
greenlets would take that loop for their own.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import functools
import heapq
import logging
import threading
from collections import deque
from collections.abc import Callable, Coroutine
from dataclasses import dataclass, field
from typing import Any, cast

from ._clock import monotonic
from ._loop import Result

logger = logging.getLogger("raftlog")

CLEAN_AT_MIN = 256


class Signal:
    """Wakes one waiting thread. Unlike `threading.Event`, it can be set by code that interrupts `set` or `wait`."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._lock.acquire()

    def set(self) -> None:
        if self._lock.locked():
            with contextlib.suppress(RuntimeError):
                self._lock.release()

    def wait(self, timeout: float | None = None) -> bool:
        """Whether it was set in time. That resets it."""
        return self._lock.acquire(timeout=-1 if timeout is None else max(timeout, 0))


@dataclass(order=True, slots=True)
class _Timer:
    due: float
    callback: Callable[[], object] | None = field(compare=False)

    def cancel(self) -> None:
        self.callback = None


class ThreadLoop:
    """A `Loop`, with the methods that `asyncio.Future` needs. Only its own thread may use timers and futures."""

    def __init__(self) -> None:
        self._ready: deque[Callable[[], object]] = deque()
        self._timers: list[_Timer] = []
        self._clean_at = CLEAN_AT_MIN
        self._wake = Signal()
        self._is_closed = False
        self._busy_since: float | None = None
        self._thread = threading.Thread(target=self._run, name="raftlog", daemon=True)
        self._thread.start()

    def is_current(self) -> bool:
        return threading.get_ident() == self._thread.ident

    def busy_for(self) -> float:
        """The seconds that the current callback has taken."""
        since = self._busy_since
        return 0 if since is None else self.time() - since

    def close(self) -> None:
        self._is_closed = True
        self._wake.set()

    def is_closed(self) -> bool:
        return self._is_closed

    def time(self) -> float:
        return monotonic()

    def call_later(self, delay: float, callback: Callable[[], object], /) -> _Timer:
        if len(self._timers) >= self._clean_at:
            self._timers = sorted(timer for timer in self._timers if timer.callback)
            self._clean_at = max(CLEAN_AT_MIN, 2 * len(self._timers))
        timer = _Timer(self.time() + delay, callback)
        heapq.heappush(self._timers, timer)
        return timer

    def call_soon_threadsafe(self, callback: Callable[[], object], /) -> None:
        self._ready.append(callback)
        self._wake.set()

    def call_soon(self, callback: Callable[..., object], *arguments: object, context: object = None) -> None:
        self._ready.append(functools.partial(callback, *arguments))

    def create_future(self) -> asyncio.Future[Any]:
        return asyncio.Future(loop=cast(asyncio.AbstractEventLoop, self))

    def create_task(self, work: Coroutine[Any, Any, Result], /) -> asyncio.Future[Result]:
        """Any thread may call this."""
        return _Task(self, work)

    def get_debug(self) -> bool:
        return False

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        logger.error("%s", context["message"], exc_info=context.get("exception"))

    def _run(self) -> None:
        while not self._is_closed:
            if not self._ready:
                self._wake.wait(self._timers[0].due - self.time() if self._timers else None)
            for _ in range(len(self._ready)):
                self._call(self._ready.popleft())
            while self._timers and self._timers[0].due <= self.time():
                self._call(heapq.heappop(self._timers).callback)

    def _call(self, callback: Callable[[], object] | None) -> None:
        self._busy_since = self.time()
        try:
            if callback:
                callback()
        except Exception:
            logger.exception("a callback of the client has failed")
        self._busy_since = None


class _Task(asyncio.Future[Result]):
    """Runs a coroutine that awaits futures of its loop, or `asyncio.sleep(0)`, in a copy of its creator's context."""

    def __init__(self, loop: ThreadLoop, work: Coroutine[Any, Any, Result]) -> None:
        super().__init__(loop=cast(asyncio.AbstractEventLoop, loop))
        self._work = work
        self._context = contextvars.copy_context()
        self._awaited: asyncio.Future[Any] | None = None
        self._must_cancel = False
        loop.call_soon_threadsafe(self._step)

    def cancel(self, msg: object = None) -> bool:
        if self._awaited is None or not self._awaited.cancel():
            self._must_cancel = True
        return not self.done()

    def _step(self, _: object = None) -> None:
        must_cancel = self._must_cancel
        self._must_cancel = False
        self._awaited = None
        try:
            if must_cancel:
                self._awaited = self._context.run(self._work.throw, asyncio.CancelledError())
            else:
                self._awaited = self._context.run(self._work.send, None)
        except StopIteration as end:
            self.set_result(end.value)
        except asyncio.CancelledError:
            super().cancel()
        except BaseException as error:
            self.set_exception(error)
        else:
            if self._awaited is None:
                self.get_loop().call_soon(self._step)
            else:
                # A future expects this from the task that it has suspended.
                self._awaited._asyncio_future_blocking = False
                self._awaited.add_done_callback(self._step)
