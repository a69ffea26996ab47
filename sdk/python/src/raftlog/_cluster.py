"""The addresses of a cluster, the choice between them, and single attempts of calls."""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import Iterable, Sequence
from typing import Any, TypeVar

from google.protobuf.message import DecodeError, Message
from grpc import StatusCode

from . import _handshakes, _process
from ._channel import Status, Stream
from ._connections import CONNECT_PATIENCE, GET_STATUS, Connection, Connections, outcome
from ._credentials import Files, Identity
from ._loop import Loop, Result, is_running, wait_any
from ._retry import DENIALS, Failure, Kind, failure_of, unexpected
from .v1 import status_pb2
from .v1.operation_log_pb2 import ReadRequest, ReadResponse
from .v1.operations_pb2 import GetStatusRequest, GetStatusResponse

Response = TypeVar("Response", bound=Message)

ADDRESS = re.compile(r"(https?://)?([\w.-]+|\[[\w:.%]+\]):([0-9]{1,5})(?:\.\.([0-9]{1,5}))?/?", re.ASCII)
ADDRESSES_MAX = 256
# For each step of the change to a leader.
FOLLOW_TIMEOUT = 10.0
# After the client could not use the address of a leader, it does not try that address again for this time.
AVOID_FOR = 30.0
# gRPC ends a call by its timeout. The client waits this much longer for that.
GRPC_DELAY_MAX = 0.1
# A member counts as hanging if it does not answer within ANSWER_LATE, while another answers within ANSWER_QUICK.
ANSWER_QUICK = 1.0
ANSWER_LATE = 3.0
# A node passes this call on to its replicator.
GET_LOG_STATUS = "/raftlog.v1.OperationLog/GetLogStatus"
UNANSWERED = {StatusCode.UNAVAILABLE, StatusCode.DEADLINE_EXCEEDED, StatusCode.CANCELLED}
# After these, a new connection to the same address may reach a better member, as through a Kubernetes Service.
RECONNECT_REASONS = {"", "NO_LEADER", "NO_REPLICATOR", "STOPPING"}
CLOSED = "the client is closed"


def parse_addresses(given: str | Iterable[str]) -> tuple[list[str], set[str]]:
    """Returns each address as HOST:PORT, and the prefixes `http://` and `https://` that occur."""
    texts = [given] if isinstance(given, str) else given
    items = [item.strip() for text in texts for item in text.split(",") if item.strip()]
    addresses: dict[str, None] = {}
    schemes = set()
    for position, item in enumerate(items, 1):
        match = ADDRESS.fullmatch(item)
        ports = range(int(match[3]), int(match[4] or match[3]) + 1) if match else range(0)
        if not match or not ports or ports[0] < 1 or ports[-1] > 65535:
            # The text may contain a password.
            raise ValueError(f"address {position} is not HOST:PORT or HOST:PORT..PORT, for example 127.0.0.1:5001")
        addresses.update((f"{match[2]}:{port}", None) for port in ports)
        if match[1]:
            schemes.add(match[1])
    if not 1 <= len(addresses) <= ADDRESSES_MAX:
        raise ValueError(f"a client needs 1 to {ADDRESSES_MAX} addresses, and got {len(addresses)}")
    return list(addresses), schemes


