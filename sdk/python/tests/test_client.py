"""Tests this client's own behaviour, with a stand-in for a node. The scenarios of all SDKs cover the protocol."""

import asyncio
import pickle
import threading
import traceback
import unittest
from collections.abc import AsyncIterator
from typing import Any
from unittest import mock

import grpc

import raftlog
from raftlog import _append, _process
from raftlog._batches import Queue, Sender
from raftlog._cluster import Cluster, parse_addresses
from raftlog._plain_channel import PlainChannel
from raftlog._retry import Failure, Kind
from raftlog.v1 import consumers_pb2 as consumers
from raftlog.v1 import operation_log_pb2 as log
from raftlog.v1 import operations_pb2 as messages


class Node:
    def __init__(self) -> None:
        self.requests: list[messages.AppendRequest] = []
        self.has_request = asyncio.Event()
        self.may_open = asyncio.Event()
        self.may_answer = asyncio.Event()
        self.may_open.set()
        self.may_answer.set()
        self.index = 0
        self.has_operation = asyncio.Event()

    async def open_session(self, request: bytes, context: object) -> bytes:
        await self.may_open.wait()
        return messages.OpenSessionResponse(client_id="~1").SerializeToString()

    async def append(self, encoded: bytes, context: object) -> bytes:
        request = messages.AppendRequest.FromString(encoded)
        response = messages.AppendResponse()
        self.requests.append(request)
        self.has_request.set()
        await self.may_answer.wait()
        for _ in request.submissions:
            self.index += 1
            response.outcomes.add(first_index=self.index)
        return response.SerializeToString()

    async def watch(self, request: bytes, context: object) -> AsyncIterator[bytes]:
        await self.has_operation.wait()
        operations = [log.LoggedOperation(index=index, data=b"x") for index in (1, 2)]
        yield log.WatchResponse(operations=operations, resume_token="after-2").SerializeToString()
        await asyncio.Event().wait()

    async def declare(self, request: bytes, context: object) -> bytes:
        consumer = consumers.Consumer(settings=consumers.DeclareConsumerRequest.FromString(request).settings)
        return consumers.DeclareConsumerResponse(consumer=consumer).SerializeToString()

    def sent(self) -> list[bytes]:
        return [submission.operations[0].data for request in self.requests for submission in request.submissions]


