"""Both sides of the sync, as their users see them: a namespace of Kubernetes, and a cluster of Quorate."""

from __future__ import annotations

import contextlib
import http.client
import itertools
import json
import os
import secrets
import ssl
import subprocess
from pathlib import Path

from stand_in import HOST, PATIENCE, eventually, run
from stand_in.api import Api

LABEL = {"quorate.io/sync": "true"}
PORTS = [{"name": "http", "port": 80, "targetPort": "web"}, {"name": "grpc", "port": 90, "targetPort": 9090}]

_GROUPS = {"endpointslices": "/apis/discovery.k8s.io/v1", "serviceentries": "/apis/networking.istio.io/v1"}
_ports = itertools.count(20000, 2)


class Workloads:
    """Services and pods in a new namespace. No node runs these pods: a test reports their status, as a kubelet does."""

    def __init__(self, api: Api, namespace: str):
        self.api = api
        self.namespace = namespace
        for zone in "ab":
            node = {"name": f"worker-{zone}", "labels": {"topology.kubernetes.io/zone": zone}}
            api.request("POST", "/api/v1/nodes", {"metadata": node})
        api.request("POST", "/api/v1/namespaces", {"metadata": {"name": namespace}})
        eventually("the service account", lambda: self.get("serviceaccounts", "default"))

    def path(self, resource: str) -> str:
        return f"{_GROUPS.get(resource, '/api/v1')}/namespaces/{self.namespace}/{resource}"

    def get(self, resource: str, name: str) -> dict | None:
        return self.api.request("GET", f"{self.path(resource)}/{name}")

    def all(self, resource: str) -> dict[str, dict]:
        return {item["metadata"]["name"]: item for item in self.api.request("GET", self.path(resource))["items"]}

    def create(self, resource: str, body: dict) -> None:
        assert self.api.request("POST", self.path(resource), body), f"cannot create {body}"

    def patch(self, resource: str, name: str, body: dict) -> None:
        assert self.api.request("PATCH", f"{self.path(resource)}/{name}", body), f"cannot patch {name}"

    def delete(self, resource: str, name: str, **options: object) -> None:
        """A pod keeps terminating, unless `gracePeriodSeconds` is 0."""
        assert self.api.request("DELETE", f"{self.path(resource)}/{name}", options), f"cannot delete {name}"

    def add_service(self, name: str, labels: dict[str, str] = LABEL, **spec: object) -> None:
        spec = {"selector": {"app": name}, "ports": PORTS, **spec}
        self.create("services", {"metadata": {"name": name, "labels": labels}, "spec": spec})

    def add_pod(self, name: str, address: str, *, zone="a", version="1.0", port=8080, is_ready=True) -> None:
        """The pod `web-1` belongs to the Service `web`."""
        labels = {"app": name.rpartition("-")[0], "app.kubernetes.io/version": version}
        container = {"name": "app", "image": "app", "ports": [{"name": "web", "containerPort": port}]}
        spec = {"nodeName": f"worker-{zone}", "containers": [container]}
        self.create("pods", {"metadata": {"name": name, "labels": labels}, "spec": spec})
        self.report(name, is_ready, podIP=address, podIPs=[{"ip": address}])

    def report(self, pod: str, is_ready: bool, **status: object) -> None:
        status = {"phase": "Running", "conditions": [{"type": "Ready", "status": str(is_ready)}], **status}
        self.patch("pods", f"{pod}/status", {"status": status})

    def slices(self, service: str) -> list[dict]:
        selected = f"{self.path('endpointslices')}?labelSelector=kubernetes.io/service-name%3D{service}"
        return self.api.request("GET", selected)["items"]

    def addresses(self, service: str) -> list[str]:
        """The addresses to which kube-proxy would forward."""
        return sorted(address for found in self.slices(service) for address in ready_addresses(found))

    def addresses_by_service(self) -> dict[str, list[str]]:
        return {service: self.addresses(service) for service in self.all("services")}

    def versions(self) -> dict[str, str]:
        """Changes with each write of a Service or a slice."""
        objects = [found for resource in ("services", "endpointslices") for found in self.all(resource).values()]
        return {found["metadata"]["name"]: found["metadata"]["resourceVersion"] for found in objects}


def ready_addresses(endpoint_slice: dict) -> list[str]:
    return [found["addresses"][0] for found in endpoint_slice["endpoints"] or [] if found["conditions"]["ready"]]


