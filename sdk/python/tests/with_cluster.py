"""`with_cluster.py ADDRESSES`: the clients against a new cluster that runs the example seats."""

import asyncio
import os
import signal
import sys
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime

import raftlog
from raftlog.v1.consumers_pb2 import QUEUE_STATE_READY

ADDRESSES = sys.argv.pop(1)


def data(history: raftlog.History) -> list[bytes]:
    return [operation.data for operation in history.operations]


class ClusterTests(unittest.TestCase):
    def setUp(self) -> None:
        self.client = raftlog.Client(ADDRESSES, timeout=60)
        self.addCleanup(self.client.close)

    def test_conditions_and_reads(self) -> None:
        client = self.client
        new = raftlog.NewOperation
        first = client.append_all(
            [new("placed", "orders/1", {"b": "2", "a": "1"}), new(b"\xff", "orders/2")], conditions={"orders/1": 0}
        )
        with self.assertRaises(raftlog.ConditionFailedError) as raised:
            client.append("again", subject="orders/1", unchanged_since=0)
        self.assertEqual((raised.exception.subject, raised.exception.index), ("orders/1", first.first_index))
        history = client.read("orders/1")
        (placed,) = history.operations
        self.assertEqual((list(placed.headers.items()), placed.time), ([("a", "1"), ("b", "2")], first.time))
        client.append("paid", subject="orders/1", unchanged_since=history.searched_through)

        self.assertEqual(data(client.read(prefixes="orders/")), [b"placed", b"\xff", b"paid"])
        self.assertEqual(data(client.read(prefixes="orders/", last=2)), [b"\xff", b"paid"])
        limited = client.read(prefixes="orders/", limit=1)
        self.assertEqual((data(limited), limited.searched_through), ([b"placed"], first.first_index))
        self.assertEqual(data(client.read(from_index=placed.index, to_index=placed.index)), [b"placed"])
        self.assertEqual(data(client.read("orders/none")), [])
        with self.assertRaises(raftlog.NotAppendedError) as refused:
            client.append("forged", subject="$tick")
        self.assertEqual(refused.exception.reason, "INVALID_OPERATION")

    def test_subjects_and_times(self) -> None:
        client = self.client
        _, second, third = (client.append("x", subject=f"listed/{name}") for name in "aba")
        page = client.subjects("listed/", limit=1, with_operations=True)
        (listed,) = page.subjects
        self.assertEqual((listed.subject, listed.time, page.next), ("listed/a", third.time, "listed/a"))
        self.assertEqual(listed.operation, client.read("listed/a", last=1).operations[0])
        client.append("later", subject="listed/b")
        page = client.subjects("listed/", after="listed/a", to_index=page.searched_through)
        expected = raftlog.ListedSubject("listed/b", second.first_index, second.time_micros, None)
        self.assertEqual((page.subjects, page.next), ([expected], None))

        self.assertEqual(client.read(since=second.time).operations[0].index, second.first_index)
        with client.watch(prefixes="listed/", since=third.time) as watch:
            self.assertEqual(next(watch).index, third.first_index)

    def test_idempotency_keys_and_large_operations(self) -> None:
        large = bytes(1 << 20)
        first = self.client.append(large, idempotency_key="key")
        with raftlog.Client(ADDRESSES) as other:
            self.assertEqual(other.append(large, idempotency_key="key"), first)
        with self.assertRaises(raftlog.IdempotencyKeyReusedError) as raised:
            self.client.append("other", idempotency_key="key")
        self.assertEqual(raised.exception.index, first.first_index)
        self.assertEqual(self.client.append(large, wait=True).result, b"invalid")

    def test_timer_fires_and_a_watch_resumes(self) -> None:
        client = self.client
        held = client.append("hold T1 ada 1", subject="seats/T1", wait=True)
        self.assertEqual(held.result, b"held")
        with client.watch(["expired/T1", "seats/T1"], from_index=held.first_index + 1) as expiries:
            expiry = next(expiries)
            self.assertEqual((expiry.is_output, expiry.data), (True, b"ada"))
            token = expiries.resume_token
        self.assertEqual(client.query("T1").result, b"free")
        client.append("hold T1 bob 9999", subject="seats/T1")
        rest = client.watch("seats/T1", resume_token=token, follow=False)
        self.assertEqual([operation.data for operation in rest], [b"hold T1 bob 9999"])

    def test_consumers_are_managed(self) -> None:
        client = self.client
        stop = threading.Event()
        first = client.append_all([raftlog.NewOperation("x", f"mail/{name}") for name in "abc"]).first_index
        settings = raftlog.ConsumerSettings(start=first + 1, prefixes="mail/", max_attempts=1)
        self.assertEqual(client.declare_consumer("mailer", settings).settings.max_attempts, 1)

        def fail(delivery: raftlog.Delivery) -> None:
            raise raftlog.RetryAfterError(0, "no \ud800")

        def wait_for_parked(count: int) -> None:
            deadline = time.monotonic() + 60
            while client.get_consumer("mailer").status.parked != count:
                self.assertLess(time.monotonic(), deadline)
                time.sleep(0.02)

        with ThreadPoolExecutor(1) as threads:
            worker = threads.submit(client.consume, "mailer", settings, fail, stop=stop)
            try:
                wait_for_parked(2)
                queue = client.list_queues("mailer")[0]
                self.assertEqual((queue.subject, queue.error), ("mail/b", "no ?"))
                self.assertEqual(client.list_queues("mailer", failing=True), [])
                self.assertEqual(client.drop_operations("mailer", [queue.index], force=True), 1)
                self.assertEqual(client.retry_queues("mailer", "mail/c"), 1)
                client.reset_consumer("mailer", datetime(2000, 1, 1, tzinfo=UTC))
                wait_for_parked(3)
                self.assertEqual(client.retry_queues("mailer"), 3)
            finally:
                stop.set()
            worker.result()
        client.delete_consumer("mailer")
        self.assertNotIn("mailer", [consumer.name for consumer in client.list_consumers()])

    def test_cancellation_and_ctrl_c_release_leases(self) -> None:
        first = self.client.append_all([raftlog.NewOperation("x", "stopped")] * 3).first_index
        settings = raftlog.ConsumerSettings(start=first, subjects="stopped", lease_timeout=3600)

        def expect_ready_at(index: int) -> None:
            queues = [(queue.index, queue.state, queue.attempts) for queue in self.client.list_queues("stopped")]
            self.assertEqual(queues, [(index, QUEUE_STATE_READY, 0)])

        async def run() -> None:
            async def handle(delivery: raftlog.Delivery) -> None:
                if delivery.operation.index > first:
                    worker.cancel()
                    await asyncio.Event().wait()

            async with raftlog.AsyncClient(ADDRESSES) as client:
                worker = asyncio.create_task(client.consume("stopped", settings, handle, drain=0))
                with self.assertRaises(asyncio.CancelledError):
                    await worker

        asyncio.run(run())
        expect_ready_at(first + 1)

        def interrupt(delivery: raftlog.Delivery) -> None:
            os.kill(os.getpid(), signal.SIGINT)
            delivery.cancelled.wait()

        # A process in the background inherits that the signal is ignored.
        signal.signal(signal.SIGINT, signal.default_int_handler)
        with self.assertRaises(KeyboardInterrupt):
            self.client.consume("stopped", settings, interrupt, drain=0)
        expect_ready_at(first + 1)

    def test_threads_get_their_own_results(self) -> None:
        def hold(number: int) -> bytes | None:
            return self.client.append(f"hold S{number // 2} c{number} 9999", wait=True).result

        with ThreadPoolExecutor(32) as threads:
            results = list(threads.map(hold, range(200)))
        for seat in range(0, 100, 9):
            winner = 2 * seat + results[2 * seat : 2 * seat + 2].index(b"held")
            self.assertEqual(self.client.query(f"S{seat}").result, f"held by c{winner}".encode())
        self.assertEqual(results.count(b"taken"), 100)

    def test_tasks_append_exactly_once_through_one_address(self) -> None:
        async def run() -> None:
            async with raftlog.AsyncClient(ADDRESSES.split(",")[0], timeout=60) as client:
                answers = await asyncio.gather(*(client.append(str(n), subject="many") for n in range(2_000)))
                logged = {operation.index: operation.data async for operation in client.watch("many", follow=False)}
            self.assertEqual(logged, {answer.first_index: b"%d" % n for n, answer in enumerate(answers)})

        # While the blocking client has an event loop too.
        self.client.query("A1")
        asyncio.run(run())


if __name__ == "__main__":
    unittest.main()