class ClientTests(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self) -> None:
        asyncio.get_running_loop().set_debug(False)
        self.node = node = Node()
        operations: dict[str, Any] = {
            "OpenSession": grpc.unary_unary_rpc_method_handler(node.open_session),
            "Append": grpc.unary_unary_rpc_method_handler(node.append),
        }
        watch: dict[str, Any] = {"Watch": grpc.unary_stream_rpc_method_handler(node.watch)}
        declare: dict[str, Any] = {"DeclareConsumer": grpc.unary_unary_rpc_method_handler(node.declare)}
        self.server = server = grpc.aio.server(
            handlers=[
                grpc.method_handlers_generic_handler("raftlog.v1.Operations", operations),
                grpc.method_handlers_generic_handler("raftlog.v1.OperationLog", watch),
                grpc.method_handlers_generic_handler("raftlog.v1.Consumers", declare),
            ]
        )
        self.address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
        self.client = raftlog.AsyncClient(self.address)
        await server.start()
        self.addAsyncCleanup(server.stop, None)
        self.addAsyncCleanup(self.client.close)

    async def test_limits_are_declared_through_a_gateway_that_gives_no_status(self) -> None:
        consumer = await self.client.declare_consumer("a", raftlog.ConsumerSettings(max_leases=2))
        self.assertEqual(consumer.settings.max_leases, 2)

    async def test_concurrent_appends_share_requests(self) -> None:
        answers = await asyncio.gather(*(self.client.append(str(number)) for number in range(3_000)))
        self.assertEqual(sorted(answer.first_index for answer in answers), list(range(1, 3_001)))
        self.assertLess(len(self.node.requests), 30)
        for request in self.node.requests:
            self.assertLessEqual(request.submissions[-1].sequence - request.acknowledged_through, 1_024)

    async def test_rejected_append_is_not_retried_at_the_last_moment(self) -> None:
        for kind, error, attempts in [
            (Kind.RETRY, raftlog.NotAppendedError, 1),
            (Kind.REPEAT, raftlog.OutcomeUnknownError, 2),
        ]:
            sender = mock.Mock(attempt=mock.AsyncMock(return_value=Failure(kind, "node", "failed")))
            sender.cluster.loop.time.return_value = 9.9
            with (
                mock.patch("raftlog._append.sleep"),
                mock.patch("raftlog._retry.Attempts.delay_after", side_effect=[0.4, None]),
                self.assertRaises(error),
            ):
                await _append.append(sender, mock.Mock(deadline=10))
            self.assertEqual(sender.attempt.await_count, attempts)

    async def test_operation_is_not_sent_after_its_caller_gave_up(self) -> None:
        self.node.may_open.clear()
        cancelled = asyncio.create_task(self.client.append("cancelled"))
        with self.assertRaises(raftlog.NotAppendedError) as raised:
            await self.client.append("late", timeout=0.05)
        self.assertEqual((raised.exception.reason, raised.exception.appended), ("TIMED_OUT", False))
        cancelled.cancel()
        self.node.may_open.set()
        await self.client.append("sent")
        self.assertEqual(self.node.sent(), [b"sent"])

    async def test_each_caller_of_a_shared_request_has_its_own_timeout(self) -> None:
        await self.client.append("opens the session")
        self.node.may_answer.clear()
        patient, *others = (asyncio.create_task(self.client.append("x", timeout=limit)) for limit in (60, 0.3, 0.2))
        for hasty in others:
            with self.assertRaises(raftlog.AppendError):
                await hasty
        self.node.may_answer.set()
        self.assertEqual((await patient).first_index, 2)

    async def test_close_ends_calls_with_errors(self) -> None:
        self.node.may_answer.clear()
        append = asyncio.create_task(self.client.append("sent"))
        watch = asyncio.ensure_future(anext(self.client.watch()))
        await self.node.has_request.wait()
        await self.client.close()
        with self.assertRaises(raftlog.OutcomeUnknownError):
            await append
        with self.assertRaisesRegex(raftlog.Error, "closed"):
            await watch
        with self.assertRaisesRegex(raftlog.NotAppendedError, "closed"):
            await self.client.append("never")

    async def test_task_that_is_cancelled_just_before_close_ends_as_cancelled(self) -> None:
        self.node.may_answer.clear()
        self.node.has_operation.set()
        watch = self.client.watch()
        await anext(watch), await anext(watch)
        tasks = [asyncio.ensure_future(anext(watch)), asyncio.ensure_future(self.client.append(bytes(100_000)))]
        await self.node.has_request.wait()
        for task in tasks:
            task.cancel()
        await self.client.close()
        await asyncio.wait(tasks)
        self.assertEqual([task.cancelled() for task in tasks], [True, True])

    async def test_watch_survives_a_cancelled_wait(self) -> None:
        async with self.client.watch() as watch:
            with self.assertRaises(asyncio.TimeoutError):
                await asyncio.wait_for(anext(watch), 0.05)
            self.node.has_operation.set()
            # The token must not pass an operation that the caller has not got.
            self.assertEqual(((await anext(watch)).index, watch.resume_token), (1, None))
            self.assertEqual(((await anext(watch)).index, watch.resume_token), (2, "after-2"))
            waiting = asyncio.ensure_future(anext(watch, None))
            await asyncio.sleep(0)
        self.assertIsNone(await waiting)

    async def test_exception_inside_ends_the_call_and_leaves_the_client_usable(self) -> None:
        with raftlog.Client(self.address) as blocking:
            appends: list[Any] = [self.client.append, lambda data: asyncio.to_thread(blocking.append, data)]
            for append in appends:
                for owner, method, error in [
                    (Queue, "_gather", raftlog.NotAppendedError),
                    (_process, "open_channel", raftlog.NotAppendedError),
                    (Sender, "_outcome", raftlog.OutcomeUnknownError),
                ]:
                    with mock.patch.object(owner, method, side_effect=MemoryError):
                        with self.assertRaisesRegex(error, "MemoryError"):
                            await append("fails")
                await append("succeeds")

    async def test_append_survives_the_cancellation_of_other_tasks(self) -> None:
        self.node.may_answer.clear()
        append = asyncio.create_task(self.client.append("x"))
        await self.node.has_request.wait()
        for task in asyncio.all_tasks():
            if "Queue._run" in repr(task):
                task.cancel()
        self.node.may_answer.set()
        await asyncio.wait_for(append, 60)

    async def test_blocking_call_ends_while_its_loop_is_blocked_and_is_not_sent_later(self) -> None:
        unblocked = threading.Event()
        self.addCleanup(unblocked.set)
        _process.thread_loop().call_soon_threadsafe(unblocked.wait)
        with raftlog.Client(self.address, timeout=0.05) as client:
            append = asyncio.to_thread(client.append, "late")
            read = asyncio.to_thread(client.read)
            for error in await asyncio.gather(append, read, return_exceptions=True):
                self.assertRegex(str(error), "is blocked")
            unblocked.set()
            await asyncio.to_thread(client.append, "sent", timeout=60)
        self.assertEqual(self.node.sent(), [b"sent"])

    async def test_idle_channel_notices_its_end_without_a_call(self) -> None:
        loop = asyncio.get_running_loop()
        channel = PlainChannel(loop, self.address, None, ())
        self.addCleanup(channel.close_now)
        await channel.call("/raftlog.v1.Operations/OpenSession", b"", (), 60)
        self.assertTrue(channel.is_ready())
        await self.server.stop(None)
        async with asyncio.timeout(60):
            while channel.is_ready():  # noqa: ASYNC110
                await asyncio.sleep(0.01)

    async def test_invalid_calls_send_nothing(self) -> None:
        new = raftlog.NewOperation
        for operations in [[], [new("")], [new("x")] * 1_025, [new(bytes(1 << 20), "subject")]]:
            with self.assertRaises(raftlog.NotAppendedError):
                await self.client.append_all(operations)
        with self.assertRaisesRegex(raftlog.NotAppendedError, "subject of a condition"):
            await self.client.append("x", unchanged_since=0)
        with self.assertRaisesRegex(raftlog.NotAppendedError, "idempotency key"):
            await self.client.append("x", idempotency_key="")
        for subjects in ["", [], ["a", ""]]:
            with self.assertRaisesRegex(ValueError, "filter is empty"):
                await self.client.read(subjects)
        self.assertEqual(self.node.requests, [])


