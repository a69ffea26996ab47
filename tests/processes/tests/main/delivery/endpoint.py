"""An endpoint that prints a line for each request that it accepts: the key, the index and the subject.

Usage: endpoint.py PORT broken|repaired

While it is broken, it rejects the subject `rejected`, hangs on `hanging`, and fails every twentieth other request.
"""

import itertools
import os
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

IS_BROKEN = sys.argv[2] == "broken"
requests = itertools.count(1)


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        subject = self.headers["ce-subject"]
        if IS_BROKEN and subject == "hanging":
            self.rfile.read()  # Until the replicator closes the connection.
            return
        if IS_BROKEN and subject == "rejected":
            status = 422
        elif IS_BROKEN and next(requests) % 20 == 0:
            status = 500
        else:
            status = 204
            os.write(1, f"{self.headers['Idempotency-Key']} {self.headers['Raftlog-Index']} {subject}\n".encode())
        self.wfile.write(f"HTTP/1.1 {status} \r\nContent-Length: 0\r\n\r\n".encode())


class Server(ThreadingHTTPServer):
    request_queue_size = 128

    def handle_error(self, request, client_address):
        if not isinstance(sys.exc_info()[1], ConnectionError):
            super().handle_error(request, client_address)


Server(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
