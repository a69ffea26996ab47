"""Tests of the ledger: `python3 -m unittest` in this directory."""

from __future__ import annotations

import contextlib
import io
import os
import random
import signal
import subprocess
import sys
import tempfile
import threading
import unittest
from collections.abc import Iterator
from pathlib import Path

import grpc
from commands import (
    Balance,
    Command,
    Invalid,
    Journal,
    Open,
    Query,
    Total,
    Transfer,
    Transfers,
    parse_command,
    parse_query,
)
from ledger import Ledger

from raftlog import ApplyError, InvalidSnapshotError, Operation, Position
from raftlog.v1 import state_machine_pb2 as messages
from raftlog.v1 import state_machine_pb2_grpc

CLUSTER = 2**64 - 1
HELLO = messages.ApplyRequest(hello=messages.ApplyHello(protocol_version=1, cluster_id=CLUSTER, node=1))
TIMEOUT = 30


def operations(first: int, *texts: bytes) -> messages.ApplyRequest:
    applied = [messages.AppliedOperation(index=index, term=1, data=text) for index, text in enumerate(texts, first)]
    return messages.ApplyRequest(operations=messages.ApplyOperations(operations=applied))


class CommandTests(unittest.TestCase):
    def test_valid_operations_and_queries_are_parsed(self) -> None:
        commands: dict[bytes, Command] = {
            b"open alice 100": Open("alice", 100),
            b"transfer c-1.7 alice bob 5": Transfer("c-1.7", "alice", "bob", 5),
        }
        for text, command in commands.items():
            self.assertEqual(parse_command(text), command)
        queries: dict[bytes, Query] = {
            b"balance alice": Balance("alice"),
            b"total": Total(),
            b"transfers": Transfers(),
            b"journal 7": Journal(7),
        }
        for text, query in queries.items():
            self.assertEqual(parse_query(text), query)

    def test_other_texts_are_invalid(self) -> None:
        for text in [
            b"",
            b"open",
            b"open alice",
            b"open alice -1",
            b"open alice 1.5",
            b"open alice 1e3",
            b"open alice 1234567890123456789",
            b"open  alice 1",
            b"open alice 1\n",
            b"open al'ice 1",
            b"open " + b"a" * 65 + b" 1",
            "open alice ٣".encode(),
            b"\xff\x00",
            b"transfer alice bob 5",
            b"transfer 1 alice bob 5 6",
            b"steal alice",
        ]:
            with self.assertRaises(Invalid, msg=text):
                parse_command(text)
            with self.assertRaises(Invalid, msg=text):
                parse_query(text)


class DirectoryTestCase(unittest.TestCase):
    def setUp(self) -> None:
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.directory = Path(directory.name)


