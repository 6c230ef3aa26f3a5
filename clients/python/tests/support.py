"""Servers for the tests: members with scripted responses, and a real cluster."""

from __future__ import annotations

import contextlib
import json
import os
import re
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
import unittest
from collections.abc import Callable, Generator, Iterable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import parse_qs, urlsplit

SOURCE = Path(__file__).resolve().parents[1]
sys.path.insert(0, str(SOURCE))

BINARY = os.environ.get("QUORATE_BINARY")
# The variables of the shell must not change the clients of the tests.
for _name in [name for name in os.environ if name.startswith("QUORATE_")]:
    del os.environ[_name]


class Call(NamedTuple):
    """A request that a member received."""

    method: str
    path: str
    query: dict[str, list[str]]
    headers: dict[str, str]
    body: Any


CLOSE = object()
"""A response of `Member`: close the connection without a response."""

SILENCE = object()
"""A response of `Member`: do not respond until the member stops."""


class Member:
    """An HTTP server that responds like a member.

    `respond` is the response to all requests, or a function that returns the response to a request. A response is an
    object for the status 200, a pair of status and object, a list or generator of chunks, `CLOSE` or `SILENCE`.
    """

    def __init__(self, respond: Any) -> None:
        self.calls: list[Call] = []
        self._stopped = threading.Event()
        self._connections: list[socket.socket] = []
        member = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def setup(self) -> None:
                super().setup()
                member._connections.append(self.connection)

            def handle_one_request(self) -> None:
                try:
                    super().handle_one_request()
                except OSError:
                    self.close_connection = True

            def answer(self) -> None:
                url = urlsplit(self.path)
                text = self.rfile.read(int(self.headers.get("Content-Length", 0)))
                body = json.loads(text) if text else None
                call = Call(self.command, url.path, parse_qs(url.query), dict(self.headers), body)
                if call.path.startswith("/v1/watch/sessions/"):
                    # The end of a watch arrives from another thread, at any time.
                    response: Any = {}
                else:
                    member.calls.append(call)
                    response = respond(call) if callable(respond) else respond
                if response is SILENCE:
                    member._stopped.wait()
                if response in (SILENCE, CLOSE):
                    self.close_connection = True
                    return
                if isinstance(response, (list, Generator)):
                    self.send_chunks(response)
                    return
                status, content = response if isinstance(response, tuple) else (200, response)
                header = {"epoch": 1, "revision": 1, "membersIndex": 0, "stalenessMs": 0}
                text = json.dumps({"header": header, **content} if status == 200 else content).encode()
                self.send_response(status)
                self.send_header("Content-Length", str(len(text)))
                self.end_headers()
                self.wfile.write(text)

            def send_chunks(self, chunks: Iterable[bytes]) -> None:
                self.send_response(200)
                self.send_header("Transfer-Encoding", "chunked")
                self.end_headers()
                for chunk in chunks:
                    self.wfile.write(b"%x\r\n%s\r\n" % (len(chunk), chunk))
                member._stopped.wait()
                self.close_connection = True

            do_GET = do_PUT = do_POST = do_PATCH = do_DELETE = answer

            def log_message(self, *_: object) -> None:
                pass

        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self._server.daemon_threads = True
        self.address = f"127.0.0.1:{self._server.server_port}"
        threading.Thread(target=self._server.serve_forever, args=(0.05,), daemon=True).start()

    def stop(self) -> None:
        self._stopped.set()
        self._server.shutdown()
        self._server.server_close()
        for connection in self._connections:
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)

    def received(self, method: str) -> list[Call]:
        """The requests with this method so far. RENEW stands for renewals."""
        return [call for call in self.calls if method == ("RENEW" if call.path.endswith("/renew") else call.method)]


class TestCase(unittest.TestCase):
    def member(self, respond: Any) -> Member:
        """Starts a member that stops at the end of the test."""
        member = Member(respond)
        self.addCleanup(member.stop)
        return member

    def eventually(self, condition: Callable[[], Any], message: str, seconds: float = 20) -> Any:
        """Returns the result of the condition as soon as it is true."""
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            result = condition()
            if result:
                return result
            time.sleep(0.02)
        return self.fail(f"not within {seconds} s: {message}")


def error(reason: str, retryable: bool) -> dict[str, Any]:
    return {"reason": reason, "message": "a test", "retryable": retryable}


def key(lease: int, sequence: int) -> dict[str, int]:
    """The request key of an early write of a registration."""
    return {"leaseId": lease, "sequence": sequence, "ackedBelow": 1}


def instance(id: str, **fields: Any) -> dict[str, Any]:
    """An instance as in a response of a member."""
    return {
        "service": "web",
        "id": id,
        "endpoints": [{"address": "10.0.0.5", "port": 8080, "protocol": ""}],
        "version": "",
        "region": "",
        "zone": "",
        "weight": 100,
        "tags": [],
        "metadata": {},
        "health": "passing",
        "availability": "enabled",
        "liveness": "live",
        **fields,
    }


def unused_address() -> str:
    """An address at which no server listens."""
    with socket.socket() as sock:
        sock.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{sock.getsockname()[1]}"


class RealCluster:
    """Members that `quorate dev` starts."""

    def __init__(self, *arguments: str, lowest_port: int = 18700) -> None:
        self._directory = tempfile.TemporaryDirectory()
        self.data = Path(self._directory.name)
        self._base_port = free_base_port(lowest_port)
        self._arguments = arguments
        self.start()

    def start(self) -> None:
        command = [BINARY or "", "dev", "--base-port", str(self._base_port), "--data-dir", str(self.data / "members")]
        with open(self.data / "log", "wb") as log:
            self._process = subprocess.Popen([*command, *self._arguments], stdout=subprocess.PIPE, stderr=log)
        assert self._process.stdout is not None
        if self._process.stdout.readline() != b"ready\n":
            self.stop()
            raise RuntimeError(f"the cluster did not start: {self.log()}")
        found = re.findall(r"pid (\d+), clients (\S+),", self.log())
        self.pids = {address: int(pid) for pid, address in found}
        self.addresses = list(self.pids)

    def log(self) -> str:
        return (self.data / "log").read_text()

    def signal(self, address: str, number: signal.Signals) -> None:
        os.kill(self.pids[address], number)
        if number == signal.SIGKILL:
            del self.pids[address]

    def stop(self) -> None:
        self._process.send_signal(signal.SIGINT)
        self._wait()

    def remove(self) -> None:
        # Faster than `stop`, which lets the members complete their work.
        for address in list(self.pids):
            self.signal(address, signal.SIGKILL)
        self._wait()
        self._directory.cleanup()

    def _wait(self) -> None:
        assert self._process.stdout is not None
        self._process.wait(30)
        self._process.stdout.close()


def free_base_port(lowest: int) -> int:
    """Returns a base port for `quorate dev`, outside the range that systems use for outgoing connections."""
    for base in range(lowest, 19900, 10):
        try:
            for port in (*range(base + 1, base + 6), *range(base + 101, base + 106)):
                with socket.socket() as sock:
                    sock.bind(("127.0.0.1", port))
            return base
        except OSError:
            continue
    raise RuntimeError("no free ports")
