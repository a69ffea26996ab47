"""`with_dev_server.py RAFTCTL`: the test helper, and what needs a server of its own."""

import asyncio
import contextlib
import logging
import os
import pickle
import sys
import threading
import unittest
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor

import raftlog
from raftlog.testing import DevServer


class WithDevServer(unittest.TestCase):
    def test_a_worker_logs_to_its_logger_and_calls_time_out_after_the_stop(self) -> None:
        logger = logging.getLogger("shop")
        stop = threading.Event()

        def fail_once(delivery: raftlog.Delivery) -> None:
            if delivery.attempt == 1:
                raise ValueError("no stamps")
            stop.set()

        with DevServer() as server:
            self.assertEqual(server.client.append("placed", subject="orders/1").first_index, 1)
            with raftlog.Client(server.address, logger=logger) as client, self.assertLogs(logger) as logged:
                client.consume(
                    "mailer", raftlog.ConsumerSettings(start="first", backoff_max=0.001), fail_once, stop=stop
                )
            self.assertIn("no stamps", logged.output[0])

        with raftlog.Client(server.address, timeout=0.2) as client:
            for call, kind in [
                (lambda: client.append("paid"), raftlog.NotAppendedError),
                (lambda: client.read("orders/1"), raftlog.Error),
                (lambda: client.query("last"), raftlog.Error),
                (lambda: client.get_consumer("mailer"), raftlog.Error),
            ]:
                with self.assertRaises(kind) as raised:
                    call()  # type: ignore[no-untyped-call]
                for error in (raised.exception, pickle.loads(pickle.dumps(raised.exception))):
                    self.assertIsInstance(error, TimeoutError)
                    self.assertEqual(error.reason, "TIMED_OUT")
                    self.assertRegex(str(error), "^cannot ")

    def test_a_server_that_does_not_start_is_an_error(self) -> None:
        with self.assertRaisesRegex(RuntimeError, "did not become ready"):
            DevServer("--nonsense")


class WithTags(unittest.IsolatedAsyncioTestCase):
    async def test_an_async_decision_sets_a_schedule_whose_operation_a_watch_finds_by_its_tags(self) -> None:
        async def remind(_: Sequence[raftlog.Operation]) -> list[raftlog.NewOperation]:
            return [raftlog.scheduled(raftlog.NewOperation("due", tags=["b", "a"]), "ring", after=0)]

        client = await self.enterAsyncContext(raftlog.AsyncClient(self.enterContext(DevServer()).address))
        await client.command(remind, "orders/1")
        async with client.watch(tags="a") as watch:
            fired = await anext(watch)
        self.assertEqual((fired.subject, fired.data, fired.tags), ("orders/1", b"due", ("a", "b")))
        later = await client.append("later", tags="a")
        self.assertEqual([it async for it in client.watch(tags="a", until=later.time, follow=False)], [fired])
        self.assertRaisesRegex(ValueError, "follow=False", client.watch, until=later.time)


Handler = Callable[[raftlog.Delivery], object]
SETTINGS = raftlog.ConsumerSettings(start="first")


