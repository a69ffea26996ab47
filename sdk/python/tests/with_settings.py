"""`with_settings.py ADDRESS METRICS_URL [CLASS]`: the clients in other event loops, forks, servers and test runners.

The interpreter needs the packages of requirements-settings.txt.
"""

import contextlib
import http.client
import itertools
import os
import signal
import socket
import subprocess
import sys
import tempfile
import unittest
import uuid
from collections.abc import Iterator, Sequence
from pathlib import Path

import raftlog

ADDRESS = sys.argv.pop(1)
METRICS = sys.argv.pop(1)
PATIENCE = 40
# A process gets this time to print its stacks.
STACKS_TIME = 2
REQUESTS = 4


@contextlib.contextmanager
def python(*arguments: str, files: Sequence[int] = (), **variables: str) -> Iterator[subprocess.Popen[str]]:
    with subprocess.Popen(
        [sys.executable, *arguments],
        cwd=Path(__file__).parent / "settings",
        env={**os.environ, "ADDRESS": ADDRESS, "METRICS": METRICS, **variables},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        pass_fds=files,
        start_new_session=True,
    ) as process:
        try:
            yield process
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            if process.stdout and not process.stdout.closed:
                print(process.stdout.read(), file=sys.stderr)


def with_descendants(pid: int) -> Iterator[int]:
    yield pid
    for status in Path("/proc").glob("[0-9]*/status"):
        with contextlib.suppress(OSError):
            if f"\nPPid:\t{pid}\n" in status.read_text(errors="replace"):
                yield from with_descendants(int(status.parent.name))


def output_with_stacks(process: subprocess.Popen[str]) -> str:
    """Has a script and its forks print their stacks, one after the other, and kills them."""
    for pid in list(with_descendants(process.pid)):
        with contextlib.suppress(ProcessLookupError, subprocess.TimeoutExpired):
            os.kill(pid, signal.SIGUSR1)
            return process.communicate(timeout=STACKS_TIME)[0]
    os.killpg(process.pid, signal.SIGKILL)
    return process.communicate()[0]


class SettingTests(unittest.TestCase):
    def output(self, process: subprocess.Popen[str]) -> str:
        try:
            output, _ = process.communicate(timeout=PATIENCE)
        except subprocess.TimeoutExpired:
            self.fail(f"it hangs:\n{output_with_stacks(process)}")
        self.assertEqual(process.returncode, 0, output)
        self.assertNotRegex(output, "Traceback|never awaited|never retrieved|was destroyed|SIG[A-Z]+")
        return output


class ScriptTests(SettingTests):
    def script(self, name: str) -> str:
        with python("scripts.py", name) as process:
            return self.output(process)

    def test_async_client_and_its_watch_in_one_loop_after_another(self) -> None:
        self.script("loops")

    def test_multiprocessing_after_use(self) -> None:
        self.script("forks")

    def test_fork_while_other_threads_append_and_watch(self) -> None:
        self.script("forks_during_calls")

    def test_fork_of_an_open_async_client_fails_with_a_remedy(self) -> None:
        self.script("fork_with_an_open_async_client")

    def test_deliveries_and_errors_pass_through_a_process_pool(self) -> None:
        self.script("process_pool")

    def test_opentelemetry(self) -> None:
        self.script("opentelemetry")

    def test_calls_work_and_workers_stop_under_frozen_time(self) -> None:
        self.script("frozen_time")

    def test_gevent(self) -> None:
        self.script("gevent")

    def test_gevent_closes_the_connections_of_loops_that_have_ended(self) -> None:
        self.script("gevent_with_loops")

    def test_gevent_fork_of_an_open_async_client_fails_with_a_remedy(self) -> None:
        self.script("gevent_fork_with_an_open_async_client")

    def test_dropped_watches_and_clients_are_closed(self) -> None:
        self.script("dropped")

    def test_close_in_finalizers_and_signal_handlers_and_at_exit(self) -> None:
        self.assertRegex(self.script("finalizers_and_exit"), "(?s)appended at exit.*shutting down")


class FrameworkTests(SettingTests):
    def test_pytest_asyncio(self) -> None:
        with python("-m", "pytest", "-p", "no:cacheprovider", "--asyncio-mode=auto", "with_pytest.py") as process:
            self.assertIn("2 passed", self.output(process))

    def expect_work(self, subject: str, times: int) -> None:
        with raftlog.Client(ADDRESS) as client, client.watch(subject) as watch:
            data = sorted(operation.data for operation in itertools.islice(watch, 2 * times))
        self.assertEqual(data, [b"async"] * times + [b"blocking"] * times)

    def test_gunicorn(self) -> None:
        for flags in ([], ["--preload"], ["--worker-class=gevent"], ["--preload", "--worker-class=gevent"]):
            subject = uuid.uuid4().hex
            with self.subTest(flags), socket.create_server(("127.0.0.1", 0)) as listener:
                command = ["-m", "gunicorn", f"--bind=fd://{listener.fileno()}", "--no-control-socket", *flags]
                with python(
                    *command, "--log-level=warning", "server:wsgi", files=[listener.fileno()], SUBJECT=subject
                ) as server:
                    for _ in range(REQUESTS):
                        web = http.client.HTTPConnection("127.0.0.1", listener.getsockname()[1], timeout=PATIENCE)
                        with contextlib.closing(web):
                            web.request("GET", "/")
                            self.assertEqual(web.getresponse().status, 200)
                    server.terminate()
                    self.output(server)
                self.expect_work(subject, 1 + REQUESTS)

    def test_celery_with_prefork(self) -> None:
        subject = uuid.uuid4().hex
        command = ["-m", "celery", "--app=server.celery", "worker", "--pool=prefork", "--concurrency=2"]
        with (
            tempfile.TemporaryDirectory() as directory,
            python(*command, SUBJECT=subject, BROKER_DIRECTORY=directory, TASKS=str(REQUESTS)) as worker,
        ):
            self.expect_work(subject, 1 + REQUESTS)
            worker.terminate()
            self.output(worker)


if __name__ == "__main__":
    unittest.main()
