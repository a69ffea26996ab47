"""Cancels an order that is not paid in time. See docs/guides/timeouts.md.

Only `settle` appends `paid` and `cancelled`, so no order has both.
"""

import contextlib

from events import event

import raftlog


def settings(seconds_to_pay: float) -> raftlog.ConsumerSettings:
    return raftlog.ConsumerSettings(start="first", prefixes="orders/", delay=seconds_to_pay)


def cancel_if_unpaid(client: raftlog.Client, delivery: raftlog.Delivery) -> None:
    if delivery.operation.headers.get("type") == "placed":
        settle(client, delivery.operation.subject, "cancelled")


def settle(client: raftlog.Client, order: str, outcome: str, **details: object) -> str:
    """Ends an open order as "paid" or "cancelled". Returns how it has ended, or "unknown"."""
    while True:
        history = client.read(order)
        kinds = [operation.headers.get("type") for operation in history.operations]
        for ended in ("paid", "cancelled"):
            if ended in kinds:
                return ended
        if "placed" not in kinds or any(operation.erased for operation in history.operations):
            return "unknown"
        with contextlib.suppress(raftlog.ConditionFailedError):  # The order has changed, so read it again.
            client.append_all([event(order, outcome, **details)], conditions={order: history.searched_through})
            return outcome
