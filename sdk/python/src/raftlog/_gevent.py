"""The care that plain gRPC needs under gevent, where it waits on the threads of gevent's pool."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Iterator
from typing import Any


def has_gevent() -> bool:
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and bool(monkey.is_module_patched("threading"))


@contextlib.contextmanager
def uncounted() -> Iterator[None]:
    """Keeps gRPC from counting a channel that the block creates or closes. The block must not wait.

    While it counts any, gRPC has a thread that waits for callbacks of credentials, which this package does not use.
    That thread ends some time after the last channel, and holds a mutex meanwhile. In a fork of that moment, the mutex
    stays locked, and the next channel blocks all greenlets for ever.
    """
    core: Any = sys.modules.get("grpc._cython.cygrpc")
    if not getattr(core, "g_gevent_activated", False):
        yield
        return
    core.g_gevent_activated = False
    try:
        yield
    finally:
        core.g_gevent_activated = True
