"""The state that all clients of a process share: the loop of the blocking clients, and the care for forks and gevent.

gRPC survives a fork only if no thread is inside of it. Otherwise parent and child share an epoll instance, and a call
in the child may hang, or crash either of them. So the blocking clients disconnect before a fork. grpc.aio and the
loop of an AsyncClient cannot be stopped from outside: if either was in use, the child does not touch gRPC.
"""

from __future__ import annotations

import contextlib
import gc
import os
import sys
import threading
import time
from collections.abc import AsyncGenerator

import grpc

from . import _aio_channel, _plain_channel
from ._channel import Channel, Options
from ._clock import monotonic
from ._gevent import has_gevent, uncounted
from ._loop import Loop, post
from ._plain_channel import PlainChannel
from ._thread_loop import Signal, ThreadLoop

APPEND = "/raftlog.v1.Operations/Append"
# A fork waits this long for the answers to appends, and at most three times as long in all. Other calls are repeated.
FORK_PATIENCE = 1.0
# For the threads of closed channels to end.
FORK_PAUSE = 0.002
UNSAFE_FORK = (
    "this process is a fork of one in which {}, and gRPC does not survive that: "
    "{}, or start processes with the method spawn or forkserver"
)

# By process ID, and by whether gevent had patched the threads.
_loops: dict[tuple[int, bool], ThreadLoop] = {}
# By the thread that forks: the signal that lets the loop continue, and why the child cannot use gRPC.
_forks: dict[int, tuple[Signal, str | None]] = {}
_fork_problem: str | None = None
# By process ID, a channel that never connects. Otherwise gRPC would shut down with its last channel, on a thread whose
# lock a fork can find taken.
_anchors: dict[int, grpc.Channel] = {}
# A child must not even finalize these.
_inherited: list[object] = []
# asyncio has no callback for the end of a loop, but `asyncio.run` closes the generators that have begun on it.
_guards: dict[Loop, AsyncGenerator[None]] = {}


def problem() -> str | None:
    """Why this process cannot make calls, and what to do."""
    if sys.is_finalizing():
        return "the interpreter is shutting down: make the call earlier, at the latest in a function of atexit"
    eventlet = sys.modules.get("eventlet.patcher")
    if eventlet is not None and eventlet.is_monkey_patched("thread"):
        return "eventlet has patched the threads, and gRPC does not support that: use gevent, threads or asyncio"
    return _fork_problem


def thread_loop() -> ThreadLoop:
    """The loop of the blocking clients. It starts with the first call."""
    key = (os.getpid(), has_gevent())
    if key not in _loops:
        # Without a lock, which a fork or a finalizer could find taken.
        loop = ThreadLoop()
        if _loops.setdefault(key, loop) is not loop:
            loop.close()
    return _loops[key]


def open_channel(loop: Loop, target: str, tls: grpc.ChannelCredentials | None, options: Options) -> Channel:
    if os.getpid() not in _anchors:
        with uncounted():
            _anchors[os.getpid()] = grpc.insecure_channel(target)
        if hasattr(os, "register_at_fork"):
            # Hooks run in reverse order. gRPC may just have added one that stops threads which `_pause` needs.
            os.register_at_fork(before=_before_fork)
    if isinstance(loop, ThreadLoop):
        return PlainChannel(loop, target, tls, options)
    if loop not in _guards:
        _close_orphans()
        _close_channels_with(loop)
    # Under gevent, the polling thread of grpc.aio would be a greenlet that blocks all others.
    if has_gevent():
        # `close_orphans_soon` needs this loop, and a finalizer cannot start it.
        thread_loop()
        return PlainChannel(loop, target, tls, options)
    return _aio_channel.AioChannel(target, tls, options)


def _gevent_channels() -> list[PlainChannel]:
    """The plain channels on loops of asyncio."""
    return [channel for channel in list(_plain_channel.CHANNELS) if not isinstance(channel.loop, ThreadLoop)]


