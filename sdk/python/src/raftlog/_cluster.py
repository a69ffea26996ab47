"""The addresses of a cluster, the connections to them, and single attempts of calls."""

from __future__ import annotations

import asyncio
import contextlib
import re
import time
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from typing import Any, TypeVar

import grpc
from google.protobuf.message import Message
from grpc import ChannelConnectivity

from ._credentials import Credentials, Files, Identity
from ._retry import DENIALS, Failure, Kind, failure_of
from .v1 import status_pb2
from .v1.operations_pb2 import GetStatusRequest, GetStatusResponse

Result = TypeVar("Result")
Response = TypeVar("Response", bound=Message)

ADDRESS = re.compile(r"(https?://)?([\w.-]+|\[[\w:.%]+\]):([0-9]{1,5})(?:\.\.([0-9]{1,5}))?/?", re.ASCII)
ADDRESSES_MAX = 256
CONNECT_TIMEOUT = 2.0
# How long the client does not look at the address of a leader again, after it could not use it.
AVOID_FOR = 30.0
# After these, a new connection to the same address may reach a better member, as through a Kubernetes Service.
RECONNECT_REASONS = {"", "NO_LEADER", "NO_REPLICATOR", "STOPPING"}
CLOSED = "the client is closed"
OPTIONS: list[tuple[str, int | str]] = [
    ("grpc.max_receive_message_length", 8 << 20),
    # Pings find a host that has vanished.
    ("grpc.keepalive_time_ms", 2_000),
    ("grpc.keepalive_timeout_ms", 2_000),
    ("grpc.http2.ping_timeout_ms", 2_000),
    ("grpc.http2.max_pings_without_data", 0),
    # The client decides when to connect and to repeat.
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.enable_retries", 0),
    ("grpc.enable_http_proxy", 0),
    ("grpc.service_config_disable_resolution", 1),
]


class Closed(Exception):
    """A call was ended from outside, because its client or its watch was closed."""


async def within(timeout: float | None, work: Awaitable[Result]) -> Result:
    """Like `asyncio.wait_for`, but raises `CancelledError` exactly if this task is cancelled.

    gRPC raises that too if a channel is closed, and before Python 3.12, `wait_for` may lose a cancellation.
    """
    future = asyncio.ensure_future(work)
    try:
        await asyncio.wait([future], timeout=timeout)
    finally:
        # Otherwise asyncio would log an exception that nobody needs any more.
        future.add_done_callback(lambda _: future.cancelled() or future.exception())
        is_late = future.cancel()
    if is_late:
        raise asyncio.TimeoutError
    if future.cancelled():
        raise Closed
    return future.result()


def parse_addresses(given: str | Iterable[str]) -> tuple[list[str], bool]:
    """Returns each address as HOST:PORT, and whether any asks for TLS."""
    texts = [given] if isinstance(given, str) else given
    items = [item.strip() for text in texts for item in text.split(",") if item.strip()]
    addresses: dict[str, None] = {}
    for position, item in enumerate(items, 1):
        match = ADDRESS.fullmatch(item)
        ports = range(int(match[3]), int(match[4] or match[3]) + 1) if match else range(0)
        if not match or not ports or ports[0] < 1 or ports[-1] > 65535:
            # The text may contain a password.
            raise ValueError(f"address {position} is not HOST:PORT or HOST:PORT..PORT, for example 127.0.0.1:5001")
        addresses.update((f"{match[2]}:{port}", None) for port in ports)
    if not 1 <= len(addresses) <= ADDRESSES_MAX:
        raise ValueError(f"a client needs 1 to {ADDRESSES_MAX} addresses, and got {len(addresses)}")
    return list(addresses), any(item.startswith("https://") for item in items)


