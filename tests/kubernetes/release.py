"""A release of the chart in a namespace of its own, as a user sees it."""

from __future__ import annotations

import base64
import contextlib
import functools
import http.client
import itertools
import json
import os
import re
import secrets
import shlex
import ssl
import subprocess
import threading
import unittest
from pathlib import Path

from stand_in import PATIENCE, REPOSITORY, eventually, run
from stand_in.control_plane import ControlPlane
from stand_in.dns import Dns, resolver_configuration
from stand_in.image import Image
from stand_in.node import Node
from stand_in.pod import Pod

CHART = REPOSITORY / "deploy/helm"
RELEASE_THREE = "193f3725"

# Shared by all tests.
control_plane: ControlPlane
node: Node
# The control planes that single tests have started, for all later tests.
further_control_planes: list[ControlPlane] = []

_namespaces = (f"test-{number}" for number in itertools.count(1))


def start_kubernetes(directory: Path, binaries: dict[str, str | Path]) -> None:
    """Also makes this process resolve names as a pod does."""
    global control_plane, node
    os.umask(0o022)
    image = Image(directory / "image", binaries)
    control_plane = ControlPlane(directory / "control-plane")
    control_plane.start()
    Dns(control_plane.api)
    node = Node(directory / "node", control_plane, image)
    (directory / "resolv.conf").write_text(resolver_configuration("default"))
    run("mount", "--bind", directory / "resolv.conf", "/etc/resolv.conf")


def stop_kubernetes() -> None:
    """Waits for the pods of the deleted namespaces first, because the node fails without an API server."""
    eventually("the end of all pods", node.is_empty)
    for running in (control_plane, *further_control_planes):
        running.stop()


def manual(heading: str) -> list[str]:
    """The commands in a section of docs/operate/kubernetes.md."""
    page = (REPOSITORY / "docs/operate/kubernetes.md").read_text()
    section = page.split(f"\n## {heading}\n")[1].split("\n## ")[0]
    blocks = re.findall(r"```console\n(.*?)```", section, re.DOTALL)
    return [command.strip() for block in blocks for command in re.split(r"^\$ ", block, flags=re.MULTILINE)[1:]]


def installation() -> list[str]:
    """The commands of the manual that write values.yaml, and install the chart with it."""
    return [command for command in manual("Install") if "values.yaml" in command]


@functools.cache
def add_released_image(binary: str) -> None:
    """The image of 0.4.0. Its Jobs record the cluster with the current `quorate-kubernetes`."""
    binaries = {"quorate": binary, "quorate-kubernetes": node.image.programs / "quorate-kubernetes"}
    node.images.append(Image(node.directory.parent / "released-image", binaries, "0.4.0"))


