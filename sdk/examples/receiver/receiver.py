"""Receives signed batches of events, and adds each to the balance of its subject exactly once.

Usage: receiver.py PORT DATABASE SECRET_FILE
"""

import base64
import hmac
import json
import sqlite3
import sys
import time
from contextlib import closing
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

BODY_BYTES_MAX = 4 << 20
TOLERANCE_SECONDS = 300
SCHEMA = """
PRAGMA journal_mode = WAL;
CREATE TABLE IF NOT EXISTS seen (id TEXT PRIMARY KEY);
CREATE TABLE IF NOT EXISTS balances (subject TEXT PRIMARY KEY, amount INTEGER NOT NULL);
"""


def apply(database: sqlite3.Connection, events: list[dict[str, Any]]) -> None:
    with database:  # One transaction: all of it is stored, or nothing.
        for event in events:
            new = database.execute("INSERT OR IGNORE INTO seen VALUES (?)", [event["id"]])
            if new.rowcount == 0:
                continue  # A repeat.
            amount = int(base64.b64decode(event["data_base64"]))
            database.execute(
                "INSERT INTO balances VALUES (?, ?)"
                " ON CONFLICT (subject) DO UPDATE SET amount = amount + excluded.amount",
                [event["subject"], amount],
            )


class Receiver(ThreadingHTTPServer):
    request_queue_size = 1024

    def __init__(self, port: int, database: Path, secret_file: Path) -> None:
        self.database = database
        self.secret = base64.b64decode(secret_file.read_text().split()[0].removeprefix("whsec_"))
        with closing(self.connect()) as connection:
            connection.executescript(SCHEMA)
        super().__init__(("127.0.0.1", port), Handler)

    def connect(self) -> sqlite3.Connection:
        return sqlite3.connect(self.database, timeout=20)


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Receiver

    def do_GET(self) -> None:
        with closing(self.server.connect()) as database:
            balances = dict(database.execute("SELECT subject, amount FROM balances ORDER BY subject"))
        self.answer(HTTPStatus.OK, json.dumps(balances))

    def do_POST(self) -> None:
        length = self.headers.get("Content-Length", "")
        if not length.isdecimal() or int(length) > BODY_BYTES_MAX:
            self.close_connection = True
            return self.answer(HTTPStatus.BAD_REQUEST, "the body must have a length of at most 4 MiB")
        body = self.rfile.read(int(length))
        if not self.is_signed(body):
            return self.answer(HTTPStatus.UNAUTHORIZED, "the signature is not valid")
        # Without --batch, nothing is wrong with the event. 503 keeps it until the flag is there.
        if self.headers.get_content_type() != "application/cloudevents-batch+json":
            return self.answer(HTTPStatus.SERVICE_UNAVAILABLE, "deliver the events with --batch")
        try:
            with closing(self.server.connect()) as database:
                apply(database, json.loads(body))
        except KeyError, ValueError, OverflowError:
            return self.answer(HTTPStatus.UNPROCESSABLE_ENTITY, "an event needs a subject and a whole number")
        except sqlite3.Error as error:
            return self.answer(HTTPStatus.SERVICE_UNAVAILABLE, str(error))
        return self.answer(HTTPStatus.OK, "stored")

    def is_signed(self, body: bytes) -> bool:
        """As Standard Webhooks specifies. Its libraries do the same."""
        key = self.headers.get("webhook-id", "")
        sent = self.headers.get("webhook-timestamp", "")
        if not sent.isdecimal() or len(sent) > 20 or abs(time.time() - int(sent)) > TOLERANCE_SECONDS:
            return False
        digest = hmac.digest(self.server.secret, f"{key}.{sent}.".encode() + body, "sha256")
        expected = b"v1," + base64.b64encode(digest)
        signatures = self.headers.get("webhook-signature", "").encode().split()
        return any(hmac.compare_digest(expected, signature) for signature in signatures)

    def answer(self, status: HTTPStatus, text: str) -> None:
        body = f"{text}\n".encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


if __name__ == "__main__":
    if len(sys.argv) != 4:
        sys.exit(__doc__)
    Receiver(int(sys.argv[1]), Path(sys.argv[2]), Path(sys.argv[3])).serve_forever()
