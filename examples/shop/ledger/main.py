"""The ledger of the shop. It books each charge."""

import os
import signal
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from quorate import Quorate

VERSION = os.environ["VERSION"]


class Ledger(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        item = self.rfile.read(int(self.headers["Content-Length"]))
        booking = f"ledger {VERSION}: paid for ".encode() + item
        self.send_response(200)
        self.send_header("Content-Length", str(len(booking)))
        self.end_headers()
        self.wfile.write(booking)


class Server(ThreadingHTTPServer):
    daemon_threads = False  # The end of the server waits for its running calls.


stopping = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stopping.set())
with Server(("127.0.0.1", 0), Ledger) as server:
    threading.Thread(target=server.serve_forever, daemon=True).start()
    with Quorate().register("ledger", "127.0.0.1", server.server_port, version=VERSION) as registration:
        stopping.wait()
        registration.drain(wait=True)
    server.shutdown()
