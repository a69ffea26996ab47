"""The state: accounts and transfers in a sqlite file, together with the last operation that was applied."""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
import sqlite3
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

from commands import NAME, Balance, Command, Invalid, Journal, Open, Query, Total, Transfer, parse_command

# The limit of the sum of all balances, which sqlite can add up without an overflow.
TOTAL_MAX = 10**18
# The largest integer in sqlite.
INTEGER_MAX = 2**63 - 1
# Transfers per answer, which keeps answers below their limit of 64 KiB.
JOURNAL_ROWS = 250
# Above the length of any line of a snapshot.
LINE_BYTES_MAX = 1024
PIECE_BYTES = 256 * 1024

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


class Position(NamedTuple):
    """The last operation that the state has applied, and its cluster."""

    applied_index: int
    cluster_id: int


@dataclass(frozen=True)
class Operation:
    index: int
    data: bytes


class InvalidSnapshot(Exception):
    """The data to restore is not a complete snapshot of a ledger."""


class NotFound(Exception):
    """The requested item does not exist."""


class Store:
    """Only one thread at a time may change it. Each query and snapshot reads through its own connection."""

    def __init__(self, directory: Path) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        # Two processes must not share a state. The system releases the lock when this process ends, even by a kill.
        self._lock = open(directory / "lock", "w")
        try:
            fcntl.flock(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            self._lock.close()
            raise OSError("another process has it open") from None
        self._path = directory / "ledger.sqlite"
        self._writer = self._connect()
        self._writer.executescript(TABLES)
        _sync_directory(directory)

    def close(self) -> None:
        self._writer.close()
        self._lock.close()

    def position(self) -> Position:
        return _position(self._writer)

    def apply(self, cluster_id: int, operations: Sequence[Operation]) -> list[str]:
        """Applies operations and stores the new position in one transaction: a crash leaves all of it or nothing."""
        with _transaction(self._writer):
            results = [self._apply(operation) for operation in operations]
            self._writer.execute(
                "UPDATE position SET applied_index = ?, cluster_id = ?", (operations[-1].index, str(cluster_id))
            )
        return results

    def _apply(self, operation: Operation) -> str:
        try:
            command = parse_command(operation.data)
        except Invalid as error:
            return f"invalid: {error}"
        # A result and no error: every replica refuses the operation in the same way.
        refusal = self._refusal(command)
        if refusal is not None:
            return f"refused: {refusal}"
        if isinstance(command, Open):
            self._writer.execute("INSERT INTO accounts VALUES (?, ?)", (command.account, command.amount))
            self._writer.execute("UPDATE position SET total = total + ?", (command.amount,))
        else:
            move = "UPDATE accounts SET balance = balance + ? WHERE name = ?"
            self._writer.execute(move, (-command.amount, command.payer))
            self._writer.execute(move, (command.amount, command.payee))
            self._writer.execute("INSERT INTO transfers VALUES (?, ?, ?, ?, ?)", (operation.index, *_columns(command)))
        return "done"

    def _refusal(self, command: Command) -> str | None:
        if isinstance(command, Open):
            (total,) = self._writer.execute("SELECT total FROM position").fetchone()
            if self._balance(command.account) is not None:
                return f"there is an account {command.account} already"
            return "there is not that much money" if total + command.amount > TOTAL_MAX else None
        if self._balance(command.payee) is None:
            return f"there is no account {command.payee}"
        balance = self._balance(command.payer)
        if balance is None:
            return f"there is no account {command.payer}"
        return f"{command.payer} has {balance}" if balance < command.amount else None

    def _balance(self, account: str) -> int | None:
        return _balance(self._writer, account)

    def query(self, query: Query) -> tuple[str, Position]:
        """The answer, and the position of the state that it was read from."""
        with self._reading() as reader:
            return _answer(reader, query), _position(reader)

    def snapshot(self) -> tuple[Position, Iterator[bytes]]:
        """The position, and a copy of the current state: a read transaction does not see later changes."""
        with contextlib.ExitStack() as stack:
            reader = stack.enter_context(self._reading())
            position = _position(reader)
            # The connection stays open until the copy is read, or its iterator is closed.
            return position, _pieces(reader, stack.pop_all())

    def restore(self, position: Position, snapshot: Iterable[bytes]) -> None:
        """Replaces the whole state in one transaction. An exception, also of `snapshot`, leaves the state as it was."""
        with _transaction(self._writer):
            self._writer.execute("DELETE FROM accounts")
            self._writer.execute("DELETE FROM transfers")
            for line in _lines(snapshot):
                table, *row = _row(line)
                marks = "?, ?" if table == "accounts" else "?, ?, ?, ?, ?"
                self._writer.execute(f"INSERT INTO {table} VALUES ({marks})", row)
            self._writer.execute(
                "UPDATE position SET applied_index = ?, cluster_id = ?,"
                " total = (SELECT COALESCE(SUM(balance), 0) FROM accounts)",
                (position.applied_index, str(position.cluster_id)),
            )

    @contextlib.contextmanager
    def _reading(self) -> Iterator[sqlite3.Connection]:
        with contextlib.closing(self._connect()) as reader:
            reader.execute("BEGIN")
            yield reader

    def _connect(self) -> sqlite3.Connection:
        connection = sqlite3.connect(str(self._path), isolation_level=None, check_same_thread=False)
        # Readers and the writer do not block each other, and committed transactions survive a crash of the host.
        connection.execute("PRAGMA journal_mode = WAL")
        connection.execute("PRAGMA synchronous = FULL")
        return connection


@contextlib.contextmanager
def _transaction(connection: sqlite3.Connection) -> Iterator[None]:
    connection.execute("BEGIN IMMEDIATE")
    try:
        yield
        connection.execute("COMMIT")
    except BaseException:
        # Some errors have ended the transaction already.
        if connection.in_transaction:
            connection.execute("ROLLBACK")
        raise


def _position(connection: sqlite3.Connection) -> Position:
    index, cluster = connection.execute("SELECT applied_index, cluster_id FROM position").fetchone()
    return Position(index, int(cluster))


def _balance(connection: sqlite3.Connection, account: str) -> int | None:
    row = connection.execute("SELECT balance FROM accounts WHERE name = ?", (account,)).fetchone()
    return None if row is None else row[0]


def _answer(reader: sqlite3.Connection, query: Query) -> str:
    if isinstance(query, Balance):
        balance = _balance(reader, query.account)
        if balance is None:
            raise NotFound(f"there is no account {query.account}")
        return str(balance)
    if isinstance(query, Total):
        # Summed up instead of read from `position`, so that clients can check that no money was lost.
        return str(reader.execute("SELECT COALESCE(SUM(balance), 0) FROM accounts").fetchone()[0])
    if isinstance(query, Journal):
        rows = reader.execute(
            "SELECT * FROM transfers WHERE operation >= ? ORDER BY operation LIMIT ?", (query.first, JOURNAL_ROWS)
        )
        return "".join(" ".join(map(str, row)) + "\n" for row in rows)
    return str(reader.execute("SELECT COUNT(*) FROM transfers").fetchone()[0])


def _columns(transfer: Transfer) -> tuple[str, str, str, int]:
    return transfer.id, transfer.payer, transfer.payee, transfer.amount


def _pieces(reader: sqlite3.Connection, until_read: contextlib.ExitStack) -> Iterator[bytes]:
    """The snapshot: each line is a JSON array of a table's name and the columns of a row."""
    with until_read:
        piece = bytearray()
        for table, key in (("accounts", "name"), ("transfers", "operation")):
            for row in reader.execute(f"SELECT * FROM {table} ORDER BY {key}"):
                piece += json.dumps([table, *row], separators=(",", ":")).encode() + b"\n"
                if len(piece) >= PIECE_BYTES:
                    yield bytes(piece)
                    piece.clear()
        yield bytes(piece)


def _lines(pieces: Iterable[bytes]) -> Iterator[bytes]:
    rest = b""
    for piece in pieces:
        *lines, rest = (rest + piece).split(b"\n")
        yield from lines
        if len(rest) > LINE_BYTES_MAX:
            raise InvalidSnapshot("a line is too long")
    if rest:
        raise InvalidSnapshot("the last line is incomplete")


def _row(line: bytes) -> list[Any]:
    """The table's name and the columns of a row, with their types checked."""
    try:
        row = json.loads(line)
        kinds = {"accounts": [str, int], "transfers": [int, str, str, str, int]}[row[0]]
        fits = [type(value) for value in row[1:]] == kinds and all(map(_fits, row[1:]))
    except (ValueError, KeyError, IndexError, TypeError, RecursionError):
        fits = False
    if not fits:
        raise InvalidSnapshot("a line is not a row of a ledger")
    return row


def _fits(value: str | int) -> bool:
    return NAME.fullmatch(value) is not None if isinstance(value, str) else 0 <= value <= INTEGER_MAX


def _sync_directory(directory: Path) -> None:
    """Makes the names of new files survive a crash of the host."""
    descriptor = os.open(directory, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
