"""Registers two services with /simple, and calls them through a member: python3 simple_calls.py"""

import json
import os
import signal
import sys
import threading
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

MEMBER = os.environ.get("QUORATE_ENDPOINTS", "127.0.0.1:7301").split(",")[0]
RESPONSES = {"prices": {"price": 7}, "stock": {"count": 3}}


def send(method, path, body=None):
    """Returns the JSON of the response."""
    connection = HTTPConnection(MEMBER, timeout=10)
    connection.request(method, path, json.dumps(body or {}))
    return json.load(connection.getresponse())


def start(name):
    """Starts a service on a free port, and returns its description."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.end_headers()
            self.wfile.write(json.dumps(RESPONSES[name]).encode())

        def log_message(self, *_):
            pass

    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return {"name": name, "address": f"127.0.0.1:{server.server_port}", "version": "1.0"}


def check(step, response, expected):
    print("ok    " if response == expected else "WRONG ", step, response)
    return response == expected


signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))  # Runs the `finally` block.
services = [start(name) for name in RESPONSES]
results = []
try:
    for service in services:
        registered = {"status": "success", "message": "Service registered successfully"}
        results.append(check("register", send("POST", "/simple/register", service), registered))

    # A GET request may have a body here.
    found = send("GET", "/simple/query", {"conditions": [{"name": "prices"}, {"name": "stock"}]})
    results.append(check("query", found, {"status": "success", "data": services}))

    called = send("POST", "/simple/invoke", {"service_metadata": services[0]})
    results.append(check("invoke", called, {"status": "success", "data": {"price": 7}}))

    called = send("POST", "/simple/dispatch", {"service_metadata_list": services})
    expected = [{"status": "success", "data": data} for data in RESPONSES.values()]
    results.append(check("dispatch", called, {"status": "success", "response_list": expected}))

    data = [response["data"] for response in called["response_list"]]
    combined = send("POST", "/simple/aggregate", {"response_list": data})
    results.append(check("aggregate", combined, {"status": "success", "data": {"price": [7], "count": [3]}}))
finally:
    for service in services:
        # Without a TTL, an instance stays registered until it is removed.
        send("DELETE", f"/v1/services/{service['name']}/instances/{service['address']}")
sys.exit(not all(results))
