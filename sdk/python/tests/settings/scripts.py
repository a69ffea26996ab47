"""`scripts.py NAME`: applications that each need a process of their own. They fail by an exception, or by a hang."""

import importlib
import sys

if "gevent" in sys.argv[1]:
    importlib.import_module("gevent.monkey").patch_all()

import asyncio
import atexit
import contextlib
import faulthandler
import gc
import multiprocessing
import os
import signal
import socket
import threading
import time
import unittest
import urllib.request
import uuid
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor

import raftlog
from raftlog._pulls import PULL_WAIT

ADDRESS = os.environ["ADDRESS"]
METRICS = os.environ["METRICS"]
SUBJECT = f"script/{uuid.uuid4()}"
check = unittest.TestCase()
client = raftlog.Client(ADDRESS, timeout=30)
async_client = raftlog.AsyncClient(ADDRESS, timeout=30)


def append(number: int = 0) -> int:
    return client.append(str(number), subject=SUBJECT).first_index


def append_in_a_new_loop(number: int = 0) -> int:
    return asyncio.run(async_client.append(str(number), subject=SUBJECT)).first_index


def expect_operations(count: int) -> None:
    check.assertEqual(len(client.read(SUBJECT).operations), count)


def in_fork(work: Callable[[], object]) -> None:
    child = multiprocessing.get_context("fork").Process(target=work, daemon=True)
    child.start()
    child.join()
    check.assertEqual(child.exitcode, 0)


def wait_until(condition: Callable[[], bool]) -> None:
    while not condition():
        time.sleep(0.01)


def watchers() -> float:
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(METRICS) as response:
        return next(float(line.split()[1]) for line in response if line.startswith(b"raftlog_node_watchers "))


def call_threads() -> int:
    return sum(thread.name == "raftlog-call" for thread in threading.enumerate())


def loops() -> None:
    append_in_a_new_loop(), append_in_a_new_loop()
    watch = async_client.watch(SUBJECT)

    async def take() -> int:
        return (await anext(watch)).index

    first = asyncio.run(take())
    second = asyncio.run(take())
    third = append_in_a_new_loop()
    check.assertEqual([first, second, asyncio.run(take())], [it.index for it in client.read(SUBJECT).operations])
    check.assertLess(second, third)
    asyncio.run(async_client.close())
    with check.assertRaisesRegex(raftlog.NotAppendedError, "closed"):
        append_in_a_new_loop()


def forks() -> None:
    append(), append_in_a_new_loop()
    with multiprocessing.get_context("fork").Pool(2) as pool:
        # Children that shared a session would be given the answers of each other.
        indexes = pool.map(append, range(10), 1) + pool.map(append_in_a_new_loop, range(4), 1)
    check.assertEqual(len({*indexes, append()}), 15)
    expect_operations(17)


def forks_during_calls() -> None:
    append()
    watch = client.watch(SUBJECT)
    is_forking = True

    def write() -> int:
        count = 0
        while is_forking:
            count += bool(append())
        return count

    def child() -> None:
        # Parent and child each continue the watch.
        index = append()
        check.assertTrue(any(operation.index == index for operation in watch))

    with ThreadPoolExecutor() as threads:
        writers = [threads.submit(write) for _ in range(2)]
        seen = []
        try:
            for _ in range(5):
                seen.append(next(watch))
                in_fork(child)
        finally:
            is_forking = False
    count = 6 + sum(writer.result() for writer in writers)
    seen += [next(watch) for _ in range(count - 5)]
    check.assertEqual(seen, client.read(SUBJECT).operations)


def fork_with_an_open_async_client() -> None:
    def child() -> None:
        for call in (append, append_in_a_new_loop):
            with ThreadPoolExecutor() as threads, check.assertRaisesRegex(raftlog.NotAppendedError, "fork.*spawn"):
                threads.submit(call).result()

    async def parent() -> None:
        async with async_client:
            await async_client.append("x", subject=SUBJECT)
            in_fork(child)
            await async_client.append("x", subject=SUBJECT)
            with check.assertRaises(raftlog.Error):
                await async_client.query("the node has no state machine", timeout=0.1)
        in_fork(append)

    asyncio.run(parent())
    expect_operations(3)


def gevent() -> None:
    def append_and_leave_grpc() -> int:
        index = append()
        pool = importlib.import_module("gevent").get_hub().threadpool
        # A fork could find a lock taken by a thread that stays inside of gRPC.
        wait_until(lambda: len(pool) == 0)
        return index

    first = append_and_leave_grpc()
    # More connections than gevent's pool has threads.
    watches = [raftlog.Client(ADDRESS, timeout=30).watch(SUBJECT, from_index=first + 1) for _ in range(12)]
    with ThreadPoolExecutor(64) as greenlets:
        waiting = [greenlets.submit(next, watch) for watch in watches]
        wait_until(lambda: watchers() >= len(watches))
        indexes = list(greenlets.map(append, range(50)))
        check.assertEqual({future.result().index for future in waiting}, {min(indexes)})
    with check.assertRaisesRegex(RuntimeError, "no running event loop"):
        asyncio.get_running_loop()
    timeout = importlib.import_module("gevent").Timeout
    with check.assertRaises(timeout), timeout(0.05):
        next(client.watch("silent"))
    append_in_a_new_loop()
    in_fork(append_and_leave_grpc)
    expect_operations(53)


