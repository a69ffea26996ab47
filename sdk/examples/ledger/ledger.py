#!/usr/bin/env python3
"""A replicated ledger, as an example to copy: a state machine that stores accounts and transfers in a sqlite file.

It listens at STATE_MACHINE_LISTEN, and stores its data in the directory STATE_MACHINE_DATA_DIR.
"""

from __future__ import annotations

import contextlib
import fcntl
import json
import logging
import os
import sqlite3
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, BinaryIO

from commands import NAME, Balance, Invalid, Journal, Open, Total, Transfer, parse_command, parse_query

import raftlog

# The limit of the sum of all balances, which sqlite can add up without an overflow.
TOTAL_MAX = 10**18
# The largest integer in sqlite.
INTEGER_MAX = 2**63 - 1
# Transfers per answer, which keeps answers below their limit of 64 KiB.
JOURNAL_ROWS = 250
# Above the length of any line of a snapshot.
LINE_BYTES_MAX = 1024
ROWS_PER_PIECE = 2000

TABLES = """
    CREATE TABLE IF NOT EXISTS accounts (name TEXT PRIMARY KEY,
        balance INTEGER NOT NULL CHECK (balance >= 0)) WITHOUT ROWID;
    CREATE TABLE IF NOT EXISTS transfers (operation INTEGER PRIMARY KEY, id TEXT NOT NULL, payer TEXT NOT NULL,
        payee TEXT NOT NULL, amount INTEGER NOT NULL);
    -- A single row. The cluster ID is text, as it may exceed sqlite's integers.
    CREATE TABLE IF NOT EXISTS position (one INTEGER PRIMARY KEY CHECK (one = 1), applied_index INTEGER NOT NULL,
        cluster_id TEXT NOT NULL, total INTEGER NOT NULL);
    INSERT OR IGNORE INTO position VALUES (1, 0, '0', 0);
"""
SUM = "SELECT COALESCE(SUM(balance), 0) FROM accounts"


