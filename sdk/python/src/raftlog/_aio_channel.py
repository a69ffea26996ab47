"""A `Channel` on grpc.aio.

That has a polling thread for as long as any of its objects exists, and no fork survives the thread. So nothing here
keeps such an object after the end of its call or channel: not even a cancelled task, by its traceback.
"""

from __future__ import annotations

import asyncio
import threading
import weakref
from collections.abc import Coroutine
from typing import Any

import grpc

from ._asyncio_loop import running_loop
from ._channel import CANCELLED, Metadata, Options, Status
from ._clock import grpc_timeout
from ._loop import Result, sleep

# The channels that the garbage collector has not freed yet.
CHANNELS: weakref.WeakSet[AioChannel] = weakref.WeakSet()
DRAIN_ROUNDS = 3
DRAIN_PAUSE = 0.001


def is_polling() -> bool:
    """Whether grpc.aio has its thread in this process, also for another library."""
    return any("_poll_wrapper" in thread.name for thread in threading.enumerate())


async def drain() -> None:
    """Takes the last events of cancelled calls. Left behind by a loop, they would keep the polling thread for ever."""
    for _ in range(DRAIN_ROUNDS):
        if not is_polling():
            return
        await sleep(running_loop(), DRAIN_PAUSE)
        # This does not connect. Its event follows the earlier ones.
        async with grpc.aio.insecure_channel("127.0.0.1:1") as channel:
            await channel.wait_for_state_change(grpc.ChannelConnectivity.SHUTDOWN)
        del channel


class AioChannel:
    def __init__(self, target: str, tls: grpc.ChannelCredentials | None, options: Options) -> None:
        self._channel: grpc.aio.Channel | None = (
            grpc.aio.secure_channel(target, tls, options) if tls else grpc.aio.insecure_channel(target, options)
        )
        self._tasks: set[asyncio.Task[Any]] = set()
        self._streams: weakref.WeakSet[AioStream] = weakref.WeakSet()
        self.loop = running_loop()
        CHANNELS.add(self)

    def is_open(self) -> bool:
        return self._channel is not None

    def is_ready(self) -> bool:
        return self._channel is not None and self._channel.get_state() == grpc.ChannelConnectivity.READY

    def call(self, method: str, request: bytes, metadata: Metadata, timeout: float) -> asyncio.Future[bytes | Status]:
        return self.spawn(self._call(method, request, metadata, timeout))

    async def _call(self, method: str, request: bytes, metadata: Metadata, timeout: float) -> bytes | Status:
        if self._channel is None:
            return CANCELLED
        send: grpc.aio.UnaryUnaryMultiCallable[bytes, bytes] = self._channel.unary_unary(method)
        try:
            return await send(request, timeout=grpc_timeout(timeout), metadata=metadata)
        except grpc.aio.AioRpcError as error:
            return _status(error)
        except asyncio.CancelledError:
            return CANCELLED

    def stream(self, method: str, request: bytes, metadata: Metadata) -> AioStream:
        assert self._channel is not None, "a closed channel is not ready"
        start: grpc.aio.UnaryStreamMultiCallable[bytes, bytes] = self._channel.unary_stream(method)
        stream = AioStream(self, start(request, metadata=metadata))
        self._streams.add(stream)
        return stream

    def spawn(self, work: Coroutine[Any, Any, Result]) -> asyncio.Task[Result]:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def close(self) -> None:
        channel, self._channel = self._channel, None
        for stream in list(self._streams):
            stream.cancel()
        for task in self._tasks:
            task.cancel()
        if channel is not None:
            await channel.close()
        if self._tasks:
            await asyncio.wait(self._tasks)


class AioStream:
    def __init__(self, channel: AioChannel, call: grpc.aio.UnaryStreamCall[bytes, bytes]) -> None:
        self._channel = channel
        self._call: grpc.aio.UnaryStreamCall[bytes, bytes] | None = call
        self.has_begun = False

    def read(self) -> asyncio.Future[bytes | Status | None]:
        return self._channel.spawn(self._read())

    async def _read(self) -> bytes | Status | None:
        call = self._call
        if call is None:
            return CANCELLED
        try:
            if not self.has_begun:
                await call.initial_metadata()
                self.has_begun = True
            message = await call.read()
        except grpc.aio.AioRpcError as error:
            return _status(error)
        except asyncio.CancelledError:
            return CANCELLED
        return message if isinstance(message, bytes) else None

    def cancel(self) -> None:
        call, self._call = self._call, None
        if call is not None:
            call.cancel()


def _status(error: grpc.aio.AioRpcError) -> Status:
    return Status.of(error.code(), error.details(), error.trailing_metadata())