def gevent_with_loops() -> None:
    append_in_a_new_loop()
    wait_until(lambda: call_threads() == 0)

    async def leave_open(client: raftlog.AsyncClient, watches: list[raftlog.AsyncWatch]) -> None:
        watches.append(client.watch(SUBJECT))
        await anext(watches[-1])
        with check.assertRaises(asyncio.TimeoutError):
            await asyncio.wait_for(anext(watches[-1]), 0.01)

    def run_without_shutdown(client: raftlog.AsyncClient) -> None:
        with contextlib.closing(asyncio.new_event_loop()) as loop:
            loop.run_until_complete(client.append("x"))

    watches: list[raftlog.AsyncWatch] = []
    asyncio.run(leave_open(async_client, watches))
    wait_until(lambda: call_threads() == 0 and watchers() == 0)
    # The attempt to connect outlives the call.
    with socket.create_server(("127.0.0.1", 0)) as silent, check.assertRaises(raftlog.NotAppendedError):
        asyncio.run(raftlog.AsyncClient(f"127.0.0.1:{silent.getsockname()[1]}").append("x", timeout=0.1))
    wait_until(lambda: call_threads() == 0)
    for clean_up in (append_in_a_new_loop, lambda: in_fork(append)):
        run_without_shutdown(async_client)
        clean_up()
        wait_until(lambda: call_threads() == 0)
    run_without_shutdown(raftlog.AsyncClient(ADDRESS))
    gc.collect()
    wait_until(lambda: call_threads() == 0)


def gevent_fork_with_an_open_async_client() -> None:
    def child() -> None:
        with check.assertRaisesRegex(raftlog.NotAppendedError, "fork.*spawn"):
            append()

    async def parent() -> None:
        async with async_client:
            await async_client.append("x", subject=SUBJECT)
            in_fork(child)
            await async_client.append("x", subject=SUBJECT)
        in_fork(append)

    asyncio.run(parent())
    expect_operations(3)


def dropped() -> None:
    gc.disable()
    append()
    files = len(os.listdir("/proc/self/fd"))
    threads = threading.active_count()
    for _ in range(20):
        next(client.watch(SUBJECT))
        next(raftlog.Client(ADDRESS).watch(SUBJECT))
    wait_until(lambda: watchers() == 0 and threading.active_count() < threads + 10)

    async def drop() -> None:
        for _ in range(20):
            await anext(async_client.watch(SUBJECT))
            await anext(raftlog.AsyncClient(ADDRESS).watch(SUBJECT))
        await asyncio.to_thread(wait_until, lambda: watchers() == 0 and len(os.listdir("/proc/self/fd")) < files + 15)

    asyncio.run(drop())


def finalizers_and_exit() -> None:
    class Owner:
        def __init__(self) -> None:
            self.client = raftlog.Client(ADDRESS)
            self.cycle = self
            self.watch = self.client.watch(SUBJECT)
            next(self.watch)

        def __del__(self) -> None:
            self.watch.close()
            self.client.close()

    class Late:
        def __del__(self, client: raftlog.Client = client, write: Callable[[int, bytes], int] = os.write) -> None:
            try:
                client.append("too late")
            except Exception as error:
                write(1, str(error).encode())

    append()
    # Any thread collects garbage, at any time.
    gc.set_threshold(10, 1, 1)
    for _ in range(10):
        Owner()
    gc.set_threshold(700, 10, 10)
    signal.signal(signal.SIGALRM, lambda *_: waiting.close())
    waiting = client.watch("silent")
    signal.setitimer(signal.ITIMER_REAL, 0.05)
    check.assertEqual(list(waiting), [])
    globals().update(owner=Owner(), late=Late())
    atexit.register(client.close)
    atexit.register(lambda: print("appended at exit", append(), flush=True))


def use_both_clients() -> None:
    """Appends, reads, watches and consumes. Each worker is stopped while its pull waits."""
    subject = f"{SUBJECT}/{append()}"
    settings = raftlog.ConsumerSettings(start="first", subjects=subject)
    name = subject.replace("/", "-")
    stop = threading.Event()

    async def use_async_client() -> None:
        await async_client.append("second", subject=subject)
        check.assertEqual(len((await async_client.read(subject)).operations), 2)
        async with async_client.watch(subject) as watch:
            check.assertEqual((await anext(watch)).data, b"first")
        await asyncio.to_thread(wait_until, lambda: watchers() == 0)

        async def handle(_: raftlog.Delivery) -> None:
            stop.set()

        await async_client.consume(name, settings, handle, stop=stop)

    client.append("first", subject=subject)
    check.assertEqual(len(client.read(subject).operations), 1)
    with ThreadPoolExecutor() as threads, client.watch(subject) as watch:
        check.assertEqual(next(watch).data, b"first")
        rest = threads.submit(lambda: list(watch))
    check.assertEqual(rest.result(), [])
    client.consume(name, settings, lambda _: stop.set(), stop=stop)
    stop.clear()
    asyncio.run(use_async_client())
    client.delete_consumer(name)


