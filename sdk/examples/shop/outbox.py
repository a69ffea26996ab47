"""Moves events from a table to the log, each exactly once. See docs/guides/outbox.md.

Of the rows that are in the log, only those that the last marker names can still be in the table.
"""

import contextlib
import json

from database import Database

import raftlog


def place(db: Database, number: str, customer: str) -> None:
    with db.transaction():
        db.execute("INSERT INTO shop.checkouts VALUES (%s, %s)", [number, customer])
        row = [f"orders/{number}", "placed", json.dumps({"customer": customer})]
        db.execute("INSERT INTO shop.outbox (subject, type, data) VALUES (%s, %s, %s)", row)


MARKER = "relays/outbox"
BATCH_ROWS = 200  # Even if all rows have the maximum size, a batch stays below the 1 MiB limit of an append.


def relay(client: raftlog.Client, db: Database) -> bool:
    """Relays a batch. Returns False if the outbox is empty."""
    history = client.read(MARKER, last=1)
    for last in history.operations:
        if last.erased:
            raise ValueError(f"marker {last.index} of {MARKER} was erased: replace it, see docs/guides/outbox.md")
        db.execute("DELETE FROM shop.outbox WHERE id = ANY(%s::uuid[])", [json.loads(last.data)])
    oldest = "SELECT id::text, subject, type, data FROM shop.outbox ORDER BY position LIMIT %s"
    rows = db.execute(oldest, [BATCH_ROWS]).fetchall()
    if not rows:
        return False
    events = [raftlog.NewOperation(data, subject, {"type": kind}) for _, subject, kind, data in rows]
    marker = raftlog.NewOperation(json.dumps([row_id for row_id, *_ in rows]), MARKER)
    with contextlib.suppress(raftlog.ConditionFailedError):  # Another relay was faster.
        client.append_all([*events, marker], conditions={MARKER: history.searched_through})
    return True