class Ledger(raftlog.StateMachine):
    def __init__(self, directory: Path) -> None:
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        # Two processes must not share a state. The system releases the lock when this process ends, even by a kill.
        self._lock = open(directory / "lock", "w")
        try:
            fcntl.flock(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            self._lock.close()
            raise OSError(f"cannot open {directory}: another process has it open") from None
        self._path = directory / "ledger.sqlite"
        self._db = self._connect()
        self._db.executescript(TABLES)
        # Makes the names of the new files survive a crash of the host.
        descriptor = os.open(directory, os.O_RDONLY)
        os.fsync(descriptor)
        os.close(descriptor)

    def close(self) -> None:
        self._db.close()
        self._lock.close()

    def position(self) -> raftlog.Position:
        index, cluster = self._db.execute("SELECT applied_index, cluster_id FROM position").fetchone()
        return raftlog.Position(index, int(cluster))

    def apply(self, operations: Sequence[raftlog.Operation], position: raftlog.Position) -> list[str]:
        try:
            with self._transaction(position):
                return ["" if operation.is_tick else self._apply(operation) for operation in operations]
        except sqlite3.Error as error:
            # The transaction was rolled back, for example because the disk is full.
            raise raftlog.ApplyError(str(error)) from error

    def _apply(self, operation: raftlog.Operation) -> str:
        # A refusal is a result and no error: every replica refuses the operation in the same way.
        try:
            command = parse_command(operation.data)
        except Invalid as error:
            return f"invalid: {error}"
        return self._open(command) if isinstance(command, Open) else self._transfer(operation.index, command)

    def _open(self, command: Open) -> str:
        if self._balance(command.account) is not None:
            return f"refused: there is an account {command.account} already"
        if self._number("SELECT total FROM position") + command.amount > TOTAL_MAX:
            return "refused: there is not that much money"
        self._db.execute("INSERT INTO accounts VALUES (?, ?)", (command.account, command.amount))
        self._db.execute("UPDATE position SET total = total + ?", (command.amount,))
        return "done"

    def _transfer(self, index: int, command: Transfer) -> str:
        payer = command.payer
        payee = command.payee
        amount = command.amount
        if self._balance(payee) is None:
            return f"refused: there is no account {payee}"
        balance = self._balance(payer)
        if balance is None:
            return f"refused: there is no account {payer}"
        if balance < amount:
            return f"refused: {payer} has {balance}"
        move = "UPDATE accounts SET balance = balance + ? WHERE name = ?"
        self._db.executemany(move, [(-amount, payer), (amount, payee)])
        self._db.execute("INSERT INTO transfers VALUES (?, ?, ?, ?, ?)", (index, command.id, payer, payee, amount))
        return "done"

    def query(self, query: bytes) -> str:
        try:
            parsed = parse_query(query)
        except Invalid as error:
            raise raftlog.InvalidQueryError(str(error)) from None
        if isinstance(parsed, Balance):
            balance = self._balance(parsed.account)
            if balance is None:
                raise raftlog.NotFoundError(f"there is no account {parsed.account}")
            return str(balance)
        if isinstance(parsed, Journal):
            select = "SELECT * FROM transfers WHERE operation >= ? ORDER BY operation LIMIT ?"
            rows = self._db.execute(select, (parsed.first, JOURNAL_ROWS))
            return "".join(" ".join(map(str, row)) + "\n" for row in rows)
        # Summed up instead of read from `position`, so that clients can check that no money was lost.
        return str(self._number(SUM if isinstance(parsed, Total) else "SELECT COUNT(*) FROM transfers"))

    def snapshot(self) -> Iterator[bytes]:
        """Each line is a JSON array of a table's name and the columns of a row."""
        with contextlib.closing(self._connect()) as reader:
            # A read transaction does not see the operations that are applied meanwhile.
            reader.execute("BEGIN")
            for table, key in (("accounts", "name"), ("transfers", "operation")):
                cursor = reader.execute(f"SELECT * FROM {table} ORDER BY {key}")
                while rows := cursor.fetchmany(ROWS_PER_PIECE):
                    yield "".join(json.dumps([table, *row], separators=(",", ":")) + "\n" for row in rows).encode()

    def restore(self, snapshot: BinaryIO, position: raftlog.Position) -> None:
        with self._transaction(position):
            self._db.execute("DELETE FROM accounts")
            self._db.execute("DELETE FROM transfers")
            while line := snapshot.readline(LINE_BYTES_MAX):
                table, *row = _row(line)
                self._db.execute(f"INSERT INTO {table} VALUES ({', '.join('?' * len(row))})", row)
            self._db.execute(f"UPDATE position SET total = ({SUM})")

    @contextlib.contextmanager
    def _transaction(self, position: raftlog.Position) -> Iterator[None]:
        """Stores changes together with their position: a crash or an exception leaves all of it or nothing."""
        with self._db:
            self._db.execute("BEGIN IMMEDIATE")
            yield
            update = "UPDATE position SET applied_index = ?, cluster_id = ?"
            self._db.execute(update, (position.applied_index, str(position.cluster_id)))

    def _connect(self) -> sqlite3.Connection:
        connection = sqlite3.connect(self._path, isolation_level=None, check_same_thread=False)
        # Readers and the writer do not block each other, and committed transactions survive a crash of the host.
        connection.execute("PRAGMA journal_mode = WAL")
        connection.execute("PRAGMA synchronous = FULL")
        return connection

    def _balance(self, account: str) -> int | None:
        row = self._db.execute("SELECT balance FROM accounts WHERE name = ?", (account,)).fetchone()
        return None if row is None else int(row[0])

    def _number(self, select: str) -> int:
        return int(self._db.execute(select).fetchone()[0])


def _row(line: bytes) -> list[Any]:
    """The table's name and the columns of a row, with their types checked."""
    try:
        row: list[Any] = json.loads(line)
        kinds = {"accounts": [str, int], "transfers": [int, str, str, str, int]}[row[0]]
        if line.endswith(b"\n") and [type(value) for value in row[1:]] == kinds and all(map(_fits, row[1:])):
            return row
    except ValueError, KeyError, IndexError, TypeError, RecursionError:
        pass
    raise raftlog.InvalidSnapshotError("a line is not a row of a ledger")


def _fits(value: str | int) -> bool:
    return NAME.fullmatch(value) is not None if isinstance(value, str) else 0 <= value <= INTEGER_MAX


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO, format="ledger: %(message)s")
    try:
        with contextlib.closing(Ledger(Path(os.environ.get("STATE_MACHINE_DATA_DIR", "./data/ledger")))) as ledger:
            raftlog.serve(ledger)
    except (OSError, sqlite3.Error) as error:
        sys.exit(f"ledger: {error}")
