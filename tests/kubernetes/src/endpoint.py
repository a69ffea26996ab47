"""The endpoint of a team. The official library of Standard Webhooks checks each request.

It writes `OUTCOME MILLISECONDS SUBJECT DATA` for each request into a file. While /state/down exists, it closes connections without an
answer. It rejects the subject in REJECTED for good. /state/takes may have a JSON object with the milliseconds that each subject takes.
"""

import json
import os
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import unquote

from standardwebhooks import Webhook, WebhookVerificationError

LOCK = threading.Lock()


class Endpoint(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        subject = unquote(self.headers["ce-subject"])
        outcome = self.judge(subject, body)
        with LOCK, Path("/state/requests").open("a") as requests:
            print(outcome, int(time.time() * 1000), subject, body.decode(), file=requests)
        if outcome == "down":
            self.close_connection = True
            return
        takes = Path("/state/takes")
        if takes.exists():
            time.sleep(json.loads(takes.read_text())[subject] / 1000)
        self.send_response({"taken": 200, "rejected": 422, "forged": 401}[outcome])
        self.send_header("Content-Length", "0")
        self.end_headers()

    def judge(self, subject: str, body: bytes) -> str:
        if Path("/state/down").exists():
            return "down"
        try:
            Webhook(os.environ["SECRET"]).verify(body, dict(self.headers), json_parse=False)
        except WebhookVerificationError:
            return "forged"
        return "rejected" if subject == os.environ["REJECTED"] else "taken"

    def log_message(self, *_: object) -> None:
        pass


Path("/state/requests").touch()
ThreadingHTTPServer.request_queue_size = 128
ThreadingHTTPServer(("", 8080), Endpoint).serve_forever()
