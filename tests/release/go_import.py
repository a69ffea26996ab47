"""Runs a command whose requests for raftlog.io get the page on stdin: go_import.py COMMAND..."""

import os
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

PAGE = sys.stdin.buffer.read()


class Proxy(BaseHTTPRequestHandler):
    """It passes nothing on. It refuses CONNECT, so Go falls back from HTTPS to HTTP."""

    def do_GET(self):
        self.send_response(200 if self.path.startswith("http://raftlog.io/") else 404)
        self.end_headers()
        self.wfile.write(PAGE)


server = ThreadingHTTPServer(("127.0.0.1", 0), Proxy)
threading.Thread(target=server.serve_forever, daemon=True).start()
proxy = f"http://127.0.0.1:{server.server_port}"
settings = {"HTTP_PROXY": proxy, "HTTPS_PROXY": proxy, "NO_PROXY": "", "no_proxy": "", "GOINSECURE": "raftlog.io"}
sys.exit(subprocess.call(sys.argv[1:], env=os.environ | settings))
