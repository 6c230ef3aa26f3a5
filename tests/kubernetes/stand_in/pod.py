"""The life of one pod: scheduling, init containers, one container with probes, restarts, and termination."""

from __future__ import annotations

import contextlib
import http.client
import shutil
import ssl
import subprocess
import time
from typing import TYPE_CHECKING

from . import eventually
from .container import Sandbox, environment, expand
from .volumes import NotYet, Volumes

if TYPE_CHECKING:
    from .node import Node

TICK = 0.2

# The kubelet's first delay before a restart. The stand-in does not double it.
RESTART_DELAY = 10

# The kubelet does not verify certificates either.
PROBE_TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
PROBE_TLS.check_hostname = False
PROBE_TLS.verify_mode = ssl.CERT_NONE


class Deleted(Exception):
    """The pod is being deleted."""


class Probe:
    """An HTTP probe. Without a definition it always passes."""

    def __init__(self, container: dict, kind: str, address: str):
        self._definition = container.get(kind)
        self._ports = {port["name"]: port["containerPort"] for port in container.get("ports", [])}
        self._address = address
        self._due = time.monotonic()
        self._failures = 0
        self._passes = self._definition is None or kind == "livenessProbe"

    def passes(self) -> bool:
        if self._definition and time.monotonic() >= self._due:
            self._due = time.monotonic() + self._definition["periodSeconds"]
            self._failures = 0 if self._request() else self._failures + 1
            is_tolerated = self._passes and self._failures < self._definition["failureThreshold"]
            self._passes = self._failures == 0 or is_tolerated
        return self._passes

    def _request(self) -> bool:
        target, timeout = self._definition["httpGet"], self._definition["timeoutSeconds"]
        port = self._ports.get(target["port"], target["port"])
        if target["scheme"] == "HTTPS":
            connection = http.client.HTTPSConnection(self._address, port, timeout=timeout, context=PROBE_TLS)
        else:
            connection = http.client.HTTPConnection(self._address, port, timeout=timeout)
        with contextlib.closing(connection), contextlib.suppress(OSError, http.client.HTTPException):
            connection.request("GET", target["path"])
            return 200 <= connection.getresponse().status < 400
        return False


