"""A minimal client of the Kubernetes API."""

from __future__ import annotations

import contextlib
import http.client
import json
import ssl
import threading
import time
from pathlib import Path

from . import HOST, PATIENCE

# On a busy machine, requests to etcd time out at times.
ATTEMPTS = 5


class Api:
    """Sends requests with the token of an administrator."""

    def __init__(self, port: int, authority: Path, token: str):
        self._port = port
        self._tls = ssl.create_default_context(cafile=authority)
        self._token = token

    def request(self, method: str, path: str, body: dict | None = None) -> dict | None:
        """Returns None if the object is missing or conflicts, or if its namespace is being deleted.

        PATCH sends a merge patch.
        """
        for _ in range(ATTEMPTS):
            with contextlib.closing(self._send(method, path, body, timeout=PATIENCE)) as connection:
                response = connection.getresponse()
                text = response.read()
            if response.status != 429 and response.status < 500:
                break
            time.sleep(1)
        if response.status in (404, 409) or (response.status == 403 and b"NamespaceTerminating" in text):
            return None
        assert response.status < 300, f"{method} {path}: {response.status} {text!r}"
        return json.loads(text)

    def mirror(self, path: str) -> Mirror:
        """Keeps a copy of the collection at `path`."""
        return Mirror(self, path)

    def events(self, path: str, version: str):
        """Yields the changes of a collection after `version`, until the server ends the watch."""
        connection = self._send("GET", f"{path}?watch=true&resourceVersion={version}", None, timeout=None)
        try:
            yield from map(json.loads, connection.getresponse())
        finally:
            connection.close()

    def _send(self, method: str, path: str, body: dict | None, timeout: float | None) -> http.client.HTTPSConnection:
        connection = http.client.HTTPSConnection(HOST, self._port, context=self._tls, timeout=timeout)
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": kind}
        connection.request(method, path, None if body is None else json.dumps(body), headers)
        return connection


class Mirror:
    """A collection that a watch keeps current. `objects` maps UIDs to objects, and is replaced with each change."""

    def __init__(self, api: Api, path: str):
        self.objects: dict[str, dict] = {}
        threading.Thread(target=self._follow, args=(api, path), daemon=True).start()

    def find(self, namespace: str, name: str) -> dict | None:
        for found in self.objects.values():
            if (found["metadata"]["namespace"], found["metadata"]["name"]) == (namespace, name):
                return found
        return None

    def _follow(self, api: Api, path: str) -> None:
        while True:
            try:
                listed = api.request("GET", path)
                self.objects = {item["metadata"]["uid"]: item for item in listed["items"]}
                for event in api.events(path, listed["metadata"]["resourceVersion"]):
                    if event.get("type") not in ("ADDED", "MODIFIED", "DELETED"):
                        break
                    uid = event["object"]["metadata"]["uid"]
                    objects = {**self.objects, uid: event["object"]}
                    if event["type"] == "DELETED":
                        del objects[uid]
                    self.objects = objects
            except (AssertionError, OSError, http.client.HTTPException):
                time.sleep(1)
