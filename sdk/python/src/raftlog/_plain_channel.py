"""A `Channel` on plain gRPC, whose calls block threads of the channel. Only during calls is a thread inside of gRPC."""

from __future__ import annotations

import asyncio
import contextvars
import functools
import importlib
import inspect
import threading
from collections.abc import Callable
from typing import Any

import grpc

from ._channel import CANCELLED, Metadata, Options, Status
from ._clock import grpc_timeout, monotonic
from ._gevent import has_gevent, uncounted
from ._loop import Loop, Result, post, resolve
from ._thread_loop import Signal

# The channels that are open, or still have jobs.
CHANNELS: set[PlainChannel] = set()
READY = grpc.ChannelConnectivity.READY.value[0]
IDLE_THREADS_MAX = 4
# For the jobs of a closed channel to end.
ABANDON_PATIENCE = 1.0
# The default size of gevent's pool of threads, which also resolves names.
GEVENT_THREADS = 10


class Worker:
    """A thread that runs one job at a time."""

    def __init__(self) -> None:
        self._job: Callable[[], None] | None = None
        self._has_job = Signal()
        threading.Thread(target=self._run, name="raftlog-call", daemon=True).start()

    def give(self, job: Callable[[], None] | None) -> None:
        """Without a job, the thread ends."""
        self._job = job
        self._has_job.set()

    def _run(self) -> None:
        while self._has_job.wait() and self._job:
            job, self._job = self._job, None
            job()
            del job


class PlainChannel:
    def __init__(self, loop: Loop, target: str, tls: grpc.ChannelCredentials | None, options: Options) -> None:
        if has_gevent():
            importlib.import_module("grpc.experimental.gevent").init_gevent()
        self.loop = loop
        with uncounted():
            self._channel = grpc.secure_channel(target, tls, options) if tls else grpc.insecure_channel(target, options)
        self._idle: list[Worker] = []
        # For each job in progress, what is set at its end, its method and its worker.
        self._jobs: dict[threading.Event, tuple[str, Worker]] = {}
        self._is_closed = False
        CHANNELS.add(self)

    def is_open(self) -> bool:
        return not self._is_closed

    def is_ready(self) -> bool:
        if self._is_closed:
            return False
        # The public way to the state is `subscribe`, whose thread polls for ever, and which no fork survives.
        return bool(_core_of(self._channel).check_connectivity_state(False) == READY)

    def call(self, method: str, request: bytes, metadata: Metadata, timeout: float) -> asyncio.Future[bytes | Status]:
        send: grpc.UnaryUnaryMultiCallable[bytes, bytes] = self._channel.unary_unary(method)
        return self.run(method, functools.partial(send, request, timeout=grpc_timeout(timeout), metadata=metadata))

    def stream(self, method: str, request: bytes, metadata: Metadata) -> PlainStream:
        try:
            return PlainStream(self, method, _start_stream(self._channel, method, request, metadata))
        except RuntimeError:
            # gRPC could not start its thread for streams. Its `close` would block the loop until that has run.
            self._is_closed = True
            self.run("", functools.partial(_close, self._channel))
            raise

    def run(self, method: str, work: Callable[[], Result]) -> asyncio.Future[Result | Status]:
        """Runs a part of a call that blocks. Interceptors of gRPC, as for traces, see the current context."""
        context = contextvars.copy_context()
        answer = self.loop.create_future()
        has_ended = threading.Event()
        worker = self._idle.pop() if self._idle else Worker()

        def job() -> None:
            result: Result | Status
            try:
                result = context.run(work)
            except grpc.RpcError as error:
                call: Any = error
                result = Status.of(call.code(), call.details(), call.trailing_metadata())
            except Exception as error:
                # gRPC raises ValueError on a channel that is closed.
                result = CANCELLED if self._is_closed else Status(grpc.StatusCode.UNKNOWN, repr(error))
            has_ended.set()
            post(self.loop, functools.partial(finish, result))

        def finish(result: Result | Status) -> None:
            del self._jobs[has_ended]
            self._idle.append(worker)
            self._clean_up()
            resolve(answer, result)

        self._jobs[has_ended] = method, worker
        CHANNELS.add(self)
        if has_gevent():
            _grow_pool()
        worker.give(job)
        return answer

    def wait_for_jobs(self, deadline: float, method: str | None = None) -> None:
        """Blocks until all jobs or those of a method have ended, at most until a time of the monotonic clock."""
        for has_ended in [job for job, (its_method, _) in self._jobs.items() if method in (None, its_method)]:
            has_ended.wait(max(deadline - monotonic(), 0))

    def close_now(self) -> None:
        if not self._is_closed:
            self._is_closed = True
            _close(self._channel)
        self._clean_up()

    def abandon(self) -> None:
        """Closes the channel and ends its workers, even if its loop runs no further callback. It blocks briefly."""
        self.close_now()
        self.wait_for_jobs(monotonic() + ABANDON_PATIENCE)
        for _, worker in list(self._jobs.values()):
            worker.give(None)
        CHANNELS.discard(self)

    def _clean_up(self) -> None:
        while len(self._idle) > (0 if self._is_closed else IDLE_THREADS_MAX):
            self._idle.pop().give(None)
        if self._is_closed and not self._jobs:
            CHANNELS.discard(self)

    async def close(self) -> None:
        self.close_now()


def _core_of(channel: Any) -> Any:
    """The channel of gRPC's core, inside of all wrappers."""
    while not hasattr(channel, "check_connectivity_state"):
        channel = channel._channel
    return channel


def _close(channel: grpc.Channel) -> None:
    if has_gevent():
        # This part waits for the streams to end, while other greenlets run.
        _core_of(channel).close(CANCELLED.code.value[0], CANCELLED.message)
    with uncounted():
        channel.close()


def _start_stream(channel: Any, method: str, request: bytes, metadata: Metadata) -> Any:
    """Starts a call that another thread can cancel.

    OpenTelemetry's wrapper of a channel returns a generator, which has not begun the call and could never cancel it.
    The stream then uses the channel inside of that wrapper.
    """
    while inspect.isgenerator(call := channel.unary_stream(method)(request, metadata=metadata)):
        channel = channel._channel
    return call


def _grow_pool() -> None:
    """Under gevent, gRPC waits in the pool: with a thread for each call, and one for the streams of each channel."""
    pool = importlib.import_module("gevent").get_hub().threadpool
    pool.maxsize = max(pool.maxsize, GEVENT_THREADS + sum(1 + len(channel._jobs) for channel in list(CHANNELS)))


class PlainStream:
    def __init__(self, channel: PlainChannel, method: str, call: Any) -> None:
        self._channel = channel
        self._method = method
        self._call = call
        self.has_begun = False

    def read(self) -> asyncio.Future[bytes | Status | None]:
        return self._channel.run(self._method, self._read)

    def _read(self) -> bytes | None:
        self._call.initial_metadata()
        self.has_begun = True
        return next(self._call, None)

    def cancel(self) -> None:
        self._call.cancel()
