"""Stands in for the DNS of the cluster, with the real EndpointSlices.

There is no kube-proxy, so the name of each Service has the addresses of its ready endpoints.
"""

from __future__ import annotations

import random
import socket
import struct
import threading

from . import HOST
from .api import Api

# Not the usual domain, so that the tests fail if the chart assumes one.
DOMAIN = "cluster.test"

TYPE_A = b"\0\1"
NO_SUCH_NAME = 3


def resolver_configuration(namespace: str) -> str:
    """The resolv.conf of a pod."""
    return f"nameserver {HOST}\nsearch {namespace}.svc.{DOMAIN} svc.{DOMAIN} {DOMAIN}\noptions ndots:5\n"


class Dns:
    def __init__(self, api: Api):
        self._slices = api.mirror("/apis/discovery.k8s.io/v1/endpointslices")
        self._socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self._socket.bind((HOST, 53))
        threading.Thread(target=self._serve, daemon=True).start()

    def addresses(self, name: str) -> list[str]:
        found = []
        for item in self._slices.objects.values():
            service = item["metadata"]["labels"]["kubernetes.io/service-name"]
            service = f"{service}.{item['metadata']['namespace']}.svc.{DOMAIN}"
            for endpoint in item.get("endpoints") or []:
                if endpoint["conditions"].get("ready") and name in (service, f"{endpoint.get('hostname')}.{service}"):
                    found += endpoint["addresses"]
        return random.sample(found, len(found))

    def _serve(self) -> None:
        while True:
            query, sender = self._socket.recvfrom(512)
            self._socket.sendto(self._respond(query), sender)

    def _respond(self, query: bytes) -> bytes:
        labels, position = [], 12
        while length := query[position]:
            labels.append(query[position + 1 : position + 1 + length].decode().lower())
            position += 1 + length
        addresses = self.addresses(".".join(labels))
        answers = addresses if query[position + 1 : position + 3] == TYPE_A else []
        flags = 0x8580 | (0 if addresses else NO_SUCH_NAME)
        header = query[:2] + struct.pack("!HHHHH", flags, 1, len(answers), 0, 0)
        # Each record points to the name in the question, and has the class IN and the TTL 0.
        records = [struct.pack("!HHHIH", 0xC00C, 1, 1, 0, 4) + socket.inet_aton(address) for address in answers]
        return header + query[12 : position + 5] + b"".join(records)
