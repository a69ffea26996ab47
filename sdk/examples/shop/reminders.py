"""Appends `due` to a reminder at the time that its caller has chosen. See docs/guides/timeouts.md.

The table only says when to look at a reminder. The log says whether it is still set.
"""

import contextlib
import json

from database import Database
from events import event

import raftlog

SETTINGS = raftlog.ConsumerSettings(start="first", prefixes="reminders/")


def schedule(db: Database, delivery: raftlog.Delivery) -> None:
    operation = delivery.operation
    if operation.headers.get("type") == "set":
        row = [operation.subject, operation.index, json.loads(operation.data)["at"]]
        db.execute("INSERT INTO shop.reminders VALUES (%s, %s, %s) ON CONFLICT DO NOTHING", row)


def ring(client: raftlog.Client, db: Database) -> bool:
    """Handles the earliest reminder that is due. Returns False if there is none."""
    earliest = "SELECT subject, set_index FROM shop.reminders WHERE due <= now() ORDER BY due LIMIT 1"
    with db.transaction():
        row = db.execute(f"{earliest} FOR UPDATE SKIP LOCKED").fetchone()
        if row is None:
            return False
        subject, set_index = row
        history = client.read(subject, last=1)
        if any(last.index == set_index and not last.erased for last in history.operations):
            with contextlib.suppress(raftlog.ConditionFailedError):  # It has just been moved, cancelled or rung.
                client.append_all([event(subject, "due")], conditions={subject: history.searched_through})
        db.execute("DELETE FROM shop.reminders WHERE subject = %s AND set_index = %s", row)
    return True
