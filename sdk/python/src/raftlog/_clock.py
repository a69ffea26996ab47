"""The real time. A test may freeze that of its process, as with freezegun or time-machine, but not the cluster's."""

from __future__ import annotations

import inspect
import sys
import time
from typing import NamedTuple

# Linux's CLOCK_REALTIME_COARSE, for which Python has no name. time-machine replaces only CLOCK_REALTIME.
COARSE_WALL_CLOCK = 5
# That clock advances only with the ticks of the kernel.
COARSE_ERROR_MAX = 0.05


def monotonic() -> float:
    if sys.platform == "win32":
        return time.monotonic()
    return time.clock_gettime(time.CLOCK_MONOTONIC)


def wall_time() -> float:
    """Unix time."""
    claimed = time.time()
    if sys.platform == "win32":
        return claimed
    real = time.clock_gettime(COARSE_WALL_CLOCK if sys.platform == "linux" else time.CLOCK_REALTIME)
    return claimed if abs(claimed - real) < COARSE_ERROR_MAX else real


class Moment(NamedTuple):
    """A time on both clocks. Only the wall clock goes on while the machine is suspended."""

    monotonic: float
    wall: float

    @staticmethod
    def now() -> Moment:
        return Moment(monotonic(), wall_time())

    def since(self, earlier: Moment) -> float:
        return max(self.monotonic - earlier.monotonic, self.wall - earlier.wall)


def is_faked() -> bool:
    """Whether the clock behind the timers of asyncio was replaced."""
    return not inspect.isbuiltin(time.monotonic)


def grpc_timeout(seconds: float) -> float:
    """gRPC adds a timeout to `time.time()`, and compares that with the real time. In the past, no call would begin."""
    return seconds + max(wall_time() - time.time(), 0)