class StoreTests(DirectoryTestCase):
    def open(self, name: str = "data") -> Ledger:
        store = Ledger(self.directory / name)
        self.addCleanup(store.close)
        return store

    def apply(self, store: Ledger, first: int, *texts: bytes) -> list[str]:
        operations = [Operation(index, 1, text, "", {}, 0, "", False) for index, text in enumerate(texts, first)]
        return store.apply(operations, Position(operations[-1].index, CLUSTER))

    def filled(self) -> Ledger:
        store = self.open()
        self.apply(store, 1, b"open alice 100", b"open bob 0", b"transfer a alice bob 30", b"transfer b bob alice 10")
        return store

    def balances(self, store: Ledger) -> list[str]:
        return [store.query(b"balance " + account) for account in (b"alice", b"bob")]

    def test_transfers_keep_the_total(self) -> None:
        store = self.open()
        results = self.apply(
            store,
            1,
            b"open alice 100",
            b"open alice 5",
            b"open bob 0",
            b"transfer a alice bob 30",
            b"transfer b alice bob 71",
            b"transfer c alice carol 1",
            b"transfer d carol alice 1",
            b"transfer e bob bob 30",
            b"open rich 999999999999999999",
            b"nonsense",
        )
        self.assertEqual(
            results[:9],
            [
                "done",
                "refused: there is an account alice already",
                "done",
                "done",
                "refused: alice has 70",
                "refused: there is no account carol",
                "refused: there is no account carol",
                "done",
                "refused: there is not that much money",
            ],
        )
        self.assertTrue(results[9].startswith("invalid: "))
        self.assertEqual(self.balances(store), ["70", "30"])
        self.assertEqual((store.query(b"total"), store.position()), ("100", Position(10, CLUSTER)))
        self.assertEqual(store.query(b"transfers"), "2")
        self.assertEqual(store.query(b"journal 5"), "8 e bob bob 30\n")

    def test_only_one_program_opens_a_store(self) -> None:
        self.filled()
        with self.assertRaises(OSError):
            Ledger(self.directory / "data")

    def test_applied_operations_survive_a_restart(self) -> None:
        self.filled().close()
        again = self.open()
        self.assertEqual(again.position(), Position(4, CLUSTER))
        self.assertEqual(self.balances(again), ["80", "20"])

    def test_a_batch_is_applied_completely_or_not_at_all(self) -> None:
        store = self.filled()
        fail = "SELECT RAISE(FAIL, 'disk full')"
        store._db.execute(f"CREATE TRIGGER full BEFORE INSERT ON transfers BEGIN {fail}; END")
        with self.assertRaisesRegex(ApplyError, "disk full"):
            self.apply(store, 5, b"open carol 1", b"transfer c alice bob 1")
        self.assertEqual(store.position(), Position(4, CLUSTER))
        self.assertEqual(store.query(b"total"), "100")

    def test_a_snapshot_ignores_later_operations_and_restores_the_state(self) -> None:
        store = self.filled()
        pieces = store.snapshot()
        first = next(pieces)
        self.apply(store, 5, b"transfer c alice bob 80")
        copy = first + b"".join(pieces)
        other = self.open("other")
        self.apply(other, 1, b"open zoe 7")
        other.restore(io.BytesIO(copy), Position(4, 5))
        self.assertEqual(self.balances(other), ["80", "20"])
        self.assertEqual(other.position(), Position(4, 5))
        again = b"".join(other.snapshot())
        self.assertEqual(again, copy, "equal states have equal snapshots")
        self.assertEqual(self.apply(other, 5, b"open more 999999999999999900"), ["done"], "the total was restored")
        self.assertEqual(self.apply(other, 6, b"open more2 1"), ["refused: there is not that much money"])

    def test_an_invalid_snapshot_changes_nothing(self) -> None:
        store = self.filled()
        good = b'["accounts","zoe",7]\n'
        for bad in [
            b'["accounts","zoe",7]',
            b'["accounts","zoe"]\n',
            b'["accounts","zoe","7"]\n',
            b'["accounts","zoe",-7]\n',
            b'["accounts","zoe",true]\n',
            b'["accounts","zoe",' + b"9" * 19 + b"]\n",
            b'["accounts","z\\ud800",7]\n',
            b'["position",1,2,3]\n',
            b'[["accounts"],"zoe",7]\n',
            b'{"accounts":1}\n',
            b"[" * 900 + b"\n",
            b"7\n",
            b"\n",
            b"\xff\n",
            b"x" * 5000,
            random.Random(1).randbytes(5000),
        ]:
            with self.assertRaises(InvalidSnapshotError, msg=bad):
                store.restore(io.BytesIO(good + bad), Position(9, 9))
            self.assertEqual(store.position(), Position(4, CLUSTER))
            self.assertEqual(self.balances(store), ["80", "20"])


