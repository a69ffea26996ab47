"""Keeps a table of the orders. See docs/guides/projection.md.

The table always has the effects of exactly the operations up to the stored token.
"""

import json
import time

from database import Database, transaction_in
from psycopg import sql

import raftlog

POLL_SECONDS = 0.2


def project(client: raftlog.Client, db: Database, version: str) -> None:
    """Follows the log until another copy moves the position."""
    with transaction_in(db, version):
        [(token,)] = db.execute("SELECT token FROM progress")
    move = "UPDATE progress SET token = %s, last_index = greatest(last_index, %s) WHERE token = %s"
    with client.watch("$erase", prefixes="orders/", resume_token=token or None) as watch:
        for batch in watch.batches():
            last_index = batch.operations[-1].index if batch.operations else 0
            with transaction_in(db, version):
                if db.execute(move, [batch.resume_token, last_index, token]).rowcount == 0:
                    return
                for operation in batch.operations:
                    apply(db, operation)
            token = batch.resume_token


FORGET = """
    DELETE FROM orders USING jsonb_to_record(%s::jsonb)
        AS erasure(subjects text[], prefixes text[], indexes bigint[], tags jsonb, "from" bigint, through bigint)
    WHERE placed_index BETWEEN erasure."from" AND erasure.through
        AND (tags IS NULL OR placed_tags @> ANY(SELECT jsonb_array_elements(tags)))
        AND (subject = ANY(subjects) OR subject ^@ ANY(prefixes) OR placed_index = ANY(indexes)
            OR tags IS NOT NULL AND subjects || prefixes = '{}')
"""


def apply(db: Database, operation: raftlog.Operation) -> None:
    if operation.erased:
        return
    kind = operation.headers.get("type")
    if operation.subject == "$erase":
        db.execute(FORGET, [operation.data.decode()])
    elif kind == "placed":
        row = [operation.subject, operation.index, json.dumps(operation.tags), operation.data.decode()]
        db.execute("INSERT INTO orders VALUES (%s, %s, %s, %s) ON CONFLICT DO NOTHING", row)
    elif kind:
        db.execute("UPDATE orders SET state = %s, events = events + 1 WHERE subject = %s", [kind, operation.subject])


def publish(client: raftlog.Client, db: Database, version: str) -> None:
    """Waits until a version has caught up, and then lets the readers see it."""
    schema = sql.Identifier(version)
    has_reached = sql.SQL("SELECT 1 FROM {}.progress WHERE last_index >= %s").format(schema)
    for newest in client.read("$erase", prefixes="orders/", last=1).operations:
        while not db.execute(has_reached, [newest.index]).fetchone():
            time.sleep(POLL_SECONDS)
    db.execute(sql.SQL("CREATE OR REPLACE VIEW shop.orders AS SELECT * FROM {}.orders").format(schema))
