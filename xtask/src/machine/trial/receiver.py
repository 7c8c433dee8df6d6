"""A webhook that keeps every notification."""

from __future__ import annotations

import json
import threading
from collections import defaultdict
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

# A sink from the API may not use loopback, so this is the address of Docker's bridge.
URL = "http://172.17.0.1:9000"

# The default bodies that each path has received, oldest first.
messages: defaultdict[str, list[Any]] = defaultdict(list)


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(204)
        self.end_headers()

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        messages[self.path.strip("/")].append(json.loads(body))
        self.send_response(204)
        self.end_headers()

    def log_message(self, format: str, *arguments: object) -> None:
        pass


def start() -> None:
    server = ThreadingHTTPServer(("0.0.0.0", 9000), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
