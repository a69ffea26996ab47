"""The connections of a client on one loop, and the tasks that belong to them."""

from __future__ import annotations

import asyncio
import functools
import os
from collections.abc import Callable, Coroutine
from typing import Any

import grpc

from . import _process
from ._channel import CANCELLED, Options, Status
from ._credentials import Identity
from ._loads import LoadBatcher
from ._loop import Loop, Result, post, wait_any

GET_STATUS = "/raftlog.v1.Operations/GetStatus"
# After this time, a further attempt to connect begins. The earlier ones continue, as they may only wait for DNS.
CONNECT_PATIENCE = 2.0
DIALS_MAX = 8
DIAL_TIMEOUT = 120.0
CLOSE_TIMEOUT = 1.0
# Pings find a host that has vanished or hangs.
PING_INTERVAL_MS = 2_000
# The answer to a ping waits behind all data on the link. With this limit, the timeout of the caller comes first.
PING_BEHIND_DATA_MS = 600_000
OPTIONS: Options = [
    ("grpc.max_receive_message_length", 8 << 20),
    ("grpc.keepalive_time_ms", PING_INTERVAL_MS),
    # For every ping, also those that measure the bandwidth during a download.
    ("grpc.http2.ping_timeout_ms", PING_BEHIND_DATA_MS),
    ("grpc.http2.max_pings_without_data", 0),
    # The client decides when to connect and to repeat.
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.enable_retries", 0),
    ("grpc.enable_http_proxy", 0),
    ("grpc.service_config_disable_resolution", 1),
]


class Connection:
    """A channel to an address, with the credentials of one time.

    Pings would end a long upload on a slow link. So those have a connection of their own, which `is_bulk`.
    """

    def __init__(self, loop: Loop, address: str, is_bulk: bool, identity: Identity | None, name: str | None) -> None:
        self.address = address
        self.is_bulk = is_bulk
        self.key = (address, is_bulk)
        self.identity = identity
        self.began = loop.time()
        self.calls = 0
        self.metadata = (("authorization", f"Bearer {identity.token}"),) if identity and identity.token else ()
        options = [*OPTIONS, ("grpc.keepalive_timeout_ms", PING_BEHIND_DATA_MS if is_bulk else PING_INTERVAL_MS)]
        if name:
            options.append(("grpc.ssl_target_name_override", name))
        tls = grpc.ssl_channel_credentials(identity.ca, identity.key, identity.cert) if identity else None
        # Without a scheme, a host named `unix` or `dns` would be taken for one.
        self.channel = _process.open_channel(loop, f"dns:///{address}", tls, options)
        self.loads = LoadBatcher(loop, self.channel, self.metadata)


def outcome(answer: asyncio.Future[Result]) -> Result | Status:
    """The result of a future of a channel, now."""
    if not answer.done():
        return Status(grpc.StatusCode.DEADLINE_EXCEEDED, "no answer in time")
    return CANCELLED if answer.cancelled() else answer.result()


class Connections:
    """Each open connection is being dialled, is current, or still has calls."""

    def __init__(self, loop: Loop, server_name: str | None) -> None:
        self._loop = loop
        self._server_name = server_name
        self._pid = os.getpid()
        self.is_closed = False
        self.has_connected = False
        self.current: dict[tuple[str, bool], Connection] = {}
        # In the order of their beginning, each with the call that makes it connect.
        self.dials: dict[Connection, asyncio.Future[bytes | Status]] = {}
        self._open: set[Connection] = set()
        self._tasks: set[asyncio.Future[Any]] = set()

    def post(self, callback: Callable[[], object]) -> None:
        """Runs a callback on the loop, from any thread. In a fork, these connections are not touched."""
        if self._pid == os.getpid():
            post(self._loop, callback)

    def spawn(self, work: Coroutine[Any, Any, Result]) -> asyncio.Future[Result]:
        """Runs a task that `wait_closed` waits for."""
        task = self._loop.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def open(self, address: str, is_bulk: bool, identity: Identity | None) -> Connection:
        """A connection that is closed with the end of its first use, unless it becomes current."""
        connection = Connection(self._loop, address, is_bulk, identity, self._server_name)
        self._open.add(connection)
        return connection

    def ready(self, address: str, is_bulk: bool, identity: Identity | None) -> Connection | None:
        connection = self.current.get((address, is_bulk))
        if connection is not None and (connection.identity != identity or not connection.channel.is_ready()):
            self.retire(connection)
            return None
        return connection

    def dial(self, address: str, is_bulk: bool, identity: Identity | None) -> asyncio.Future[bytes | Status]:
        """The latest attempt to connect. The first that succeeds becomes current."""
        others = [other for other in self.dials if other.key == (address, is_bulk) and other.identity == identity]
        if others and (len(others) >= DIALS_MAX or self._loop.time() < others[-1].began + CONNECT_PATIENCE):
            return self.dials[others[-1]]
        connection = self.open(address, is_bulk, identity)
        try:
            # Only a call tells why a connection fails. The status needs no token, so any host may get this call.
            self.dials[connection] = dial = connection.channel.call(GET_STATUS, b"", (), DIAL_TIMEOUT)
        finally:
            self._close_if_unused(connection)
        dial.add_done_callback(functools.partial(self._dialled, connection))
        return dial

    def _dialled(self, connection: Connection, dial: asyncio.Future[bytes | Status]) -> None:
        del self.dials[connection]
        if connection.key not in self.current and not dial.cancelled() and connection.channel.is_ready():
            self.has_connected = True
            if not self.is_closed:
                self.current[connection.key] = connection
            for other, slower in self.dials.items():
                if other.key == connection.key:
                    slower.cancel()
        self._close_if_unused(connection)

    def use(self, connection: Connection) -> Callable[[], None]:
        """Keeps a connection open until the returned function is called."""

        def release() -> None:
            connection.calls -= 1
            self._close_if_unused(connection)

        connection.calls += 1
        return release

    def retire(self, connection: Connection) -> None:
        if self.current.get(connection.key) is connection:
            del self.current[connection.key]
            self._close_if_unused(connection)

    def _close_if_unused(self, connection: Connection) -> None:
        is_used = connection.calls or connection in self.dials or self.current.get(connection.key) is connection
        if not is_used and connection in self._open and not self._loop.is_closed():
            self._open.remove(connection)
            self.spawn(connection.channel.close())

    def close(self) -> None:
        self.is_closed = True
        self.current.clear()
        while self._open:
            self.spawn(self._open.pop().channel.close())

    async def wait_closed(self) -> None:
        deadline = self._loop.time() + CLOSE_TIMEOUT
        while (running := [task for task in self._tasks if not task.done()]) and self._loop.time() < deadline:
            await wait_any(self._loop, running, deadline - self._loop.time())