def opentelemetry() -> None:
    instrumentation = importlib.import_module("opentelemetry.instrumentation.grpc")
    spans = importlib.import_module("opentelemetry.sdk.trace.export.in_memory_span_exporter").InMemorySpanExporter()
    provider = importlib.import_module("opentelemetry.sdk.trace").TracerProvider()
    provider.add_span_processor(importlib.import_module("opentelemetry.sdk.trace.export").SimpleSpanProcessor(spans))
    importlib.import_module("opentelemetry.trace").set_tracer_provider(provider)
    instrumentation.GrpcInstrumentorClient().instrument()
    instrumentation.GrpcAioInstrumentorClient().instrument()
    use_both_clients()
    check.assertIn("/raftlog.v1.Operations/Append", [span.name for span in spans.get_finished_spans()])
    tracer = provider.get_tracer("test")

    def request(_: int) -> None:
        with tracer.start_as_current_span("request"):
            append()

    async def async_request() -> None:
        with tracer.start_as_current_span("request"):
            # These do not fit into one call.
            await async_client.append(b"x" * 60_000)

    async def async_requests() -> None:
        await asyncio.gather(*(async_request() for _ in range(20)))

    spans.clear()
    with ThreadPoolExecutor(8) as threads:
        list(threads.map(request, range(20)))
    asyncio.run(async_requests())
    requests = {span.context.trace_id for span in spans.get_finished_spans() if span.name == "request"}
    calls = [span.context.trace_id for span in spans.get_finished_spans() if span.name.endswith("/Append")]
    check.assertLessEqual(set(calls), requests)
    check.assertCountEqual(calls, set(calls), "a request takes part in only one call")


def frozen_time() -> None:
    freeze = importlib.import_module("freezegun").freeze_time
    travel = importlib.import_module("time_machine").travel
    for frozen in (freeze("2100-01-01"), freeze("2001-01-01"), travel(0, tick=False)):
        began = time.monotonic()
        with frozen, socket.create_server(("127.0.0.1", 0)) as silent:
            use_both_clients()
            address = f"127.0.0.1:{silent.getsockname()[1]}"
            with check.assertRaises(TimeoutError):
                raftlog.Client(address).read(timeout=0.05)
            with check.assertRaises(TimeoutError):
                asyncio.run(raftlog.AsyncClient(address).append("x", timeout=0.05))
        # Neither of the two workers has waited for its last pull.
        check.assertLess(time.monotonic() - began, 2 * PULL_WAIT)


class NoStampsError(raftlog.ParkError):
    def __init__(self, *, letter: str) -> None:
        super().__init__(f"no stamp for {letter}")


def handle_in_a_pool(delivery: raftlog.Delivery) -> None:
    check.assertFalse(delivery.cancelled.is_set())
    if delivery.attempt == 1:
        raise raftlog.RetryAfterError(0.001, "later")
    raise NoStampsError(letter=delivery.operation.data.decode())


def append_as_the_first() -> None:
    client.append("x", subject=SUBJECT, unchanged_since=0)


def process_pool() -> None:
    index = append(7)
    name = f"pool-{index}"
    stop = threading.Event()
    # Only the delay of the error makes the second attempt come in time.
    settings = raftlog.ConsumerSettings(start="first", subjects=SUBJECT, backoff_min=60)
    with ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as pool:
        with check.assertRaises(raftlog.ConditionFailedError) as raised:
            pool.submit(append_as_the_first).result()
        check.assertEqual(raised.exception.index, index)

        def handle(delivery: raftlog.Delivery) -> object:
            future = pool.submit(handle_in_a_pool, delivery)
            if not isinstance(future.exception(), raftlog.RetryAfterError):
                stop.set()
            return future

        client.consume(name, settings, handle, stop=stop)
    queues = [(queue.state, queue.error) for queue in client.list_queues(name)]
    check.assertEqual(queues, [(raftlog.QueueState.QUEUE_STATE_PARKED, "no stamp for 7")])


def print_greenlets(*_: object) -> None:
    if "gevent" in sys.modules:
        lines = importlib.import_module("gevent.util").format_run_info(thread_stacks=False)
        print(*lines, sep="\n", file=sys.stderr, flush=True)


if __name__ == "__main__":
    # The test sends this signal after a hang. Forks inherit both handlers. The second also works if Python is blocked.
    signal.signal(signal.SIGUSR1, print_greenlets)
    faulthandler.register(signal.SIGUSR1, chain=True)
    globals()[sys.argv[1]]()
