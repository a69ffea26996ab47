"""Ships a paid order, or pays the money back. See docs/guides/saga.md.

The result of a step is in the log exactly if its marker is.
"""

import contextlib
import json
from collections.abc import Callable
from dataclasses import dataclass

import partners
from events import event

import raftlog


@dataclass
class Step:
    name: str
    trigger: str
    work: Callable[[str, raftlog.Operation], raftlog.NewOperation]


def run_step(client: raftlog.Client, step: Step, delivery: raftlog.Delivery) -> None:
    cause = delivery.operation
    if cause.headers.get("type") != step.trigger:
        return
    marker = f"steps/{step.name}/{cause.subject}"
    if client.read(marker, last=1).operations:
        return
    result = step.work(marker, cause)
    with contextlib.suppress(raftlog.ConditionFailedError):  # Another attempt was faster.
        client.append_all([result, event(marker, "done")], conditions={marker: 0})


def ship(key: str, paid: raftlog.Operation) -> raftlog.NewOperation:
    amount = json.loads(paid.data)["amount"]
    if partners.book_parcel(key, amount):
        return event(paid.subject, "shipped")
    return event(paid.subject, "rejected", amount=amount)


def refund(key: str, rejected: raftlog.Operation) -> raftlog.NewOperation:
    partners.pay_back(key, json.loads(rejected.data)["amount"])
    return event(rejected.subject, "refunded")


SHIPPING = Step("shipping", trigger="paid", work=ship)
REFUNDS = Step("refunds", trigger="rejected", work=refund)
SETTINGS = raftlog.ConsumerSettings(start="first", prefixes="orders/")
