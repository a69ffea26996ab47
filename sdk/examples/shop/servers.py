"""The processes that the tests start and kill: PostgreSQL, a cluster, and the services of the shop."""

import contextlib
import http.client
import json
import os
import pwd
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import psycopg

# Only a test that fails waits for so many seconds.
PATIENCE = 120
POLL_SECONDS = 0.2
# The distances of a member's other ports from its client port.
REPLICATOR = 10
NODE_HTTP = 20
REPLICATOR_HTTP = 30
# It resets the session after each transaction, so a recipe that relies on its session fails at once, and not by chance.
PGBOUNCER_SETTINGS = """
[databases]
postgres = host={directory} user=shop
[pgbouncer]
unix_socket_dir = {directory}
auth_type = any
pool_mode = transaction
server_reset_query_always = 1
"""


def eventually[Found](what: str, find: Callable[[], Found | None]) -> Found:
    deadline = time.monotonic() + PATIENCE
    while not (found := find()):
        assert time.monotonic() < deadline, f"waited in vain for {what}"
        time.sleep(POLL_SECONDS)
    return found


@contextlib.contextmanager
def postgres(binaries: Path, pgbouncer: Path) -> Iterator[str]:
    """Runs an empty PostgreSQL that publishes all tables, and PgBouncer, in a private directory. Yields its URL."""
    # TMPDIR may be too long for a socket, or closed to another user.
    with tempfile.TemporaryDirectory(prefix="shop-", dir="/tmp") as directory:
        options: dict[str, Any] = {"cwd": directory, "env": {}, "stdout": subprocess.DEVNULL}
        if os.geteuid() == 0:
            # PostgreSQL refuses to run as root.
            nobody = pwd.getpwnam("nobody")
            os.chown(directory, nobody.pw_uid, nobody.pw_gid)
            options.update(user=nobody.pw_uid, group=nobody.pw_gid, extra_groups=[])
        flags = ["-D", "data", "--username=shop", "--auth=trust", "--encoding=UTF8", "--no-locale", "--no-sync"]
        subprocess.run([binaries / "initdb", *flags], check=True, **options)
        flags = ["-D", "data", "-k", directory, "--listen_addresses=", "--fsync=off", "--log_min_messages=fatal"]
        Path(directory, "pgbouncer.ini").write_text(PGBOUNCER_SETTINGS.format(directory=directory))
        Path(directory, "pgbouncer.ini").chmod(0o644)
        direct = f"host={directory} port=5432 user=shop dbname=postgres"
        pooled = f"host={directory} port=6432 user=shop dbname=postgres"
        with (
            database_server([binaries / "postgres", *flags, "--wal_level=logical"], direct, options, signal.SIGQUIT),
            # A shell's background job ignores SIGQUIT, and PgBouncer inherits that.
            database_server([pgbouncer, "--quiet", "pgbouncer.ini"], pooled, options, signal.SIGKILL),
        ):
            with psycopg.connect(direct) as db:
                db.execute("CREATE PUBLICATION everything FOR ALL TABLES")
            yield pooled


@contextlib.contextmanager
def database_server(command: list[str | Path], url: str, options: dict[str, Any], stop: int) -> Iterator[None]:
    """Runs a server, and waits until it accepts connections. The signal `stop` ends it."""
    with subprocess.Popen(command, **options) as server:

        def accepts() -> bool:
            assert server.poll() is None, f"{command} has ended"
            with contextlib.suppress(psycopg.OperationalError), psycopg.connect(url):
                return True
            return False

        try:
            eventually(f"{command} to start", accepts)
            yield
        finally:
            server.send_signal(stop)


class Process:
    """A process that can be killed and started again. Its stderr is that of the tests."""

    def __init__(self, *command: str | Path) -> None:
        self.command = command
        self.start()

    def start(self) -> None:
        self._child = subprocess.Popen(self.command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)

    def kill(self) -> None:
        self._child.kill()
        self._child.wait()

    def has_succeeded(self) -> bool:
        """Whether it has ended with 0. Starts it again if it has given up during an outage."""
        code = self._child.poll()
        assert code in (None, os.EX_OK, os.EX_TEMPFAIL), f"{self.command} has ended with {code}"
        if code == os.EX_TEMPFAIL:
            self.start()
        return code == os.EX_OK

    def supervise(self) -> None:
        """Keeps a service running. Any end outside an outage is a failure."""
        has_ended = self.has_succeeded()
        assert not has_ended, f"{self.command} has ended with 0"


def loopback(port: int) -> str:
    return f"127.0.0.1:{port}"


def call(port: int, method: str, path: str, body: object = None) -> Any:
    """Calls the HTTP API. Returns None after a failure."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE)
    with contextlib.closing(connection), contextlib.suppress(OSError, http.client.HTTPException):
        connection.request(method, path, None if body is None else json.dumps(body))
        answer = connection.getresponse()
        if answer.status == http.HTTPStatus.OK:
            return json.load(answer)
        print(f"{method} {path}: {answer.read()!r}", file=sys.stderr)
    return None


class Cluster:
    """A cluster that allows erasure. It uses ports up to 40 above `base_port`, and ends with `cleanup`."""

    def __init__(self, cleanup: contextlib.ExitStack, binaries: Path, base_port: int, size: int) -> None:
        directory = cleanup.enter_context(tempfile.TemporaryDirectory())
        ports = {number: base_port + number for number in range(1, size + 1)}
        peers = ",".join(f"{number}={loopback(port)}" for number, port in ports.items())
        self.addresses = ",".join(map(loopback, ports.values()))
        self._members: dict[int, list[Process]] = {}
        for number, port in ports.items():
            replicator = Process(
                binaries / "raft-replicator",
                f"--id={number}",
                f"--listen={loopback(port + REPLICATOR)}",
                f"--http-listen={loopback(port + REPLICATOR_HTTP)}",
                f"--data-dir={directory}/replicator{number}",
            )
            cleanup.callback(replicator.kill)
            node = Process(
                binaries / "raft-node",
                f"--id={number}",
                f"--listen={loopback(port)}",
                f"--http-listen={loopback(port + NODE_HTTP)}",
                f"--replicator=http://{loopback(port + REPLICATOR)}",
                f"--data-dir={directory}/node{number}",
                f"--peer={peers}",
                "--election-timeout=750ms..1500ms",
                "--heartbeat-interval=250ms",
                "--allow-erasure",
            )
            cleanup.callback(node.kill)
            self._members[port] = [node, replicator]
        self._leader()

    def _leader(self) -> int:
        def leads(port: int) -> bool:
            status = call(port, "GET", "/v1/status")
            return bool(status and status["role"] == "leader" and status["feature_level"] >= 6)

        return eventually("a leader that serves", lambda: next(filter(leads, self._members), None))

    def kill_leader(self) -> None:
        """Sends SIGKILL to the leader's node and replicator, and starts them again once another member leads."""
        processes = self._members[self._leader()]
        for process in processes:
            process.kill()
        self._leader()
        for process in processes:
            process.start()

    def erase(self, **selection: object) -> None:
        eventually("the erasure", lambda: call(self._leader(), "POST", "/v1/erasures", selection))
