"""A cluster for the tests of an application.

from raftlog.testing import DevServer

with DevServer() as server:
    server.client.append("placed", subject="orders/1")
"""

from __future__ import annotations

import json
import os
import subprocess
import threading

from ._blocking_client import Client

# The command of a state machine may have to compile it first.
_START_TIMEOUT = 120.0
_STOP_TIMEOUT = 10.0


class DevServer:
    """A running `raftctl dev` with these further flags: one member with an empty log, on a free port.

    The constructor returns once an append would succeed. The server stops with `close`, or when this process ends. The
    binary is the one in the environment variable `RAFTCTL`, or else `raftctl` on the `PATH`.
    """

    address: str
    """`HOST:PORT`, for gRPC and the HTTP API."""
    client: Client
    """Has the default settings, and does not use the volume of a pod."""

    def __init__(self, *flags: str | os.PathLike[str]) -> None:
        binary = os.environ.get("RAFTCTL") or "raftctl"
        command = [binary, "dev", "--listen", "127.0.0.1:0", "--stop-on-stdin-close", *flags]
        try:
            self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        except OSError as error:
            raise RuntimeError(f"cannot start {binary}: {error}; install raftctl, or set RAFTCTL to its path") from None
        limit = threading.Timer(_START_TIMEOUT, self._process.kill)
        try:
            limit.start()
            assert self._process.stdout is not None
            line = self._process.stdout.readline()
            if not line:
                raise RuntimeError("raftctl dev did not become ready: see its output on stderr")
            self.address = json.loads(line)["address"]
            self.client = Client(f"http://{self.address}")
        except BaseException:
            self._stop()
            raise
        finally:
            limit.cancel()

    def __enter__(self) -> DevServer:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the client, and stops the server."""
        self.client.close()
        self._stop()

    def _stop(self) -> None:
        with self._process as process:
            # A fork of this process may keep the standard input open.
            process.terminate()
            try:
                process.wait(_STOP_TIMEOUT)
            except subprocess.TimeoutExpired:
                process.kill()
