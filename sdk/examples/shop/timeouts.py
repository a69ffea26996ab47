"""Cancels an order that is not paid in time. See docs/guides/timeouts.md.

Only the schedule appends `cancelled`, and only `pay` appends `paid`, so no order has both.
"""

import contextlib
from datetime import timedelta

from events import event

import raftlog


def place(client: raftlog.Client, order: str, time_to_pay: timedelta, **details: object) -> None:
    timeout = raftlog.scheduled(event(order, "cancelled"), "timeout", after=time_to_pay)
    with contextlib.suppress(raftlog.ConditionFailedError):  # An earlier attempt has placed it.
        client.append_all([event(order, "placed", **details), timeout], conditions={order: 0})


def pay(client: raftlog.Client, order: str, amount: int) -> str:
    """Returns how the order has ended: "paid", "cancelled" or "unknown"."""
    payment = [event(order, "paid", amount=amount), raftlog.schedule_cancellation(order, "timeout")]
    while True:
        history = client.read(order)
        kinds = [operation.headers.get("type") for operation in history.operations]
        for ended in ("paid", "cancelled"):
            if ended in kinds:
                return ended
        if "placed" not in kinds or any(operation.erased for operation in history.operations):
            return "unknown"
        with contextlib.suppress(raftlog.ConditionFailedError):  # The order has changed, so read it again.
            client.append_all(payment, conditions={order: history.searched_through})
            return "paid"
