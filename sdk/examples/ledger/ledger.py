#!/usr/bin/env python3
"""A replicated ledger, as an example to copy: a state machine in Python on the Raft Log Replicator.

It listens at STATE_MACHINE_LISTEN, and stores its data in the directory STATE_MACHINE_DATA_DIR.
"""

from __future__ import annotations

import logging
import os
import re
import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc

from raftlog.v1 import state_machine_pb2_grpc
from service import StateMachine
from store import Store

LISTEN = re.compile(r"unix:///.+|[0-9.]+:[0-9]+|\[[0-9a-f:]+\]:[0-9]+")
# Concurrent calls: Apply and Restore take a thread each, and queries and snapshots share the others.
CALLS_MAX = 16
MESSAGE_BYTES_MAX = 8 << 20


def main() -> str | None:
    """Serves until SIGTERM or SIGINT. Returns an error message if it cannot."""
    logging.basicConfig(level=logging.INFO, format="ledger: %(message)s")
    listen = os.environ.get("STATE_MACHINE_LISTEN", "127.0.0.1:7001")
    directory = Path(os.environ.get("STATE_MACHINE_DATA_DIR", "./data/ledger"))
    if LISTEN.fullmatch(listen) is None:
        return f"'{listen}' is not an address to listen at: give unix:///PATH or IP:PORT"
    end = threading.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: end.set())
    try:
        machine = StateMachine(Store(directory))
    except Exception as error:
        return f"cannot open {directory}: {error}"
    server = grpc.server(
        ThreadPoolExecutor(CALLS_MAX),
        options=[
            ("grpc.max_receive_message_length", MESSAGE_BYTES_MAX),
            # Without this, two processes could listen at the same port.
            ("grpc.so_reuseport", 0),
        ],
    )
    state_machine_pb2_grpc.add_StateMachineServicer_to_server(machine, server)
    try:
        bound = server.add_insecure_port(listen)
    except RuntimeError:
        bound = 0
    if bound == 0:
        return f"cannot listen at {listen}: the address is in use, or its directory does not exist"
    server.start()
    logging.info("listens at %s, data in %s", listen, directory)
    end.wait()
    # No grace period: the replicator keeps its Apply stream open.
    server.stop(None).wait()
    machine.close()
    return None


if __name__ == "__main__":
    failure = main()
    if failure is not None:
        sys.exit(f"ledger: {failure}")
