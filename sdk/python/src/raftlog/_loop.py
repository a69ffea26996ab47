"""The interface to an event loop that the logic of both clients uses: an `AsyncioLoop` or a `ThreadLoop`.

So that logic calls no function of asyncio that looks for the running loop.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Collection, Coroutine
from typing import Any, Protocol, TypeVar

Result = TypeVar("Result")


class Timer(Protocol):
    def cancel(self) -> None: ...


class Loop(Protocol):
    def time(self) -> float: ...

    def is_closed(self) -> bool: ...

    def call_later(self, delay: float, callback: Callable[[], object], /) -> Timer: ...

    def call_soon_threadsafe(self, callback: Callable[[], object], /) -> object: ...

    def create_future(self) -> asyncio.Future[Any]: ...

    def create_task(self, work: Coroutine[Any, Any, Result], /) -> asyncio.Future[Result]: ...


def post(loop: Loop, callback: Callable[[], object]) -> None:
    """Runs a callback on a loop, unless that is closed. It never waits, so finalizers and signal handlers can post."""
    with contextlib.suppress(RuntimeError):
        loop.call_soon_threadsafe(callback)


def resolve[Result](future: asyncio.Future[Result], result: Result) -> None:
    # Its waiter may have given up.
    if not future.done():
        future.set_result(result)


def is_running(task: asyncio.Future[Any] | None) -> bool:
    """Unlike a flag that the task resets, this is also right for a task that was cancelled before its start."""
    return task is not None and not task.done()


async def wait_any(loop: Loop, futures: Collection[asyncio.Future[Any]], timeout: float) -> None:
    """Waits until one of the futures is done, or the time is over. It cancels none, and raises none of their errors."""
    if any(future.done() for future in futures):
        return
    waiter = loop.create_future()

    def wake(_: object = None) -> None:
        resolve(waiter, None)

    timer = loop.call_later(timeout, wake)
    for future in futures:
        future.add_done_callback(wake)
    try:
        await waiter
    finally:
        timer.cancel()
        for future in futures:
            future.remove_done_callback(wake)


async def sleep(loop: Loop, seconds: float) -> None:
    await wait_any(loop, (), seconds)