class Namespace(unittest.TestCase):
    """Each test has a namespace with the Pod Security level `restricted`, and a shell in a directory of its own."""

    def setUp(self) -> None:
        self.namespace = next(_namespaces)
        self.directory = node.directory.parent / self.namespace
        self.directory.mkdir()
        (self.directory / "deploy").symlink_to(CHART.parent)
        control_plane.write_kubeconfig(self.directory / "kubeconfig")
        self.environment = {
            "PATH": f"{node.image.programs}:{os.environ['PATH']}",
            "HOME": str(self.directory),
            "KUBECONFIG": str(self.directory / "kubeconfig"),
        }
        self.follow(command for command in manual("Install") if "namespace registry" in command)
        self.addCleanup(self.shell, f"kubectl delete namespace {self.namespace} --wait=false")
        labels = " ".join(f"pod-security.kubernetes.io/{mode}=restricted" for mode in ("enforce", "warn"))
        self.shell(f"kubectl label namespace {self.namespace} {labels}")

    def run(self, result=None):
        """Prints the errors of a failed test at once, with the ends of its logs."""
        super().run(result)
        errors = [text for test, text in result.failures + result.errors if test is self]
        if errors:
            print(*errors)
            for pod in self.pods()[-12:]:
                print(f"--- {pod.log.name}", *pod.log.read_text().splitlines()[-12:], sep="\n", flush=True)

    def shell(self, command: str) -> str:
        """Runs a command line that must succeed, and returns its output."""
        return run("bash", "-euo", "pipefail", "-c", self.patient(command), cwd=self.directory, env=self.environment)

    def refused(self, command: str) -> str:
        """Runs a command line that must fail, and returns its error."""
        words = ["bash", "-c", self.patient(command)]
        finished = subprocess.run(words, cwd=self.directory, env=self.environment, capture_output=True, text=True)
        self.assertNotEqual(finished.returncode, 0, f"{command} has succeeded")
        return finished.stderr

    def follow(self, commands) -> None:
        """Runs commands of the manual in this namespace. The stand-in replaces `kubectl exec`."""
        for command in commands:
            local = re.sub(r"\bregistry\b", self.namespace, command)
            self.shell(re.sub(r"kubectl exec (\S+) --", lambda found: shlex.join(self.pod(found[1]).enter), local))

    def with_released_chart(self, command: str) -> str:
        """The same command with the chart and the image of 0.4.0."""
        binary = os.environ.get("QUORATE_RELEASE_THREE") or self.skipTest("QUORATE_RELEASE_THREE is not set")
        add_released_image(binary)
        try:
            self.shell(f"mkdir -p old; git -C {REPOSITORY} archive {RELEASE_THREE} deploy/helm | tar -x -C old")
        except AssertionError:
            self.skipTest("the history lacks version 0.4.0")
        return command.replace("deploy/helm", "old/deploy/helm")

    def secret(self, name: str, key: str) -> str:
        return base64.b64decode(self.get(f"secret/{name}")["data"][key]).decode()

    def get(self, what: str) -> dict:
        return json.loads(self.shell(f"kubectl get {what} --output json"))

    def pods(self) -> list[Pod]:
        """All pods that this namespace has ever had."""
        return [pod for pod in node.pods if pod.namespace == self.namespace]

    def pod(self, name: str) -> Pod:
        return node.pod(self.namespace, name)

    def logs(self) -> str:
        return "".join(pod.log.read_text() for pod in self.pods())

    def put_token(self, name: str) -> str:
        """Creates or renews the Secret `quorate-NAME` and the file NAME.token. Returns the token."""
        token = f"qrt_{secrets.token_hex(6)}_{secrets.token_hex(32)}"
        (self.directory / f"{name}.token").write_text(token)
        self.put_secret(f"quorate-{name}", {"token": f"{name}.token"})
        return token

    def put_secret(self, name: str, files: dict[str, str]) -> None:
        sources = " ".join(f"--from-file={key}={file}" for key, file in files.items())
        create = f"kubectl create secret generic {name} {sources} --dry-run=client --output json"
        self.shell(f"{create} | kubectl apply --server-side --force-conflicts -f -")

    def define_monitoring_kinds(self) -> None:
        """Stands in for the definitions of the Prometheus Operator, and accepts every spec."""
        schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
        for kind in ("ServiceMonitor", "PrometheusRule"):
            definition = {
                "apiVersion": "apiextensions.k8s.io/v1",
                "kind": "CustomResourceDefinition",
                "metadata": {"name": f"{kind.lower()}s.monitoring.coreos.com"},
                "spec": {
                    "group": "monitoring.coreos.com",
                    "scope": "Namespaced",
                    "names": {"kind": kind, "plural": f"{kind.lower()}s"},
                    "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
                },
            }
            (self.directory / "kind.json").write_text(json.dumps(definition))
            self.shell("kubectl apply -f kind.json")
            eventually(kind, lambda: self.shell("kubectl wait --for condition=Established -f kind.json"))

    def patient(self, command: str) -> str:
        """Adds the patience of the tests to a command of Helm."""
        is_waiting = re.match(r"helm (install|upgrade|rollback|uninstall) ", command) and "--timeout" not in command
        return f"{command} --timeout {PATIENCE}s" if is_waiting else command


