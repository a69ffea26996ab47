"""The connection to PostgreSQL, and the creation of tables.

Nothing here leaves state in a session, because a pooler such as PgBouncer may run each transaction in another one.
"""

import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psycopg
from psycopg import sql

Database = psycopg.Connection[tuple[Any, ...]]


def connect(url: str) -> Database:
    """Each statement commits by itself, unless it is within `transaction()`. None is prepared in the session."""
    return psycopg.connect(url, autocommit=True, prepare_threshold=None)


@contextlib.contextmanager
def transaction_in(db: Database, schema: str) -> Iterator[None]:
    """A transaction that uses the tables of this schema."""
    with db.transaction():
        db.execute(sql.SQL("SET LOCAL search_path = {}").format(sql.Identifier(schema)))
        yield


def create_schema(db: Database, schema: str, file: str) -> None:
    """Creates the schema with the tables of the file, unless it exists."""
    with transaction_in(db, schema):
        # Several processes may start at the same moment.
        db.execute("SELECT pg_advisory_xact_lock(hashtext(%s))", [schema])
        if not db.execute("SELECT 1 FROM pg_namespace WHERE nspname = %s", [schema]).fetchone():
            db.execute(sql.SQL("CREATE SCHEMA {}").format(sql.Identifier(schema)))
            db.execute(Path(__file__).with_name(file).read_bytes())
