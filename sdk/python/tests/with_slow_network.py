"""`with_slow_network.py ADDRESS`: both clients behind slow links, slow DNS and addresses that hang, all on loopback.

The cases mostly wait, so they run concurrently.
"""

import asyncio
import contextlib
import socket
import sys
import unittest
import uuid
from collections.abc import AsyncIterator, Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest import mock

import grpc

import raftlog
from raftlog import _process
from raftlog.v1 import operation_log_pb2 as log

ADDRESS = sys.argv.pop(1)
MEGABYTE = bytes(1 << 20)
BYTES_PER_SECOND = 125_000
TIMEOUT = 15
# Only a probe ends these waits before their timeout, however long that is. A probe takes 4 s, and tells nothing if a
# busy host delays the healthy member by a second.
PROBING_TIMEOUT = 60
# Makes a call of a method of a client.
Call = Callable[..., Awaitable[Any]]


class Link:
    """Forwards to a server. Like a router with a long queue, it takes data faster than it delivers them."""

    def __init__(self, target: str, rate: float) -> None:
        self.target = target
        self.rate = rate
        self.hangs_after = float("inf")

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        host, port = self.target.split(":")
        far_reader, far_writer = await asyncio.open_connection(host, int(port), limit=1 << 24)
        with contextlib.suppress(OSError, asyncio.CancelledError):
            await asyncio.gather(self.pump(reader, far_writer), self.pump(far_reader, writer))

    async def pump(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        now = asyncio.get_running_loop().time
        due = 0.0
        with contextlib.closing(writer):
            while data := await reader.read(8_192):
                self.hangs_after -= len(data)
                if self.hangs_after < 0:
                    await asyncio.Event().wait()
                # A busy host does not make the link slower.
                due = max(due, now() - 0.5) + len(data) / self.rate
                await asyncio.sleep(due - now())
                writer.write(data)


class NameServer(asyncio.DatagramProtocol):
    """Gives these IPv4 addresses for every name, after a delay."""

    def __init__(self, delay: float, addresses: list[str]) -> None:
        self.delay = delay
        self.addresses = addresses

    def connection_made(self, transport: Any) -> None:
        self.transport = transport

    def datagram_received(self, query: bytes, sender: Any) -> None:
        question = query[12 : query.index(0, 12) + 5]
        addresses = self.addresses if question[-4:-2] == b"\0\1" else []
        header = query[:2] + b"\x81\x80\0\1\0" + bytes([len(addresses)]) + bytes(4)
        records = b"".join(b"\xc0\x0c\0\1\0\1\0\0\0\1\0\4" + socket.inet_aton(address) for address in addresses)
        asyncio.get_running_loop().call_later(self.delay, self.transport.sendto, header + question + records, sender)


class NetworkTests(unittest.IsolatedAsyncioTestCase):
    async def link(
        self, rate: float = 1e12, target: str = ADDRESS, host: str = "127.0.0.1", port: int = 0
    ) -> tuple[str, Link]:
        link = Link(target, rate)
        server = await asyncio.start_server(link.serve, host, port, limit=1 << 24)
        self.addCleanup(server.close)
        return f"{host}:{server.sockets[0].getsockname()[1]}", link

    async def name(self, delay: float, addresses: list[str]) -> str:
        """A name that gRPC resolves by a server of its own."""
        transport, _ = await asyncio.get_running_loop().create_datagram_endpoint(
            lambda: NameServer(delay, addresses), ("127.0.0.1", 0)
        )
        self.addCleanup(transport.close)
        return f"{transport.get_extra_info('sockname')[1]}.test."

    async def server(self, service: str, methods: dict[str, Any]) -> str:
        server = grpc.aio.server(
            handlers=[grpc.method_handlers_generic_handler(f"raftlog.v1.{service}", methods)],
            options=[("grpc.http2.max_ping_strikes", 0)],
        )
        port = server.add_insecure_port("127.0.0.1:0")
        await server.start()
        self.addAsyncCleanup(server.stop, None)
        return f"127.0.0.1:{port}"

    async def upload(self, connect: Callable[..., Call]) -> None:
        call = connect([(await self.link(BYTES_PER_SECOND))[0] for _ in range(2)])
        await call("append", MEGABYTE)

    async def download(self, connect: Callable[..., Call]) -> None:
        subject = uuid.uuid4().hex
        await connect(ADDRESS)("append", MEGABYTE[32:], subject=subject)
        call = connect([(await self.link(BYTES_PER_SECOND))[0] for _ in range(2)])
        self.assertEqual((await call("read", subject)).operations[0].data, MEGABYTE[32:])

    async def slow_name(self, connect: Callable[..., Call]) -> None:
        await connect(f"{await self.name(2.5, ['127.0.0.1'])}:{ADDRESS.split(':')[1]}")("append", "x")

    async def name_whose_first_address_hangs(self, connect: Callable[..., Call]) -> None:
        hung, link = await self.link(host="127.0.0.2")
        link.hangs_after = 0
        port = int(hung.split(":")[1])
        await self.link(host="127.0.0.3", port=port)
        await connect(f"{await self.name(0, ['127.0.0.2', '127.0.0.3'])}:{port}")("append", "x")

    async def member_that_hangs(
        self, connect: Callable[..., Call], data: bytes = b"x", seconds: float = TIMEOUT
    ) -> None:
        hung, link = await self.link()
        call = connect([hung, (await self.link())[0]], seconds)
        subject = uuid.uuid4().hex
        await call("read", subject)
        # A long append first makes its own connection.
        link.hangs_after = len(data) // 2
        await call("append", data, subject=subject)
        self.assertEqual(len((await call("read", subject)).operations), 1)

    async def member_that_hangs_during_an_upload(self, connect: Callable[..., Call]) -> None:
        await self.member_that_hangs(connect, MEGABYTE[32:], PROBING_TIMEOUT)

    async def replicator_that_hangs_during_a_read(self, connect: Callable[..., Call]) -> None:
        async def hang(request: bytes, context: object) -> None:
            await asyncio.Event().wait()

        async def begin(request: bytes, context: object) -> AsyncIterator[bytes]:
            yield log.ReadResponse(searched_through=0).SerializeToString()
            await hang(request, context)

        methods: dict[str, Any] = {
            "Read": grpc.unary_stream_rpc_method_handler(begin),
            "GetLogStatus": grpc.unary_unary_rpc_method_handler(hang),
        }
        await connect([await self.server("OperationLog", methods), ADDRESS], PROBING_TIMEOUT)("read", "none")

    def blocking(self, addresses: str | list[str], timeout: float = TIMEOUT) -> Call:
        client = raftlog.Client(addresses, timeout=timeout)
        self.addCleanup(client.close)
        return lambda method, *arguments, **named: asyncio.to_thread(getattr(client, method), *arguments, **named)

    def asynchronous(self, addresses: str | list[str], timeout: float = TIMEOUT) -> Call:
        client = raftlog.AsyncClient(addresses, timeout=timeout)
        self.addAsyncCleanup(client.close)
        return lambda method, *arguments, **named: getattr(client, method)(*arguments, **named)

    async def test_calls_succeed_within_their_timeout(self) -> None:
        def with_name_server(loop: Any, target: str, *settings: Any) -> Any:
            name = target.removeprefix("dns:///")
            return open_channel(
                loop, f"dns://127.0.0.1:{name.split('.')[0]}/{name}" if ".test." in name else target, *settings
            )

        asyncio.get_running_loop().set_debug(False)
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(32))
        open_channel = _process.open_channel
        cases: list[Callable[[Callable[..., Call]], Awaitable[None]]] = [
            self.upload,
            self.download,
            self.slow_name,
            self.name_whose_first_address_hangs,
            self.member_that_hangs,
            self.member_that_hangs_during_an_upload,
            self.replicator_that_hangs_during_a_read,
        ]
        runs = [(case, connect) for case in cases for connect in (self.blocking, self.asynchronous)]
        with mock.patch.object(_process, "open_channel", with_name_server):
            errors = await asyncio.gather(*(case(connect) for case, connect in runs), return_exceptions=True)
        for (case, connect), error in zip(runs, errors, strict=True):
            with self.subTest(case.__name__, client=connect.__name__):
                self.assertIsNone(error)


if __name__ == "__main__":
    unittest.main()
