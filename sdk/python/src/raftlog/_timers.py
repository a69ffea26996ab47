"""The timers of a state machine in memory."""

from __future__ import annotations

import heapq
from collections.abc import Mapping
from datetime import datetime, timedelta

from ._types import EPOCH, to_time

MICROSECOND = timedelta(microseconds=1)
DEADLINE_MAX = 2**63 - 1


class Timers:
    """Deadlines by key, which are part of the replicated state. They fire by the time of operations, not by a clock."""

    def __init__(self, deadlines: Mapping[str, int] | None = None, origins: Mapping[str, str] | None = None) -> None:
        self._deadlines = dict(deadlines or {})
        # The cause that is being handled, if a restored cluster may handle it again, at another time.
        self._recurring_cause = ""
        # For a timer that such a cause has set: its hash, because the deadline then differs.
        self._origins = dict(origins or {})
        # Also has deadlines that were replaced or cancelled. Python orders text as its UTF-8 would be ordered.
        self._heap = self._in_order()
        self._now = 0

    @property
    def now(self) -> datetime:
        """The time of the operation that is being applied, in UTC. Use it instead of the clock."""
        return to_time(self._now)

    def set(self, key: str, after: float | timedelta) -> None:
        """Has `fire(key)` called after this many seconds. Replaces an earlier timer with this key."""
        self._set(key, self._now + (after // MICROSECOND if isinstance(after, timedelta) else round(after * 1_000_000)))

    def set_at(self, key: str, at: datetime) -> None:
        """Has `fire(key)` called at this time, which needs a time zone. Replaces an earlier timer with this key."""
        self._set(key, (at - EPOCH) // MICROSECOND)

    def cancel(self, key: str) -> None:
        """Removes the timer with this key, if there is one."""
        self._deadlines.pop(key, None)
        self._origins.pop(key, None)

    def _set(self, key: str, deadline: int) -> None:
        if not isinstance(key, str):
            raise TypeError(f"the key of a timer must be str, not {type(key).__name__}")
        # A timer that sets itself again cannot loop within one operation.
        deadline = min(max(deadline, self._now + 1), DEADLINE_MAX)
        self.cancel(key)
        self._deadlines[key] = deadline
        if self._recurring_cause:
            self._origins[key] = _hash_of(self._recurring_cause)
        heapq.heappush(self._heap, (deadline, key))
        if len(self._heap) > 2 * len(self._deadlines) + 64:
            self._heap = self._in_order()

    def _in_order(self) -> list[tuple[int, str]]:
        return sorted((deadline, key) for key, deadline in self._deadlines.items())

    def _earliest(self) -> int | None:
        while self._heap:
            deadline, key = self._heap[0]
            if self._deadlines.get(key) == deadline:
                return deadline
            heapq.heappop(self._heap)
        return None

    def _next_due(self, now: int) -> str | None:
        """Moves to the time of an operation, and removes the first timer that is due, which becomes the cause."""
        self._now = now
        deadline = self._earliest()
        if deadline is None or deadline > now:
            return None
        _, key = heapq.heappop(self._heap)
        del self._deadlines[key]
        # New deadlines are in the future, so a key fires only once with each.
        self._recurring_cause = f"{key}@{self._origins.pop(key, deadline)}"
        return key

    def _to_json(self) -> list[dict[str, object]]:
        return [
            {"key": key, "at_micros": deadline, **({"origin": self._origins[key]} if key in self._origins else {})}
            for deadline, key in self._in_order()
        ]


def _hash_of(text: str) -> str:
    """FNV-1a with 64 bits, as in the SDKs for Rust and Go."""
    value = 0xCBF29CE484222325
    for byte in text.encode(errors="surrogatepass"):
        value = (value ^ byte) * 0x100000001B3 % 2**64
    return f"{value:016x}"
