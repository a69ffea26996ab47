"""The connection to PostgreSQL, and the creation of tables."""

from pathlib import Path
from typing import Any

import psycopg
from psycopg import sql

Database = psycopg.Connection[tuple[Any, ...]]


def connect(url: str) -> Database:
    """Each statement commits by itself, unless it is within `transaction()`."""
    return psycopg.connect(url, autocommit=True)


def use_schema(db: Database, schema: str, file: str) -> None:
    """Makes the connection use this schema, and creates it with the tables of the file if it does not exist."""
    name = sql.Identifier(schema)
    db.execute(sql.SQL("SET search_path = {}").format(name))
    with db.transaction():
        # Several processes may start at the same moment.
        db.execute("SELECT pg_advisory_xact_lock(hashtext(%s))", [schema])
        if not db.execute("SELECT 1 FROM pg_namespace WHERE nspname = %s", [schema]).fetchone():
            db.execute(sql.SQL("CREATE SCHEMA {}").format(name))
            db.execute(Path(__file__).with_name(file).read_bytes())
