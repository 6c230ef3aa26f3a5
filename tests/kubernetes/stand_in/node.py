"""Stands in for the scheduler, a storage driver and the kubelet: one node runs all pods that the controllers create."""

from __future__ import annotations

import contextlib
import http.server
import os
import ssl
import threading
import time
import traceback
from pathlib import Path
from urllib.parse import urlsplit

from . import HOST
from .control_plane import ControlPlane
from .image import Image
from .pod import TICK, Pod


class Node:
    """Ignores the pods that are created for other nodes. Each node needs its own range of numbers for its pods."""

    name = "node"

    def __init__(self, directory: Path, control_plane: ControlPlane, image: Image, first_number: int = 0):
        (directory / "logs").mkdir(parents=True)
        self.directory = directory
        self.api = control_plane.api
        self.image = image
        # Tests of upgrades add those of releases.
        self.images = [image]
        self.api_address = {"KUBERNETES_SERVICE_HOST": HOST, "KUBERNETES_SERVICE_PORT": str(control_plane.port)}
        self._first_number = first_number
        self.pod_objects = self.api.mirror("/api/v1/pods")
        self.secrets = self.api.mirror("/api/v1/secrets")
        # All pods that have ever existed, the oldest first.
        self.pods: list[Pod] = []
        self._threads: list[threading.Thread] = []
        self._holds: list[tuple[str, str, tuple[str, ...]]] = []
        status = {
            "addresses": [{"type": "InternalIP", "address": HOST}],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": self._serve_logs(control_plane)}},
        }
        self.api.request("POST", "/api/v1/nodes", {"metadata": {"name": self.name}, "status": status})
        _spawn(self._start_pods)

    def pod(self, namespace: str, name: str) -> Pod:
        """The latest pod with this name."""
        return [pod for pod in self.pods if (pod.namespace, pod.name) == (namespace, name)][-1]

    def is_empty(self) -> bool:
        return not self._own_pods() and not any(thread.is_alive() for thread in self._threads)

    @contextlib.contextmanager
    def holding(self, stage: str, namespace: str, *prefixes: str):
        """Delays the `start` of the pods whose names have these prefixes, or the report of their `result`."""
        self._holds.append((stage, namespace, prefixes))
        try:
            yield
        finally:
            self._holds.remove((stage, namespace, prefixes))

    def holds(self, stage: str, pod: Pod) -> bool:
        return any(hold[:2] == (stage, pod.namespace) and pod.name.startswith(hold[2]) for hold in self._holds[:])

    def _own_pods(self) -> dict[str, dict]:
        pods = self.pod_objects.objects.items()
        return {uid: pod for uid, pod in pods if pod["spec"].get("nodeName", self.name) == self.name}

    def _start_pods(self) -> None:
        started = set()
        while True:
            for uid, found in self._own_pods().items():
                if uid not in started:
                    started.add(uid)
                    self.pods.append(Pod(self, found, self._first_number + len(self.pods)))
                    self._threads.append(_spawn(self.pods[-1].run))
            time.sleep(TICK)

    def _serve_logs(self, control_plane: ControlPlane) -> int:
        """Serves the requests of the API server for `kubectl logs`, and returns the port."""
        node = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                _, _, namespace, name, _ = urlsplit(self.path).path.split("/")
                self.send_response(200)
                log = node.pod(namespace, name).log.read_bytes()
                self.send_header("Content-Length", str(len(log)))
                self.end_headers()
                self.wfile.write(log)

            def log_message(self, *_: object) -> None:
                pass

        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(control_plane.certificate, control_plane.key)
        server = http.server.ThreadingHTTPServer((HOST, 0), Handler)
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        _spawn(server.serve_forever)
        return server.server_port


def _spawn(work) -> threading.Thread:
    """Runs `work` in a thread. An error of the stand-in ends the whole run, instead of a timeout much later."""

    def guarded() -> None:
        try:
            work()
        except Exception:  # noqa: BLE001
            traceback.print_exc()
            os._exit(1)

    thread = threading.Thread(target=guarded, daemon=True)
    thread.start()
    return thread
