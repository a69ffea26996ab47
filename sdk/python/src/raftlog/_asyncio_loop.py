"""The event loop of an `AsyncClient`."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Coroutine
from dataclasses import dataclass
from typing import Any

from ._clock import is_faked, monotonic
from ._loop import Loop, Result, Timer, post


@dataclass(frozen=True, slots=True)
class AsyncioLoop:
    """A `Loop` on one of asyncio, with the real time. Two of them are equal if they are on the same loop."""

    _loop: asyncio.AbstractEventLoop

    def time(self) -> float:
        return monotonic()

    def is_closed(self) -> bool:
        return self._loop.is_closed()

    def call_later(self, delay: float, callback: Callable[[], object], /) -> Timer:
        return _ThreadTimer(self, delay, callback) if is_faked() else self._loop.call_later(delay, callback)

    def call_soon_threadsafe(self, callback: Callable[[], object], /) -> object:
        return self._loop.call_soon_threadsafe(callback)

    def create_future(self) -> asyncio.Future[Any]:
        return self._loop.create_future()

    def create_task(self, work: Coroutine[Any, Any, Result], /) -> asyncio.Future[Result]:
        return self._loop.create_task(work)


def running_loop() -> AsyncioLoop:
    return AsyncioLoop(asyncio.get_running_loop())


class _ThreadTimer:
    """Waits on a thread, because the timers of asyncio never fire while a test has frozen the time."""

    def __init__(self, loop: Loop, delay: float, callback: Callable[[], object]) -> None:
        self._callback: Callable[[], object] | None = callback
        self._thread = threading.Timer(delay, post, (loop, self._fire))
        self._thread.daemon = True
        self._thread.start()

    def _fire(self) -> None:
        if self._callback:
            self._callback()

    def cancel(self) -> None:
        self._callback = None
        self._thread.cancel()