class Cluster:
    """Selects the address for each attempt. Every node forwards to the leader; calling it directly saves that hop."""

    def __init__(self, loop: Loop, addresses: Sequence[str], files: Files | None) -> None:
        self.loop = loop
        self.connections = Connections(loop, files.server_name if files else None)
        self._addresses = addresses
        self._files = files
        self._cursor = 0
        self._leader: str | None = None
        # The last leader that was looked at, and until when it is not looked at again.
        self._avoided = ("", 0.0)
        self._following: asyncio.Future[None] | None = None
        # The latest check of whether a member hangs, by address and method. Concurrent calls share it.
        self._checks: dict[tuple[str, str], asyncio.Future[bool]] = {}

    @property
    def target(self) -> str:
        """The address for the next attempt."""
        return self._leader or self._addresses[self._cursor]

    @property
    def addresses(self) -> Sequence[str]:
        """The addresses that the client was given."""
        return self._addresses

    @property
    def count(self) -> int:
        return len(self._addresses) + (self._leader is not None)

    async def connect(self, timeout: float, *, is_bulk: bool = False, leader: str | None = None) -> Connection:
        """A connection that is established. A call that fails without one was certainly not sent.

        Attempts to connect continue after a failure of this method, so a later call of it may use them.
        """
        address = leader or self.target
        connections = self.connections
        if problem := CLOSED if connections.is_closed else _process.problem():
            raise Failure(Kind.REFUSED, address, problem)
        identity = self._identity()
        deadline = self.loop.time() + (timeout if leader else min(timeout, CONNECT_PATIENCE))
        try:
            if connection := connections.ready(address, is_bulk, identity):
                return connection
            dial = connections.dial(address, is_bulk, identity)
        except Exception as error:
            raise unexpected(Kind.REFUSED, address, error) from None
        # Addresses that were too slow for earlier attempts may be faster than this one.
        slow = [other.address for other in connections.dials if not leader and other.address in self._addresses]
        while dial in connections.dials.values() and self.loop.time() < deadline:
            await wait_any(self.loop, list(connections.dials.values()), deadline - self.loop.time())
            # `Connections` has to see the end of an attempt first.
            await asyncio.sleep(0)
            for candidate in (address, *slow):
                if connection := connections.ready(candidate, is_bulk, identity):
                    if candidate != address:
                        self._cursor = self._addresses.index(candidate)
                        self._leader = None
                    return connection
        answer = outcome(dial)
        self.leave(address)
        why = answer.message if isinstance(answer, Status) else "it closed the connection"
        refusal = _handshakes.refusal(why, address, self._files) if self._files else None
        # After a connection, a refusal is rather a change of certificates in progress than a wrong setting.
        is_final = refusal and not connections.has_connected and identity == self._identity()
        raise Failure(Kind.NOT_A_NODE if is_final else Kind.UNSENT, address, f"cannot connect: {refusal or why}")

    async def call(
        self,
        connection: Connection,
        method: str,
        request: Message,
        response: type[Response],
        timeout: float,
        service: str = "Operations",
    ) -> Response:
        """Makes one attempt of a unary call."""
        if self.connections.is_closed or not connection.channel.is_ready():
            raise Failure(Kind.UNSENT, connection.address, "the connection was closed")
        release = self.connections.use(connection)
        answer = None
        # The status needs no token, and is also requested from hosts that may not belong to this cluster.
        metadata = () if method == "GetStatus" else connection.metadata
        try:
            path = f"/raftlog.v1.{service}/{method}"
            answer = connection.channel.call(path, request.SerializeToString(), metadata, timeout)
            await self._wait(connection, answer, timeout + GRPC_DELAY_MAX, GET_STATUS if connection.is_bulk else None)
            return self._decode(connection, self._checked(connection, answer), response)
        except Failure as failure:
            raise self.failed(connection, failure) from None
        except Exception as error:
            raise self.failed(connection, unexpected(Kind.UNKNOWN, connection.address, error)) from None
        finally:
            if answer is not None:
                answer.cancel()
            release()

    async def load(self, connection: Connection, read: ReadRequest, timeout: float) -> ReadResponse | None:
        """The whole result of a read, or None if it needs a stream. The caller passes a `Failure` on to `failed`."""
        loading = connection.loads.add(read, timeout)
        release = self.connections.use(connection)
        try:
            await self._wait(connection, loading, timeout, GET_LOG_STATUS)
            return self._checked(connection, loading)
        finally:
            loading.cancel()
            release()

    async def receive(
        self, connection: Connection, stream: Stream, response: type[Response], begin: float, timeout: float | None
    ) -> Response | None:
        """The next message of a stream, or None at its end. The caller passes a `Failure` on to `failed`.

        A member has `begin` seconds to begin its answer. The message has `timeout` seconds, as it may be long and the
        link slow. Without `timeout`, silence is no sign of a member that hangs, and every message has `begin` seconds.
        """
        reading = stream.read()
        began = self.loop.time()
        try:
            probe = None if timeout is None else GET_LOG_STATUS
            await self._wait(connection, reading, begin, probe)
            if timeout is not None and stream.has_begun:
                await self._wait(connection, reading, began + timeout - self.loop.time(), probe)
            message = self._checked(connection, reading)
        finally:
            reading.cancel()
        return None if message is None else self._decode(connection, message, response)

    def _checked(self, connection: Connection, answer: asyncio.Future[Result | Status]) -> Result:
        result = outcome(answer)
        if not isinstance(result, Status):
            return result
        if self.connections.is_closed:
            raise Failure(Kind.UNKNOWN, connection.address, CLOSED)
        raise failure_of(connection.address, result)

    def _decode(self, connection: Connection, message: bytes, response: type[Response]) -> Response:
        try:
            return response.FromString(message)
        except DecodeError:
            raise Failure(Kind.REPEAT, connection.address, "its answer cannot be decoded") from None

    async def _wait(
        self, connection: Connection, answer: asyncio.Future[Any], timeout: float, probe: str | None
    ) -> None:
        """Waits for an answer. Meanwhile, calls of the method `probe` tell a member that hangs from a slow link."""
        deadline = self.loop.time() + timeout
        key = (connection.address, probe or "")
        while not answer.done() and (remaining := deadline - self.loop.time()) > 0:
            await wait_any(self.loop, [answer], min(remaining, ANSWER_QUICK) if probe else remaining)
            if not probe or answer.done() or remaining <= ANSWER_QUICK:
                continue
            if not is_running(self._checks.get(key)):
                self._checks[key] = self.connections.spawn(self._hangs(*key))
            check = self._checks[key]
            await wait_any(self.loop, [answer, check], deadline - self.loop.time())
            if not answer.done() and outcome(check) is True:
                raise Failure(Kind.REPEAT, connection.address, "it does not answer, while another member does")

    async def _hangs(self, address: str, method: str) -> bool:
        """A full link delays all members alike. So only the comparison with another member shows one that hangs."""
        self._checks = {key: check for key, check in self._checks.items() if not check.done()}
        following = [*self._addresses[self._cursor :], *self._addresses[: self._cursor]]
        others = [other for other in following if other != address][:2]
        if not others:
            return False
        quick = [self.connections.spawn(self._answers(other, method, ANSWER_QUICK)) for other in others]
        return not await self._answers(address, method, ANSWER_LATE) and any(outcome(it) is True for it in quick)

    async def _answers(self, address: str, method: str, timeout: float) -> bool:
        """Whether a member answers on a new connection, where no data is ahead of the answer."""
        if self.connections.is_closed:
            return False
        connection = self.connections.open(address, is_bulk=False, identity=self._identity())
        release = self.connections.use(connection)
        try:
            answer = connection.channel.call(method, b"", connection.metadata, timeout)
            await wait_any(self.loop, [answer], timeout)
            result = outcome(answer)
            return not isinstance(result, Status) or result.code not in UNANSWERED
        finally:
            release()

    async def status(self, connection: Connection) -> status_pb2.NodeStatus:
        return (await self.call(connection, "GetStatus", GetStatusRequest(), GetStatusResponse, ANSWER_LATE)).status

    def failed(self, connection: Connection, failure: Failure) -> Failure:
        """Takes note of a failed attempt, and returns what it means for the call."""
        if failure.reason in DENIALS.values() and connection.identity != self._identity():
            # An expired token was replaced meanwhile.
            failure.kind = Kind.RETRY
        if failure.reason in RECONNECT_REASONS:
            self.connections.retire(connection)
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
        if is_running(self._following) or leader == connection.address or connection.address != self.target:
            return
        avoided, until = self._avoided
        if ADDRESS.fullmatch(leader) and (leader != avoided or self.loop.time() > until):
            self._following = self.connections.spawn(self._follow(connection, leader))

    def look_for_leader(self) -> None:
        """Asks the current node in the background, because the answers about consumers do not name the leader."""

        async def look() -> None:
            with contextlib.suppress(Failure):
                connection = await self.connect(CONNECT_PATIENCE)
                self.consider_leader(connection, (await self.status(connection)).leader.client_address)

        self.connections.spawn(look())

    async def _follow(self, connection: Connection, leader: str) -> None:
        # On this network, the address may be unreachable or belong to another host.
        try:
            here = await self.status(connection)
            there = await self.status(await self.connect(FOLLOW_TIMEOUT, leader=leader))
            leads = there.cluster_id == here.cluster_id != 0 and there.role == status_pb2.ROLE_LEADER
        except Failure:
            leads = False
        if not leads:
            self._avoided = (leader, self.loop.time() + AVOID_FOR)
        elif leader in self._addresses:
            self._cursor = self._addresses.index(leader)
            self._leader = None
        else:
            self._leader = leader
        for other in list(self.connections.current.values()):
            if other.address != self._leader and other.address not in self._addresses:
                self.connections.retire(other)

    def _identity(self) -> Identity | None:
        return self._files.identity() if self._files else None