class ProgramTests(DirectoryTestCase):
    """Calls the application through a socket, as a replicator does."""

    def setUp(self) -> None:
        super().setUp()
        self.socket = f"unix://{self.directory}/socket"
        self.start()

    def start(self) -> None:
        self.program = self.run_program(self.directory)
        self.addCleanup(self.program.communicate)
        self.addCleanup(self.program.kill)
        assert self.program.stderr is not None
        self.assertIn("listens", self.program.stderr.readline())
        # A new connection: a shared connection to an earlier process at the same socket may not be closed yet.
        channel = grpc.insecure_channel(self.socket, [("grpc.use_local_subchannel_pool", 1)])
        self.addCleanup(channel.close)
        self.machine = state_machine_pb2_grpc.StateMachineStub(channel)

    def run_program(self, directory: Path, listen: str | None = None) -> subprocess.Popen[str]:
        environment = {
            **os.environ,
            "STATE_MACHINE_LISTEN": listen or self.socket,
            "STATE_MACHINE_DATA_DIR": str(directory / "data"),
        }
        script = Path(__file__).with_name("ledger.py")
        return subprocess.Popen([sys.executable, script], env=environment, stderr=subprocess.PIPE, text=True)

    def apply(self, *requests: messages.ApplyRequest) -> list[messages.ApplyResponse]:
        """All responses of a stream that ends after these requests."""
        return list(self.machine.Apply(iter(requests), timeout=TIMEOUT))

    def restore(self, header: messages.RestoreHeader, *pieces: bytes) -> messages.RestoreResponse:
        requests = [messages.RestoreRequest(header=header), *(messages.RestoreRequest(data=piece) for piece in pieces)]
        return self.machine.Restore(iter(requests), timeout=TIMEOUT)

    def query(self, text: bytes) -> messages.StateMachineQueryResponse:
        return self.machine.Query(messages.StateMachineQueryRequest(query=text), timeout=TIMEOUT)

    @contextlib.contextmanager
    def assert_status(self, code: grpc.StatusCode) -> Iterator[None]:
        with self.assertRaises(grpc.RpcError) as raised:
            yield
        self.assertEqual(raised.exception.code(), code, raised.exception)

    def test_apply_query_snapshot_and_restore(self) -> None:
        position, applied = self.apply(
            HELLO, operations(1, b"open alice 100", b"open bob 0", b"transfer a alice bob 1")
        )
        self.assertEqual((position.position.protocol_version, position.position.applied_index), (1, 0))
        self.assertEqual((applied.results.applied_index, list(applied.results.results)), (3, [b"done"] * 3))
        self.program.kill()
        self.program.wait()
        self.start()
        (position,) = self.apply(HELLO)
        self.assertEqual((position.position.applied_index, position.position.cluster_id), (3, CLUSTER))
        answer = self.query(b"balance bob")
        self.assertEqual((answer.result, answer.applied_index), (b"1", 3))
        first, *rest = self.machine.Snapshot(messages.StateMachineSnapshotRequest(), timeout=TIMEOUT)
        self.assertEqual((first.applied_index, first.data), (3, b""))
        copy = b"".join(piece.data for piece in rest)
        self.apply(HELLO, operations(4, b"transfer b alice bob 99"))
        header = messages.RestoreHeader(applied_index=9, cluster_id=7, size=len(copy))
        for pieces in [[copy[:-1]], [copy, b"x"], []]:
            with self.assert_status(grpc.StatusCode.INVALID_ARGUMENT):
                self.restore(header, *pieces)
            self.assertEqual(self.query(b"balance bob").result, b"100")
        self.restore(header, copy[:7], copy[7:])
        answer = self.query(b"balance bob")
        self.assertEqual((answer.result, answer.applied_index), (b"1", 9))
        self.program.send_signal(signal.SIGTERM)
        self.assertEqual(self.program.wait(TIMEOUT), 0)

    def test_sigterm_ends_the_program_while_a_stream_is_open(self) -> None:
        stream, close = self.open_stream()
        self.program.send_signal(signal.SIGTERM)
        self.assertEqual(self.program.wait(TIMEOUT), 0)
        with self.assertRaises(grpc.RpcError):
            next(stream)
        close.set()

    def open_stream(self) -> tuple[Iterator[messages.ApplyResponse], threading.Event]:
        close = threading.Event()

        def requests() -> Iterator[messages.ApplyRequest]:
            yield HELLO
            close.wait(TIMEOUT)
            yield operations(1, b"open late 1")

        stream = self.machine.Apply(requests(), timeout=TIMEOUT)
        next(stream)
        return stream, close

    def test_a_new_stream_replaces_older_streams(self) -> None:
        # More streams than the process has threads: a replaced stream releases its thread.
        older = [self.open_stream() for _ in range(40)]
        self.apply(HELLO, operations(1, b"open alice 1"))
        for stream, close in older:
            close.set()
            with self.assertRaises(grpc.RpcError):
                next(stream)
        self.assertEqual(self.query(b"total").result, b"1")

    def test_messages_of_results_have_a_bounded_size(self) -> None:
        _, *responses = self.apply(HELLO, operations(1, *[b"?"] * 2500))
        self.assertEqual([response.results.applied_index for response in responses], [1000, 2000, 2500])

    def test_protocol_violations_are_refused_and_change_nothing(self) -> None:
        invalid = grpc.StatusCode.INVALID_ARGUMENT
        hello = messages.ApplyHello(protocol_version=1)
        old = messages.ApplyHello(cluster_id=1)
        for requests in [
            [],
            [messages.ApplyRequest()],
            [messages.ApplyRequest(hello=hello)],
            [messages.ApplyRequest(hello=old)],
            [operations(1, b"open alice 1")],
            [HELLO, HELLO],
            [HELLO, messages.ApplyRequest()],
            [HELLO, operations(2, b"open alice 1")],
            [HELLO, operations(0, b"open alice 1")],
            [HELLO, operations(2**64 - 1, b"open alice 1")],
        ]:
            with self.assert_status(invalid):
                self.apply(*requests)
        for header in [
            messages.RestoreHeader(),
            messages.RestoreHeader(applied_index=1),
            messages.RestoreHeader(applied_index=2**64 - 1, cluster_id=1),
            messages.RestoreHeader(applied_index=1, cluster_id=1, size=2**64 - 1),
        ]:
            with self.assert_status(invalid):
                self.restore(header)
        for query in [b"", b"\xff", b"balance", b"steal alice"]:
            with self.assert_status(invalid):
                self.query(query)
        with self.assert_status(grpc.StatusCode.OUT_OF_RANGE):
            self.query(b"balance alice")
        self.assertEqual(self.query(b"total").result, b"0")

    def test_a_failed_start_explains_the_reason(self) -> None:
        for directory, listen, reason in [
            (self.directory, None, "another process"),
            (self.directory / "other", "nowhere", "not an address"),
            (self.directory / "other", "unix:///not/there", "cannot listen"),
        ]:
            program = self.run_program(directory, listen)
            _, errors = program.communicate(timeout=TIMEOUT)
            self.assertEqual(program.returncode, 1)
            self.assertIn(reason, errors)


if __name__ == "__main__":
    unittest.main()
