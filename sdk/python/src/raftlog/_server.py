"""Runs a state machine: its socket, its thread and its signals."""

from __future__ import annotations

import ipaddress
import logging
import os
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import grpc

from ._in_memory import Adapter, InMemory
from ._machine import StateMachine
from ._service import Service, Worker
from .v1.state_machine_pb2_grpc import add_StateMachineServicer_to_server

logger = logging.getLogger("raftlog")

# Apply and Restore take a thread each, and queries and snapshots share the others.
CALLS_MAX = 16
OPTIONS = [
    ("grpc.max_receive_message_length", 8 << 20),
    # Without this, two processes could listen at the same port.
    ("grpc.so_reuseport", 0),
]


def serve(machine: StateMachine | InMemory[Any], listen: str | None = None) -> None:
    """Serves a state machine to its replicator until SIGTERM or SIGINT, and calls its methods on this thread.

    `listen` is `unix:///PATH` or `IP:PORT`. Default: the variable `STATE_MACHINE_LISTEN`, or else `127.0.0.1:7001`.
    Whoever can connect there can change the state. Raises `OSError` if it cannot listen.
    """
    listen = listen or os.environ.get("STATE_MACHINE_LISTEN") or "127.0.0.1:7001"
    worker = Worker()
    service = Service(Adapter(machine) if isinstance(machine, InMemory) else machine, worker)
    server = grpc.server(ThreadPoolExecutor(CALLS_MAX), options=OPTIONS)
    add_StateMachineServicer_to_server(service, server)
    _bind(server, listen)

    def stop() -> None:
        worker.stop()
        # No grace period: the replicator keeps its Apply stream open.
        server.stop(None).wait()

    is_main = threading.current_thread() is threading.main_thread()
    previous = {
        # In another thread, because the signal may interrupt gRPC while it holds a lock.
        number: signal.signal(number, lambda *_: threading.Thread(target=stop).start())
        for number in (signal.SIGTERM, signal.SIGINT)
        if is_main
    }
    try:
        server.start()
        logger.info("listens at %s", listen)
        worker.run()
    finally:
        stop()
        for number, handler in previous.items():
            signal.signal(number, handler)


def _bind(server: grpc.Server, listen: str) -> None:
    if not _is_address(listen):
        raise OSError(f"{listen!r} is not an address to listen at: give unix:///PATH or IP:PORT")
    try:
        bound = server.add_insecure_port(listen)
    except RuntimeError:
        bound = 0
    if bound == 0:
        raise OSError(f"cannot listen at {listen}: the address is in use, or its directory does not exist")


def _is_address(listen: str) -> bool:
    if listen.startswith("unix:///"):
        return listen != "unix:///"
    host, _, port = listen.rpartition(":")
    try:
        ipaddress.ip_address(host.strip("[]"))
        return 0 < int(port) < 65536
    except ValueError:
        return False