class Connection:
    """A channel to an address, with the credentials of one time."""

    def __init__(self, address: str, identity: Identity | None, server_name: str | None) -> None:
        self.address = address
        self.identity = identity
        self.calls = 0
        self.metadata = (("authorization", f"Bearer {identity.token}"),) if identity and identity.token else ()
        # Without a scheme, a host named `unix` or `dns` would be taken for one.
        target = f"dns:///{address}"
        if identity is None:
            self.channel = grpc.aio.insecure_channel(target, OPTIONS)
        else:
            tls = grpc.ssl_channel_credentials(identity.ca, identity.key, identity.cert)
            name = [("grpc.ssl_target_name_override", server_name)] if server_name else []
            self.channel = grpc.aio.secure_channel(target, tls, [*OPTIONS, *name])

    def is_ready(self) -> bool:
        return self.channel.get_state() == ChannelConnectivity.READY

    async def settle(self) -> None:
        """Waits until an attempt to connect has succeeded or failed."""
        state = self.channel.get_state(try_to_connect=True)
        while state in (ChannelConnectivity.IDLE, ChannelConnectivity.CONNECTING):
            await self.channel.wait_for_state_change(state)
            state = self.channel.get_state(try_to_connect=True)


class Cluster:
    """Selects the address for each attempt. Every node forwards to the leader; calling it directly saves that hop."""

    def __init__(self, addresses: str | Iterable[str], credentials: Credentials | None) -> None:
        self._addresses, has_tls = parse_addresses(addresses)
        self._files = Files(credentials or Credentials()) if credentials or has_tls else None
        self._cursor = 0
        self._leader: str | None = None
        # The last leader that was looked at, and until when it is not looked at again.
        self._avoided = ("", 0.0)
        self._is_following = False
        self._current: dict[str, Connection] = {}
        # Also those that were replaced, and still have calls.
        self._open: set[Connection] = set()
        self._tasks: set[asyncio.Task[None]] = set()
        self._is_closed = False

    @property
    def target(self) -> str:
        """The address for the next attempt."""
        return self._leader or self._addresses[self._cursor]

    @property
    def count(self) -> int:
        return len(self._addresses) + (self._leader is not None)

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        """Runs a task that `close` waits for."""
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def close(self) -> None:
        self._is_closed = True
        self._current.clear()
        while self._open:
            await self._open.pop().channel.close()
        while self._tasks:
            await asyncio.wait(self._tasks)

    async def connect(self, timeout: float, address: str | None = None) -> Connection:
        """A connection that is established. A call that fails without one was certainly not sent."""
        address = address or self.target
        if self._is_closed:
            raise Failure(Kind.REFUSED, address, CLOSED)
        identity = self._identity()
        connection = self._current.get(address)
        if connection is None or connection.identity != identity:
            if connection:
                self._retire(connection)
            connection = Connection(address, identity, self._files.server_name if self._files else None)
            self._current[address] = connection
            self._open.add(connection)
        if connection.is_ready():
            return connection
        why = "no answer in time"
        release = self.use(connection)
        try:
            await within(min(timeout, CONNECT_TIMEOUT), connection.settle())
            if connection.is_ready():
                return connection
            # Only a call tells why.
            await self.status(connection)
        except Failure as failure:
            why = failure.message
        except (asyncio.TimeoutError, Closed, grpc.aio.UsageError):
            pass
        finally:
            release()
        raise self.failed(connection, Failure(Kind.UNSENT, address, f"cannot connect: {why}"))

    def use(self, connection: Connection) -> Callable[[], None]:
        """Keeps a connection open until the returned function is called."""

        def release() -> None:
            connection.calls -= 1
            self._close_if_unused(connection)

        connection.calls += 1
        return release

    async def call(
        self, connection: Connection, method: str, request: Message, response: type[Response], timeout: float
    ) -> Response:
        """Makes a call of the service Operations."""
        if connection not in self._open:
            raise Failure(Kind.UNSENT, connection.address, "the connection was closed")
        release = self.use(connection)
        send: grpc.aio.UnaryUnaryMultiCallable[Message, Response] = connection.channel.unary_unary(
            f"/raftlog.v1.Operations/{method}", type(request).SerializeToString, response.FromString
        )
        # The status needs no token, and is also requested from hosts that may not belong to this cluster.
        call = send(request, timeout=timeout, metadata=() if method == "GetStatus" else connection.metadata)
        try:
            answer = await within(None, call)
        except grpc.aio.AioRpcError as error:
            failure = failure_of(connection.address, error)
            if failure.kind is Kind.NOT_A_NODE and method == "Append":
                failure = await self._without_append(connection, failure)
            raise self.failed(connection, failure) from None
        except Closed:
            raise Failure(Kind.UNKNOWN, connection.address, CLOSED) from None
        finally:
            call.cancel()
            release()
        if not isinstance(answer, response):
            raise self.failed(connection, Failure(Kind.REPEAT, connection.address, "its answer cannot be decoded"))
        return answer

    async def status(self, connection: Connection) -> status_pb2.NodeStatus:
        return (await self.call(connection, "GetStatus", GetStatusRequest(), GetStatusResponse, CONNECT_TIMEOUT)).status

    async def _without_append(self, connection: Connection, failure: Failure) -> Failure:
        """A node that does not know Append keeps its cluster below feature level 3."""
        with contextlib.suppress(Failure):
            node = (await self.status(connection)).node
            message = f"node {node} has a version without feature level 3: upgrade all members"
            return Failure(Kind.REFUSED, connection.address, message, "FEATURE_UNAVAILABLE")
        return failure

    def failed(self, connection: Connection, failure: Failure) -> Failure:
        """Takes note of a failed attempt, and returns what it means for the call."""
        if failure.reason in DENIALS.values() and connection.identity != self._identity():
            # An expired token was replaced meanwhile.
            failure.kind = Kind.RETRY
        if failure.reason in RECONNECT_REASONS:
            self._retire(connection)
        if failure.kind is not Kind.REFUSED and failure.reason != "NOT_EXECUTED":
            self.leave(connection.address)
        return failure

    def leave(self, address: str) -> None:
        """Selects the next address, unless a concurrent call has done so."""
        if address == self._leader:
            self._leader = None
        elif address == self.target:
            self._cursor = (self._cursor + 1) % len(self._addresses)

    def consider_leader(self, connection: Connection, leader: str) -> None:
        """Changes to the leader that an answer has named, once it is known to lead this cluster."""
        if self._is_following or leader == connection.address or connection.address != self.target:
            return
        avoided, until = self._avoided
        if ADDRESS.fullmatch(leader) and (leader != avoided or time.monotonic() > until):
            self._is_following = True
            self.spawn(self._follow(connection, leader))

    async def _follow(self, connection: Connection, leader: str) -> None:
        # On this network, the address may be unreachable or belong to another host.
        try:
            here = await self.status(connection)
            there = await self.status(await self.connect(CONNECT_TIMEOUT, leader))
            leads = there.cluster_id == here.cluster_id != 0 and there.role == status_pb2.ROLE_LEADER
        except Failure:
            leads = False
        finally:
            self._is_following = False
        if not leads:
            self._avoided = (leader, time.monotonic() + AVOID_FOR)
        elif leader in self._addresses:
            self._cursor, self._leader = self._addresses.index(leader), None
        else:
            self._leader = leader
        for other in list(self._current.values()):
            if other.address != self._leader and other.address not in self._addresses:
                self._retire(other)

    def _identity(self) -> Identity | None:
        return self._files.identity() if self._files else None

    def _retire(self, connection: Connection) -> None:
        if self._current.get(connection.address) is connection:
            del self._current[connection.address]
            self._close_if_unused(connection)

    def _close_if_unused(self, connection: Connection) -> None:
        is_retired = self._current.get(connection.address) is not connection
        if is_retired and connection.calls == 0 and connection in self._open:
            self._open.remove(connection)
            self.spawn(connection.channel.close())