class Pod:
    def __init__(self, node: Node, pod: dict, number: int):
        self.namespace, self.name, self.uid = (pod["metadata"][key] for key in ("namespace", "name", "uid"))
        # The output of all containers and their restarts.
        self.log = node.directory / "logs" / f"{self.namespace}.{self.name}.{number}.log"
        self.log.touch()
        self.restarts = 0
        self.process: subprocess.Popen | None = None
        # The words that run a program in the current container.
        self.enter: list[str] = []
        self._node = node
        self._pod = pod
        self._number = number
        self._path = f"/api/v1/namespaces/{self.namespace}/pods/{self.name}"
        self._directory = node.directory / "pods" / self.uid
        self._volumes = Volumes(pod, self._directory)
        self._sandbox: Sandbox | None = None
        self._phase = "Pending"

    @property
    def address(self) -> str:
        return self._sandbox.address

    def run(self) -> None:
        """Returns when the pod is deleted."""
        self._directory.mkdir(parents=True)
        try:
            self._wait_while_held("start")
            self._retry(lambda: self._volumes.attach_claims(self._node.api, self._node.directory / "disks"))
            binding = {"metadata": {"name": self.name, "uid": self.uid}, "target": {"name": self._node.name}}
            self._node.api.request("POST", f"{self._path}/binding", binding)
            self._retry(lambda: self._volumes.project_account(self._node.api))
            self._retry(lambda: self._volumes.project(self._node.secrets))
            self._sandbox = Sandbox(self._pod, self._number, self._directory)
            self._report("Pending")
            (container,) = self._pod["spec"]["containers"]
            initialised = (self._complete(init, "Pending") for init in self._pod["spec"].get("initContainers", []))
            has_succeeded = all(initialised) and self._complete(container, "Running")
            self._wait_while_held("result")
            self._report("Succeeded" if has_succeeded else "Failed")
            while True:
                self._pause(TICK)
        except Deleted:
            if self._phase in ("Pending", "Running"):
                self._report("Succeeded" if self.process and self.process.returncode == 0 else "Failed")
        if self._sandbox:
            self._sandbox.close()
        shutil.rmtree(self._directory)
        self._node.api.request("DELETE", self._path, {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}})

    def _complete(self, container: dict, phase: str) -> bool:
        """Runs a container as often as the restart policy demands. Returns whether it has succeeded."""
        policy = self._pod["spec"]["restartPolicy"]
        while True:
            self._retry(lambda: self._start(container))
            try:
                self._supervise(container, phase)
            finally:
                self._stop(container)
            has_succeeded = self.process.returncode == 0
            if policy == "Never" or (has_succeeded and (policy == "OnFailure" or phase == "Pending")):
                return has_succeeded
            self._report(phase)
            self._pause(RESTART_DELAY if self.restarts else 0)
            self.restarts += 1

    def _start(self, container: dict) -> None:
        image = next((image for image in self._node.images if image.has_name(container["image"])), None)
        if image is None:
            raise NotYet(f"there is no image {container['image']}")
        variables = {**self._node.api_address, **environment(self._node.api, self._pod, container)}
        self.enter = self._sandbox.command(image, container, self._volumes.paths, variables)
        words = container.get("command", image.entrypoint) + container.get("args", image.command)
        words = [expand(word, variables) for word in words]
        self._note(f"starts {' '.join(words)}")
        with self.log.open("a") as log:
            self.process = subprocess.Popen(self.enter + words, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def _supervise(self, container: dict, phase: str) -> None:
        """Returns when the container has ended or has failed its liveness probe."""
        readiness = Probe(container, "readinessProbe", self._sandbox.address)
        liveness = Probe(container, "livenessProbe", self._sandbox.address)
        reported = None
        while self.process.poll() is None and liveness.passes():
            is_ready = phase == "Running" and readiness.passes()
            if is_ready != reported:
                self._report(phase, is_ready)
                reported = is_ready
            # A running pod keeps the files of a deleted Secret.
            with contextlib.suppress(NotYet):
                self._volumes.project(self._node.secrets)
            self._pause(TICK)

    def _stop(self, container: dict) -> None:
        if self.process.poll() is None:
            grace = self._pod["spec"]["terminationGracePeriodSeconds"]
            delay = container["lifecycle"]["preStop"]["sleep"]["seconds"] if "lifecycle" in container else 0
            time.sleep(delay)
            self.process.terminate()
            with contextlib.suppress(subprocess.TimeoutExpired):
                self.process.wait(grace - delay)
            self.process.kill()
        self._note(f"exit code {self.process.wait()}")

    def _retry(self, attempt) -> None:
        reason = None
        while True:
            self._pause(0)
            try:
                return attempt()
            except NotYet as error:
                if reason != str(error):
                    reason = str(error)
                    self._note(f"waits: {reason}")
            self._pause(1)

    def _wait_while_held(self, stage: str) -> None:
        while self._node.holds(stage, self):
            self._pause(TICK)

    def _pause(self, seconds: float) -> None:
        """Raises `Deleted` as soon as the pod is being deleted."""
        end = time.monotonic() + seconds
        while True:
            current = self._node.pod_objects.objects.get(self.uid)
            if current is None or "deletionTimestamp" in current["metadata"]:
                raise Deleted
            if time.monotonic() >= end:
                return
            time.sleep(TICK)

    def _report(self, phase: str, is_ready: bool = False) -> None:
        self._phase = phase
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        status = {"phase": phase, "conditions": [{"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}]}
        if self._sandbox:
            status.update(podIP=self._sandbox.address, podIPs=[{"ip": self._sandbox.address}])
        if phase == "Failed" and self.process:
            # For the failure policy of a Job.
            (container,) = self._pod["spec"]["containers"]
            state = {"terminated": {"exitCode": self.process.returncode}}
            status["containerStatuses"] = [{"name": container["name"], "state": state}]
        # With the UID, the patch cannot change a later pod of the same name.
        if self.uid in self._node.pod_objects.objects:
            patch = ("PATCH", f"{self._path}/status", {"metadata": {"uid": self.uid}, "status": status})
            eventually("the API server", lambda: self._node.api.request(*patch) or True)

    def _note(self, text: str) -> None:
        with self.log.open("a") as log:
            print(f"{time.strftime('%H:%M:%S', time.gmtime())} kubelet: {text}", file=log)
