"""Keeps handlers that block the loop of asyncio from starving their own worker."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from ._clock import monotonic

# Once handlers have held the loop for this long, the next waits until the cluster has what is due.
HELD_MAX = 0.1
# A turn costs more than a quick handler, so the operations of one lease may share it for this long.
SHARED_MAX = 0.001


class Turns:
    """Lets the handler of one lease begin in each turn of the loop.

    A request needs several turns, so that alone would let leases expire. `report` waits for the answer to the
    acknowledgements and extensions that are due, for at most the given time.
    """

    def __init__(self, report: Callable[[float], Awaitable[None]]) -> None:
        self._report = report
        # Whoever waits for it wakes in the turn after its release.
        self._lock = asyncio.Lock()
        # The lease that has this turn, and since when.
        self._holder: object = None
        self._began = 0.0
        self._held = 0.0

    async def take(self, lease: object) -> None:
        if self._holder is lease and monotonic() - self._began < SHARED_MAX:
            return
        async with self._lock:
            if self._holder is not None:
                await asyncio.sleep(0)
            if self._held >= HELD_MAX:
                # With this limit, an outage at most halves the speed of the handlers.
                await self._report(self._held)
                self._held = 0.0
            self._holder = lease
            self._began = monotonic()
            asyncio.get_running_loop().call_soon(self._end)

    def _end(self) -> None:
        self._holder = None
        self._held += monotonic() - self._began
