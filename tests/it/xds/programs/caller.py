"""Usage: caller.py IP PORT (http ENVOY | grpc ENVOY | xds)

Calls services by name: with HTTP/1.1 or gRPC through the Envoy at the address ENVOY, or with the xDS client of grpcio
and the file in GRPC_XDS_BOOTSTRAP. It keeps its connections open, and never repeats a request.

The test controls it with POST requests to IP and PORT. Each response counts the calls that were `served`, by the port
of the backend, and those that have `failed`, by their error.

    /send    {"name": "web", "count": 100}   makes these calls
    /open    {"name": "web"}                 opens a gRPC channel, without a call
    /load    {"name": "web", "pauseMs": 0}   starts continuous calls
    /counts  {}                              returns the results of the continuous calls
    /stop    {}                              ends them, and returns the same
"""

from __future__ import annotations

import functools
import http.client
import http.server
import json
import os
import sys
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import grpc

# Concurrent calls.
THREADS = 4

# Longer than any call takes on a busy machine.
TIMEOUT_SECONDS = 10


class CallError(Exception):
    pass


class HttpClient:
    def __init__(self, envoy: str) -> None:
        self.envoy = envoy
        self.local = threading.local()

    def call(self, name: str) -> str:
        if not hasattr(self.local, "connection"):
            self.local.connection = http.client.HTTPConnection(self.envoy, timeout=TIMEOUT_SECONDS)
        connection = self.local.connection
        try:
            connection.request("GET", "/", headers={"Host": name.encode()})
            response = connection.getresponse()
            body = response.read().decode()
        except (OSError, http.client.HTTPException) as error:
            connection.close()
            raise CallError(repr(error)) from error
        if response.status != 200:
            raise CallError(f"{response.status} {body}")
        return body


class GrpcClient:
    def __init__(self, envoy: str | None) -> None:
        self.envoy = envoy
        self.channels: dict[str, grpc.Channel] = {}

    def channel(self, name: str) -> grpc.Channel:
        if name not in self.channels:
            # This also turns off the transparent retries.
            options = [("grpc.enable_retries", 0), *([("grpc.default_authority", name)] if self.envoy else [])]
            self.channels.setdefault(name, grpc.insecure_channel(self.envoy or f"xds:///{name}", options))
        return self.channels[name]

    def call(self, name: str) -> str:
        try:
            return self.channel(name).unary_unary("/test.Backend/Call")(b"", timeout=TIMEOUT_SECONDS).decode()
        except grpc.RpcError as error:
            raise CallError(f"{error.code().name} {error.details()}") from error


class Results:
    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.counts: dict[str, Counter[str]] = {"served": Counter(), "failed": Counter()}

    def call(self, client: HttpClient | GrpcClient, name: str) -> None:
        try:
            kind, outcome = "served", client.call(name)
        except CallError as error:
            kind, outcome = "failed", str(error)
        with self.lock:
            self.counts[kind][outcome] += 1

    def encode(self) -> bytes:
        with self.lock:
            return json.dumps(self.counts).encode()


class Caller:
    def __init__(self, client: HttpClient | GrpcClient) -> None:
        self.client = client
        self.senders = ThreadPoolExecutor(THREADS)
        self.load = Results()
        self.load_threads: list[threading.Thread] = []
        self.stopping = threading.Event()

    def run(self, command: str, request: dict[str, Any]) -> Results:
        if command == "/send":
            results = Results()
            list(self.senders.map(functools.partial(results.call, self.client), [request["name"]] * request["count"]))
            return results
        if command == "/open":
            assert isinstance(self.client, GrpcClient)
            # Subscribing to the state would start a thread for each channel, which polls.
            self.client.channel(request["name"])._channel.check_connectivity_state(True)
        elif command == "/load":
            self.load_threads = [threading.Thread(target=self.keep_calling, args=[request]) for _ in range(THREADS)]
            for thread in self.load_threads:
                thread.start()
        elif command == "/stop":
            self.stopping.set()
            for thread in self.load_threads:
                thread.join()
        return self.load

    def keep_calling(self, request: dict[str, Any]) -> None:
        while not self.stopping.wait(request["pauseMs"] / 1000):
            self.load.call(self.client, request["name"])


def main(ip: str, port: str, protocol: str, envoy: str | None = None) -> None:
    # gRPC would send its connections to a proxy of the machine.
    for variable in ("grpc_proxy", "https_proxy", "http_proxy"):
        os.environ.pop(variable, None)
    caller = Caller(HttpClient(envoy) if protocol == "http" and envoy else GrpcClient(envoy))

    class Control(http.server.BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            request = json.loads(self.rfile.read(int(self.headers["content-length"])))
            body = caller.run(self.path, request).encode()
            self.send_response_only(200)
            self.send_header("content-length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    class Server(http.server.HTTPServer):
        def server_bind(self) -> None:
            """Binds without the reverse DNS lookup of the base class."""
            self.socket.bind(self.server_address)

    server = Server((ip, int(port)), Control)
    print("ready", flush=True)
    server.serve_forever()


if __name__ == "__main__":
    main(*sys.argv[1:])