class Release:
    """The members of a release, as their administrator sees them.

    It uses the certificates and `admin.token` if the directory of the test has them, and otherwise creates a token.
    """

    def __init__(self, test: Namespace, name: str = "quorate", *, is_open: bool = False):
        self.name = name
        self.service = f"{name}.{test.namespace}.svc"
        self.token = None
        self._tls = None
        self._test = test
        if is_open:
            return
        if (test.directory / "admin.token").exists():
            self.token = (test.directory / "admin.token").read_text()
            self.trust(test.directory / "certificates/ca.pem")
        else:
            self.token = eventually("a token", lambda: self.execute(0, "token", "create", "--role=admin")).strip()
            self.trust_secret()

    def trust(self, authority: Path) -> None:
        self.authority = authority
        self._tls = ssl.create_default_context(cafile=authority)

    def trust_secret(self) -> None:
        """Trusts the CAs of the cluster secret that the first member has now."""
        authority = self._test.directory / f"{self.name}-ca.pem"
        authority.write_text(run(*self.pod(0).enter, "quorate", "secret", "ca"))
        self.trust(authority)

    def host(self, ordinal: int) -> str:
        return f"{self.name}-{ordinal}.{self.name}-members.{self._test.namespace}.svc"

    def pod(self, ordinal: int) -> Pod:
        return self._test.pod(f"{self.name}-{ordinal}")

    def connect(self, host: str, port: int = 7300) -> http.client.HTTPConnection:
        if self._tls:
            return http.client.HTTPSConnection(host, port, timeout=10, context=self._tls)
        return http.client.HTTPConnection(host, port, timeout=10)

    def request(self, host: str, path: str, *, method="GET", body=None, token=..., port=7300) -> tuple[int, str]:
        """Returns the status and the body. The default token is that of the administrator."""
        token = self.token if token is ... else token
        with contextlib.closing(self.connect(host, port)) as connection:
            try:
                connection.request(method, path, body, {"Authorization": f"Bearer {token}"} if token else {})
                response = connection.getresponse()
                return response.status, response.read().decode()
            except http.client.HTTPException as error:
                raise ConnectionError(error) from error

    def json(self, host: str, path: str, **options) -> dict:
        status, body = self.request(host, path, **options)
        assert status == 200, f"{host}{path}: {status} {body}"
        return json.loads(body)

    def register(self, service: str, instance: str) -> str:
        """Returns the id of the cluster that has acknowledged the write."""
        body = json.dumps({"endpoints": [{"address": "192.0.2.1", "port": 8080}]})
        response = self.json(self.service, f"/v1/services/{service}/instances/{instance}", method="PUT", body=body)
        return response["header"]["clusterId"]

    def execute(self, ordinal: int, *arguments: str) -> str:
        """Runs a client command in the container of a member, as `kubectl exec` would."""
        assert self.pod(ordinal).process, "the pod has not started"
        return run(*self.pod(ordinal).enter, "quorate", *arguments, "--timeout", "60s")

    def instances(self, ordinal: int, service: str) -> set[str]:
        listed = json.loads(self.execute(ordinal, "instances", service, "--output", "json"))
        return {instance["id"] for instance in listed["instances"]}

    def members(self, ordinal: int = 0) -> dict[str, dict]:
        """By host."""
        members = self.json(self.host(ordinal), "/v1/members")["members"]
        by_host = {member["peerAddress"].removesuffix(":7400"): member for member in members}
        assert len(by_host) == len(members), members
        return by_host

    def voters(self) -> int:
        return sum(member["voter"] for member in self.members().values())

    def wait_for_voters(self, count: int) -> str:
        """Waits until exactly the first `count` pods are members, vote, and are ready. Returns their cluster id."""

        def cluster_ids() -> set[str]:
            members = self.members()
            assert set(members) == {self.host(ordinal) for ordinal in range(count)}, members
            assert all(member["voter"] for member in members.values()), members
            statuses = [self.json(host, "/v1/status") for host in members]
            assert all(status["ready"] for status in statuses), statuses
            state = self._test.get(f"statefulset/{self.name}")["status"]
            assert state["replicas"] == state.get("readyReplicas") == state.get("updatedReplicas") == count, state
            return {status["header"]["clusterId"] for status in statuses}

        found = eventually(f"{count} voters", cluster_ids)
        assert len(found) == 1, f"several clusters: {found}"
        return found.pop()

    def stop_pods(self, *ordinals: int) -> None:
        """Deletes pods, and returns when their successors exist, whose start the test delays."""
        old = {ordinal: self.pod(ordinal) for ordinal in ordinals}
        # kubectl waits by name, and can wait forever for the deletion of a successor.
        self._test.shell(f"kubectl delete --wait=false {' '.join(f'pod/{pod.name}' for pod in old.values())}")
        eventually("new pods", lambda: all(self.pod(n) is not old[n] for n in ordinals))

    def delete_pods(self, *ordinals: int, with_volumes: bool = False) -> None:
        """Returns when their successors have started."""
        old = {ordinal: self.pod(ordinal) for ordinal in ordinals}
        pods = [f"pod/{self.name}-{ordinal}" for ordinal in ordinals]
        claims = [f"pvc/data-{self.name}-{ordinal}" for ordinal in ordinals if with_volumes]
        self._test.shell(f"kubectl delete --wait=false {' '.join(claims + pods)}")
        eventually("new pods", lambda: all(self.pod(n) is not old[n] and self.pod(n).process for n in ordinals))


class Writer:
    """Registers one instance after the other through the Service, and records the acknowledged ones."""

    def __init__(self, cluster: Release):
        self.acknowledged: list[str] = []
        self.cluster_ids: set[str] = set()
        self._cluster = cluster
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._write)
        self._thread.start()

    def stop(self) -> None:
        self._stopped.set()
        self._thread.join()

    def wait_for_progress(self) -> None:
        before = len(self.acknowledged)
        eventually("further writes", lambda: len(self.acknowledged) >= before + 3)

    def _write(self) -> None:
        for number in itertools.count():
            if self._stopped.wait(0.2):
                return
            with contextlib.suppress(AssertionError, OSError):
                self.cluster_ids.add(self._cluster.register("written", f"write-{number}"))
                self.acknowledged.append(f"write-{number}")
