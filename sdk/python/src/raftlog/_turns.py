"""Keeps handlers that block the loop of asyncio from starving their own worker."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from ._clock import monotonic

# Once handlers have held the loop for this long, the next waits until the cluster has what is due.
HELD_MAX = 0.1


class Turns:
    """Lets one handler begin in each turn of the loop.

    A request needs several turns, so that alone would let leases expire. `report` waits for the answer to the
    acknowledgements and extensions that are due, for at most the given time.
    """

    def __init__(self, report: Callable[[float], Awaitable[None]]) -> None:
        self._report = report
        # Whoever waits for it wakes in the turn after its release.
        self._lock = asyncio.Lock()
        self._is_taken = False
        self._held = 0.0

    async def take(self) -> None:
        async with self._lock:
            if self._is_taken:
                await asyncio.sleep(0)
            if self._held >= HELD_MAX:
                # With this limit, an outage at most halves the speed of the handlers.
                await self._report(self._held)
                self._held = 0.0
            self._is_taken = True
            asyncio.get_running_loop().call_soon(self._end, monotonic())

    def _end(self, began: float) -> None:
        self._is_taken = False
        self._held += monotonic() - began