class FailoverTests(unittest.IsolatedAsyncioTestCase):
    async def start(self, service: str, methods: dict[str, Any]) -> str:
        server = grpc.aio.server(handlers=[grpc.method_handlers_generic_handler(f"raftlog.v1.{service}", methods)])
        port = server.add_insecure_port("127.0.0.1:0")
        await server.start()
        self.addAsyncCleanup(server.stop, None)
        return f"127.0.0.1:{port}"

    async def test_read_leaves_a_member_that_hangs(self) -> None:
        async def hang(request: bytes, context: object) -> None:
            await asyncio.Event().wait()

        async def answer(request: bytes, context: object) -> AsyncIterator[bytes]:
            yield log.ReadResponse(operations=[log.LoggedOperation(index=1, data=b"x")]).SerializeToString()

        handlers: list[Any] = [hang, answer]
        addresses = [
            await self.start("OperationLog", {"Read": grpc.unary_stream_rpc_method_handler(read)}) for read in handlers
        ]
        async with raftlog.AsyncClient(addresses, timeout=3) as client:
            self.assertEqual([operation.data for operation in (await client.read()).operations], [b"x"])

    async def test_status_is_requested_without_the_token(self) -> None:
        tokens = []

        async def record(request: bytes, context: Any) -> bytes:
            tokens.append(dict(context.invocation_metadata()).get("authorization"))
            return b""

        handler: Any = grpc.unary_unary_rpc_method_handler(record)
        address = await self.start("Operations", {"GetStatus": handler, "Query": handler})
        cluster = Cluster(asyncio.get_running_loop(), [address], None)
        self.addAsyncCleanup(cluster.connections.wait_closed)
        self.addCleanup(cluster.connections.close)
        connection = await cluster.connect(60)
        connection.metadata = (("authorization", "Bearer token"),)
        await cluster.status(connection)
        await cluster.call(connection, "Query", messages.QueryRequest(), messages.QueryResponse, 60)
        self.assertEqual(tokens, [None, None, "Bearer token"])

    async def test_no_attempt_begins_too_late_for_its_answer(self) -> None:
        sender = mock.Mock()
        submission = mock.Mock(deadline=asyncio.get_running_loop().time() + 0.02)
        sender.cluster.count = 2
        sender.cluster.loop = asyncio.get_running_loop()
        failures = [Failure(Kind.UNSENT, "a:1", "cannot connect"), Failure(Kind.UNKNOWN, "b:1", "no answer in time")]
        sender.attempt = mock.AsyncMock(side_effect=lambda _: failures.pop(0))
        with self.assertRaisesRegex(raftlog.NotAppendedError, "in time"):
            await _append.append(sender, submission)


class ValueTests(unittest.TestCase):
    def test_secret_in_place_of_a_file_name_is_not_shown(self) -> None:
        token = "eyJhbGci.private.c2ln"
        key = "-----BEGIN PRIVATE KEY-----\n" + "private" * 99
        for credentials in [
            raftlog.Credentials(token_file=token),
            raftlog.Credentials(cert_file=__file__, key_file=key),
        ]:
            with self.assertRaisesRegex(OSError, "in place of a file name") as raised:
                raftlog.Client("127.0.0.1:1", credentials=credentials)
            self.assertNotIn("private", "".join(traceback.format_exception(raised.exception)))
        with self.assertRaisesRegex(FileNotFoundError, "missing-token"):
            raftlog.Client("127.0.0.1:1", credentials=raftlog.Credentials(token_file="missing-token"))

    def test_addresses(self) -> None:
        self.assertEqual(parse_addresses("a:1..2, [::1]:3,a:1"), (["a:1", "a:2", "[::1]:3"], set()))
        self.assertEqual(parse_addresses(["https://a:1/"]), (["a:1"], {"https://"}))
        for invalid in ["", "a", "a:0", "a:65536", "a:2..1", "a:1..300", "::1:5", "https://me:secret@a:1"]:
            with self.assertRaises(ValueError, msg=invalid) as raised:
                raftlog.Client(invalid)
            self.assertNotIn("secret", str(raised.exception))

    def test_errors_can_be_passed_between_processes(self) -> None:
        error = pickle.loads(pickle.dumps(raftlog.ConditionFailedError("text", "REASON", {"index": "7"})))
        self.assertEqual((str(error), error.reason, error.index), ("text", "REASON", 7))