class Mistakes(unittest.TestCase):
    def setUp(self) -> None:
        self.server = DevServer()
        self.addCleanup(self.server.close)
        self.server.client.append("placed", subject="orders/1")
        self.stop = threading.Event()

    def consume(self, handler: Handler) -> None:
        self.stop.clear()
        self.server.client.consume("mailer", SETTINGS, handler, stop=self.stop)

    def consume_async(self, handler: Handler, drain: float = 60) -> None:
        self.stop.clear()
        client = raftlog.AsyncClient(self.server.address)
        asyncio.run(client.consume("mailer", SETTINGS, handler, stop=self.stop, drain=drain))

    def test_a_handler_whose_code_would_not_run_ends_the_worker_and_acknowledges_nothing(self) -> None:
        def generator(_: raftlog.Delivery) -> Iterator[None]:
            yield

        async def async_generator(_: raftlog.Delivery) -> AsyncIterator[None]:
            yield

        def decorated(handler: Handler) -> Handler:
            def call(delivery: raftlog.Delivery) -> object:
                self.stop.set()
                return handler(delivery)

            return call

        for consume in (self.consume, self.consume_async):
            for handler in (decorated(generator), decorated(async_generator), generator, async_generator):
                with self.assertRaisesRegex(TypeError, "yield"):
                    consume(handler)
        with self.assertRaisesRegex(TypeError, "AsyncClient"):
            self.consume(decorated(lambda _: asyncio.sleep(0)))
        self.assertEqual(
            [(queue.index, queue.attempts) for queue in self.server.client.list_queues("mailer")], [(1, 0)]
        )

    def test_an_async_client_runs_every_other_kind_of_handler_once(self) -> None:
        seen: list[int] = []

        def plain(delivery: raftlog.Delivery) -> None:
            seen.append(delivery.operation.index)

        async def coroutine(delivery: raftlog.Delivery) -> None:
            plain(delivery)

        async def without_await(delivery: raftlog.Delivery) -> object:
            return coroutine(delivery)

        def handle(delivery: raftlog.Delivery) -> object:
            return next(handlers)(delivery)

        for _ in range(4):
            self.server.client.append("changed", subject="orders/1")
        with ThreadPoolExecutor() as pool:
            handlers: Iterator[Handler] = iter(
                [plain, coroutine, without_await, lambda it: pool.submit(plain, it), lambda _: self.stop.set()]
            )
            self.consume_async(handle)
        self.assertEqual(seen, [1, 2, 3, 4])

    def test_a_cancelled_handler_has_not_ended_while_its_job_runs(self) -> None:
        def job(delivery: raftlog.Delivery) -> None:
            self.stop.set()
            delivery.cancelled.wait()
            self.server.client.get_consumer("mailer")
            delivery.mark_done()

        with ThreadPoolExecutor() as pool:
            self.consume_async(lambda delivery: pool.submit(job, delivery), drain=0)
        self.assertEqual(self.server.client.list_queues("mailer"), [])

    def test_a_handler_that_hides_its_cancellation_by_the_end_of_the_loop_has_not_succeeded(self) -> None:
        async def main() -> None:
            began = asyncio.Event()

            async def obey(_: raftlog.Delivery) -> None:
                began.set()
                with contextlib.suppress(asyncio.CancelledError):
                    await asyncio.Event().wait()

            worker = asyncio.create_task(raftlog.AsyncClient(self.server.address).consume("mailer", SETTINGS, obey))
            await began.wait()
            self.assertFalse(worker.done())

        asyncio.run(main())
        self.assertEqual(
            [(queue.index, queue.attempts) for queue in self.server.client.list_queues("mailer")], [(1, 0)]
        )

    def test_leases_do_not_pile_up_behind_a_busy_pool(self) -> None:
        self.server.client.append_all([raftlog.NewOperation("x", f"jobs/{number}") for number in range(20)])
        settings = raftlog.ConsumerSettings(start="first", prefixes="jobs/", max_rate="10/s")
        submitted: list[Future[None]] = []

        def submit(_: raftlog.Delivery) -> Future[None]:
            submitted.append(pool.submit(self.stop.set))
            return submitted[-1]

        with ThreadPoolExecutor(1) as pool:
            # The rate allows 15 leases in this time.
            pool.submit(self.stop.wait, 1.5)
            self.server.client.consume("jobs", settings, submit, stop=self.stop)
        self.assertLess(len(submitted), 10)

    def test_a_read_that_is_too_long_for_a_request_is_not_repeated(self) -> None:
        with self.assertRaises(raftlog.Error) as raised:
            self.server.client.read("a" * 200_000)
        self.assertEqual(raised.exception.reason, "INVALID_REQUEST")

    def test_a_condition_without_its_subject_is_refused(self) -> None:
        with self.assertRaisesRegex(TypeError, "each subject"):
            self.server.client.append_all([raftlog.NewOperation("x", "orders/1")], conditions=0)  # type: ignore[arg-type]


if __name__ == "__main__":
    os.environ["RAFTCTL"] = sys.argv.pop()
    unittest.main()