def _close_channels_with(loop: Loop) -> None:
    async def guard() -> AsyncGenerator[None]:
        try:
            yield
        finally:
            if _guards.pop(loop, None) is not None:
                for plain in [channel for channel in _gevent_channels() if channel.loop == loop]:
                    plain.abandon()
                for aio in [channel for channel in list(_aio_channel.CHANNELS) if channel.loop == loop]:
                    await aio.close()
                await drain()

    _guards[loop] = guard()
    with contextlib.suppress(StopIteration):
        _guards[loop].asend(None).send(None)


def _close_orphans() -> None:
    """Cleans up after loops that were closed without closing their generators."""
    for ended in [loop for loop in list(_guards) if loop.is_closed()]:
        _guards.pop(ended, None)
    for channel in _gevent_channels():
        if channel.loop.is_closed():
            channel.abandon()


def close_orphans_soon() -> None:
    """Has the loop for gevent clean up after closed loops. It never waits, so a finalizer can call it."""
    is_patched_by_gevent = True
    if problem() is None and (loop := _loops.get((os.getpid(), is_patched_by_gevent))):
        post(loop, _close_orphans)


async def drain() -> None:
    """Lets grpc.aio end, if it has no further channels."""
    if problem() is None:
        await _aio_channel.drain()


def _pause(loop: ThreadLoop, resume: Signal) -> bool:
    """Closes the channels of a loop, and lets it wait for a signal. Returns whether that was done in time."""
    has_paused = Signal()

    def pause() -> None:
        deadline = monotonic() + FORK_PATIENCE
        for channel in [channel for channel in list(_plain_channel.CHANNELS) if channel.loop == loop]:
            channel.wait_for_jobs(deadline, APPEND)
            channel.close_now()
            channel.wait_for_jobs(deadline + 2 * FORK_PATIENCE)
        has_paused.set()
        resume.wait()

    loop.call_soon_threadsafe(pause)
    return has_paused.wait(3 * FORK_PATIENCE)


def _before_fork() -> None:
    resume = Signal()
    thread = threading.get_ident()
    if thread in _forks:
        return
    _forks[thread] = resume, UNSAFE_FORK.format("a Client was blocked", "do not fork in a finalizer")
    loop = _loops.get((os.getpid(), has_gevent()))
    if loop is None or _pause(loop, resume):
        _forks[thread] = resume, _problem_of_child()


def _problem_of_child() -> str | None:
    if _anchors:
        if _fork_problem is None:
            for plain in _gevent_channels():
                if plain.loop.is_closed() or not plain.is_open():
                    plain.abandon()
        if os.environ.get("GRPC_ENABLE_FORK_SUPPORT", "").lower() in ("0", "f", "false", "n", "no"):
            return UNSAFE_FORK.format("a client was used without gRPC's fork support", "unset GRPC_ENABLE_FORK_SUPPORT")
        if _aio_channel.is_polling() and not any(channel.is_open() for channel in list(_aio_channel.CHANNELS)):
            # Calls that have ended may be left in cycles of references.
            gc.collect()
        time.sleep(FORK_PAUSE)
    if _aio_channel.is_polling() or _gevent_channels():
        return UNSAFE_FORK.format("an AsyncClient or another user of grpc.aio was open", "close it before the fork")
    return None


def _after_fork_in_parent() -> None:
    if fork := _forks.pop(threading.get_ident(), None):
        fork[0].set()


def _after_fork_in_child() -> None:
    global _fork_problem
    # A server in C, such as uWSGI, may run only this hook.
    if fork := _forks.get(threading.get_ident()):
        _fork_problem = _fork_problem or fork[1]
    _forks.clear()
    _inherited.extend(_aio_channel.CHANNELS)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before_fork, after_in_parent=_after_fork_in_parent, after_in_child=_after_fork_in_child)
