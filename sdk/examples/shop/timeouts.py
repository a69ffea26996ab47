"""Cancels an order that is not paid in time. See docs/guides/timeouts.md.

Only the schedule appends `cancelled`, and only `pay` appends `paid`, so no order has both.
"""

import contextlib
from collections.abc import Sequence
from datetime import timedelta

from events import event

import raftlog


def place(client: raftlog.Client, order: str, time_to_pay: timedelta, **details: object) -> None:
    timeout = raftlog.scheduled(event(order, "cancelled"), "timeout", after=time_to_pay)
    with contextlib.suppress(raftlog.ConditionFailedError):  # An earlier attempt has placed it.
        client.append_all([event(order, "placed", **details), timeout], conditions={order: 0})


def state_of(history: Sequence[raftlog.Operation]) -> str:
    kinds = [operation.headers.get("type") for operation in history]
    for ended in ("paid", "cancelled"):
        if ended in kinds:
            return ended
    return "open" if "placed" in kinds and not any(operation.erased for operation in history) else "unknown"


def pay(client: raftlog.Client, order: str, amount: int) -> str:
    """Returns how the order has ended: "paid", "cancelled" or "unknown"."""
    payment = [event(order, "paid", amount=amount), raftlog.schedule_cancellation(order, "timeout")]
    result = client.command(lambda history: payment if state_of(history) == "open" else [], order)
    return "paid" if result.appended else state_of(result.seen)