class Catalog:
    """A namespace of Quorate, through the HTTP API of one member."""

    def __init__(self, host: str, port: int, authority: Path, token: str, namespace: str):
        self.namespace = namespace
        self._address = host, port
        self._tls = ssl.create_default_context(cafile=authority)
        self._headers = {"Authorization": f"Bearer {token}"}

    @contextlib.contextmanager
    def open(self, method: str, path: str, body: dict | None = None):
        """Yields a successful response."""
        connection = http.client.HTTPSConnection(*self._address, context=self._tls, timeout=PATIENCE)
        with contextlib.closing(connection):
            connection.request(method, path, None if body is None else json.dumps(body), self._headers)
            response = connection.getresponse()
            assert response.status == 200, f"{method} {path}: {response.status} {response.read()!r}"
            yield response

    def request(self, method: str, path: str, body: dict | None = None) -> dict:
        with self.open(method, path, body) as response:
            return json.load(response)

    def call(self, method: str, path: str, body: dict | None = None) -> dict:
        """`path` begins with the name of a service."""
        return self.request(method, f"/v1/namespaces/{self.namespace}/services/{path}", body)

    def register(self, service: str, instance: str, address: str, **fields: object) -> None:
        endpoints = [{"address": address, "port": 5432, "protocol": "sql"}]
        self.call("PUT", f"{service}/instances/{instance}", {"endpoints": endpoints, **fields})

    def register_all(self, service: str, addresses: list[str]) -> None:
        """Uses each address as the id of its instance."""
        shared = {"namespace": self.namespace, "service": service, "zone": "a", "version": "1.0"}
        items = [{**shared, "id": found, "endpoints": [{"address": found, "port": 5432}]} for found in addresses]
        self.request("POST", "/v1/batch", {"atomic": True, "items": [{"register": item} for item in items]})

    def instances(self, service: str) -> dict[str, dict]:
        """In any state, by id."""
        return {instance["id"]: instance for instance in self.call("GET", service)["instances"]}

    def states(self, service: str) -> dict[str, str]:
        return {name: instance["availability"] for name, instance in self.instances(service).items()}

    def resolve(self, service: str) -> list[str]:
        """The ids in the default response."""
        return sorted(instance["id"] for instance in self.call("GET", f"{service}/instances")["instances"])

    def versions(self) -> dict[str, int]:
        """Changes with each change of an instance."""
        found = self.request("GET", f"/v1/instances?namespace={self.namespace}")["instances"]
        return {f"{instance['service']}/{instance['id']}": instance["modifyRevision"] for instance in found}


class Quorate:
    """Members outside Kubernetes, with a cluster secret. `directory` gets their files and logs."""

    def __init__(self, directory: Path, binary: Path, count: int = 1):
        self.directory = directory
        self.authority = directory / "ca.pem"
        secret = directory / "quorate.secret"
        self._binary = binary
        self._ports = list(itertools.islice(_ports, count))
        self._token = f"qrt_{secrets.token_hex(6)}_{secrets.token_hex(32)}"
        self._processes: dict[int, subprocess.Popen] = {}
        self.endpoints = [f"{HOST}:{port}" for port in self._ports]
        # For the client commands of an administrator.
        self.variables = {"QUORATE_ENDPOINTS": ",".join(self.endpoints), "QUORATE_SECRET_FILE": str(secret)}
        directory.mkdir()
        (directory / "admin.token").touch(mode=0o600)
        (directory / "admin.token").write_text(self._token)
        run(binary, "secret", "create", secret)
        self.authority.write_text(run(binary, "--secret-file", secret, "secret", "ca"))
        self.start()

    def catalog(self, namespace: str, member: int = 0) -> Catalog:
        return Catalog(HOST, self._ports[member], self.authority, self._token, namespace)

    def start(self) -> None:
        """Starts the members that are not running, and waits until all members are ready."""
        peers = [f"127.0.0.1:{port + 1}" for port in self._ports]
        for member, (client, peer) in enumerate(zip(self.endpoints, peers, strict=True)):
            if member in self._processes:
                continue
            settings = {
                "DATA_DIR": f"data-{member}",
                "LISTEN_CLIENT": client,
                "LISTEN_PEER": peer,
                "SECRET_FILE": "quorate.secret",
                "ADMIN_TOKEN_FILE": "admin.token",
                **({"PEERS": ",".join(peers)} if len(peers) > 1 else {}),
            }
            variables = {"PATH": os.environ["PATH"], **{f"QUORATE_{key}": value for key, value in settings.items()}}
            with (self.directory / f"member-{member}.log").open("a") as log:
                command = [self._binary, "server", "--standalone"]
                self._processes[member] = subprocess.Popen(command, cwd=self.directory, env=variables, stderr=log)
        catalogs = [self.catalog("default", member) for member in self._processes]
        eventually("ready members", lambda: all(found.request("GET", "/v1/status")["ready"] for found in catalogs))

    def kill(self, *members: int) -> None:
        """Without arguments, kills all members."""
        for member in members or list(self._processes):
            process = self._processes.pop(member)
            process.kill()
            process.wait()
